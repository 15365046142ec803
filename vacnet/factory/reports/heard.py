"""Notes in a machine's directory that its worker has reported, so that a restarted factory can miss it."""

from __future__ import annotations

import asyncio
from collections.abc import Container, Mapping
from contextlib import suppress

from vacnet.disk import write_atomically
from vacnet.machines.machine import Machine
from vacnet.paths import exists

HEARD = "has_reported"
LISTEN_SECONDS = 15.0
"""A sound worker is heard within this time from when its broker can be read."""


class Heard:
    """The machines of one target."""

    def __init__(self) -> None:
        self.missed: set[str] = set()
        """Those that reported only before this factory started."""
        self._marked: set[str] = set()
        self._readable_since: float | None = None

    async def follow(self, machines: Mapping[str, Machine], heard: Container[str] | None, now: float) -> None:
        """Take the machines that have reported since this factory started; None while that cannot be read."""
        self._marked &= machines.keys()
        self.missed &= machines.keys()
        if heard is None:
            self._readable_since = None
            return
        if self._readable_since is None:
            self._readable_since = now
        has_listened = now >= self._readable_since + LISTEN_SECONDS
        for uuid in machines.keys() - self._marked:
            path = machines[uuid].spec.directory / HEARD
            with suppress(OSError):  # the next round tries again
                if uuid in heard:
                    await asyncio.to_thread(write_atomically, path, b"", 0o600)
                    self._marked.add(uuid)
                elif has_listened and await asyncio.to_thread(exists, path):
                    self.missed.add(uuid)
