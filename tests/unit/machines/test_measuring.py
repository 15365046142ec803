"""What the agent is told about the CPU time of machines."""

from pathlib import Path

import pytest
from msgspec.structs import replace

from tests.unit.machines.harness import PROCESS
from tools.waiting import eventually
from vacnet.agent.events import MachinesMeasured, Reading
from vacnet.agent.workers.news import Results
from vacnet.config.model import Proof
from vacnet.machines.driver import Usage

NEVER = 1e6
ONLY_QUICK_ROUNDS = {"reconcile.MEASURE_SECONDS": NEVER}
ONLY_SLOW_ROUNDS = {"reconcile.MEASURE_YOUNG_SECONDS": NEVER}


def reports(harness):
    return [event.cpu_seconds for event in harness.events if isinstance(event, MachinesMeasured)]


async def start(harness, manager, uuid, cpu_seconds, target=PROCESS):
    machine_id = await harness.started(manager, uuid, target)
    harness.engine.objects[machine_id].usage = Usage(cpu_seconds, 1)
    return machine_id


async def next_report(harness):
    harness.events.clear()
    await eventually(lambda: reports(harness))
    return reports(harness)[0]


async def test_young_machines_are_reported_together_in_the_quick_rounds(harness):
    async with harness.running(harness.new_manager(intervals=ONLY_QUICK_ROUNDS)) as manager:
        await start(harness, manager, "idle", 0.0)
        await start(harness, manager, "busy", 4.0)
        assert await next_report(harness) == {"idle": 0.0, "busy": 4.0}


@pytest.mark.parametrize(
    ("intervals", "reported"), [(ONLY_QUICK_ROUNDS, {"young"}), (ONLY_SLOW_ROUNDS, {"old"})]
)
async def test_a_machine_moves_to_the_slow_rounds_after_fizzle_seconds(harness, intervals, reported):
    async with harness.running(harness.new_manager(intervals=intervals)) as manager:
        await start(harness, manager, "old", 4.0)
        harness.clock.boot += PROCESS.fizzle_seconds
        await start(harness, manager, "young", 4.0)
        assert set(await next_report(harness)) == reported


async def test_a_machine_that_must_prove_its_work_by_a_file_is_reported_because_it_may_only_wait(harness):
    async with harness.running() as manager:
        await start(harness, manager, "pilot", 4.0, replace(PROCESS, proof=Proof.JOB_STARTED))
        assert set(await next_report(harness)) == {"pilot"}


@pytest.mark.parametrize("options", [{"work_command": "echo 1"}, {"idle_seconds": 60}], ids=str)
async def test_a_machine_of_a_target_that_is_not_probed_is_measured_but_not_reported(harness, options):
    async with harness.running() as manager:
        await start(harness, manager, "other", 4.0, replace(PROCESS, **options))
        await eventually(lambda: manager.live()[0].cpu_seconds)
    assert reports(harness) == []


async def test_a_machine_that_wrote_its_proof_is_no_longer_reported(harness):
    async with harness.running() as manager:
        machine_id = await harness.started(manager)
        harness.prove(machine_id)
        await eventually(lambda: manager.live()[0].proven)
        harness.engine.objects[machine_id].usage = Usage(4.0, 1)
        await eventually(lambda: manager.live()[0].cpu_seconds)
    assert reports(harness) == []


@pytest.mark.parametrize("failed", [None, Usage(None, 1)], ids=["nothing", "only memory"])
async def test_a_failed_measurement_is_not_reported(harness, failed):
    async with harness.running() as manager:
        machine_id = await start(harness, manager, "lost", 4.0)
        await next_report(harness)
        await start(harness, manager, "other", 2.0)
        harness.engine.objects[machine_id].usage = failed
        assert await next_report(harness) == {"other": 2.0}


async def test_a_restarted_factory_measures_at_once(harness):
    async with harness.running() as manager:
        await start(harness, manager, "young", 4.0)
    async with harness.running(harness.new_manager(intervals=ONLY_QUICK_ROUNDS | ONLY_SLOW_ROUNDS)):
        assert await next_report(harness) == {"young": 4.0}


@pytest.mark.parametrize(("final", "expected"), [(Usage(6.0), 6.0), (Usage(), 4.0)], ids=["known", "lost"])
async def test_an_end_has_the_engines_final_figure_or_else_the_last_measurement(harness, final, expected):
    async with harness.running() as manager:
        machine_id = await start(harness, manager, "uuid-1", 4.0)
        await next_report(harness)
        harness.engine.end(machine_id, usage=final)
        assert (await harness.ended()).cpu_seconds == expected


async def test_the_end_of_a_machine_that_was_never_measured_has_no_cpu_time(harness):
    async with harness.running() as manager:
        harness.engine.end(await harness.started(manager))
        assert (await harness.ended()).cpu_seconds is None


async def test_a_machine_that_ended_without_a_factory_has_the_cpu_time_in_the_record(harness):
    async with harness.running() as manager:
        machine_id = await start(harness, manager, "uuid-1", 4.0)
        await next_report(harness)
        await manager.keep_usage()
    harness.engine.vanish(machine_id)
    async with harness.running():
        assert (await harness.ended()).cpu_seconds == 4.0


@pytest.mark.parametrize(
    ("text", "jobs"),
    [("12 1\r\n", Results(12, 1)), ("", None), ("12", None), ("-1 2", None), ("9" * 100 + " 0", None)],
)
async def test_the_jobs_that_a_machine_has_counted_are_read_with_its_cpu_time(harness, text, jobs):
    def readings():
        return [event.readings["one"] for event in harness.readings]

    async with harness.running(harness.new_manager(intervals=ONLY_QUICK_ROUNDS)) as manager:
        await start(harness, manager, "one", 4.0)
        (Path(manager.live()[0].directory) / "joboutputs/job_counts").write_text(text)
        harness.readings.clear()
        await eventually(lambda: len(readings()) > 1)
        assert readings()[-1] == Reading(4.0, jobs)
