"""A factory killed at any moment of a start: every container of ours is shown to the next one, and can go."""

from __future__ import annotations

import asyncio
import random
import subprocess
import sys

import pytest

from vacnet.machines.machine import NEVER_STARTED

pytestmark = [pytest.mark.engine("docker")]

FEW = 8
"""So few kills may by chance all come too early, or too late."""


async def _killed_starts(site, kills, seed):
    """Return the ids of machines whose factory was killed around their start."""
    words = [str(site.root), site.settings.socket, site.image, site.prefix, str(kills), str(seed)]
    running = await asyncio.create_subprocess_exec(
        sys.executable, "-m", "tests.integration.docker.killing", *words, stdout=subprocess.PIPE
    )
    said, _ = await running.communicate()
    assert running.returncode == 0
    return said.decode().split()


def _containers(site):
    """Return the state of every container of this site's, by machine."""
    return {row["Labels"]["vacnet.machine"]: row["State"] for row in site.containers()}


@pytest.mark.timeout(1200)  # each container that is started on a slow host takes seconds
@pytest.mark.slow
@pytest.mark.parametrize("kills", [FEW, 50])
@pytest.mark.fuzz(but=["8"])
async def test_after_kills_at_any_moment_of_a_start_all_containers_are_seen(site, kills):
    seed = random.randrange(1 << 30)
    ids = await _killed_starts(site, kills, seed)
    driver = site.driver()
    seen, there = await _seen_when_quiet(site, driver), _containers(site)
    assert len(set(ids)) == kills, f"each kill has a machine of its own, seed {seed}"
    assert set(seen) == set(there) <= set(ids), f"seed {seed}"
    for machine_id, one in seen.items():
        assert one.running == (there[machine_id] == "running"), f"seed {seed}"
        assert one.running or one.lost == NEVER_STARTED, f"seed {seed}"
    if kills > FEW:
        assert any(one.running for one in seen.values()), f"every start was killed too early, seed {seed}"
        assert set(ids) != {one for one in seen if seen[one].running}, f"none was killed in time, seed {seed}"
    for machine_id in seen:
        await driver.stop(machine_id, 0.0)
        await driver.remove(machine_id)
    assert _containers(site) == {}


async def _seen_when_quiet(site, driver):
    """Look when the engine has done what the killed factories had asked for last."""
    before: dict[str, str] = {"none": ""}
    while before != (now := _containers(site)):
        before = now
        await asyncio.sleep(1.0)  # nothing tells that an engine has nothing more to do
    return dict(await driver.list_machines())
