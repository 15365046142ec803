"""Snapshots of the space, for looking back in the dashboard and for the timeline.

A snapshot is the compressed answer of `/v1/space` with the machines of this factory. If the disk cannot store
it, that is reported once, and the factory goes on without snapshots.
"""

from __future__ import annotations

import asyncio
import sqlite3
import time
import zlib
from collections.abc import Callable, Iterable
from contextlib import suppress
from pathlib import Path
from typing import Protocol

import msgspec

from vacnet.api.answers import Machines, PastState, SpaceState
from vacnet.api.positions import Positions
from vacnet.api.space import MachineState
from vacnet.api.timeline import Timeline, timeline_of
from vacnet.api.work import WorkHistory, work_history_of
from vacnet.factory.logs import log_event
from vacnet.factory.past.timeline import condense, read_timeline, read_work
from vacnet.problems import Problem
from vacnet.record.disk_full import disk_problem
from vacnet.record.snapshots import Snapshot, SnapshotLog, interval_seconds

FILE = "pictures.db"
UNPACKED_BYTES_MAX = 64 << 20
FIRST_SECONDS = 1.0
"""The time from the start to the first snapshot. By then the first peers have been heard."""
CONDENSE_SECONDS = 300.0
"""How often new snapshots are added to the timeline if nobody asks for it."""
ASKING_FACTORIES_MAX = 100
"""In a larger space, too many factories would ask the one that has a trouble."""


class SnapshotContent(msgspec.Struct, frozen=True, array_like=True):
    """The content of one snapshot."""

    space: SpaceState
    machines: tuple[MachineState, ...]


class SnapshotSource(Protocol):
    """The source of snapshots: the factory's current state."""

    async def space(self, *, in_words: bool = False) -> SpaceState: ...

    async def machines(self, ended: int) -> Machines: ...


class Snapshots:
    """Stores snapshots regularly, and finds old ones."""

    def __init__(
        self, state_directory: Path, warn: Callable[[Iterable[Problem]], None] = lambda _problems: None
    ) -> None:
        """Open the snapshots in a state directory. `warn` is called with problems, or with none."""
        self._warn = warn
        self._log: SnapshotLog | None = None
        self._task: asyncio.Task[None] | None = None
        self._timeline_lock = asyncio.Lock()  # however many ask, the timeline takes one thread
        self._last_error = ""
        self._troubles: set[tuple[str, str]] = set()
        try:
            self._log = SnapshotLog(state_directory / FILE)
        except (OSError, sqlite3.Error) as error:
            self._report(error)

    def begin(self, source: SnapshotSource) -> None:
        """Start storing snapshots of `source`."""
        self._task = asyncio.create_task(self._run(source))

    async def close(self) -> None:
        """Stop storing snapshots, and close the file."""
        if self._task is not None:
            self._task.cancel()
            await asyncio.wait((self._task,))
        if self._log is not None:
            self._log.close()

    async def past(self, factory: str, now: float, at: float, step: int) -> PastState:
        """Return the last snapshot until `at` (Unix seconds), or the one `step` snapshots after (before) it.

        If it was written by another version of vacnet and cannot be read, only its time is returned.

        Raises:
            sqlite3.Error: the file cannot be read.
        """
        if self._log is None:
            return PastState(factory=factory, time=now, first=None)
        first, stored = await asyncio.gather(
            asyncio.to_thread(self._log.first), asyncio.to_thread(self._log.find, at, step)
        )
        if stored is None:
            return PastState(factory=factory, time=now, first=first)
        try:
            content = unpacked(stored)
        except (msgspec.MsgspecError, zlib.error):
            return PastState(factory=factory, time=now, first=first, made=stored.time)
        return PastState(
            factory=factory,
            time=now,
            first=first,
            made=stored.time,
            space=content.space,
            machines=content.machines,
        )

    async def last_positions(self) -> Positions:
        """Return the positions that the targets had in the newest snapshot."""
        with suppress(sqlite3.Error):  # reported when the next one is stored
            if space := (await self.past("", 0.0, time.time(), 0)).space:
                return Positions(space.targets)
        return Positions()

    async def timeline(self, since: float, until: float, points: int, now: float) -> Timeline:
        """Return the timeline between two times (Unix seconds).

        Raises:
            sqlite3.Error: the file cannot be read.
        """
        if self._log is None:
            return timeline_of((), since, until, points)
        await self._condense(self._log)
        async with self._timeline_lock:
            return await asyncio.to_thread(read_timeline, self._log, since, until, points, now)

    async def work(self, since: float, until: float, points: int, now: float) -> WorkHistory:
        """Return the work between two times (Unix seconds).

        Raises:
            sqlite3.Error: the file cannot be read.
        """
        if self._log is None:
            return work_history_of((), since, until, points)
        await self._condense(self._log)
        async with self._timeline_lock:
            return await asyncio.to_thread(read_work, self._log, since, until, points, now)

    async def _condense(self, log: SnapshotLog) -> bool:
        """Add some snapshots to the timeline, and return whether more are left."""
        try:
            async with self._timeline_lock:
                return await asyncio.to_thread(condense, log, _space_of)
        except Exception as error:  # noqa: BLE001 (the snapshots stay, so the next call may succeed)
            self._report(error)
            return False

    async def _run(self, source: SnapshotSource) -> None:
        await asyncio.sleep(FIRST_SECONDS)
        size_bytes = 0
        condense_in = 0.0
        while self._log is not None:
            try:
                space = await self._space_of(source)
                machines = await source.machines(0)
                body = packed(SnapshotContent(space, machines.machines))
                await asyncio.to_thread(self._log.add, space.time, body)
                size_bytes = len(body)
                self._warn(())
            except Exception as error:  # noqa: BLE001 (the next snapshot may succeed)
                self._report(error)
            while condense_in <= 0:
                condense_in = 0.0 if await self._condense(self._log) else CONDENSE_SECONDS
            condense_in -= interval_seconds(size_bytes)
            await asyncio.sleep(interval_seconds(size_bytes))

    async def _space_of(self, source: SnapshotSource) -> SpaceState:
        """Return the space. A trouble that is new is asked about once, so that its cause is stored."""
        space = await source.space()
        known = self._troubles
        self._troubles = {(one.name, one.target) for one in space.troubles or ()}
        unsaid = {(one.name, one.target) for one in space.troubles or () if not one.said_by}
        if unsaid <= known or len(space.factories) > ASKING_FACTORIES_MAX:
            return space
        return await source.space(in_words=True)

    def _report(self, error: Exception) -> None:
        self._warn([_explain_error(error).about(f"the dashboard's history cannot be saved in {FILE}")])
        if str(error) != self._last_error:
            self._last_error = str(error)
            log_event("record.no-pictures", {"why": f"{FILE}: {error}"}, warning=True)


def _explain_error(error: Exception) -> Problem:
    if isinstance(error, OSError | sqlite3.Error):
        return disk_problem(error)
    return Problem("snapshots.failed", repr(error), "please report this as a bug in vacnet")


def packed(content: SnapshotContent) -> bytes:
    """Return the body of a snapshot."""
    return zlib.compress(msgspec.msgpack.encode(content), level=1)


def unpacked(stored: Snapshot) -> SnapshotContent:
    """Return the content of a snapshot. Fields that its version did not have get their defaults.

    Raises:
        msgspec.MsgspecError, zlib.error: the snapshot cannot be decoded.
    """
    body = zlib.decompressobj().decompress(stored.body, UNPACKED_BYTES_MAX)
    return msgspec.msgpack.decode(body, type=SnapshotContent)


def _space_of(stored: Snapshot) -> SpaceState | None:
    try:
        return unpacked(stored).space
    except (msgspec.MsgspecError, zlib.error):
        return None
