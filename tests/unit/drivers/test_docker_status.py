"""Containers as an engine shows them, and every way in which one can have come to its end."""

from pathlib import Path
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st
from requests.exceptions import ReadTimeout

from tests.unit.drivers.docker_samples import MIB, ended
from vacnet.drivers.base import FACTORY_LABEL, MACHINE_LABEL, machine_id_from_labels
from vacnet.drivers.docker.client import parse_event
from vacnet.drivers.docker.status import (
    ENGINE_RESTARTED,
    Container,
    ContainerEvidence,
    ContainerList,
    describe,
    describe_as_running,
    is_unexplained_kill,
    parse_container,
    unix_seconds,
)
from vacnet.drivers.engine import ENDED_FROM_OUTSIDE
from vacnet.machines.driver import Usage
from vacnet.machines.machine import NEVER_STARTED, REBOOTED

SHOWN: dict[str, Any] = {
    "Id": "abc",
    "State": {
        "Status": "exited",
        "Pid": 0,
        "ExitCode": 3,
        "OOMKilled": True,
        "StartedAt": "2026-01-31T12:00:00.123456789Z",
        "FinishedAt": "0001-01-01T00:00:00Z",
    },
    "Config": {"Labels": {"vacnet.disk_bytes": "77"}, "StopSignal": "SIGUSR1"},
    "HostConfig": {"Memory": 5, "StorageOpt": {"size": "77"}},
    "GraphDriver": {"Name": "overlay2", "Data": {"UpperDir": "/upper"}},
    "Mounts": [{"Type": "bind", "Source": "/b"}, {"Type": "volume", "Name": "b" * 64, "Source": "/v"}],
    "LogPath": "/log",
}


def test_what_an_engine_shows_is_read():
    found = parse_container(SHOWN, "100_t_00")
    assert (found.exit_code, found.oom_killed, found.ended_wall) == (3, True, None)
    assert found.started_wall == pytest.approx(1769860800.123456)
    assert (found.disk_bytes, found.engine_limits_layer, found.stop_signal) == (77, True, "SIGUSR1")
    assert (found.layer, found.volumes) == (Path("/upper"), (Path("/v"),))


@pytest.mark.parametrize(
    ("driver", "held"),
    [
        ({"GraphDriver": {"Name": "btrfs", "Data": None}}, True),
        (
            {"GraphDriver": {"Name": "overlayfs", "Data": None}},
            False,
        ),  # Docker 23 to 28 with containerd's store
        ({"GraphDriver": None, "Storage": {"RootFS": {"Snapshot": {"Name": "overlayfs"}}}}, False),
    ],
)
def test_a_size_is_held_only_by_an_engine_whose_driver_does(driver, *, held):
    found = parse_container({**SHOWN, **driver}, "100_t_00")
    assert (found.engine_limits_layer, found.layer) == (held, None)


def test_an_engine_that_shows_less_is_read_too():
    found = parse_container(
        {"Id": "abc", "State": None, "Config": {"Labels": None}, "Mounts": None}, "100_t_00"
    )
    assert (found.running, found.exit_code, found.volumes, found.stop_signal) == (False, 0, (), "SIGTERM")


_json = st.recursive(
    st.none() | st.booleans() | st.integers() | st.text(max_size=20),
    lambda inner: (
        st.lists(inner, max_size=3) | st.dictionaries(st.sampled_from(list(SHOWN)), inner, max_size=4)
    ),
    max_leaves=12,
)


@pytest.mark.medium
@given(
    st.fixed_dictionaries(
        {"Id": st.text()}, optional={key: _json for key in SHOWN if key not in {"Id", "Mounts"}}
    )
)
def test_whatever_an_engine_shows_gives_a_container(shown):
    assert isinstance(parse_container(shown, "100_t_00"), Container)


@given(st.text())
def test_whatever_stands_for_a_time_gives_one_or_none(text):
    found = unix_seconds(text)
    assert found is None or isinstance(found, float)


LABELS: list[tuple[dict[str, str] | None, str]] = [
    ({"vacnet.factory": "f", "vacnet.machine": "100_t_00"}, "100_t_00"),
    ({"vacnet.factory": "g", "vacnet.machine": "100_t_00"}, ""),
    ({"vacnet.machine": "100_t_00"}, ""),
    ({"vacnet.factory": "f"}, ""),
    ({"vacnet.factory": "f", "vacnet.machine": "../x"}, ""),
    ({"vacnet.factory": "f", "vacnet.machine": "100_t_00/.."}, ""),
    (None, ""),
]


@pytest.mark.parametrize(("labels", "machine"), LABELS)
def test_only_both_labels_make_a_container_ours(labels, machine):
    assert machine_id_from_labels(labels, "f") == machine


def test_events_of_foreign_containers_are_ignored():
    ours = {"vacnet.factory": "f", "vacnet.machine": "100_t_00", "signal": "9"}
    event = {"Action": "kill", "Actor": {"ID": "c", "Attributes": ours}, "timeNano": 2_500_000_000}
    found = parse_event(event, "f")
    assert found is not None
    assert (found.action, found.machine_id, found.container) == ("kill", "100_t_00", "c")
    assert (found.signal, found.at_wall) == ("9", 2.5)
    assert parse_event(event, "g") is None
    assert parse_event({"Action": "kill"}, "f") is None
    assert parse_event({"Actor": {"Attributes": None}}, "f") is None


RESTARTED, FOREIGN = ENGINE_RESTARTED, ENDED_FROM_OUTSIDE

LOST: list[tuple[str, dict[str, Any], dict[str, Any], str]] = [
    ("it ended by itself", {}, {"engine_started_wall": 500.0}, ""),
    ("nothing is known of the engine", {"exit_code": 137}, {}, ""),
    ("killed as the engine started", {"exit_code": 137}, {"engine_started_wall": 2001.0}, RESTARTED),
    ("found dead by the engine", {"exit_code": 255}, {"engine_started_wall": 9000.0}, RESTARTED),
    ("found dead, and nobody knows when", {"ended_wall": None}, {"engine_started_wall": 2001.0}, RESTARTED),
    ("asked by the old engine to end", {"exit_code": 1}, {"engine_started_wall": 2030.0}, RESTARTED),
    ("ended by itself, long before a restart", {"exit_code": 1}, {"engine_started_wall": 2100.0}, ""),
    ("ended by a signal under this engine", {"exit_code": 137}, {"engine_started_wall": 1500.0}, ""),
    ("started after the engine", {"exit_code": 255}, {"engine_started_wall": 900.0}, ""),
    ("somebody else's signal", {"exit_code": 137}, {"foreign_signal_wall": 1999.0}, FOREIGN),
    ("somebody else's signal, long ago", {"exit_code": 137}, {"foreign_signal_wall": 1500.0}, ""),
    (
        "the engine's signals as it goes",
        {"exit_code": 143},
        {"foreign_signal_wall": 1999.0, "engine_started_wall": 2005.0},
        RESTARTED,
    ),
    ("of an earlier boot", {"exit_code": 255}, {"boot_wall": 1500.0}, REBOOTED),
    ("never started", {"status": "created"}, {}, NEVER_STARTED),
    (
        "never started, and being removed",
        {"status": "removing", "started_wall": None, "ended_wall": None},
        {"engine_started_wall": 500.0},
        NEVER_STARTED,
    ),
    ("for its memory", {"exit_code": 137, "oom_killed": True}, {"engine_started_wall": 2001.0}, ""),
    ("for its disk", {"exit_code": 137}, {"over_disk": True, "foreign_signal_wall": 1999.0}, ""),
]


@pytest.mark.parametrize(("facts", "known", "lost"), [row[1:] for row in LOST], ids=[row[0] for row in LOST])
def test_the_cause_of_a_containers_end_is_recognised(facts, known, lost):
    assert describe(ended(**facts), ContainerEvidence(**known)).lost == lost


@pytest.mark.parametrize(
    ("known", "lost"),
    [
        ({"foreign_signal_wall": 1700.0}, FOREIGN),
        ({"foreign_signal_wall": 1600.0}, ""),
        ({"engine_started_wall": 2300.0}, RESTARTED),
        ({"engine_started_wall": 2400.0}, ""),
    ],
)
def test_a_stop_by_the_engine_may_take_the_whole_stop_timeout(known, lost):
    timeout = parse_container({"Id": "c", "Config": {"StopTimeout": 300}}, "m").stop_timeout_seconds
    container = ended(exit_code=1, stop_timeout_seconds=timeout)
    assert describe(container, ContainerEvidence(**known)).lost == lost


def test_a_container_that_was_created_and_not_started_never_began():
    assert not describe(ended(status="created"), ContainerEvidence()).began
    assert describe(ended(), ContainerEvidence()).began


MEMORY: list[tuple[dict[str, Any], dict[str, Any], bool]] = [
    ({"exit_code": 137, "oom_killed": True}, {}, True),
    ({"exit_code": 137}, {"oom_event": True}, True),
    ({"exit_code": 137}, {"oom_kills": 1}, True),
    ({"exit_code": 1, "oom_killed": True}, {}, True),
    ({"exit_code": 0, "oom_killed": True}, {"oom_event": True, "oom_kills": 9}, False),
    ({"exit_code": 137}, {}, False),
    ({"status": "created", "exit_code": 137}, {"oom_event": True}, False),
    # One of its jobs was killed long before somebody ended it.
    ({"exit_code": 137, "oom_killed": True}, {"oom_wall": 1900.0, "engine_started_wall": 2001.0}, False),
    ({"exit_code": 137, "oom_killed": True}, {"oom_wall": 1900.0, "foreign_signal_wall": 1999.0}, False),
    ({"exit_code": 137, "oom_killed": True}, {"oom_wall": 1999.9, "engine_started_wall": 2001.0}, True),
    ({"exit_code": 1, "oom_killed": True}, {"oom_wall": 1900.0}, True),
]


@pytest.mark.parametrize(("facts", "known", "expected"), MEMORY)
def test_out_of_memory_needs_an_oom_report_and_a_failure(facts, known, expected):
    seen = describe(ended(**facts), ContainerEvidence(**known))
    assert seen.out_of_memory is expected
    assert seen.memory_used_bytes == (64 * MIB if expected else 0)
    assert seen.memory_limit_bytes == 64 * MIB


def test_a_file_too_large_is_over_its_disk_only_where_the_disk_is_limited():
    assert describe(ended(exit_code=153, disk_bytes=5), ContainerEvidence()).over_disk
    assert not describe(ended(exit_code=153), ContainerEvidence()).over_disk


def test_a_running_container_has_no_end():
    seen = describe(ended(status="running", ended_wall=1.0, exit_code=0), ContainerEvidence(over_disk=True))
    assert (seen.running, seen.ended_wall, seen.exit_code, seen.over_disk) == (True, None, None, False)
    assert describe(ended(status="paused"), ContainerEvidence()).running


def test_the_last_measurement_is_what_an_ended_container_used():
    used = Usage(12.5, 7)
    assert describe(ended(), ContainerEvidence(usage=used)).usage == used


ENDS: list[tuple[str, dict[str, Any], dict[str, Any], bool]] = [
    ("killed, and nobody says why", {}, {}, True),
    ("the engine says why", {"oom_killed": True}, {}, False),
    ("an event says why", {}, {"oom_event": True}, False),
    ("its cgroup says why", {}, {"oom_kills": 1}, False),
    ("its memory has no limit", {"memory_limit_bytes": 0}, {}, False),
    ("asked to end", {"exit_code": 143}, {}, False),
    ("ended by itself", {"exit_code": 1}, {}, False),
    ("over its disk", {}, {"over_disk": True}, False),
    ("a foreign hand", {}, {"foreign_signal_wall": 1999.0}, False),
    ("the engine was started again", {}, {"engine_started_wall": 2001.0}, False),
    ("the host was booted", {}, {"boot_wall": 1500.0}, False),
    ("it never ran", {"status": "created"}, {}, False),
    ("it runs", {"status": "running"}, {}, False),
]


@pytest.mark.parametrize(("facts", "known", "is_so"), [row[1:] for row in ENDS], ids=[row[0] for row in ENDS])
def test_only_a_kill_that_may_have_been_for_memory_and_that_nobody_explains_is_unexplained(
    facts, known, is_so
):
    assert is_unexplained_kill(ended(**{"exit_code": 137, **facts}), ContainerEvidence(**known)) is is_so


async def test_an_end_that_is_not_reported_yet_looks_as_while_it_ran():
    seen = describe_as_running(ended(exit_code=137), ContainerEvidence())
    assert (seen.running, seen.exit_code, seen.ended_wall, seen.lost) == (True, None, None, "")


class StartingEngine:
    """Lists containers as created while it starts them, and answers an inspection only afterwards."""

    def __init__(self, *ids, timeouts=0, afterwards="running"):
        self.ids, self.timeouts, self.afterwards, self.inspected = list(ids), timeouts, afterwards, []
        self.listed_as = "created"

    def containers(self, **_filters):
        labels = {FACTORY_LABEL: "f", MACHINE_LABEL: "100_t_00"}
        return [{"Id": one, "State": self.listed_as, "Labels": labels} for one in self.ids]

    def inspect(self, container, _seconds):
        self.inspected.append(container)
        if len(self.inspected) <= self.timeouts:
            raise ReadTimeout
        return SHOWN | {"Id": container, "State": {"Status": self.afterwards}}


@pytest.mark.parametrize("timeouts", [0, 1, 3])
@pytest.mark.parametrize("afterwards", ["running", "created"])
def test_a_dead_factorys_start_is_unconfirmed_until_the_engine_answers(monkeypatch, timeouts, afterwards):
    monkeypatch.setattr("vacnet.drivers.docker.status.RETRY_SECONDS", 0.0)
    engine, containers = StartingEngine("abc", timeouts=timeouts, afterwards=afterwards), ContainerList("f")
    *waiting, answered = (containers.refresh(engine)["100_t_00"] for _ in range(timeouts + 1))
    assert [(one.running, one.start_unconfirmed) for one in waiting] == [(True, True)] * timeouts
    assert (answered.status, answered.start_unconfirmed) == (afterwards, False)


def test_a_list_does_not_wait_for_the_factorys_own_starts():
    engine, containers = StartingEngine(), ContainerList("f")
    containers.refresh(engine)
    engine.ids.append("abc")
    assert containers.refresh(engine)["100_t_00"].never_ran
    assert engine.inspected == []


@pytest.mark.parametrize("state", ["running", "exited"])
def test_a_started_container_is_not_taken_for_unstarted_when_its_inspection_is_slow(state):
    engine, containers = StartingEngine(timeouts=1), ContainerList("f")
    containers.refresh(engine)
    engine.ids.append("abc")
    containers.refresh(engine)
    engine.listed_as = state
    found = containers.refresh(engine)["100_t_00"]
    assert (found.running, found.never_ran, found.start_unconfirmed) == (True, False, False)
