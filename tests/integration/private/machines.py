"""Machines with services for tests, and ways to look at their processes."""

import asyncio
import json

from tests.integration.process.process_site import MIB, until
from tools.engine import tiny_archive
from vacnet.config.network import Network
from vacnet.drivers.process import processes

WAIT = "echo ready; until [ -e $JOBOUTPUTS/go ]; do sleep 0.05; done"  # a shell can only poll
"""Holds a script until `release` is called."""


def with_network(site, script, **options):
    return site.spec(script, network=Network.PRIVATE, **options)


def with_docker(site, script, **options):
    """Return a machine whose engine has the image `tiny`, with busybox, before the script begins."""
    spec = site.spec(
        f"docker import $JOBOUTPUTS/tiny.tar tiny >/dev/null\n{script}",
        private_docker=True,
        **{"memory_bytes": 512 * MIB, **options},
    )
    (spec.directory / "joboutputs" / "tiny.tar").write_bytes(tiny_archive())
    return spec


async def output_of(site, spec):
    await site.run(spec)
    return site.console(spec).splitlines()


async def hold(site, spec):
    """Start a machine, and return its driver once the script says that it is ready."""
    driver = site.driver()
    await driver.start(spec)
    await until(lambda: "ready" in site.console(spec), "the machine is ready")
    return driver


async def release(site, *specs):
    """Let machines go on, and return how they end, as a new factory sees it."""
    for spec in specs:
        (spec.directory / "joboutputs" / "go").touch()
    return await asyncio.gather(*(site.ended(site.driver(), spec.id) for spec in specs))


def supervisor_of(spec):
    return _saved(spec)["pid"]


def payload_of(spec):
    return _saved(spec)["payload_pid"]


def _saved(spec):
    return json.loads((spec.directory / processes.FOLDER / processes.SUPERVISOR).read_text())


def processes_of(spec):
    """Return the processes below a machine's supervisor."""
    return processes.descendants(supervisor_of(spec), processes.table())


def name_of(process):
    return processes.text(f"/proc/{process.pid}/comm").strip()


def find(spec, name):
    return next(one for one in processes_of(spec) if name_of(one) == name)


def living(found):
    """Return the names of those that still run."""
    now = ((one, processes.find_process(one.pid)) for one in found)
    return [name_of(one) for one, again in now if again and again.start == one.start and again.alive]


def mounts_with(path):
    """Return the processes that have a mount of something below a path."""
    return processes.find_living("mountinfo", bytes(path))
