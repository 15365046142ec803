"""A machine that is asked to leave sees an earlier `shutdowntime` for good, and keeps its deadline."""

import math

import pytest

from tools.waiting import eventually
from vacnet.agent.events import AskToLeave


def _told(harness, machine_id):
    home = harness.state / "machines" / machine_id
    names = ("machinefeatures/shutdowntime", "jobfeatures/shutdowntime_job")
    return {int((home / name).read_text()) for name in names}


async def _ask(harness, manager, machine_id):
    manager.ask_to_leave(AskToLeave("uuid-1", harness.clock.boot + 600.0, "waiting"))
    by = int(harness.clock.wall() + 600.0)
    await eventually(lambda: _told(harness, machine_id) == {by})
    return by


async def test_it_is_told_once_and_not_stopped_before_its_deadline(harness):
    async with harness.running() as manager:
        machine_id = await harness.started(manager)
        deadline = manager.live()[0].deadline
        by = await _ask(harness, manager, machine_id)
        manager.ask_to_leave(AskToLeave("uuid-1", harness.clock.boot + 900.0, "later"))
        manager.ask_to_leave(AskToLeave("no-such-machine", harness.clock.boot, "other"))
        harness.clock.boot += 1000.0
        looks = harness.engine.looks
        await eventually(lambda: harness.engine.looks > looks + 3)
        assert [(one.state, one.deadline) for one in manager.live()] == [("running", deadline)]
        assert _told(harness, machine_id) == {by}
        assert [(one.leave_by, one.leave_for) for one in manager.live()] == [(by, "waiting")]
    asked = [note.fields for note in harness.notes if note.name == "machine.asked-to-leave"]
    assert [(one["id"], one["waiting_target"]) for one in asked] == [(machine_id, "waiting")]


@pytest.mark.parametrize("record_is_lost", [False, True])
async def test_neither_a_restart_nor_a_drain_nor_its_end_puts_it_off(harness, record_is_lost):
    async with harness.running() as manager:
        machine_id = await harness.started(manager)
        by = await _ask(harness, manager, machine_id)
    if record_is_lost:
        await harness.lose_record()
    async with harness.running() as manager:
        await eventually(manager.live)
        for host_seconds, expected in ((300.0, by - 300), (900.0, by), (300.0, by - 300), (math.inf, by)):
            manager.lower_deadline(harness.clock.boot + host_seconds)
            await eventually(lambda expected=expected: _told(harness, machine_id) == {expected})


async def test_it_follows_a_wall_clock_that_is_set(harness):
    async with harness.running() as manager:
        machine_id = await harness.started(manager)
        by = await _ask(harness, manager, machine_id)
        harness.clock.wall_ahead += 7200.0
        await eventually(lambda: _told(harness, machine_id) == {by + 7200})
