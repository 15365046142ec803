"""Outdated workers, `vacnet target restart` and `--wait`, on real factories with real processes."""

from __future__ import annotations

import json
from contextlib import suppress

import pytest

from tests import releases
from tests.integration.factory.test_drain import running, vacnet
from tools.waiting import until
from vacnet.api.client import ClientError
from vacnet.api.conditions import Topic
from vacnet.cli.rollout import wait_for_rollout
from vacnet.command_errors import CommandError

pytestmark = pytest.mark.slow

PATIENCE_SECONDS = 300.0
"""If there are several workers, most are replaced only when the first successor is two minutes old."""
LAST_WITHOUT_REVISIONS = "9bc3f83e"
WORKER = "trap 'exit 0' TERM\nwhile :; do sleep 0.2 & wait; done\n"
BROKEN = "exit 17\n"
TARGET = """
[targets.shop]
target_share = 1
machine_model = "process"
command = "/bin/sh {files}/worker"
files_directory = "{files}"
mounts = ["{files}"]
environment = {{ PASSWORD = "one" }}
work_command = "/bin/echo 0 0"
spare_machines = {count}
work_seconds = 2
fizzle_seconds = 3
memory_per_processor = "64 MiB"
"""


@pytest.fixture
def script(directory):
    (directory / "shop").mkdir(mode=0o755)
    (directory / "shop" / "worker").write_text(WORKER)
    return directory / "shop" / "worker"


@pytest.fixture
def count():
    return 1


@pytest.fixture
def fragment(script, count):
    return TARGET.format(files=script.parent, count=count)


def workers(space):
    """Return by uuid whether each worker is outdated."""
    return {one.uuid: one.outdated for member in space.members for one in running(member)}


def started(space, count=1):
    """Start a space, and return its workers. Hosts that start together may start too many."""
    first = space.member(1)
    first.start()
    until(lambda: sum(one.proven for one in running(first)) == count, PATIENCE_SECONDS, "the workers run")
    space.start()
    return workers(space)


def problems(space):
    with suppress(ClientError):
        troubles = space.member(1).client().space().troubles
        return [problem for one in troubles if one.name == Topic.ROLLOUT for problem in one.problems]
    return []


def test_a_restart_on_any_host_replaces_the_workers_and_only_once(make_space):
    space = make_space(2)
    old = started(space)
    done = vacnet(space.member(2), "target", "restart", "shop", "--wait", "--json")
    assert done.returncode == 0, done.stderr
    assert [(one["name"], one["has_run"]) for one in json.loads(done.stdout)["targets"]] == [("shop", True)]
    new = workers(space)
    assert set(new.values()) == {False}
    assert not new.keys() & old.keys()

    space.stop()
    space.start()
    wait_for_rollout(space.member(1).client(), timeout=PATIENCE_SECONDS)  # its young worker is tried again
    assert workers(space) == new


@pytest.mark.parametrize("count", [3])
def test_a_broken_script_stops_the_replacing_until_it_is_put_back(make_space, script, count):
    space = make_space(2)
    old, first = started(space, count), space.member(1)
    script.write_text(BROKEN)
    with pytest.raises(CommandError) as stopped:
        wait_for_rollout(first.client(), timeout=PATIENCE_SECONDS)
    assert stopped.value.problem.code == "rollout.stopped"
    assert "17" in stopped.value.problem.text
    until(lambda: any(one.code == "rollout.stopped" for one in problems(space)), PATIENCE_SECONDS, "health")
    listed = json.loads(vacnet(first, "machines", "--space", "--json").stdout)["machines"]
    assert {one["uuid"] for one in listed if one["outdated"]} == old.keys()
    assert first.client().why("shop").why.rollout.outdated == len(old)

    script.write_text(WORKER)
    wait_for_rollout(first.client(), timeout=PATIENCE_SECONDS)
    assert old.keys() & workers(space).keys()
    assert not any(workers(space).values())
    until(lambda: not problems(space), PATIENCE_SECONDS, "the warning ends")


def test_a_size_without_room_keeps_the_old_worker_and_is_reported(make_space, fragment):
    filler = '[targets.mail]\ntarget_share = 1\ncommand = "/bin/sleep 900"\nmax_machines_running = 1\n'
    space = make_space(1)
    old, first = started(space), space.member(1)
    space.settings("mail", filler)
    until(lambda: len(running(first)) == 2, PATIENCE_SECONDS, "the other target runs")
    (host,) = first.space().factories
    space.settings("fragment", f"{fragment}min_processors = {host.processors_total}\n")
    until(lambda: any(one.code == "rollout.no-room" for one in problems(space)), PATIENCE_SECONDS, "health")
    with pytest.raises(CommandError) as stopped:
        wait_for_rollout(first.client(), timeout=PATIENCE_SECONDS)
    assert stopped.value.problem.code == "rollout.no-room"
    assert first.client().why("shop").why.rollout.lacks_room
    assert old.keys() <= workers(space).keys()


@pytest.mark.parametrize("count", [12])
def test_a_rollout_that_waits_at_its_floor_still_does_so_after_a_restart(make_space, fragment, count):
    space = make_space(1, processors=count)
    started(space, count)
    space.settings("fragment", f"{fragment}min_processors = 2\n")

    def lacks_room():
        return any(one.code == "rollout.no-room" for one in problems(space))

    until(lacks_room, PATIENCE_SECONDS, "the rollout waits")
    at_the_floor = workers(space)
    assert len(at_the_floor) == 10
    space.stop()
    space.start()
    until(lacks_room, PATIENCE_SECONDS, "the rollout waits again")
    assert workers(space) == at_the_floor


def test_a_secret_that_was_changed_while_the_factory_was_stopped_replaces_its_workers(make_space, fragment):
    space = make_space(1)
    old = started(space)
    space.stop()
    space.settings("fragment", fragment.replace('"one"', '"two"'))
    space.start()
    wait_for_rollout(space.member(1).client(), timeout=PATIENCE_SECONDS)
    assert not old.keys() & workers(space).keys()


def test_a_start_with_broken_settings_makes_no_worker_outdated(make_space, fragment):
    """The record's copy of the settings lacks a queue's password, also in other options."""
    address = "redis://:hunter2@127.0.0.1:1"
    unused = f"""
[targets.other]
target_share = 0
machine_model = "process"
command = "/bin/true"
queue = {{ kind = "rq", url = "{address}" }}
"""
    good = fragment.replace('"one"', f'"{address}"') + unused
    space = make_space(1)
    space.settings("fragment", good)
    old = started(space)
    space.stop()
    space.settings("fragment", f"{good}[broken")
    space.start()
    client = space.member(1).client()
    until(lambda: not client.rollout("shop", 600).unconfirmed, PATIENCE_SECONDS, "it has read its files")
    assert workers(space) == old


def test_waiting_fails_for_the_workers_of_a_host_that_is_away_which_follows_later(make_space):
    space = make_space(2)
    old = started(space)
    away, here = space.members
    away.stop()
    until(
        lambda: not all(one.is_live for one in here.client().space().factories),
        PATIENCE_SECONDS,
        "it has left",
    )
    assert here.client().restart("shop").absent == (away.name,)
    with pytest.raises(CommandError) as incomplete:
        wait_for_rollout(here.client(), "shop", PATIENCE_SECONDS)
    assert incomplete.value.problem.code == "rollout.incomplete"

    space.start()
    wait_for_rollout(here.client(), "shop", PATIENCE_SECONDS)
    assert not old.keys() & workers(space).keys()


def test_an_old_release_is_named_and_its_upgrade_alone_replaces_no_worker(make_space, script, directory):
    space = make_space(2)
    older, newer = space.members
    releases.start_from(LAST_WITHOUT_REVISIONS, older, directory)
    old = started(space)
    with pytest.raises(CommandError) as incomplete:
        wait_for_rollout(newer.client(), "shop", PATIENCE_SECONDS)
    assert incomplete.value.problem.code == "rollout.incomplete"
    assert newer.client().rollout("shop", 0).too_old == (older.name,)

    older.stop()
    space.start()
    wait_for_rollout(newer.client(), timeout=PATIENCE_SECONDS)
    assert old.items() <= workers(space).items()
    script.write_text(f"{WORKER}# two\n")
    wait_for_rollout(newer.client(), timeout=PATIENCE_SECONDS)
    assert not old.keys() & workers(space).keys()
