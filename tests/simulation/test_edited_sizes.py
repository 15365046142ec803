"""Running machines keep their memory, disk and GPUs when their target is edited."""

import pytest
from msgspec.structs import replace

from tests.simulation.test_demand import SHARE, restart
from tests.simulation.test_queues import jobs
from tests.simulation.workers import ASKS, Run
from vacnet.agent.events import SettingsChanged
from vacnet.config.sections import GIB
from vacnet.decide.placement import GB

RESOURCES = {
    "memory": lambda size: ({"memory_bytes": 8 * GIB}, {"memory_bytes_per_processor": size * GIB}),
    "disk": lambda size: ({"disk_bytes": 8 * GB}, {"disk_gb_per_processor": size}),
    "gpus": lambda size: ({"gpus": 8}, {"gpus": size}),
}


def edit(run, resource, size):
    """Give each host eight units of a resource, and new machines `size` of them."""
    of_host, of_target = RESOURCES[resource](size)
    for node in run.nodes:
        targets = (replace(node.settings.targets[0], **of_target),)
        node.settings = replace(node.settings, targets=targets, **of_host)
        node.tell(SettingsChanged(node.settings))


@pytest.mark.medium
@pytest.mark.parametrize("restarts", [False, True])
@pytest.mark.parametrize("resource", RESOURCES)
def test_smaller_machines_start_only_when_the_large_ones_have_ended(resource, restarts):
    run = Run(1, 16, {"t": (SHARE + ASKS, jobs((20, 20), seconds=100))})
    edit(run.until(10), resource, 4)
    edit(run.until(50), resource, 1)
    if restarts:
        restart(*run.nodes)
    assert run.until(100).processors() == {"t": 2}
    assert run.until(180).processors() == {"t": 8}


@pytest.mark.parametrize("resource", RESOURCES)
def test_a_larger_machine_starts_in_the_room_that_small_ones_leave(resource):
    run = Run(1, 16, {"t": (SHARE + ASKS, jobs((20, 3), (60, 5), seconds=100))})
    edit(run.until(10), resource, 1)
    edit(run.until(50), resource, 4)
    assert run.until(100).processors() == {"t": 4}


@pytest.mark.parametrize("options", ["", ASKS + "max_machines_running = 12"], ids=["ticket", "cap"])
def test_a_machine_that_was_claimed_before_an_edit_gets_a_size_that_fits(options):
    run = Run(2, 8, {"t": (f"{SHARE}max_processors = 8\n{options}", jobs((0, 40), seconds=100))})
    edit(run, "memory", 1)
    while not any(node.agent and node.agent.scheduler.targets["t"].claim.size == 8 for node in run.nodes):
        assert run.until(run.clock.now + 0.05).clock.now < 60
    edit(run, "memory", 4)
    edited_at = run.clock.now
    assert {span.processors for span in run.until(edited_at + 30).machines("t", edited_at)} == {2}
