"""How much later a virtual machine starts than one made by libvirt directly, of the very same XML.

Alternating pairs on one libvirt: once by `createXML` alone, its disk being there; once by a machine manager
from `StartMachine` on, with record, user data, features, network, disk and definition. Both are timed from
the call to libvirt's start event. The guest is a disk of one sector, emulated. Then the same with a few at
once, timed until the last has started.
"""

from __future__ import annotations

import asyncio
import shutil
import sys
import tempfile
import time
import uuid
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from xml.etree import ElementTree as ET

import structlog

from tests.engines.libvirtd import Libvirt, library
from tests.engines.network_of import network_of
from tests.guest.sector import disk
from tools.bench.figure import Figure, quantiles
from tools.bench.machines import FACTORY, Script, StartTimes, machine_manager, start_order, wait_for
from tools.bench.programs import why_missing
from vacnet.config.engines import Model
from vacnet.config.model import Target
from vacnet.config.sections import LibvirtSettings
from vacnet.drivers.libvirt import client
from vacnet.drivers.libvirt.disks import overlay
from vacnet.drivers.libvirt.driver import LibvirtDriver
from vacnet.factory.metadata_server import MetadataServer
from vacnet.machines.driver import DiskImage, ImageFormat
from vacnet.machines.manager import MachineManager

PAIRS = 12
RATIO_MAX = 1.25
ROUNDS, AT_ONCE = 6, 4
AT_ONCE_RATIO_MAX = 1.1
MIB = 1 << 20
TARGET = Target(
    name="bench",
    machine_model=Model.VM,
    root_image="sector",
    user_data="x",
    memory_bytes_per_processor=16 * MIB,
)


def measure(_seconds: float) -> Iterator[Figure]:
    """Measure pairs; without libvirt there is nothing to measure."""
    if problem := why_missing("libvirt"):
        sys.stderr.write(f"vm-start is left out: {problem}\n")
        return
    home = Path(tempfile.mkdtemp(prefix="vn"))
    home.chmod(0o711)
    sys.path.insert(0, str(library()))
    (home / "libvirt").mkdir()
    libvirt = Libvirt(home / "libvirt")
    try:
        libvirt.start()
        structlog.configure(wrapper_class=structlog.make_filtering_bound_logger(40))
        with network_of(libvirt.holder):
            direct, own, direct_at_once, own_at_once = asyncio.run(_pairs(home, libvirt))
    finally:
        libvirt.close()
        shutil.rmtree(home)
    how = f"{PAIRS} pairs by turns with createXML, call to libvirt's start event"
    yield from quantiles("a start of a VM: ", own, direct, "ms", how, {"median": RATIO_MAX})
    how = f"{ROUNDS} rounds by turns with createXML, call to libvirt's last start event"
    name, limits = f"{AT_ONCE} VMs ordered at once: ", {"median": AT_ONCE_RATIO_MAX}
    yield from quantiles(name, own_at_once, direct_at_once, "ms", how, limits)


class Starts(StartTimes):
    """A connection to libvirt that tells of its starts."""

    def __init__(self, uri: str) -> None:
        """Connect and subscribe."""
        super().__init__()
        self.library = client.load()
        self.connection = self.library.open(uri)
        kind = self.library.VIR_DOMAIN_EVENT_ID_LIFECYCLE
        self.connection.domainEventRegisterAny(None, kind, self._on_event, None)

    def _on_event(self, _connection: Any, domain: Any, event: int, _detail: int, _opaque: Any) -> None:
        if event == self.library.VIR_DOMAIN_EVENT_STARTED:
            self.started[domain.UUIDString()] = time.monotonic()


class ScriptAndImage(Script):
    """User data from memory, an image from a file."""

    def __init__(self, image: Path) -> None:
        """Keep the path of the image."""
        self.image = image

    async def hold(self, _target: Target, _directory: Path) -> DiskImage:
        """Return the image."""
        return DiskImage(self.image, ImageFormat.RAW, MIB)

    async def release(self, _directory: Path) -> None:
        """Do nothing: the image stays."""


async def _pairs(home: Path, libvirt: Libvirt) -> tuple[list[float], ...]:
    """Return the milliseconds by libvirt directly and by a machine manager; then those of several at once."""
    image, state = home / "sector.raw", home / "state"
    await asyncio.to_thread(image.write_bytes, disk("bench", None).ljust(MIB, b"\0"))
    await asyncio.to_thread(image.chmod, 0o644)
    await asyncio.to_thread(state.mkdir, 0o711)
    starts, direct, own = Starts(libvirt.uri), list[float](), list[float]()
    direct_at_once, own_at_once = list[float](), list[float]()
    settings = LibvirtSettings(uri=libvirt.uri, domain_type="qemu", network="own")
    sources, metadata = ScriptAndImage(image), MetadataServer()
    driver = LibvirtDriver(settings, state, FACTORY, sources, metadata)
    try:
        async with machine_manager(state, driver, sources) as manager:
            await _start_machine(manager, starts)  # the network is made with the first
            for _ in range(PAIRS):
                took, xml = await _start_machine(manager, starts)
                own.append(took)
                direct.append(await _start_directly(starts, xml, home))
            for _ in range(ROUNDS):
                made = await asyncio.gather(*(_start_machine(manager, starts) for _ in range(AT_ONCE)))
                own_at_once.append(max(took for took, _ in made))
                copies = (_start_directly(starts, xml, home) for _ in range(AT_ONCE))
                direct_at_once.append(max(await asyncio.gather(*copies)))
    finally:
        await metadata.close()
    return direct, own, direct_at_once, own_at_once


async def _start_machine(manager: MachineManager, starts: Starts) -> tuple[float, str]:
    """Return the milliseconds and the XML of a machine that has ended and is forgotten."""
    key, began = str(uuid.uuid4()), time.monotonic()
    manager.start(start_order(key, TARGET))
    took = await starts.milliseconds(key, began)
    domain = starts.connection.lookupByUUIDString(key)
    xml = domain.XMLDesc(starts.library.VIR_DOMAIN_XML_INACTIVE)
    await wait_for(lambda: any(view.state == "running" for view in manager.live()), "the manager knows it")
    domain.destroy()
    await wait_for(lambda: not manager.live() and not starts.connection.listAllDomains(0), "it is forgotten")
    return took, xml


async def _start_directly(starts: Starts, xml: str, home: Path) -> float:
    """Create a domain of the same XML by libvirt alone and return the milliseconds."""
    key = str(uuid.uuid4())
    text = _renamed(xml, key, home)
    began = time.monotonic()
    domain = await asyncio.to_thread(starts.connection.createXML, text, 0)
    took = await starts.milliseconds(key, began)
    await asyncio.to_thread(domain.destroy)
    return took


def _renamed(xml: str, key: str, home: Path) -> str:
    """Return the XML of a domain like this one, with its own name, disk and console."""
    top = ET.fromstring(xml)  # noqa: S314 (libvirt's own)
    for tag, text in (("name", f"direct-{key}"), ("uuid", key)):
        found = top.find(tag)
        if found is not None:
            found.text = text
    for source in top.findall("devices/disk/source"):
        path = home / f"{key}.qcow2"
        path.write_bytes(overlay(home / "sector.raw", "raw", MIB))
        source.set("file", str(path))
    for log in top.iter("log"):
        log.set("file", str(home / f"{key}.log"))
    return ET.tostring(top, encoding="unicode")
