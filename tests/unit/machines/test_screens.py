"""At which stops a machine's screen is kept."""

import pytest

from tests.unit.machines.toy_engine import ToyRuntime
from vacnet.machines.machine import DEADLINE_REASON, NOT_CREATED, NOT_UPDATED
from vacnet.outcomes import FOUND_NO_WORK, SPARE_NOT_NEEDED


class WithScreens(ToyRuntime):
    """Notes what it is asked to do."""

    def __init__(self, engine):
        super().__init__(engine)
        self.asked: list[str] = []

    async def screen(self, _machine_id):
        return b""

    async def keep_screen(self, _machine_id):
        self.asked.append("keep screen")

    async def stop(self, machine_id, grace_seconds):
        self.asked.append("stop")
        await super().stop(machine_id, grace_seconds)


async def asked_at_stop(harness, reason):
    driver = WithScreens(harness.engine)
    async with harness.running(harness.new_manager(drivers=[driver])) as manager:
        await harness.started(manager, "uuid-1")
        manager.stop("uuid-1", reason)
        await harness.ended()
    return driver.asked


@pytest.mark.parametrize("reason", [NOT_CREATED, NOT_UPDATED, FOUND_NO_WORK, DEADLINE_REASON])
async def test_the_screen_is_kept_before_a_stop_for_a_fault(harness, reason):
    assert await asked_at_stop(harness, reason) == ["keep screen", "stop"]


@pytest.mark.parametrize("reason", [SPARE_NOT_NEEDED, "the host is drained"])
async def test_no_screen_is_kept_at_another_stop(harness, reason):
    assert await asked_at_stop(harness, reason) == ["stop"]
