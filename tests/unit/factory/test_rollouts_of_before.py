"""The rollouts in the state directory of release 0.39.0 go on; `state_of_before/README.md` describes it."""

import asyncio
from pathlib import Path
from random import Random

import pytest

from tests.archives import unpack
from tests.builders import make_settings
from tests.unit.machines.harness import Harness, ToyClock
from tests.unit.machines.toy_engine import ToyEngine, ToyObject
from tools.waiting import eventually
from vacnet.agent.agent import Agent
from vacnet.agent.events import AgentSettings, HostChanged, KeysChanged, Woke
from vacnet.agent.host_facts import HostFacts
from vacnet.factory import event_loop
from vacnet.factory.holds_and_drains import Holds
from vacnet.factory.host import HostMonitor
from vacnet.factory.revisions.versions import Versions
from vacnet.factory.revisions.watch import Revisions
from vacnet.machines import directory
from vacnet.machines.driver import MachineStatus
from vacnet.machines.spec import HostIdentity
from vacnet.record.store import Record

FOLDER = Path(__file__).parent / "state_of_before"
FACTORY = "vac01.example.org"
BOOT_ID = "29b565a9-8009-400a-b110-be59d9709a54"
SUCCESSOR = "1799084741_under-way_07"
OUTDATED = [f"1799084710_under-way_0{number}" for number in (1, 2, 3)]
OUTDATED += [f"1799084710_stopped_0{number}" for number in (4, 5, 6)]


@pytest.fixture
async def harness(tmp_path, monkeypatch):
    """Return the harness of that factory, three seconds after it was killed."""
    unpack(FOLDER / "rollouts.tar.gz", tmp_path)
    clock = ToyClock(boot=540.0, wall_ahead=1_799_084_252.25)
    monkeypatch.setattr(event_loop, "boot_seconds", clock.boottime)
    record = await Record.open(
        tmp_path / "vacnet.db", factory=FACTORY, wall=clock.wall, boottime=clock.boottime, boot_id=BOOT_ID
    )
    host = HostIdentity(factory=FACTORY, space="kept", boot_id=BOOT_ID, host="vac01", domain=".example.org")
    made = Harness(tmp_path, record, ToyEngine(), clock, host=host)
    for name in (SUCCESSOR, *OUTDATED):
        folder = tmp_path / "machines" / name
        seen = MachineStatus(machine_id=name, labels=directory.read_spec(folder).labels(), running=True)
        made.engine.objects[name] = ToyObject(seen, folder)
    yield made
    await record.close()


@pytest.fixture
async def revisions(harness):
    """Return its revisions, once it has compared them with the settings that it had."""
    text = (FOLDER / "rollouts.toml").read_text()
    settings = make_settings(text, config_directory=str(harness.state / "config"))
    async with harness.running() as manager:
        made = Revisions(
            harness.record, manager, lambda: settings, harness.notes.append, lambda: None, lambda: False
        )
        await made.load()
        made.follow(settings.targets)
        task = asyncio.create_task(made.run())
        await eventually(lambda: all(one.is_settled for one in made.targets.values()))
        yield made
        task.cancel()
        await asyncio.wait([task])


async def _agent(harness, revisions):
    """Return a new factory's agent after its first decision."""
    now = harness.clock.boottime()
    restored = await event_loop.restore(
        harness.record, revisions.manager, harness.restored, Holds(), revisions.restarts()
    )
    settings = AgentSettings(space="kept", factory=FACTORY, processors=10, targets=revisions.definitions())
    agent = Agent(settings, restored, KeysChanged(()), Random(1), now)
    agent.handle(HostChanged(HostFacts()), now)
    agent.handle(Woke(0.0), now)
    return agent


def _row(agent, name):
    return agent.scheduler.targets[name].row.rollout


async def test_the_same_settings_make_the_same_workers_outdated(harness, revisions):
    running = {one.spec.id: one.spec.target for one in revisions.manager.unfinished()}
    current = {
        name for name, one in running.items() if one.revision == revisions.definition(one.name).revision
    }
    assert running.keys() == {SUCCESSOR, *OUTDATED}
    assert current == {SUCCESSOR}
    assert harness.engine.stops == []


async def test_the_rollout_under_way_keeps_its_floor_and_tries_its_successor_again(harness, revisions):
    row = _row(await _agent(harness, revisions), "under-way")
    assert row.outdated == 3
    assert row.at_start == 4
    assert row.on_trial == 1
    assert row.restarts == 1


async def test_the_stopped_rollout_keeps_its_workers_and_the_crash_of_its_successor(harness, revisions):
    agent = await _agent(harness, revisions)
    assert _row(agent, "stopped").outdated_serving == 3
    assert _row(agent, "stopped").at_start == 3
    assert agent.scheduler.targets["stopped"].local.message_code == 700


async def test_only_an_edit_and_not_a_restart_has_made_a_new_version(harness, revisions):
    versions = Versions(revisions, HostMonitor(harness.state, {}, tuple, lambda _facts: None))
    await versions.load(harness.state / "config")
    versions.review()
    assert versions.is_latest("stopped")
    assert not versions.is_latest("under-way")
