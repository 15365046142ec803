"""A machine that takes a job while it is being stopped for having none runs on."""

import asyncio
import os

import pytest
from msgspec.structs import replace

from tests.unit.machines.harness import PROCESS
from tools.waiting import eventually
from vacnet.agent.events import AskToLeave
from vacnet.config.model import Proof
from vacnet.machines.rows import read_outcome
from vacnet.outcomes import FOUND_NO_WORK, SPARE_NOT_NEEDED, Kind

pytestmark = pytest.mark.medium

TARGET = replace(PROCESS, proof=Proof.JOB_STARTED, exit_codes={0: 200, 143: 200})
IDLE = pytest.mark.parametrize("reason", [FOUND_NO_WORK, SPARE_NOT_NEEDED])


async def in_grace(harness, manager, reason):
    """Start a machine, and return its id when it has been asked to stop."""
    machine_id = await harness.started(manager, target=TARGET)
    harness.engine.grace_over = asyncio.Event()
    manager.stop("uuid-1", reason)
    await eventually(lambda: harness.engine.stops)
    return machine_id


async def runs_again(manager):
    await eventually(lambda: [one.state for one in manager.live()] == ["running"])


async def some_polls(harness):
    looks = harness.engine.looks
    await eventually(lambda: harness.engine.looks > looks + 3)


@IDLE
async def test_it_outlives_the_grace_period_and_ends_in_its_own_words(harness, reason):
    async with harness.running() as manager:
        machine_id = await in_grace(harness, manager, reason)
        harness.prove(machine_id)
        await runs_again(manager)
        harness.engine.grace_over.set()
        await some_polls(harness)
        assert harness.engine.running == harness.engine.cancelled_stops == [machine_id]
        assert (manager.live()[0].message, manager.live()[0].proven) == ("", True)
        harness.engine.end(machine_id, message="600 the job failed")
        outcome = (await harness.ended()).outcome
    assert (outcome.message.code, outcome.by_vacnet, outcome.stopped) == (600, False, False)
    assert read_outcome(await harness.record.machine(machine_id)) == outcome
    assert harness.events_of("uuid-1") == ["MachineStarted", "MachineProved", "MachineEnded"]


@IDLE
@pytest.mark.parametrize("noticed", [True, False])
@pytest.mark.parametrize(
    ("exit_code", "kind"), [(143, Kind.NEUTRAL), (137, Kind.NEUTRAL), (1, Kind.NEUTRAL), (0, Kind.OK)]
)
async def test_without_a_message_only_its_own_exit_code_makes_it_ok(
    harness, reason, noticed, exit_code, kind
):
    async with harness.running() as manager:
        machine_id = await in_grace(harness, manager, reason)
        harness.prove(machine_id)
        if noticed:
            await runs_again(manager)
        harness.engine.end(machine_id, exit_code=exit_code)
        harness.engine.grace_over.set()
        assert (await harness.ended()).outcome.kind is kind


@IDLE
@pytest.mark.parametrize("noticed", [True, False], ids=["after", "before"])
async def test_a_restart_after_or_before_the_reprieve_does_not_stop_it_again(harness, reason, noticed):
    async with harness.running() as manager:
        machine_id = await in_grace(harness, manager, reason)
        if noticed:
            harness.prove(machine_id)
            await runs_again(manager)
    harness.prove(machine_id)
    harness.engine.grace_over.set()
    async with harness.running() as manager:
        await runs_again(manager)
        await some_polls(harness)
    assert harness.engine.running == harness.engine.stops == [machine_id]


@pytest.mark.parametrize("early", [True, False], ids=["while stopping", "later"])
async def test_a_stop_for_another_reason_ends_it(harness, early):
    async with harness.running() as manager:
        machine_id = await in_grace(harness, manager, SPARE_NOT_NEEDED)
        if early:
            manager.stop("uuid-1", "repairs")
        harness.prove(machine_id)
        await eventually(lambda: harness.engine.cancelled_stops)
        if not early:
            manager.stop("uuid-1", "repairs")
        harness.engine.grace_over.set()
        assert str((await harness.ended()).outcome.message) == "100 repairs"


async def test_it_gets_the_deadline_and_the_request_to_leave_that_came_meanwhile(harness):
    async with harness.running() as manager:
        machine_id = await in_grace(harness, manager, SPARE_NOT_NEEDED)
        manager.lower_deadline(harness.clock.boot + 300)
        manager.ask_to_leave(AskToLeave("uuid-1", harness.clock.boot + 200, "other"))
        harness.prove(machine_id)
        await eventually(lambda: manager.live()[0].leave_for == "other")
        assert manager.live()[0].deadline == harness.clock.wall() + 300
        harness.engine.grace_over.set()
        harness.clock.boot += 300
        assert (await harness.ended()).outcome.stopped


async def test_work_does_not_save_a_machine_that_an_admin_stops(harness):
    async with harness.running() as manager:
        machine_id = await in_grace(harness, manager, "repairs")
        harness.prove(machine_id)
        await some_polls(harness)
        harness.engine.grace_over.set()
        assert str((await harness.ended()).outcome.message) == "100 repairs"
    assert harness.engine.cancelled_stops == []


@IDLE
async def test_a_machine_that_has_just_taken_a_job_is_not_even_asked(harness, reason):
    async with harness.running() as manager:
        machine_id = await harness.started(manager, target=TARGET)
        harness.prove(machine_id)
        manager.stop("uuid-1", reason)
        await some_polls(harness)
        assert (await harness.record.machine(machine_id)).stop_reason == ""
    assert harness.engine.stops == []


@pytest.mark.parametrize("message", ["", "100 asked", "200 done", "300 no work", "700 got SIGTERM"])
async def test_a_spare_machine_without_a_job_is_neutral_whatever_it_writes(harness, message):
    async with harness.running() as manager:
        machine_id = await in_grace(harness, manager, SPARE_NOT_NEEDED)
        harness.engine.end(machine_id, message=message)
        harness.engine.grace_over.set()
        outcome = (await harness.ended()).outcome
    assert (outcome.kind, outcome.stopped) == (Kind.NEUTRAL, True)
    assert read_outcome(await harness.record.machine(machine_id)) == outcome


async def test_it_is_stopped_if_processes_stay_after_its_last_message(harness):
    async with harness.running() as manager:
        machine_id = await in_grace(harness, manager, FOUND_NO_WORK)
        harness.prove(machine_id)
        await runs_again(manager)
        harness.engine.grace_over.set()
        outputs = harness.state / "machines" / machine_id / "joboutputs"
        (outputs / "shutdown_message").write_text("200 done")
        for name, ago in (("job_started", 100), ("shutdown_message", TARGET.grace_seconds + 1)):
            os.utime(outputs / name, (0, harness.clock.wall() - ago))
        await eventually(lambda: len(harness.engine.stops) == 2)
