"""Remembers on disk what the factory has asked the cloud for, until all of it is known to be deleted.

An entry is written before a server is requested. It is kept outside the machine's directory, because a server
can outlive its machine: it may appear long after a request that got no answer, or refuse to be deleted.
"""

from __future__ import annotations

import asyncio
import time
from contextlib import suppress
from pathlib import Path

import msgspec
import structlog
from msgspec.structs import replace

from vacnet.drivers.base import file_error
from vacnet.drivers.openstack.cloud import COMPUTE, NETWORK, NO_SERVICE, VOLUME, Cloud
from vacnet.drivers.openstack.servers import Server
from vacnet.machines.directory import write_atomically
from vacnet.machines.driver import UnavailableError

LATE_SECONDS = 86400.0
"""How long a server is expected whose request got no answer."""

log = structlog.get_logger(__name__)


class Entry(msgspec.Struct, frozen=True):
    """What the cloud has for one machine."""

    asked_wall: float
    server: str = ""
    """Its id; empty until the cloud has named it."""
    volumes: tuple[str, ...] = ()
    discarded: bool = False
    """The machine is over: its server is no longer listed, and everything is to be deleted."""


class Ledger:
    """The entries of one factory in one cloud, by machine id."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self._writing = asyncio.Lock()
        self.entries: dict[str, Entry] = {}
        for path in directory.glob("*.json"):
            with suppress(OSError, ValueError, msgspec.DecodeError):  # the server still has its labels
                self.entries[path.stem] = msgspec.json.decode(path.read_bytes(), type=Entry)

    def is_discarded(self, machine_id: str) -> bool:
        return machine_id in self.entries and self.entries[machine_id].discarded

    async def add(self, machine_id: str) -> None:
        """Note that a server is about to be requested, or raise `UnavailableError`."""
        self.entries[machine_id] = Entry(time.time())
        try:
            await self._save(machine_id)
        except OSError as error:
            del self.entries[machine_id]
            raise file_error("openstack.no-ledger", f"{self._directory} cannot be written", error) from None

    async def note(self, machine_id: str, server_id: str, server: Server | None = None) -> None:
        """Note a machine's server and volumes.

        Nova forgets volumes after an error, so they stay noted. Those that a sound server no longer has were
        detached by somebody who wants to keep them.
        """
        entry = self.entries.get(machine_id) or Entry(time.time())
        earlier = () if server and server.sound else entry.volumes
        known = tuple(sorted({*earlier, *(server.volumes if server else ())}))
        await self._change(machine_id, replace(entry, server=server_id, volumes=known))

    async def discard(self, machine_id: str) -> None:
        if entry := self.entries.get(machine_id):
            await self._change(machine_id, replace(entry, discarded=True))

    async def forget(self, machine_id: str) -> None:
        await self._change(machine_id, None)

    async def _change(self, machine_id: str, entry: Entry | None) -> None:
        if entry == self.entries.get(machine_id):
            return
        if entry is None:
            del self.entries[machine_id]
        else:
            self.entries[machine_id] = entry
        with suppress(OSError):  # a full disk must not keep servers from being listed and deleted
            await self._save(machine_id)

    async def _save(self, machine_id: str) -> None:
        async with self._writing:
            await asyncio.to_thread(
                _write, self._directory / f"{machine_id}.json", self.entries.get(machine_id)
            )


def _write(path: Path, entry: Entry | None) -> None:
    if entry is None:
        path.unlink(missing_ok=True)
    else:
        path.parent.mkdir(parents=True, exist_ok=True)
        write_atomically(path, msgspec.json.encode(entry), 0o600, durable=True)


class _Port(msgspec.Struct):
    id: str
    device_id: str = ""


async def sweep(cloud: Cloud, ledger: Ledger, machine_id: str, server: Server | None) -> None:
    """Delete what is left of a discarded machine: its `server` if it has one, or else ports and volumes.

    Raises:
        RefusalError: the cloud refuses to delete something.
        UnavailableError: the cloud cannot be used at the moment.
    """
    entry = ledger.entries[machine_id]
    if server is not None:
        await cloud.delete(COMPUTE, f"/servers/{server.id}")
    elif entry.server:
        for port in await _find_ports(cloud, entry.server):
            await cloud.delete(NETWORK, f"/ports/{port}")
            log.info("openstack.port-removed", id=machine_id, port=port)
        for volume in entry.volumes:
            await cloud.delete(VOLUME, f"/volumes/{volume}")
        await ledger.forget(machine_id)
    elif time.time() > entry.asked_wall + LATE_SECONDS:
        await ledger.forget(machine_id)


async def _find_ports(cloud: Cloud, server_id: str) -> list[str]:
    """Return the ports that Nova failed to delete with a server. It only detaches those made by others."""
    try:
        ports = await cloud.list(NETWORK, "/ports", _Port, device_id=server_id)
    except UnavailableError as error:
        if error.problem.code == NO_SERVICE:
            return []
        raise
    return [port.id for port in ports if port.device_id == server_id]
