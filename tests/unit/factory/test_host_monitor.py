"""What is measured of the host, and that a change is told at once."""

import asyncio
import os

import pytest
from msgspec.structs import replace

from tests import wording
from tests.builders import make_settings
from vacnet.api.vetoes import Veto
from vacnet.config.engines import PROCESS, Model
from vacnet.factory import host as host_module
from vacnet.factory.host import HostMonitor
from vacnet.problems import Problem

GONE = Problem("test.gone", "gone")


class Engine:
    """An engine that only answers, or not."""

    traits = replace(PROCESS, name="toy engine")

    def __init__(self):
        self.problem = None
        self.asked = 0

    async def probe(self):
        self.asked += 1
        return self.problem


@pytest.fixture
def told():
    return []


@pytest.fixture
def engine():
    return Engine()


@pytest.fixture
def host(tmp_path, told, engine):
    settings = make_settings(state_directory=str(tmp_path))
    return HostMonitor(
        lambda: settings, dict.fromkeys(Model, engine), lambda: {Model.PROCESS, Model.VM}, told.append
    )


def test_load_memory_and_disk_are_those_of_this_host(host, told):
    host.measure()
    host.measure()
    assert len(told) == 2
    assert 0 <= told[0].load < 10_000
    assert told[0].processors == os.cpu_count()
    assert 1 << 20 < told[0].memory_free_bytes < 1 << 50
    assert 1 << 20 < told[0].disk_free_bytes < 1 << 62


async def test_the_models_of_an_engine_are_away_while_it_is(host, told, engine):
    engine.problem = GONE
    await host.probe()
    assert told[-1].engines_away == {Model.PROCESS: GONE, Model.VM: GONE}
    engine.problem = None
    await host.probe()
    assert not told[-1].engines_away


async def test_one_engine_of_two_models_is_asked_once(host, engine):
    await host.probe()
    assert engine.asked == 1


async def test_an_engine_that_does_not_answer_is_away(host, told, engine, monkeypatch):
    monkeypatch.setattr(host_module, "PROBE_TIMEOUT_SECONDS", 0.01)
    monkeypatch.setattr(engine, "probe", asyncio.Event().wait)
    await host.probe()
    wording.check(told[-1].engines_away[Model.PROCESS])


async def test_an_engine_that_fails_in_a_way_nobody_thought_of_is_away_and_others_are_not(
    host, told, engine, monkeypatch
):
    monkeypatch.setattr(engine, "probe", [].pop)
    await host.probe()
    wording.check(told[-1].engines_away[Model.PROCESS])


def test_a_disk_that_cannot_be_asked_is_not_said_to_be_full(told, tmp_path):
    settings = make_settings(state_directory=str(tmp_path / "gone"))
    HostMonitor(lambda: settings, {}, set, told.append).measure()
    assert told[0].disk_free_bytes == 0
    assert told[0].memory_free_bytes > 0
    wording.check(told[0].vetoes[Veto.DISK])


@pytest.mark.parametrize(
    ("files", "free", "unusable"),
    [(10_000, [100, 99, 109, 111], [False, True, True, False]), (0, [0], [False])],
    ids=["a disk with a limit", "a disk without"],
)
def test_a_disk_without_files_left_is_of_no_use(host, told, monkeypatch, files, free, unusable):
    real = os.statvfs(".")
    for left in free:
        disk = os.statvfs_result((*real[:5], files, left, left, *real[8:]))
        monkeypatch.setattr(os, "statvfs", lambda _path, disk=disk: disk)
        host.measure()
    assert [facts.vetoes.get(Veto.DISK) == host_module.NO_INODES for facts in told] == unusable


def test_what_changes_is_told_at_once_and_what_does_not_is_not(host, told):
    host.set_limits("new DIMMs", None, None)
    host.set_limits("new DIMMs", None, None)
    host.set_holds({"t": "bad image"})
    assert [(facts.draining, dict(facts.holds)) for facts in told] == [
        ("new DIMMs", {}),
        ("new DIMMs", {"t": "bad image"}),
    ]


def test_a_veto_lasts_through_other_checks_until_it_is_ended(host):
    host.set_veto(Veto.CRASHES, GONE)
    host.measure()
    host.set_limits("", None, None)
    assert host.facts.vetoes[Veto.CRASHES] == GONE
    host.set_veto(Veto.CRASHES, None)
    assert Veto.CRASHES not in host.facts.vetoes
