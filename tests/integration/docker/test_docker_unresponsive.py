"""The engine answers, but hangs for one container, because its containerd shim is stuck: the others go on."""

import os
import signal

import psutil
import pytest

from tests import codes
from vacnet.drivers.docker import status
from vacnet.drivers.docker.client import DockerTimeouts
from vacnet.machines.driver import UnavailableError

pytestmark = pytest.mark.engine("docker")


def shim_of(site, spec):
    """Return the process between containerd and a container."""
    return psutil.Process(site.inspect(spec.name)["State"]["Pid"]).parent().pid


async def test_a_container_whose_shim_is_stuck_holds_up_no_other(site, monkeypatch):
    monkeypatch.setattr(status, "INSPECT_SECONDS", 0.5)
    driver = site.driver(timeouts=DockerTimeouts(ask_seconds=2.0))
    stuck, other = site.spec("exec sleep 1000"), site.spec("exec sleep 1000")
    for spec in (stuck, other):
        await driver.start(spec)
    shim = shim_of(site, stuck)
    os.kill(shim, signal.SIGSTOP)
    try:
        with codes.raises(UnavailableError, "docker.timeout"):
            await driver.stop(stuck.id, 0.0)  # the engine now holds the container's lock, and waits
        assert {one.running for one in (await driver.list_machines()).values()} == {True}
        with codes.raises(UnavailableError, "container.unresponsive"):
            await driver.stop(stuck.id, 0.0)
        await driver.stop(other.id, 0.0)
        await driver.remove(other.id)
        assert list(await driver.list_machines()) == [stuck.id]
    finally:
        os.kill(shim, signal.SIGCONT)
    driver._containers._retry_at = 0.0
    await driver.list_machines()
    await driver.stop(stuck.id, 0.0)
    await driver.remove(stuck.id)
    assert site.containers() == []
