"""Unhandled stop signals and OOM kills are reported, blame nobody, and their warnings end."""

import asyncio

import pytest
from msgspec.structs import replace

from tests import wording
from tests.unit.machines.test_long_running_workers import ASK, STAYING
from tools.waiting import eventually
from vacnet.api.conditions import ENDING_SECONDS, MEMORY_KILL_SECONDS, UNHANDLED_SIGNAL_SECONDS
from vacnet.machines.driver import Reaction, StopSignal, Usage
from vacnet.machines.steps import HANDLER_DUE


def _problems(manager, **changes):
    targets = {STAYING.name: replace(STAYING, **changes)}
    return [*manager.kills.signal_problems(targets), *manager.kills.memory_problems(targets)]


def _events(harness, name):
    return [note.fields for note in harness.notes if note.name == name]


async def _asked(harness, manager, request=ASK):
    machine_id = await harness.started(manager, request.uuid, STAYING)
    manager.ask_to_leave(request)
    await eventually(lambda: machine_id in harness.engine.asked)
    return machine_id


async def _leave(harness, manager, reaction, seconds=100, uuid="uuid-1", **status):
    machine_id = await _asked(harness, manager, replace(ASK, uuid=uuid))
    harness.clock.boot += seconds
    sent = StopSignal("SIGTERM", reaction)
    harness.engine.end(machine_id, exit_code=143, ended_wall=harness.clock.wall(), stop_signal=sent, **status)
    return (await harness.ended(uuid)).outcome


async def _lose_tasks(harness, manager, **usage):
    machine_id = await harness.started(manager, target=STAYING)
    harness.engine.objects[machine_id].usage = Usage(oom_kills=2, **usage)
    await eventually(lambda: _problems(manager))
    return machine_id


async def test_a_worker_killed_by_its_signal_is_reported_as_stopped_and_not_as_a_success(harness):
    async with harness.running() as manager:
        outcome = await _leave(harness, manager, Reaction.KILLED)
    assert outcome.kind == "neutral"
    assert outcome.stopped
    assert len(_events(harness, "machine.no-handler")) == 1
    wording.check(f"{outcome.message}\n{_problems(manager)[0]}")


@pytest.mark.parametrize(("reaction", "seconds"), [(Reaction.HANDLED, 100), (Reaction.KILLED, 20)])
async def test_a_worker_that_has_a_handler_or_is_starting_raises_no_alarm(harness, reaction, seconds):
    async with harness.running() as manager:
        assert (await _leave(harness, manager, reaction, seconds)).kind == "ok"
    assert not _problems(manager)


async def test_a_worker_that_ignores_its_signal_is_reported_once_while_it_runs(harness):
    async with harness.running() as manager:
        found = harness.engine.objects[await _asked(harness, manager)]
        found.seen = replace(found.seen, stop_signal=StopSignal("SIGTERM", Reaction.IGNORED))
        harness.clock.boot += STAYING.fizzle_seconds
        await eventually(lambda: _problems(manager))
        await manager.check()
        assert len(_events(harness, "machine.no-handler")) == 1
        wording.check(f"{manager.live()[0].message}\n{_problems(manager)[0]}")


@pytest.mark.parametrize("reaction", [Reaction.IGNORED, Reaction.HANDLED])
async def test_a_worker_that_never_reported_is_stopped_only_if_it_cannot_get_its_signal(harness, reaction):
    harness.engine.grace_over = asyncio.Event()
    async with harness.running() as manager:
        found = harness.engine.objects[await _asked(harness, manager, replace(ASK, hangs_at_start=True))]
        found.seen = replace(found.seen, stop_signal=StopSignal("SIGTERM", reaction))
        await eventually(lambda: manager.unfinished()[0].stop_signal)
        await manager.check()
        if reaction is Reaction.HANDLED:
            manager.stop("uuid-1", "by hand")
        await eventually(lambda: harness.engine.stops)
        assert (manager.unfinished()[0].stop_reason == "by hand") == (reaction is Reaction.HANDLED)


async def test_a_worker_has_fizzle_seconds_to_set_its_handler_until_it_is_stopped(harness):
    harness.engine.grace_over = asyncio.Event()
    async with harness.running() as manager:
        due = harness.state / "machines" / await _asked(harness, manager) / HANDLER_DUE
        assert int(due.read_text()) == harness.clock.boot + STAYING.fizzle_seconds
        manager.stop("uuid-1", "by hand")
        await eventually(lambda: harness.engine.stops)
        assert not due.exists()


async def test_a_target_that_needs_the_room_does_not_wait_for_a_handler(harness):
    async with harness.running() as manager:
        machine_id = await _asked(harness, manager, replace(ASK, waiting_target="other"))
    assert not (harness.state / "machines" / machine_id / HANDLER_DUE).exists()


async def test_the_signal_warning_outlives_a_restart_and_ends_with_a_sound_worker(harness):
    async with harness.running() as manager:
        await _leave(harness, manager, Reaction.KILLED)
    await harness.record.flush()
    async with harness.running() as manager:
        assert _problems(manager)
        await _leave(harness, manager, Reaction.HANDLED, uuid="uuid-2")
        assert not _problems(manager)


async def test_one_slow_start_of_workers_that_have_handled_the_signal_is_no_warning_but_two_are(harness):
    async with harness.running() as manager:
        await _leave(harness, manager, Reaction.HANDLED)
    await harness.record.flush()
    async with harness.running() as manager:
        await _leave(harness, manager, Reaction.KILLED, uuid="uuid-2")
        assert not _problems(manager)
        await _leave(harness, manager, Reaction.KILLED, uuid="uuid-3")
        assert _problems(manager)


async def test_a_worker_that_has_reported_and_lacks_a_handler_is_never_taken_for_slow(harness):
    async with harness.running() as manager:
        await _leave(harness, manager, Reaction.HANDLED)
        manager.kills.note_report("uuid-2", STAYING)
        await _leave(harness, manager, Reaction.KILLED, uuid="uuid-2")
        manager.kills.note_report("uuid-3", STAYING)
        assert _problems(manager)


async def test_the_warning_of_a_worker_that_never_reported_ends_when_one_like_it_does(harness):
    async with harness.running() as manager:
        await _leave(harness, manager, Reaction.KILLED)
        manager.kills.note_report("uuid-2", replace(STAYING, revision=b"older"))
        assert _problems(manager)
        manager.kills.note_report("uuid-3", STAYING)
        assert not _problems(manager)


@pytest.mark.parametrize(
    ("changes", "seconds"),
    [
        ({}, UNHANDLED_SIGNAL_SECONDS),
        ({"revision": b"new"}, ENDING_SECONDS),
        ({"stop_signal": "SIGINT"}, ENDING_SECONDS),
    ],
)
async def test_the_signal_warning_expires_sooner_if_the_target_has_changed(harness, changes, seconds):
    async with harness.running() as manager:
        await _leave(harness, manager, Reaction.KILLED)
    harness.clock.boot += seconds - 1
    assert _problems(manager, **changes)
    harness.clock.boot += 1
    assert not _problems(manager, **changes)


@pytest.mark.parametrize(
    ("is_below", "code"), [(False, "memory.limit-reached"), (True, "memory.host-ran-out")]
)
async def test_killed_tasks_are_reported_with_their_cause(harness, is_below, code):
    async with harness.running() as manager:
        await _lose_tasks(harness, manager, is_below_limit=is_below)
        assert [problem.code for problem in _problems(manager)] == [code]
        wording.check(f"{manager.live()[0].message}\n{_problems(manager)[0]}")


async def test_a_restarted_factory_reports_only_new_kills(harness):
    async with harness.running() as manager:
        machine_id = await _lose_tasks(harness, manager)
    await harness.record.flush()
    async with harness.running():
        harness.engine.end(machine_id, usage=Usage(oom_kills=3))
        await harness.ended()
    assert [event["kills"] for event in _events(harness, "machine.oom-kill")] == [2, 1]


async def test_the_memory_warning_ends_with_a_new_revision_or_after_its_time(harness):
    async with harness.running() as manager:
        await _lose_tasks(harness, manager)
    assert not _problems(manager, revision=b"new")
    harness.clock.boot += MEMORY_KILL_SECONDS
    assert not _problems(manager)


async def test_a_kill_in_an_outdated_worker_does_not_end_the_memory_warning(harness):
    async with harness.running() as manager:
        outdated = await harness.started(manager, "uuid-2", replace(STAYING, revision=b"old"))
        await _lose_tasks(harness, manager)
        harness.engine.end(outdated, usage=Usage(oom_kills=1))
        await harness.ended("uuid-2")
    assert len(_problems(manager)) == 1


async def test_a_worker_that_lost_a_task_and_later_leaves_by_its_signal_has_not_failed(harness):
    status = {"out_of_memory": True, "memory_limit_bytes": 1 << 30, "usage": Usage(oom_kills=1)}
    async with harness.running() as manager:
        outcome = await _leave(harness, manager, Reaction.HANDLED, **status)
    assert outcome.kind == "ok"
    wording.check(str(outcome.message))
