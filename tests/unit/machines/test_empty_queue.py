"""How machines count that find their queue empty."""

import pytest
from msgspec.structs import replace

from tests.unit.machines.harness import PROCESS
from tools.waiting import eventually
from vacnet.config.model import Proof
from vacnet.machines.rows import read_outcome
from vacnet.outcomes import Kind


@pytest.mark.medium
@pytest.mark.parametrize("message", ["390 empty", ""], ids=["written", "exit code"])
@pytest.mark.parametrize(
    ("proof", "has_file", "seconds", "code", "kind"),
    [
        (Proof.JOB_STARTED, True, 5, 290, Kind.OK),
        (Proof.JOB_STARTED, False, 100, 300, Kind.NOWORK),
        (Proof.FIZZLE, True, 5, 290, Kind.OK),
        (Proof.FIZZLE, False, 100, 290, Kind.OK),
        (Proof.FIZZLE, False, 5, 300, Kind.NOWORK),
    ],
)
async def test_390_depends_on_the_work_that_was_shown(harness, message, proof, has_file, seconds, code, kind):
    async with harness.running() as manager:
        machine_id = await harness.started(manager, target=replace(PROCESS, proof=proof, exit_codes={0: 390}))
        if has_file:
            harness.prove(machine_id)
        harness.clock.boot += seconds
        harness.engine.end(machine_id, message=message, ended_wall=harness.clock.wall())
        outcome = (await harness.ended()).outcome
    assert (outcome.message.code, outcome.wire_code, outcome.kind) == (code, code, kind)


async def test_290_needs_no_other_proof(harness):
    async with harness.running() as manager:
        harness.engine.end(await harness.started(manager), message="290 all done")
        outcome = (await harness.ended()).outcome
    assert (outcome.wire_code, outcome.kind) == (290, Kind.OK)


IMPATIENT = replace(PROCESS, proof=Proof.JOB_STARTED, find_work_seconds=20)


@pytest.mark.parametrize(
    ("message", "code"),
    [("", 300), ("100 asked", 300), ("700 got SIGTERM", 300), ("390 empty", 300), ("200 one job", 200)],
)
async def test_a_machine_without_work_is_stopped_and_counts_as_300_unless_it_reports_work(
    harness, message, code
):
    async with harness.running() as manager:
        machine_id = await harness.started(manager, target=replace(IMPATIENT, exit_codes={143: 200}))
        if message:
            (harness.state / "machines" / machine_id / "joboutputs" / "shutdown_message").write_text(message)
        harness.clock.boot += 20
        outcome = (await harness.ended()).outcome
    assert (outcome.wire_code, outcome.stopped) == (code, False)
    assert read_outcome(await harness.record.machine(machine_id)) == outcome


@pytest.mark.parametrize(("has_file", "seconds"), [(True, 100), (False, 19)])
async def test_a_machine_with_work_or_with_time_left_goes_on(harness, has_file, seconds):
    async with harness.running() as manager:
        machine_id = await harness.started(manager, target=IMPATIENT)
        if has_file:
            harness.prove(machine_id)
        harness.clock.boot += seconds
        await manager.check()
        looks = harness.engine.looks
        await eventually(lambda: harness.engine.looks > looks + 3)
    assert harness.engine.stops == []
