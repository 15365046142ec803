"""A process in a container's cgroup that its engine knows nothing of: one killed amid a start leaves such."""

import subprocess
from contextlib import contextmanager
from pathlib import Path

import pytest

from vacnet.machines.machine import NEVER_STARTED

pytestmark = pytest.mark.engine("docker")

CGROUPS = Path("/sys/fs/cgroup")


@contextmanager
def _sleeping_in(name):
    """Run a process in a cgroup that has a container's id in its path, as engines name them."""
    group = (CGROUPS / "pids" if (CGROUPS / "pids").is_dir() else CGROUPS) / f"docker-{name}.scope"
    group.mkdir()
    sleeper = subprocess.Popen(["sleep", "1000"])
    try:
        (group / "cgroup.procs").write_text(f"{sleeper.pid}")
        yield sleeper
    finally:
        sleeper.kill()
        sleeper.wait()
        group.rmdir()


async def test_it_ends_with_the_container_and_that_of_another_does_not(site):
    driver, spec = site.driver(), site.spec("exit 0")
    made = site.api.create_container(site.image, ["true"], name=spec.name, labels=spec.labels())
    another = made["Id"][::-1]
    await driver.probe()
    with _sleeping_in(made["Id"]) as orphan, _sleeping_in(another) as stranger:
        assert (await driver.list_machines())[spec.id].lost == NEVER_STARTED
        await driver.remove(spec.id)
        assert orphan.wait(10) == -9
        assert stranger.poll() is None
    assert site.inspect(spec.name) == {}
