"""A machine is silent, so that its age proves nothing, until its first heartbeat."""

import shutil

import pytest
from msgspec.structs import replace

from tests.unit.machines.harness import PROCESS
from tools.waiting import eventually
from vacnet.agent.events import MachineStarted, Ticket
from vacnet.config.model import Proof
from vacnet.gossip.rows import initial_window

BEATING = replace(PROCESS, heartbeat_file="heartbeat", heartbeat_seconds=600)


def beat(harness, machine_id):
    (harness.state / "machines" / machine_id / "joboutputs" / "heartbeat").touch()


@pytest.mark.parametrize("seconds", [600, 0])
async def test_the_agent_is_told_that_a_machine_is_silent_until_its_first_heartbeat(harness, seconds):
    async with harness.running() as manager:
        machine_id = await harness.started(manager, target=replace(BEATING, heartbeat_seconds=seconds))
        assert harness.events == [MachineStarted("uuid-1", silent=True)]
        beat(harness, machine_id)
        await eventually(lambda: harness.events[-1] == MachineStarted("uuid-1"))


@pytest.mark.parametrize("proof", [Proof.JOB_STARTED, Proof.HEARTBEAT])
async def test_with_another_proof_a_machine_without_heartbeat_is_stopped_for_finding_no_work(harness, proof):
    async with harness.running() as manager:
        await harness.started(manager, target=replace(BEATING, proof=proof, find_work_seconds=20))
        harness.clock.boot += 20
        assert (await harness.ended()).outcome.wire_code == 300


@pytest.mark.parametrize("has_beaten", [False, True])
async def test_a_restarted_factory_knows_whether_a_running_machine_is_silent(harness, has_beaten):
    async with harness.running() as manager:
        machine_id = await harness.started(manager, target=BEATING)
    if has_beaten:
        beat(harness, machine_id)
    async with harness.running():
        assert [machine.silent for machine in harness.restored] == [not has_beaten]


@pytest.mark.parametrize(("has_beaten", "code"), [(False, 300), (True, 290)])
async def test_390_counts_as_work_by_age_only_after_a_heartbeat(harness, has_beaten, code):
    async with harness.running() as manager:
        machine_id = await harness.started(manager, target=BEATING)
    if has_beaten:
        beat(harness, machine_id)
    harness.clock.boot += 100
    harness.engine.end(machine_id, message="390 empty", ended_wall=harness.clock.wall())
    async with harness.running():
        assert (await harness.ended()).outcome.wire_code == code


@pytest.mark.parametrize(
    ("has_beaten", "has_expired", "silent"), [(False, False, True), (True, False, False), (True, True, False)]
)
async def test_a_restarted_factory_knows_whether_an_ended_machine_was_silent(
    harness, has_beaten, has_expired, silent
):
    async with harness.running() as manager:
        manager.start(
            replace(harness.request(target=BEATING), ticket=Ticket(*initial_window(0.0).identity, 0))
        )
        await eventually(lambda: harness.events)
        machine_id = manager.live()[0].id
        if has_beaten:
            beat(harness, machine_id)
        harness.engine.end(machine_id)
        await harness.ended()
        await eventually(lambda: not harness.engine.objects)
    if has_expired:
        shutil.rmtree(harness.state / "machines" / machine_id)
    async with harness.running():
        assert [machine.silent for machine in harness.restored] == [silent]
