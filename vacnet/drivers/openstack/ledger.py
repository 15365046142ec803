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
from msgspec.structs import replace

from vacnet.disk import write_atomically
from vacnet.drivers.base import file_error
from vacnet.drivers.openstack.login import Scope
from vacnet.drivers.openstack.servers import Server


class Entry(msgspec.Struct, frozen=True):
    """What the cloud has for one machine."""

    asked_wall: float
    server: str = ""
    """Its id; empty until the cloud has named it."""
    volumes: tuple[str, ...] = ()
    discarded: bool = False
    """The machine is over: its server is no longer listed, and everything is to be deleted."""
    scope: Scope | None = None
    """Where the server is; None in entries of older versions, until their server has been seen."""


class Ledger:
    """The entries of one factory in one cloud, by machine id."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self._writing = asyncio.Lock()
        self.entries: dict[str, Entry] = {}
        for path in directory.glob("*.json"):
            with suppress(OSError, ValueError, msgspec.DecodeError):  # the server still has its labels
                self.entries[path.stem] = msgspec.json.decode(path.read_bytes(), type=Entry)
        self.scope = self._find_scope()
        """Where the factory has servers; empty if it has none."""

    def _find_scope(self) -> Scope:
        live = (entry for entry in self.entries.values() if entry.server or not entry.discarded)
        return next((entry.scope for entry in live if entry.scope), Scope())

    def is_discarded(self, machine_id: str) -> bool:
        return machine_id in self.entries and self.entries[machine_id].discarded

    async def add(self, machine_id: str, scope: Scope) -> None:
        """Note that a server is about to be requested, or raise `UnavailableError`."""
        self.entries[machine_id] = Entry(time.time(), scope=scope)
        try:
            await self._save(machine_id)
        except OSError as error:
            del self.entries[machine_id]
            raise file_error("openstack.no-ledger", f"{self._directory} cannot be written", error) from None
        self.scope = self._find_scope()

    async def note_id(self, machine_id: str, server_id: str) -> None:
        """Note the server that the cloud has created for a machine."""
        await self._change(machine_id, replace(self.entries[machine_id], server=server_id))

    async def note(self, server: Server, scope: Scope) -> None:
        """Note a machine's server as it was seen, with its volumes.

        Nova forgets volumes after an error, so they stay noted. Those that a sound server no longer has were
        detached by somebody who wants to keep them.
        """
        entry = self.entries.get(server.machine_id) or Entry(time.time())
        known = tuple(sorted({*(() if server.sound else entry.volumes), *server.volumes}))
        await self._change(server.machine_id, replace(entry, server=server.id, volumes=known, scope=scope))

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
        self.scope = self._find_scope()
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
