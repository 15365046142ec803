"""The state directory of an older factory opens whole; its README says how it was made."""

from __future__ import annotations

from pathlib import Path
from random import Random

import pytest

from tests.archives import unpack
from tests.unit.machines.harness import Harness, ToyClock
from tests.unit.machines.toy_engine import ToyEngine, ToyObject
from tests.unit.record.record_samples import accounting_rows
from vacnet.agent.agent import Agent
from vacnet.agent.events import AgentSettings, HostChanged, KeysChanged, Restored
from vacnet.agent.host_facts import HostFacts
from vacnet.config.model import Target
from vacnet.factory.holds_and_drains import DRAIN_KEY, HOLDS_KEY, decode_drains, decode_holds
from vacnet.factory.past.snapshots import Snapshots
from vacnet.machines import directory
from vacnet.machines.driver import MachineStatus
from vacnet.machines.spec import HostIdentity
from vacnet.record.store import Record
from vacnet.view.space import view_of

STATE = Path(__file__).parent / "state_of_before" / "state.tar.gz"
FACTORY = "vac01.example.org"
BOOT_ID = "6e47943e-cc04-40a5-a3ef-c7ca720758f7"
STEADY = "1797615917_steady_00"
NAMES = ("broken", "empty", "good", "steady")


@pytest.fixture
async def harness(tmp_path):
    """Return the harness of that factory, twelve seconds after it was killed."""
    unpack(STATE, tmp_path)
    clock = ToyClock(boot=449.5, wall_ahead=1_797_615_490.5)
    record = await Record.open(
        tmp_path / "vacnet.db", factory=FACTORY, wall=clock.wall, boottime=clock.boottime, boot_id=BOOT_ID
    )
    host = HostIdentity(factory=FACTORY, space="kept", boot_id=BOOT_ID, host="vac01", domain=".example.org")
    made = Harness(tmp_path, record, ToyEngine(), clock, host=host)
    spec = directory.read_spec(tmp_path / "machines" / STEADY)
    assert spec is not None
    seen = MachineStatus(machine_id=STEADY, labels=spec.labels(), running=True)
    made.engine.objects[STEADY] = ToyObject(seen, tmp_path / "machines" / STEADY)
    yield made
    await record.close()


async def _targets(harness):
    """Return what a factory that starts there shows of its targets."""
    manager, now = harness.new_manager(), harness.clock.boottime()
    restored = Restored(
        epoch=await harness.record.next_epoch(),
        instance=bytes(8),
        machines=await manager.adopt(),
        ends=await manager.last_ends(),
        windows=await harness.record.windows(now),
        suspicions=await harness.record.suspicions(now),
    )
    targets = tuple(Target(name=name, target_share=1, backoff_seconds=3600) for name in NAMES)
    settings = AgentSettings(space="kept", factory=FACTORY, processors=4, targets=targets)
    agent = Agent(settings, restored, KeysChanged(()), Random(1), now)
    agent.handle(HostChanged(HostFacts()), now)
    return {target.name: target for target in view_of(agent, now).targets}


async def test_targets_stand_as_they_stood(harness):
    targets = await _targets(harness)
    assert {name: (one.state, one.window_number, one.proofs) for name, one in targets.items()} == {
        "broken": ("back-off", 1, 0),
        "empty": ("back-off", 1, 0),
        "good": ("growing", 0, 8),
        "steady": ("growing", 0, 1),
    }
    assert {name: [end.code for end in one.outcomes] for name, one in targets.items()} == {
        "broken": [700],
        "empty": [300],
        "good": [200] * 8,
        "steady": [],
    }
    assert {name: (one.last_code, one.last_factory) for name, one in targets.items() if name != "steady"} == {
        "broken": (700, FACTORY),
        "empty": (300, FACTORY),
        "good": (200, FACTORY),
    }


async def test_what_runs_goes_on_under_its_name_and_deadline(harness):
    async with harness.running() as manager:
        (machine,) = manager.live()
    assert (machine.id, machine.state, machine.name) == (STEADY, "running", "vac01-00.example.org")
    assert (machine.deadline, machine.proven) == (1_797_702_317.0, True)
    assert harness.engine.stops == []


async def test_the_drain_and_the_hold_of_its_admin_are_in_force(harness):
    (drained,) = decode_drains(await harness.record.text(DRAIN_KEY))
    assert (drained.reason, drained.who, drained.now) == ("new memory on Monday", "root", False)
    held = decode_holds(await harness.record.text(HOLDS_KEY)).summaries()
    assert list(held) == ["good"]
    assert "moving its software area" in held["good"]


async def test_its_history_settings_events_and_pictures_are_there(harness):
    record = harness.record
    assert not record.rebuilt
    assert {(one.target, one.outcome, one.code, one.words): one.ended for one in await record.tallies(0)} == {
        ("broken", "error", 700, "The software area is missing"): 1,
        ("empty", "nowork", 300, "No more work"): 1,
        ("good", "ok", 200, "Success"): 8,
    }
    assert [row.target for row in await record.recent(3)] == ["good"] * 3
    assert len(await accounting_rows(record)) == 10
    assert len(await record.last_settings()) == 1 + len(NAMES)
    assert (await record.events(0, 1))[0].name == "factory.started"
    album = Snapshots(harness.state)
    past = await album.past(FACTORY, harness.clock.wall(), harness.clock.wall(), 0)
    await album.close()
    assert past.space is not None
    assert [target.name for target in past.space.targets] == list(NAMES)
