"""Long-running workers: when the engine is told to signal them, what may kill them, and how they end."""

import asyncio
import math

import pytest
from msgspec.structs import replace

from tests.unit.machines.harness import PROCESS
from tools.waiting import eventually
from vacnet.agent.events import AskToLeave
from vacnet.console.machines import machine_row
from vacnet.outcomes import Ending, Policy, judge

STAYING = replace(PROCESS, idle_seconds=60, outlives_deadline=True)
ASK = AskToLeave("uuid-1", 0.0, "", "it is not needed")


async def _states_after(harness, manager, seconds):
    harness.clock.boot += seconds
    await manager.check()
    looks = harness.engine.looks
    await eventually(lambda: harness.engine.looks > looks + 3)
    return [one.state for one in manager.live()]


async def test_a_request_before_the_start_is_kept_also_by_the_next_factory(harness):
    async with harness.running() as manager:
        manager.start(harness.request("uuid-1", STAYING))
        manager.ask_to_leave(ASK)
        await eventually(lambda: harness.engine.asked)
        assert machine_row(manager.live()[0], 0.0).cells["state"].spans[0].text == "leaving"
    async with harness.running() as manager:
        await eventually(lambda: len(harness.engine.asked) == 2)
        harness.engine.end(harness.engine.asked[0], exit_code=143)
        outcome = (await harness.ended()).outcome
    assert (outcome.kind, outcome.message.code, harness.engine.stops) == ("ok", 200, [])
    assert ASK.reason in outcome.message.text


async def test_an_engine_that_is_slow_to_answer_is_told_once(harness):
    async with harness.running() as manager:
        machine_id = await harness.started(manager, target=STAYING)
        harness.engine.gate = asyncio.Event()
        manager.ask_to_leave(ASK)
        await eventually(lambda: harness.engine.asked)
        await manager.check()
        harness.engine.gate.set()
        harness.engine.end(machine_id)
        await harness.ended()
    assert harness.engine.asked == [machine_id]


async def test_an_engine_that_was_away_is_told_later(harness):
    async with harness.running() as manager:
        await harness.started(manager, target=STAYING)
        harness.engine.away = "toy: connection refused"
        manager.ask_to_leave(ASK)
        await eventually(lambda: any(note.name == "machine.step-failed" for note in harness.notes))
        harness.engine.away = ""
        await eventually(lambda: harness.engine.asked)


async def test_other_machines_get_no_signal(harness):
    async with harness.running() as manager:
        await harness.started(manager)
        manager.ask_to_leave(ASK)
        assert (await _states_after(harness, manager, 1), harness.engine.asked) == (["running"], [])


async def test_a_machine_that_has_become_a_worker_gets_its_signal_also_from_the_next_factory(harness):
    async with harness.running() as manager:
        await harness.started(manager)
        manager.ask_to_leave(replace(ASK, by_signal=True))
        await eventually(lambda: harness.engine.asked)
    async with harness.running() as manager:
        await eventually(lambda: len(harness.engine.asked) == 2)
        assert manager.live()[0].leave_reason == ASK.reason


async def test_only_the_deadline_of_the_host_ends_one_that_outlives_its_own(harness):
    async with harness.running() as manager:
        await harness.started(manager, target=STAYING)
        manager.lower_deadline(harness.clock.boot + 300)
        manager.lower_deadline(math.inf)
        assert await _states_after(harness, manager, 7200) == ["running"]
        manager.lower_deadline(harness.clock.boot + 300)
        assert await _states_after(harness, manager, 299) == ["running"]
        harness.clock.boot += 2
        assert (await harness.ended()).outcome.stopped


@pytest.mark.parametrize("seconds", [1, 100_000])
@pytest.mark.parametrize(
    ("facts", "expected"),
    [
        ({"exit_code": 0}, ("ok", "nobody")),
        ({"exit_code": 1}, ("error", "factory")),
        ({"exit_code": 3}, ("nowork", "target")),
        ({"exit_code": 3, "asked_to_leave": "drain"}, ("ok", "nobody")),
        ({"message": b"700 got SIGTERM", "asked_to_leave": "drain"}, ("ok", "nobody")),
        ({"over_disk": True, "asked_to_leave": "drain"}, ("error", "target")),
        ({"stopped": "by hand", "asked_to_leave": "drain"}, ("neutral", "nobody")),
    ],
)
def test_outcomes_do_not_depend_on_age(seconds, facts, expected):
    outcome = judge(Ending(seconds, **facts), Policy(600, {3: 300}, stays=True))
    assert (outcome.kind, outcome.blame) == expected
