"""Directories of ended machines, and how long they stay."""

import os
import subprocess

import pytest
from msgspec import structs

from tests.unit.machines.harness import PROCESS
from tests.unit.machines.samples import nest
from tests.unit.record.record_samples import accounting_rows, finish, machine
from tools.waiting import eventually
from vacnet.machines import directory, expiry
from vacnet.machines.driver import UnavailableError
from vacnet.machines.expiry import DAY_SECONDS, Expiry

pytestmark = pytest.mark.medium

HOUR = 3600.0


async def _ended(harness, days):
    async with harness.running() as manager:
        target = structs.replace(PROCESS, machines_dir_days=days)
        machine_id = await harness.started(manager, target=target)
        harness.engine.end(machine_id, message="200 done")
        await harness.ended()
        home = harness.state / "machines" / machine_id
        await eventually((home / "finished").exists)
    return home


async def _expire(harness, *unfinished):
    await Expiry(harness.new_manager()._context).run_once(lambda: unfinished)


@pytest.mark.parametrize("days", [0.5, 3.0])
async def test_a_directory_goes_with_its_row_after_the_targets_days_and_accounting_stays(harness, days):
    home = await _ended(harness, days)
    harness.clock.boot += days * DAY_SECONDS - HOUR
    await _expire(harness)
    assert home.exists()
    harness.clock.boot += 2 * HOUR
    await _expire(harness)
    assert not home.exists()
    assert await harness.record.machines(unfinished=False) == []
    assert [row.id for row in await accounting_rows(harness.record)] == [home.name]


async def test_a_factory_removes_nothing_at_once_for_the_clock_may_be_wrong_after_a_boot(
    harness, monkeypatch
):
    rounds = []

    async def note():
        rounds.append(harness.engine.looks)

    manager = harness.new_manager(intervals={"manager.EXPIRY_SECONDS": HOUR})
    monkeypatch.setattr(manager, "_expire", note)
    async with harness.running(manager):
        looks = harness.engine.looks
        await eventually(lambda: harness.engine.looks > looks + 2)
    assert rounds == []


async def test_0_days_keep_a_directory_for_ever(harness):
    home = await _ended(harness, 0.0)
    harness.clock.boot += 1000 * DAY_SECONDS
    await _expire(harness)
    assert home.exists()


async def _ended_one_by_one(harness, count, **options):
    """Return the directories of machines that were found ended an hour after each other."""
    target = structs.replace(PROCESS, **options)
    homes = []
    async with harness.running() as manager:
        for _ in range(count):
            uuid = f"uuid-{harness.clock.boot}"
            machine_id = await harness.started(manager, uuid, target=target)
            harness.engine.end(machine_id, message="200 done")
            await harness.ended(uuid)
            homes.append(harness.state / "machines" / machine_id)
            await eventually((homes[-1] / "finished").exists)
            harness.clock.boot += HOUR + 1
    return homes


async def test_on_a_full_disk_the_oldest_directories_go_before_their_days_are_over(harness):
    """The last ended within the hour, and machines use what has become free after two are gone."""
    homes = await _ended_one_by_one(harness, 9)
    harness.clock.boot -= HOUR

    async def make_room():
        await Expiry(harness.new_manager()._context).make_room((), homes[1].exists)
        return [home for home in homes if home.exists()]

    assert await make_room() == homes[2:]
    assert await make_room() == homes[2:]
    assert len(await harness.record.machines(unfinished=False)) == 9
    (told,) = (note for note in harness.notes if note.name == "machines.removed-early")
    assert told.fields["directories"] == 2


async def test_on_a_disk_that_stays_full_the_last_hour_is_kept_and_what_is_to_stay_for_ever(harness):
    kept = await _ended_one_by_one(harness, 2, machines_dir_days=0.0)
    homes = await _ended_one_by_one(harness, 3)
    harness.clock.boot -= HOUR
    for _ in homes:
        await Expiry(harness.new_manager()._context).make_room((), lambda: True)
    assert [home for home in (*kept, *homes) if home.exists()] == [*kept, homes[-1]]


async def test_a_running_machine_keeps_its_directory_however_old_it_is(harness):
    async with harness.running(harness.new_manager(intervals={"manager.CHECK_SECONDS": HOUR})) as manager:
        machine_id = await harness.started(manager)
        harness.clock.boot += 100 * DAY_SECONDS
        await manager._expire()
        await manager._expire()
        assert not (harness.state / "machines" / machine_id / "finished").exists()


async def test_one_that_was_taken_for_ended_has_all_its_days_when_it_ends(harness):
    async with harness.running() as manager:
        machine_id = await harness.started(manager)
    home = harness.state / "machines" / machine_id
    (home / "finished").touch()
    async with harness.running():
        await eventually(lambda: not (home / "finished").exists())
        harness.clock.boot += 5 * DAY_SECONDS
        harness.engine.end(machine_id, message="200 done")
        await harness.ended()
    await _expire(harness)
    await _expire(harness)
    assert home.exists()


async def test_while_an_engine_is_silent_what_no_record_has_may_run(harness):
    """The record was lost and the engine is away: nobody knows of the machine."""
    async with harness.running() as manager:
        machine_id = await harness.started(manager)
    await harness.lose_record()
    harness.engine.away = "docker: connection refused"
    async with harness.running() as manager:
        for _ in range(3):
            await manager._expire()
            harness.clock.boot += 9 * DAY_SECONDS
        harness.engine.away = ""
        await eventually(lambda: manager.live() != [])
    assert (harness.state / "machines" / machine_id / "spec.json").exists()


async def test_an_engine_that_is_not_installed_keeps_no_directory(harness, monkeypatch):
    monkeypatch.setattr(UnavailableError, "not_installed", True)
    harness.engine.away = "docker is not installed"
    home = harness.state / "machines" / "1700000000_lost_00"
    home.mkdir(parents=True)
    async with harness.running() as manager:
        await manager._expire()
        harness.clock.boot += 4 * DAY_SECONDS
        await manager._expire()
    assert not home.exists()


async def test_a_directory_whose_target_cannot_be_told_goes_after_three_days(harness):
    home = harness.state / "machines" / "1700000000_lost_00"
    home.mkdir(parents=True)
    (home / "spec.json").write_bytes(b"garbage")
    await _expire(harness)
    harness.clock.boot += 3 * DAY_SECONDS - HOUR
    await _expire(harness)
    assert home.exists()
    harness.clock.boot += 2 * HOUR
    await _expire(harness)
    assert not home.exists()


async def test_time_stamps_that_a_machine_sets_prolong_nothing(harness):
    home = await _ended(harness, 1.0)
    os.utime(home / "joboutputs", (4e9, 4e9))
    harness.clock.boot += DAY_SECONDS + HOUR
    await _expire(harness)
    assert not home.exists()


async def test_one_that_its_engine_could_not_forget_in_all_that_time_is_not_adopted_as_another(harness):
    harness.engine.forget_fails = "device or resource busy"
    home = await _ended(harness, 1.0)
    await _expire(harness)  # while its engine shows it, its days may begin again
    harness.clock.boot += 2 * DAY_SECONDS
    await _expire(harness)
    assert await harness.record.machine(home.name) is None
    harness.engine.forget_fails = ""
    async with harness.running():
        await eventually(lambda: harness.engine.objects == {})
    assert harness.restored == ()
    assert {count.what: count.count for count in await harness.record.counts()} == {"started": 1, "ended": 1}
    assert not any(note.name == "machine.adopted" for note in harness.notes)


async def test_a_row_goes_also_where_there_is_no_directory(harness):
    """Of one that was stopped before it had any, or whose expiry was cut off by a kill."""
    home = await _ended(harness, 2.0)
    directory.remove(home)
    harness.clock.boot += 2 * DAY_SECONDS - HOUR
    await _expire(harness)
    assert await harness.record.machine(home.name) is not None
    harness.clock.boot += 2 * HOUR
    await _expire(harness)
    assert await harness.record.machines(unfinished=False) == []
    assert len(await accounting_rows(harness.record)) == 1


async def test_a_row_is_kept_for_ever_where_its_target_says_so_also_while_its_disk_is_not_mounted(harness):
    home = await _ended(harness, 0.0)
    home.rename(harness.state / "away")
    harness.clock.boot += 100 * DAY_SECONDS
    await _expire(harness)
    assert await harness.record.machine(home.name) is not None


async def test_what_is_no_machines_directory_is_left_alone(harness):
    other = harness.state / "machines" / "lost+found"
    other.mkdir(parents=True)
    harness.clock.boot += 100 * DAY_SECONDS
    await _expire(harness)
    await _expire(harness)
    assert list(other.iterdir()) == []


async def test_one_round_removes_all_that_is_due_however_much(harness, monkeypatch):
    """Three directories that no record has, and three rows without a directory."""
    monkeypatch.setattr(expiry, "BATCH_MAX", 2)
    for number in range(3):
        (harness.state / "machines" / f"170000000{number}_lost_00").mkdir(parents=True)
        row = machine(number)
        await harness.record.create_machine(row)
        await harness.record.finish_machine(row.id, finish=finish(harness.clock.wall() + number))
    rounds, left = Expiry(harness.new_manager()._context), []
    for days in (0, 4):
        harness.clock.boot += days * DAY_SECONDS
        await rounds.run_once(tuple)
        rows = await harness.record.machines(unfinished=False)
        left.append((len(list((harness.state / "machines").iterdir())), len(rows)))
    assert left == [(3, 3), (0, 0)]


@pytest.fixture
def deep_homes(harness):
    """Three directories with folders nested deeper than a path can say; pytest could not remove them."""
    homes = [harness.state / "machines" / f"170000000{number}_lost_00" for number in range(3)]
    for home in homes:
        home.mkdir(parents=True)
        nest(home, 1365)
    yield homes
    subprocess.run(["rm", "-rf", *homes], check=True)


async def test_folders_nested_deeper_than_a_path_can_say_keep_no_directory(harness, deep_homes):
    await _expire(harness)
    harness.clock.boot += 4 * DAY_SECONDS
    await _expire(harness)
    assert [home for home in deep_homes if home.exists()] == []


async def test_a_machine_never_gets_the_directory_of_one_that_no_record_has(harness):
    ids = []
    for uuid in ("uuid-1", "uuid-2"):
        async with harness.running() as manager:
            ids.append(await harness.started(manager, uuid))
            harness.engine.end(ids[-1], message="200 done")
            await harness.ended(uuid)
            await eventually(lambda: harness.engine.objects == {})
        await harness.lose_record()
    assert len(set(ids)) == 2
