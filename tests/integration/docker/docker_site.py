"""A site for tests of Docker machines: a state directory, an engine, tiny payloads, and patience."""

import asyncio
import itertools
import os
import time
import uuid
from contextlib import suppress
from functools import partial
from typing import Any

import msgspec
from docker import APIClient
from docker.errors import NotFound

from tools.waiting import eventually
from vacnet.config.engines import Model
from vacnet.config.model import Target
from vacnet.config.sections import DockerSettings
from vacnet.drivers.docker.driver import DockerDriver
from vacnet.drivers.host import CVMFS
from vacnet.machines.reconcile import POLL_SECONDS
from vacnet.machines.spec import Spec

PATIENCE_SECONDS = 120.0
MIB = 1 << 20
_NUMBERS = itertools.count(time.time_ns() // 1000 % 10**11)
"""Ids and names that no other run on the same engine has."""


until = partial(eventually, seconds=PATIENCE_SECONDS, poll_seconds=0.01)


class Site:
    """One state directory with its drivers on one engine."""

    def __init__(self, root, socket, image):
        self.root = root
        self.image = image
        self.prefix = f"t{next(_NUMBERS)}"
        self.settings = DockerSettings(socket=socket, stop_grace_seconds=1)
        self.api = APIClient(base_url=socket, version="auto", timeout=60)
        self.drivers: list[DockerDriver] = []
        self.foreign: list[str] = []
        """Containers of strangers, to be removed in the end."""

    def factory(self, name):
        """Return a factory's name that only this site has."""
        return f"{self.prefix}-{name}"

    def driver(
        self, factory="f1", *, cvmfs=CVMFS, timeouts=None, disk_seconds=0.1, pause_seconds=30.0, **settings
    ):
        """Return a new driver, as a factory that has just been started has it."""
        changed = msgspec.structs.replace(self.settings, **settings)
        made = DockerDriver(changed, self.root, self.factory(factory), cvmfs=cvmfs, timeouts=timeouts)
        made.measure_seconds = made.console_seconds = 0.1
        made.disk_seconds, made.pause_seconds = disk_seconds, pause_seconds
        self.drivers.append(made)
        return made

    def spec(self, script, *, factory="f1", memory_bytes=64 * MIB, disk_bytes=0, processors=1, **target):
        """Return a machine whose user_data is `script`, with its directory as the factory prepares it."""
        number = next(_NUMBERS)
        directory = self.root / "machines" / f"{number}_t_00"
        for folder in ("machinefeatures", "jobfeatures", "joboutputs"):
            (directory / folder).mkdir(parents=True)
        directory.chmod(0o700)
        user_data = directory / "user_data"
        user_data.write_text(f"#!/bin/sh\n{script}\n")
        user_data.chmod(0o600)
        (directory / "machinefeatures" / "total_cpu").write_text(f"{processors}")
        options = {"root_image": f"docker://{self.image}", "machine_model": Model.DOCKER, **target}
        return Spec(
            id=directory.name,
            uuid=str(uuid.uuid4()),
            name=f"m{number}.example.org",
            number=0,
            factory=self.factory(factory),
            space="test",
            target=Target(name="t", **{"user_data": "script", **options}),
            processors=processors,
            memory_bytes=memory_bytes,
            disk_bytes=disk_bytes,
            directory=directory,
            created_wall=1,
            deadline_at=1e9,
            deadline_wall=2,
            ticket_number=0,
            window_number=0,
            window_opener="",
        )

    def console(self, spec):
        """Return what of the machine's words has been copied so far."""
        path = spec.directory / "console.log"
        return path.read_text(errors="replace") if path.exists() else ""

    def inspect(self, name):
        """Return what the engine shows of a container; empty when there is none."""
        try:
            shown: dict[str, Any] = self.api.inspect_container(name)
        except NotFound:
            return {}
        return shown

    def containers(self, factory="f1"):
        """Return all containers with a factory's label."""
        label = f"vacnet.factory={self.factory(factory)}"
        found: list[dict[str, Any]] = self.api.containers(all=True, filters={"label": [label]})
        return found

    async def run(self, spec, driver=None):
        """Start a machine, wait until it has ended, and return how."""
        driver = driver or self.driver()
        await driver.start(spec)
        return await self.ended(driver, spec.id)

    async def ended(self, driver, machine_id):
        """Wait for the end of a machine and return it."""
        async with asyncio.timeout(PATIENCE_SECONDS):
            while (seen := (await driver.list_machines())[machine_id]).running:
                # Poll too, as a factory does: no event follows an inspection that a slow engine missed.
                with suppress(TimeoutError):
                    async with asyncio.timeout(POLL_SECONDS):
                        await anext(driver.events())
        return seen

    async def close(self):
        """End and forget everything, whichever factory it belongs to."""
        for driver in self.drivers:
            await driver.close()
        rows = self.api.containers(all=True)
        ours = [row["Id"] for row in rows if _factory_of(row).startswith(self.prefix)]
        for container in {*ours, *self.foreign}:
            self.api.remove_container(container, v=True, force=True)
        self.api.close()


def _factory_of(row):
    return str((row["Labels"] or {}).get("vacnet.factory", ""))


def socket_of_engine():
    """Return where the engine of these tests is."""
    return os.environ.get("DOCKER_HOST", "unix:///var/run/docker.sock")
