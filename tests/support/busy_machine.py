"""A machine whose extra threads raise the load, on any engine."""

import asyncio
import os

from msgspec.structs import replace

from vacnet.agent.events import AgentSettings
from vacnet.agent.readiness import Host
from vacnet.factory.excess_load import ExcessLoad
from vacnet.machines.lifecycle import State
from vacnet.machines.machine import Machine

FOUR_BUSY = "for n in 1 2 3 4; do (while :; do :; done) & done; sleep 1000"


async def assert_that_three_threads_are_excess(driver, spec):
    """Start a machine of one processor that runs `FOUR_BUSY`."""
    spec = replace(spec, cpus=(min(os.sched_getaffinity(0)),))
    await driver.start(spec)
    await driver.list_machines()
    assert driver.process_tree(spec.id)
    host = Host(AgentSettings(space="s", factory="f", processors=1), 0.0)
    machine = Machine(spec=spec, state=State.RUNNING, created_at=0.0)
    async with asyncio.timeout(30):
        while round(await ExcessLoad(host, lambda: [(machine, driver)]).measure(100.0)) != 3:
            pass
    await driver.stop(spec.id, 0.0)
    await driver.list_machines()
    assert driver.process_tree(spec.id) is None
