"""How machines count that find their queue empty."""

import pytest
from msgspec.structs import replace

from tests.unit.machines.harness import PROCESS
from vacnet.config.model import Proof
from vacnet.outcomes import Kind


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
