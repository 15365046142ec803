"""The OOM event comes after the end, as on a busy host: the end is still reported with it.

The engine is real, and so are its kill, its events and its states; the test only holds the word back until
the driver has seen the end, which at rest would come a few milliseconds later.
"""

import asyncio
from dataclasses import replace

import pytest

from tests.integration.docker.docker_site import MIB, PATIENCE_SECONDS

pytestmark = pytest.mark.engine("docker")

HOG = "exec dd if=/dev/zero of=/dev/null bs=300M count=1"


class Late:
    """A driver whose engine tells of memory late, or never."""

    def __init__(self, driver, *, never):
        self.driver = driver
        self.never = never
        self.kept = []
        self.waited = 0
        self._handle, self._awaits_oom, self._list_objects = (
            driver._handle,
            driver._awaits_oom,
            driver._containers.refresh,
        )
        driver._events._handle = self.handle
        driver._awaits_oom = self.awaits_oom
        driver._containers.refresh = self.refresh
        # The cgroup's own count would tell it as well, if it were read in its last moment.
        driver._measure_all = lambda _containers: {}

    def handle(self, event):
        """Keep the word of memory back."""
        if event.action == "oom" and (self.never or not self.waited):
            self.kept.append(event)
        else:
            self._handle(event)

    def refresh(self, api):
        """Look with an engine that has not put the word into the state."""
        return {name: replace(one, oom_killed=False) for name, one in self._list_objects(api).items()}

    def awaits_oom(self, container, seen):
        """Let the word go once the end has been seen without it."""
        awaits = self._awaits_oom(container, seen)
        self.waited += awaits
        if awaits and not self.never:
            for event in self.kept:
                self._handle(event)
            self.kept.clear()
        return awaits


@pytest.mark.parametrize("never", [False, True])
async def test_an_end_that_is_reported_before_its_reason_waits_for_it_and_not_for_ever(site, never):
    late = Late(site.driver(), never=never)
    assert not await late.driver.probe()
    async with asyncio.timeout(PATIENCE_SECONDS):
        await anext(late.driver.events())  # the driver follows its engine's events
    seen = await site.run(site.spec(HOG, memory_bytes=32 * MIB), late.driver)
    assert late.waited
    assert (seen.exit_code, seen.out_of_memory, seen.lost) == (137, not never, "")
    assert seen.memory_limit_bytes == 32 * MIB


async def test_a_driver_that_begins_after_the_end_learns_its_reason_from_past_events(site):
    ended = await site.run(site.spec(HOG, memory_bytes=32 * MIB))
    restarted = Late(site.driver(), never=True).driver
    assert (await restarted.list_machines())[ended.machine_id].out_of_memory
