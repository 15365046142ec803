"""What a factory takes over from the one before it: from the record, from engines, from labels alone."""

import asyncio
import shutil

import pytest
from msgspec.structs import replace

from tests import wording
from tests.unit.machines.harness import PROCESS
from tests.unit.machines.samples import HOST, spec
from tests.unit.machines.toy_engine import ToyObject, ToyRuntime
from tests.unit.record.record_samples import accounting_rows
from tools.waiting import eventually
from vacnet.agent.events import MachineAdopted, MachineEnded, MachineProved, MachineStarted, Ticket
from vacnet.agent.starts import OPEN_TICKET
from vacnet.gossip.rows import BackoffWindow, initial_window
from vacnet.machines.driver import MachineStatus
from vacnet.machines.lifecycle import State
from vacnet.machines.machine import DEADLINE_REASON, NEVER_STARTED, Machine
from vacnet.machines.rows import build_row
from vacnet.machines.spec import NEVER_ASKED
from vacnet.outcomes import Kind, Message

pytestmark = pytest.mark.medium

TICKET = Ticket(7, "wn02.example.org", 3)


async def test_a_running_machine_is_restored_with_its_ticket_and_told_nothing_anew(harness):
    async with harness.running() as manager:
        await harness.started(manager)
        harness.clock.boot += 50.0
    harness.events.clear()
    async with harness.running() as manager:
        (restored,) = harness.restored
        looks = harness.engine.looks
        await eventually(lambda: harness.engine.looks > looks + 2)
        assert [view.state for view in manager.live()] == ["running"]
    assert (restored.uuid, restored.ticket, restored.started_at) == ("uuid-1", TICKET, 500.0)
    assert harness.events == []


@pytest.mark.parametrize(("fate", "over"), [("runs", False), ("ended", True), ("away", False)])
async def test_the_agent_is_told_that_an_end_is_on_its_way(harness, fate, over):
    """Until it is told, the age of a machine that ended long ago says nothing."""
    async with harness.running() as manager:
        machine_id = await harness.started(manager)
    if fate == "ended":
        harness.engine.end(machine_id, exit_code=1)
    harness.engine.away = "docker: connection refused" if fate == "away" else ""
    (restored,) = await harness.new_manager().adopt()
    assert restored.over is over


async def test_adopting_tells_nobody_anything_before_the_keeper_runs(harness):
    async with harness.running() as manager:
        machine_id = await harness.started(manager)
    harness.events.clear()
    harness.engine.end(machine_id, message="200 done")
    manager = harness.new_manager()
    (restored,) = await manager.adopt()
    assert (restored.ended_at, harness.events) == (None, [])
    async with harness.running():
        assert (await harness.ended()).outcome.kind is Kind.OK


async def test_a_machine_that_was_never_started_ends_neutral(harness):
    await harness.record.create_machine(_created())
    async with harness.running():
        ended = await harness.ended()
    assert (ended.outcome.kind, ended.outcome.message) == (Kind.NEUTRAL, Message(100, NEVER_STARTED))
    wording.check(ended.outcome.message)


@pytest.mark.parametrize("started_wall", [None, 1_000_480.0, 1_000_490.0])
async def test_one_that_began_and_ended_while_no_factory_looked_is_accounted(harness, started_wall):
    """A loaded Docker writes down the start of a short container after its end."""
    machine = _created()
    await harness.record.create_machine(machine)
    home = harness.state / "machines" / machine.id
    if started_wall is not None:
        seen = MachineStatus(
            machine_id=machine.id, running=False, started_wall=started_wall, ended_wall=1_000_485.0
        )
        harness.engine.objects[machine.id] = ToyObject(seen, home)
    (home / "joboutputs").mkdir(parents=True)
    (home / "joboutputs" / "shutdown_message").write_text("200 done")
    async with harness.running():
        assert str((await harness.ended()).outcome.message) == "200 done"
    (row,) = await accounting_rows(harness.record)
    assert (row.id, row.message_code) == (machine.id, 200)
    assert row.wall_seconds == row.ended_wall - row.started_wall >= 0.0


async def test_while_its_engine_is_away_nothing_is_concluded_of_a_machine_and_later_it_is_found(harness):
    async with harness.running() as manager:
        await harness.started(manager)
    harness.engine.away = "docker: connection refused"
    async with harness.running() as manager:
        assert [machine.uuid for machine in harness.restored] == ["uuid-1"]
        looks = harness.engine.looks
        await eventually(lambda: harness.engine.looks > looks + 3)
        harness.engine.away = ""
        machine_id = harness.engine.running[0]
        harness.engine.end(machine_id, message="200 done")
        assert (await harness.ended()).outcome.kind is Kind.OK


async def test_a_factory_that_starts_does_not_wait_for_an_engine_that_hangs(harness, monkeypatch):
    async with harness.running() as manager:
        await harness.started(manager)

    async def hang(_runtime):
        await asyncio.get_running_loop().create_future()
        return {}

    with monkeypatch.context() as hanging:
        hanging.setattr(ToyRuntime, "list_machines", hang)
        async with asyncio.timeout(5):
            restored = await harness.new_manager(intervals={"manager.ADOPT_SECONDS": 0.05}).adopt()
    assert [machine.uuid for machine in restored] == ["uuid-1"]
    async with harness.running():
        harness.engine.end(harness.engine.running[0], message="200 done")
        assert (await harness.ended()).outcome.kind is Kind.OK


async def test_after_a_reboot_a_machine_that_is_gone_ended_neutral_with_the_boot(harness):
    async with harness.running() as manager:
        machine_id = await harness.started(manager)
    harness.engine.objects.clear()
    _reboot(harness, down_seconds=100.0)
    async with harness.running():
        (restored,) = harness.restored
        ended = await harness.ended()
    assert str(ended.outcome.message) == "100 host rebooted"
    assert restored.started_at == pytest.approx(-100.0 + 7.0)
    assert ended.lived_seconds == pytest.approx(93.0), "not the time since the boot"
    row = await harness.record.machine(machine_id)
    assert row is not None
    assert row.ended_wall == pytest.approx(harness.clock.wall() - 7.0)


async def test_after_a_reboot_machines_of_an_engine_that_stays_away_give_their_room_back(harness):
    async with harness.running() as manager:
        await harness.started(manager)
    harness.engine.away = "docker: no such socket"
    _reboot(harness, down_seconds=100.0)
    async with harness.running() as manager:
        looks = harness.engine.looks
        await eventually(lambda: harness.engine.looks > looks + 3)
        assert [view.state for view in manager.live()] == ["running"], "the engine may be slow to start"
        harness.clock.boot += 601.0
        ended = await harness.ended()
        assert str(ended.outcome.message) == "100 host rebooted"
        assert ended.lived_seconds == pytest.approx(93.0), "not the time since the boot"
        harness.engine.away = ""
        await eventually(lambda: harness.engine.objects == {})
    assert len(harness.ends("uuid-1")) == 1


async def test_a_remote_machine_outlives_a_reboot_even_if_its_engine_stays_away(harness, monkeypatch):
    monkeypatch.setattr(ToyRuntime, "traits", replace(ToyRuntime.traits, is_remote=True))
    async with harness.running() as manager:
        machine_id = await harness.started(manager)
    harness.engine.away = "no route"
    _reboot(harness, down_seconds=100.0)
    async with harness.running() as manager:
        harness.clock.boot += 601.0
        looks = harness.engine.looks
        await eventually(lambda: harness.engine.looks > looks + 3)
        assert [view.state for view in manager.live()] == ["running"]
        harness.engine.away = ""
        harness.engine.end(machine_id, message="300 no work")
        ended = await harness.ended()
    assert ended.outcome.kind is Kind.NOWORK
    assert ended.lived_seconds == pytest.approx(100.0), "beyond the boot"


async def test_what_a_machine_wrote_before_a_reboot_still_counts(harness):
    async with harness.running() as manager:
        machine_id = await harness.started(manager)
    (harness.state / "machines" / machine_id / "joboutputs" / "shutdown_message").write_text("200 done")
    harness.engine.objects.clear()
    _reboot(harness, down_seconds=100.0)
    async with harness.running():
        assert (await harness.ended()).outcome.kind is Kind.OK


async def test_a_deadline_of_an_earlier_boot_holds_by_wall_time(harness):
    async with harness.running() as manager:
        await harness.started(manager)  # due in 3600 s
    _reboot(harness, down_seconds=100.0)
    async with harness.running() as manager:
        harness.clock.boot += 3490.0
        looks = harness.engine.looks
        await eventually(lambda: harness.engine.looks > looks + 2)
        assert [view.state for view in manager.live()] == ["running"]
        harness.clock.boot += 20.0
        assert (await harness.ended()).outcome.message == Message(100, DEADLINE_REASON)


async def test_an_object_without_a_record_is_adopted_from_its_directory_with_a_warning(harness):
    async with harness.running() as manager:
        machine_id = await harness.started(manager)
    await harness.lose_record()
    async with harness.running() as manager:
        (restored,) = harness.restored
        await eventually(lambda: [view.state for view in manager.live()] == ["running"])
        view = manager.live()[0]
    assert (restored.uuid, restored.ticket, restored.started_at) == ("uuid-1", TICKET, 500.0)
    assert (view.id, view.memory_bytes, view.deadline) == (machine_id, 2 << 30, 1_004_100.0)
    adopted = [note for note in harness.notes if note.name == "machine.adopted"]
    assert [(note.warning, note.fields["id"]) for note in adopted] == [(True, machine_id)]
    row = await harness.record.machine(machine_id)
    assert row is not None
    assert (row.state, row.ticket_number) == ("running", 3)


async def test_an_object_without_a_record_whose_engine_was_away_at_the_start_is_told_once_when_it_is_back(
    harness,
):
    async with harness.running() as manager:
        await harness.started(manager)
    await harness.lose_record()
    harness.events.clear()
    harness.engine.away = "docker: connection refused"
    async with harness.running() as manager:
        assert harness.restored == ()
        harness.engine.away = ""
        await eventually(lambda: [view.state for view in manager.live()] == ["running"])
        looks = harness.engine.looks
        await eventually(lambda: harness.engine.looks > looks + 2)
    (adopted,) = harness.events
    assert isinstance(adopted, MachineAdopted)
    assert (adopted.machine.uuid, adopted.machine.processors) == ("uuid-1", 1)
    assert (adopted.machine.ticket, adopted.machine.started_at) == (TICKET, 500.0)


async def test_what_was_restored_at_the_start_is_not_told_as_adopted_besides(harness):
    async with harness.running() as manager:
        await harness.started(manager)
    await harness.lose_record()
    harness.events.clear()
    async with harness.running() as manager:
        await eventually(lambda: [view.state for view in manager.live()] == ["running"])
    assert ([machine.uuid for machine in harness.restored], harness.events) == (["uuid-1"], [])


async def test_a_proof_and_an_end_without_a_record_are_told_after_the_adoption(harness):
    async with harness.running() as manager:
        machine_id = await harness.started(manager)
    await harness.lose_record()
    harness.events.clear()
    harness.engine.away = "docker: connection refused"
    harness.prove(machine_id)
    harness.engine.end(machine_id, message="200 done")
    async with harness.running():
        harness.engine.away = ""
        await harness.ended()
    assert [type(event) for event in harness.events] == [MachineAdopted, MachineProved, MachineEnded]


async def test_the_agent_is_told_of_a_machine_that_has_asked_for_nothing_yet_and_when_it_does(harness):
    machines = harness.state / "machines"
    harness.engine.on_start = lambda machine_id: (machines / machine_id / NEVER_ASKED).touch()
    async with harness.running() as manager:
        machine_id = await harness.started(manager)
    assert harness.events == [MachineStarted("uuid-1", silent=True)]
    async with harness.running():
        assert [machine.silent for machine in harness.restored] == [True]
        (machines / machine_id / NEVER_ASKED).unlink()
        await eventually(lambda: harness.events[-1] == MachineStarted("uuid-1"))


async def test_a_proof_written_while_the_factory_was_dead_is_told_before_the_end(harness):
    async with harness.running() as manager:
        machine_id = await harness.started(manager)
    harness.events.clear()
    harness.prove(machine_id)
    harness.engine.end(machine_id, message="300 no more work")
    async with harness.running():
        await harness.ended()
    assert harness.events_of("uuid-1") == ["MachineProved", "MachineEnded"]
    row = await harness.record.machine(machine_id)
    assert row is not None
    assert row.proved_boot is not None


async def test_a_proof_written_while_the_host_went_down_is_told_before_the_end(harness):
    async with harness.running() as manager:
        machine_id = await harness.started(manager)
    harness.events.clear()
    harness.prove(machine_id)
    harness.engine.objects.clear()
    _reboot(harness, down_seconds=100.0)
    async with harness.running():
        await harness.ended()
    assert harness.events_of("uuid-1") == ["MachineProved", "MachineEnded"]


@pytest.mark.parametrize("ticket", [TICKET, Ticket(0, "", OPEN_TICKET)], ids=["on a ticket", "without"])
async def test_without_its_directory_too_it_is_adopted_from_its_labels(harness, ticket):
    async with harness.running() as manager:
        manager.start(replace(harness.request("uuid-1"), ticket=ticket))
        await eventually(lambda: "MachineStarted" in harness.events_of("uuid-1"))
        (machine_id,) = harness.engine.running
    await harness.lose_record()
    shutil.rmtree(harness.state / "machines")
    async with harness.running() as manager:
        await eventually(lambda: [view.state for view in manager.live()] == ["running"])
        view = manager.live()[0]
        harness.engine.end(machine_id, exit_code=0)
        ended = await harness.ended()
    assert (view.name, view.target, view.deadline) == ("wn01-00.example.org", "grid-prod", 1_004_100.0)
    assert ended.lived_seconds == 0.0
    assert harness.restored[0].ticket == ticket


async def test_an_adopted_machine_past_its_deadline_is_ended(harness):
    async with harness.running() as manager:
        await harness.started(manager)
    await harness.lose_record()
    harness.clock.boot += 5000.0
    async with harness.running():
        assert (await harness.ended()).outcome.message == Message(100, DEADLINE_REASON)
        await eventually(lambda: harness.engine.objects == {})


@pytest.mark.parametrize(
    "labels",
    [
        {},
        {"vacnet.factory": "wn02.example.org"},
        {"vacnet.factory": "wn01.example.org"},
        {"vacnet.factory": "wn01.example.org", "vacnet.ticket": "x:y:z"},
        {**spec().labels(), "vacnet.factory": "wn01.example.org", "vacnet.deadline": "9" * 400},
        {**spec().labels(), "vacnet.factory": "wn01.example.org", "vacnet.processors": "9" * 5000},
    ],
)
async def test_what_bears_no_label_of_ours_or_not_enough_of_them_is_never_touched(harness, labels):
    foreign = MachineStatus(machine_id="1700000000_grid-prod_00", labels=labels, running=True)
    harness.engine.objects[foreign.machine_id] = ToyObject(foreign, None)
    async with harness.running() as manager:
        looks = harness.engine.looks
        await eventually(lambda: harness.engine.looks > looks + 3)
        assert manager.live() == []
    assert (harness.engine.running, harness.engine.stops) == ([foreign.machine_id], [])


async def test_an_id_that_leads_elsewhere_is_never_touched(harness):
    labels = {**spec().labels(), "vacnet.factory": "wn01.example.org"}
    foreign = MachineStatus(machine_id="../../etc", labels=labels, running=True)
    harness.engine.objects[foreign.machine_id] = ToyObject(foreign, None)
    async with harness.running() as manager:
        assert manager.live() == []
    assert harness.restored == ()


async def test_machines_that_ended_under_the_newest_window_are_restored_with_their_outcome(harness):
    async with harness.running() as manager:
        for uuid, message in (("uuid-1", "300 nothing"), ("uuid-2", "200 done")):
            harness.engine.end(await harness.started(manager, uuid), message=message)
            await harness.ended(uuid)
        manager.start(replace(harness.request("uuid-3"), ticket=Ticket(6, "wn03.example.org", 0)))
        await eventually(lambda: "MachineStarted" in harness.events_of("uuid-3"))
        harness.engine.end(harness.engine.running[0], message="200 done")
        await harness.ended("uuid-3")
    harness.record.save_window(PROCESS.name, BackoffWindow(7, "wn02.example.org", 400.0, 60.0, 1))
    await harness.new_manager().adopt()
    async with harness.running():
        restored = {machine.uuid: machine for machine in harness.restored}
    assert set(restored) == {"uuid-1", "uuid-2"}, "uuid-3 was under an older window"
    outcome = restored["uuid-1"].outcome
    assert outcome is not None
    assert (outcome.kind, outcome.stopped) == (Kind.NOWORK, False)
    assert restored["uuid-1"].ended_at == pytest.approx(500.0)


async def test_whether_an_end_was_our_doing_outlives_a_restart(harness):
    async with harness.running() as manager:
        for uuid in ("uuid-1", "uuid-2"):
            await harness.started(manager, uuid)
        manager.stop("uuid-1", "drain")
        vanishing = [machine_id for machine_id in harness.engine.running if machine_id.endswith("_01")]
        harness.engine.vanish(vanishing[0])
        told = {uuid: (await harness.ended(uuid)).outcome for uuid in ("uuid-1", "uuid-2")}
    harness.record.save_window(PROCESS.name, BackoffWindow(7, "wn02.example.org", 400.0, 60.0, 1))
    async with harness.running():
        restored = {machine.uuid: machine.outcome for machine in harness.restored}
    assert restored == told
    assert all(outcome.stopped for outcome in told.values())


async def test_the_numbers_of_adopted_machines_are_taken(harness):
    async with harness.running() as manager:
        first = await harness.started(manager)
    async with harness.running() as manager:
        second = await harness.started(manager, "uuid-2")
    assert (first[-3:], second[-3:]) == ("_00", "_01")
    assert MachineStarted("uuid-2") in harness.events


def _created():
    wished = spec(uuid="uuid-1", deadline_at=4000.0, deadline_wall=1_004_000, created_wall=1_000_400)
    return build_row(Machine(spec=wished, state=State.ABSENT, created_at=400.0), HOST)


def _reboot(harness, *, down_seconds):
    """Boot the host again: CLOCK_BOOTTIME begins again, 7 s ago, under another boot id."""
    wall = harness.clock.wall() + down_seconds
    harness.clock.boot = 7.0
    harness.clock.wall_ahead = wall - 7.0
    harness.engine.wall = wall
    harness.host = replace(harness.host, boot_id="boot-2")


OPENED = BackoffWindow(7, "wn02.example.org", 0.0, 60.0, 1)
UNTRIED = initial_window(0.0)


async def _end_one_under(harness, window):
    wish = harness.request()
    async with harness.running() as manager:
        manager.start(replace(wish, ticket=Ticket(window.number, window.opener, 0)))
        await eventually(lambda: bool(harness.engine.running))
        harness.engine.end(next(iter(harness.engine.running)), message="300 no work")
        await harness.ended()


@pytest.mark.parametrize(
    ("made_under", "newest", "outcomes"),
    [(UNTRIED, None, ["300 no work"]), (OPENED, OPENED, ["300 no work"]), (UNTRIED, OPENED, [])],
)
async def test_an_end_is_restored_while_its_window_is_the_newest(harness, made_under, newest, outcomes):
    await _end_one_under(harness, made_under)
    if newest is not None:
        harness.record.save_window(PROCESS.name, newest)
    restored = await harness.new_manager().adopt()
    assert [str(one.outcome.message) for one in restored if one.outcome] == outcomes


async def test_the_gpus_that_an_older_release_noted_only_in_labels_stay_taken(harness):
    async with harness.running() as manager:
        machine_id = await harness.started(manager, target=replace(PROCESS, gpus=2))
    harness.engine.objects[machine_id].seen.labels["vacnet.gpus"] = "0,2"
    async with harness.running():
        assert [machine.gpus for machine in harness.restored] == [(0, 2)]
