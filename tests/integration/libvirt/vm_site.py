"""A site for tests of virtual machines: a state directory, a libvirt, small guests, and patience.

Most machines here boot a disk of one sector (`tests.guest.sector`), which takes a second; where a machine
is to use the network it boots Linux, which takes eight. At most two run at once: hosts of tests are small.
"""

import asyncio
import importlib
import itertools
import os
import time
import uuid
from contextlib import suppress
from functools import partial
from pathlib import Path

from tests.guest.sector import disk
from tools.waiting import eventually
from vacnet.config.engines import Model
from vacnet.config.model import Target
from vacnet.config.sections import LibvirtSettings
from vacnet.drivers.libvirt.driver import LibvirtDriver
from vacnet.factory.metadata_server import MetadataServer
from vacnet.machines import directory
from vacnet.machines.driver import DiskImage, ImageFormat
from vacnet.machines.spec import HostIdentity, Spec

PATIENCE_SECONDS = 300.0
MIB = 1 << 20
_NUMBERS = itertools.count(time.time_ns() // 1000 % 10**11)


class Files:
    """Images of this host; who holds which."""

    def __init__(self):
        self.held: set[str] = set()

    async def hold(self, target, home):
        path = Path(target.root_image)
        self.held.add(home.name)
        kind = ImageFormat.ISO if path.suffix == ".iso" else ImageFormat.RAW
        return DiskImage(path, kind, os.path.getsize(path))  # noqa: ASYNC240, PTH202 (at once)

    async def release(self, home):
        self.held.discard(home.name)


def _library():
    """Return libvirt's library, where a test needs it: elsewhere its tests have to be collected too."""
    return importlib.import_module("libvirt")


until = partial(eventually, seconds=PATIENCE_SECONDS, poll_seconds=0.05, in_thread=True)
"""For a condition that asks an engine."""


class Site:
    """One state directory with its drivers on one libvirt."""

    def __init__(self, root, libvirt, guest):
        self.root = root
        self.libvirt = libvirt
        self.guest = guest
        self.settings = LibvirtSettings(uri=libvirt.uri, domain_type="qemu")
        self.images = Files()
        self.connection = _library().open(libvirt.uri)
        self.drivers: list[LibvirtDriver] = []
        self.services: list[MetadataServer] = []

    def driver(self, factory="f1", *, state=None, pause_seconds=0.2, timeouts=None, kept=None, **settings):
        """Return a new driver, as a factory that has just been started has it."""
        service = MetadataServer(kept=kept)
        made = LibvirtDriver(
            LibvirtSettings(uri=self.libvirt.uri, **{"domain_type": "qemu", **settings}),
            state or self.root,
            factory,
            self.images,
            service,
            timeouts=timeouts,
        )
        made.pause_seconds = pause_seconds
        self.drivers.append(made)
        self.services.append(service)
        return made

    def sector(self, seconds=None, words="begun"):
        """Return the path of a disk whose guest ends after so long; None: when it is told to."""
        path = self.root / f"sector-{seconds}.raw"
        path.write_bytes(disk(words, seconds).ljust(MIB, b"\0"))
        path.chmod(0o644)
        return str(path)

    def spec(
        self,
        image,
        script="",
        *,
        factory="f1",
        number=0,
        memory_bytes=32 * MIB,
        disk_bytes=0,
        token=None,
        **target,
    ):
        """Return a machine with its directory as the factory prepares it."""
        serial = next(_NUMBERS)
        options = {"machine_model": Model.VM, **target}
        spec = Spec(
            id=f"{serial}_t_{number:02d}",
            uuid=str(uuid.uuid4()),
            name=f"m{serial}.example.org",
            number=number,
            factory=factory,
            space="test",
            target=Target(name="t", root_image=image, **options),
            processors=1,
            memory_bytes=memory_bytes,
            disk_bytes=disk_bytes,
            directory=self.root / "machines" / f"{serial}_t_{number:02d}",
            created_wall=int(time.time()),
            deadline_at=1e9,
            deadline_wall=int(time.time()) + 3600,
            ticket_number=0,
            window_number=0,
            window_opener="",
        )
        host = HostIdentity(factory=factory, space="test", boot_id="", host="m")
        directory.prepare(spec, host, f"#!/bin/busybox sh\n{script}\n".encode(), token)
        return spec

    def linux(self, script, **spec):
        """Return a machine that boots Linux and runs a script there."""
        return self.spec(str(self.guest), script, **{"memory_bytes": 96 * MIB, **spec})

    def console(self, spec):
        """Return what the machine said."""
        path = spec.directory / "console.log"
        return path.read_text(errors="replace") if path.exists() else ""

    def domains(self):
        """Return every domain of this libvirt by its name."""
        return {one.name(): one for one in self.connection.listAllDomains(0)}

    def domain(self, spec):
        """Return libvirt's handle of a machine."""
        return self.connection.lookupByUUIDString(spec.uuid)

    def again(self):
        """Open the test's own connection again, to a libvirt that was started again."""
        self.connection = _library().open(self.libvirt.uri)

    async def ended(self, driver, spec):
        """Wait for the end of a machine and return it."""
        async with asyncio.timeout(PATIENCE_SECONDS):
            changes = driver.events()
            while (seen := (await driver.list_machines())[spec.id]).running:
                await anext(changes)
        return seen

    async def begun(self, spec):
        """Wait until the guest has spoken."""
        await until(lambda: "begun" in self.console(spec), f"{spec.name} has begun")

    async def close(self):
        """Leave nothing of any factory."""
        for driver in self.drivers:
            await driver.close()
        for service in self.services:
            await service.close()
        for domain in self.domains().values():
            with suppress(_library().libvirtError):  # it may end by itself just now
                domain.destroy()
            domain.undefine()
        for network in self.connection.listAllNetworks(0):
            lasts = network.isPersistent()
            if network.isActive():
                network.destroy()
            if lasts:
                network.undefine()
        self.connection.close()
