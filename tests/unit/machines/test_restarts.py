"""Two things that happen to one machine, the second while no factory looks: what is known of it stays whole.

Each story leaves a machine known by half: by one of two clocks, by the record and not by its files, by its
files and not by its engine. The next manager has to make the same of it as one that had seen it all.
"""

import os

import pytest
from msgspec.structs import replace

from tests.unit.machines.kills import Stage
from tests.unit.record.record_samples import accounting_rows
from tools.waiting import eventually
from vacnet.gossip.rows import BackoffWindow
from vacnet.machines.machine import NEVER_STARTED, REMOVED
from vacnet.machines.rows import ended_machine_state
from vacnet.outcomes import Kind, Message
from vacnet.record.rows import RecordError

pytestmark = pytest.mark.medium

WINDOW = BackoffWindow(7, "wn02.example.org", 400.0, 60.0, 1)
HOUR = 3600.0
AWAY = "docker: connection refused"


async def _row(harness, machine_id):
    row = await harness.record.machine(machine_id)
    assert row is not None
    return row


async def _accounted(harness):
    return await accounting_rows(harness.record)


async def _cut_off(harness):
    """Have a start cut off after the engine was asked: the record says `created`."""
    async with harness.running() as manager:
        machine_id = await harness.started(manager)
    await harness.record.change_machine(
        machine_id, state="created", reference="", started_wall=None, started_boot=None
    )
    harness.events.clear()
    return machine_id


async def _restored(harness):
    """Return the machine as an agent is told of it by a factory that starts now."""
    harness.record.save_window("grid-prod", WINDOW)
    (restored,) = await harness.new_manager().adopt()
    return restored


async def _looks(harness, count=3):
    looks = harness.engine.looks
    await eventually(lambda: harness.engine.looks > looks + count)


def _reboot(harness, *, down_seconds=100.0):
    wall = harness.clock.wall() + down_seconds
    harness.clock.boot, harness.clock.wall_ahead = 7.0, wall - 7.0
    harness.engine.wall = wall
    harness.host = replace(harness.host, boot_id="boot-2")


def _told_deadline(harness, machine_id):
    return int((harness.state / "machines" / machine_id / "machinefeatures" / "shutdowntime").read_text())


# --- a start that was cut off ---------------------------------------------------------------------


async def test_one_that_proved_ran_also_if_nobody_saw_it_start(harness):
    machine_id = await _cut_off(harness)
    harness.prove(machine_id)
    harness.engine.vanish(machine_id)
    async with harness.running():
        ended = await harness.ended()
    assert ended.outcome.message == Message(100, REMOVED)
    assert [row.id for row in await _accounted(harness)] == [machine_id]


async def test_one_that_its_engine_made_and_never_started_did_not_run(harness):
    """A kill between the two calls that a container or a domain needs."""
    machine_id = await _cut_off(harness)
    left = harness.engine.objects[machine_id]
    left.seen = replace(left.seen, running=False, began=False, started_wall=None, lost=NEVER_STARTED)
    async with harness.running():
        ended = await harness.ended()
    assert ended.outcome.message == Message(100, NEVER_STARTED)
    assert await _accounted(harness) == []
    assert {count.what for count in await harness.record.counts()} == {"ended", "started"}
    assert (await _row(harness, machine_id)).started_wall is None


async def test_one_whose_start_the_engine_cannot_confirm_has_not_run_until_it_says_so(harness):
    machine_id = await _cut_off(harness)
    left = harness.engine.objects[machine_id]
    never_started = replace(left.seen, running=False, began=False, started_wall=None, lost=NEVER_STARTED)
    left.seen = replace(left.seen, started_wall=None, start_unconfirmed=True)
    async with harness.running() as manager:
        await _looks(harness)
        assert manager.start_unconfirmed("uuid-1")
        left.seen = never_started
        await harness.ended()
    assert await _accounted(harness) == []


async def test_what_no_engine_has_spoken_of_stays_unsure_also_with_another_deadline(harness):
    """A drain by a time, then at once: the machine may run all the while."""
    machine_id = await _cut_off(harness)
    harness.engine.away = AWAY
    steps = []
    async with harness.running(harness.new_manager(on_step=steps.append)) as manager:
        manager.lower_deadline(harness.clock.boot + 600.0)
        await eventually(lambda: "created-lowered.record.deadline.after" in steps)
        await _looks(harness)
        manager.end_all("new DIMMs")
        await _looks(harness)
        assert harness.ends("uuid-1") == []
        harness.engine.away = ""
        ended = await harness.ended()
    assert str(ended.outcome.message) == "100 new DIMMs"
    assert [row.id for row in await _accounted(harness)] == [machine_id]


async def test_one_found_late_is_told_the_deadline_that_came_in_the_meantime(harness):
    machine_id = await _cut_off(harness)
    harness.engine.away = AWAY
    async with harness.running() as manager:
        manager.lower_deadline(harness.clock.boot + 600.0)
        await eventually(lambda: manager.live()[0].deadline < harness.clock.wall() + 700.0)
        harness.engine.away = ""
        await eventually(lambda: _told_deadline(harness, machine_id) == int(harness.clock.wall() + 600.0))


@pytest.mark.parametrize("step_seconds", [-HOUR, HOUR])
async def test_a_step_of_the_wall_clock_makes_no_start_later_than_now_or_sooner_than_its_making(
    harness, step_seconds
):
    machine_id = await _cut_off(harness)
    harness.clock.boot += 100.0
    harness.clock.wall_ahead += step_seconds
    async with harness.running():
        await eventually(lambda: "MachineStarted" in harness.events_of("uuid-1"))
    row = await _row(harness, machine_id)
    assert row.started_boot is not None
    assert 500.0 <= row.started_boot <= 600.0


# --- deadlines ------------------------------------------------------------------------------------


async def test_a_deadline_that_a_kill_kept_from_its_files_is_told_by_the_next_factory(harness):
    stage = Stage(harness, harness.new_manager(), points=["running-lowered.directory.deadline.before"])

    async def start_and_lower(stage):
        await stage.start()
        stage.manager.lower_deadline(harness.clock.boot + 600.0)
        await eventually(lambda: False)

    await stage.perform(start_and_lower, settle=False)
    (row,) = await harness.record.machines(unfinished=True)
    assert (row.deadline_boot, _told_deadline(harness, row.id)) == (1100.0, 1_004_100)
    async with harness.running() as manager:
        manager.lower_deadline(harness.clock.boot + 600.0)
        await eventually(lambda: _told_deadline(harness, row.id) == int(row.deadline_wall))


async def test_a_deadline_that_a_full_disk_kept_from_its_files_is_told_when_there_is_room(harness):
    async with harness.running() as manager:
        machine_id = await harness.started(manager)
        features = harness.state / "machines" / machine_id / "machinefeatures"
        aside = features.rename(features.with_name("aside"))
        features.touch()  # a directory that cannot be written, also by root
        manager.lower_deadline(harness.clock.boot + 600.0)
        await eventually(lambda: any(note.name == "machine.step-failed" for note in harness.notes))
        features.unlink()
        aside.rename(features)
        harness.clock.boot += 40.0
        await eventually(lambda: _told_deadline(harness, machine_id) == int(manager.live()[0].deadline))
    assert (await _row(harness, machine_id)).deadline_wall == int(harness.clock.wall() - 40.0 + 600.0)


@pytest.mark.parametrize("step_seconds", [-HOUR, HOUR])
async def test_a_machine_is_told_its_deadline_anew_when_the_wall_clock_was_set(harness, step_seconds):
    async with harness.running() as manager:
        machine_id = await harness.started(manager)
        told = _told_deadline(harness, machine_id)
        harness.clock.wall_ahead += step_seconds
        await eventually(lambda: _told_deadline(harness, machine_id) == told + step_seconds)
    row = await _row(harness, machine_id)
    assert (row.deadline_boot, row.deadline_wall) == (4100.0, told + step_seconds)


async def test_a_deadline_is_never_written_by_one_clock_alone(harness):
    """What a machine uses is kept beside its life: between a deadline that is news and its own write."""
    async with harness.running() as manager:
        machine_id = await harness.started(manager)
        worker = next(iter(manager._workers))
        worker.machine.spec = replace(worker.machine.spec, deadline_at=900.0, deadline_wall=1_000_900)
        await manager.keep_usage()
    row = await _row(harness, machine_id)
    assert (row.deadline_boot, row.deadline_wall) == (900.0, 1_000_900.0)


# --- the wall clock is set, or the host is booted -------------------------------------------------


@pytest.mark.parametrize("step_seconds", [-HOUR, HOUR])
@pytest.mark.parametrize("seen", ["before", "after"])
async def test_a_step_of_the_wall_clock_makes_no_life_longer_or_shorter(harness, step_seconds, seen):
    """The clock is set while no factory looks: before the end is written, or after."""
    async with harness.running() as manager:
        machine_id = await harness.started(manager)
        harness.clock.boot += 200.0
        harness.engine.wall = harness.clock.wall()
        if seen == "after":
            harness.engine.end(machine_id, message="300 no work")
            await harness.ended()
    if seen == "before":
        harness.engine.end(machine_id, message="300 no work")
    harness.clock.boot += 10.0
    harness.clock.wall_ahead += step_seconds
    async with harness.running():
        ended = await harness.ended()
    shown = ended_machine_state(await _row(harness, machine_id), harness.host.factory, "").hours * HOUR
    restored = await _restored(harness)
    assert restored.started_at == 500.0
    assert restored.ended_at is not None
    lived = restored.ended_at - restored.started_at
    assert 200.0 <= lived <= 210.0
    assert shown == pytest.approx(lived)
    assert (lived, lived) == (ended.lived_seconds, (await _accounted(harness))[0].wall_seconds)


async def test_a_machine_is_shown_as_old_as_it_is_after_the_clock_was_set(harness):
    async with harness.running() as manager:
        machine_id = await harness.started(manager)
        harness.clock.boot += 200.0
        harness.clock.wall_ahead += 2190 * 24 * HOUR  # a host without a battery for its clock was booted
        (running,) = manager.live()
        now = harness.clock.wall()
        harness.engine.wall = now
        harness.engine.end(machine_id, message="200 done")
        await harness.ended()
    ended = ended_machine_state(await _row(harness, machine_id), harness.host.factory, "")
    assert now - running.started == pytest.approx(200.0)
    assert ended.ended - ended.started == pytest.approx(200.0)


async def test_a_boot_that_an_engine_suspects_by_the_wall_clock_takes_no_machine_its_word(harness):
    async with harness.running() as manager:
        machine_id = await harness.started(manager)
        harness.engine.end(machine_id, message="300 no work", lost="host rebooted")
        ended = await harness.ended()
    assert (ended.outcome.kind, ended.outcome.stopped) == (Kind.NOWORK, False)


async def test_a_start_that_only_the_end_has_written_is_written_by_both_clocks(harness):
    machine_id = await _cut_off(harness)
    harness.engine.end(machine_id, message="200 done")
    async with harness.running():
        await harness.ended()
    row = await _row(harness, machine_id)
    assert (row.started_boot, row.started_wall) == (500.0, 1_000_500.0)


async def test_a_proof_found_after_a_reboot_is_restored_with_its_end(harness):
    async with harness.running() as manager:
        machine_id = await harness.started(manager)
        harness.clock.boot += 100.0
    harness.prove(machine_id)
    harness.engine.objects.clear()
    _reboot(harness)
    async with harness.running():
        await harness.ended()
    restored = await _restored(harness)
    assert restored.proved_at is not None
    assert (restored.created_at, restored.started_at) == (-193.0, -193.0)


async def test_a_wall_clock_that_was_set_back_brings_nothing_of_an_earlier_boot_into_this_one(harness):
    async with harness.running() as manager:
        await harness.started(manager)
        harness.clock.boot += 100.0
    _reboot(harness)
    harness.clock.wall_ahead -= HOUR
    harness.engine.wall = harness.clock.wall()
    harness.engine.end(harness.engine.running[0], message="200 done")
    async with harness.running():
        await harness.ended()
    restored = await _restored(harness)
    assert restored.ended_at is not None
    assert restored.created_at <= (restored.started_at or 0.0) <= restored.ended_at <= 0.0


async def test_after_a_lost_record_and_a_reboot_what_ended_ended_with_its_host(harness):
    async with harness.running() as manager:
        machine_id = await harness.started(manager)
    await harness.lose_record()
    _reboot(harness)
    harness.engine.end(machine_id, exit_code=137)
    async with harness.running():
        ended = await harness.ended()
    assert (ended.outcome.kind, str(ended.outcome.message)) == (Kind.NEUTRAL, "100 host rebooted")


async def test_after_a_lost_record_and_a_clock_that_was_set_forward_a_running_machine_is_of_this_boot(
    harness,
):
    async with harness.running() as manager:
        machine_id = await harness.started(manager)
    await harness.lose_record()
    harness.clock.wall_ahead += 10 * HOUR
    async with harness.running() as manager:
        await eventually(lambda: [view.state for view in manager.live()] == ["running"])
        harness.engine.end(machine_id, message="200 done")
        ended = await harness.ended()
    assert str(ended.outcome.message) == "200 done"


async def test_what_no_record_has_and_never_ran_is_dropped_and_told_to_nobody(harness):
    machine_id = await _cut_off(harness)
    left = harness.engine.objects[machine_id]
    left.seen = replace(left.seen, running=False, began=False, started_wall=None, lost=NEVER_STARTED)
    await harness.lose_record()
    async with harness.running():
        await eventually(lambda: harness.engine.objects == {})
    assert harness.events == []
    assert await harness.record.counts() == []


# --- files that are not what we wrote -------------------------------------------------------------


@pytest.mark.parametrize("lost", [False, True])
@pytest.mark.parametrize("put", ["a FIFO", "other bytes"])
async def test_what_stands_in_place_of_a_machines_files_keeps_no_factory_from_starting(harness, put, *, lost):
    """A machine that runs as the factory's own user may put there what it likes."""
    async with harness.running() as manager:
        machine_id = await harness.started(manager)
    path = harness.state / "machines" / machine_id / "machinefeatures" / "shutdowntime"
    path.unlink()
    if put == "a FIFO":
        os.mkfifo(path)
    else:
        path.write_bytes(b"\xff\xfe")
    if lost:
        await harness.lose_record()
    async with harness.running() as manager:
        await eventually(lambda: [view.id for view in manager.live()] == [machine_id])


async def test_an_engine_of_which_something_could_not_be_dealt_with_is_no_reason_to_remove_anything(
    harness, monkeypatch
):
    async def fail(*_):
        raise RecordError("the record cannot be read: disk I/O error")

    async with harness.running() as manager:
        machine_id = await harness.started(manager)
    await harness.lose_record()
    monkeypatch.setattr("vacnet.machines.reconcile.machine_of_object", fail)
    async with harness.running(harness.new_manager(intervals={"manager.EXPIRY_SECONDS": HOUR})) as manager:
        await _looks(harness)
        for _ in range(2):
            await manager._expire()
            harness.clock.boot += 10 * 24 * HOUR
    assert (harness.state / "machines" / machine_id).is_dir()


async def test_a_deadline_that_cannot_be_told_waits_once_however_long_the_disk_is_full(harness):
    async with harness.running() as manager:
        machine_id = await harness.started(manager)
    worker = manager._workers.by_id(machine_id)
    assert worker is not None
    worker.machine.deadline_unwritten = True
    for _ in range(10):
        harness.clock.boot += 60.0
        worker.check()
    assert worker._mailbox.qsize() == 1
