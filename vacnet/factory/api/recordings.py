"""Snapshots of the space, recordings of the agent's events, and the console logs of machines.

A snapshot is the compressed answer of `/v1/space` with the machines of this factory. If the disk cannot store
it, that is reported once, and the factory goes on without snapshots.

A recording is streamed to the command that requested it. The command writes the file, so that it belongs to
the user. The factory never waits for a listener: one that is too slow is cut off. See `recording_format`.

The size of a console log is limited, so its writer may remove its middle or start it again at any time.
Before a reader goes on, it checks that the last bytes it read are still in the same place. If they are not,
it searches for them from the end, and goes on after them.
"""

from __future__ import annotations

import asyncio
import errno
import os
import sqlite3
import time
import zlib
from collections.abc import AsyncGenerator, Awaitable, Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Protocol

import msgspec

from vacnet import __version__
from vacnet.agent.agent import Agent
from vacnet.agent.events import Effect, Event
from vacnet.api.answers import Machines, PastState, SpaceState
from vacnet.api.space import MachineState
from vacnet.api.timeline import Timeline, timeline_of
from vacnet.factory.api import recording_format as recording
from vacnet.factory.api.timeline import condense, read_timeline
from vacnet.factory.event_loop import EventLoop
from vacnet.factory.logs import log_event, log_failure
from vacnet.problems import Problem
from vacnet.record.disk_full import disk_problem
from vacnet.record.snapshots import Snapshot, SnapshotLog, interval_seconds

FILE = "pictures.db"
UNPACKED_BYTES_MAX = 64 << 20
FIRST_SECONDS = 1.0
"""The time from the start to the first snapshot. By then the first peers have been heard."""
CONDENSE_SECONDS = 300.0
"""How often new snapshots are added to the timeline if nobody asks for it."""

# --- snapshots ------------------------------------------------------------------------------------------


class SnapshotContent(msgspec.Struct, frozen=True, array_like=True):
    """The content of one snapshot."""

    space: SpaceState
    machines: tuple[MachineState, ...]


class SnapshotSource(Protocol):
    """The source of snapshots: the factory's current state."""

    async def space(self) -> SpaceState: ...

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
        size_bytes, condense_in = 0, 0.0
        while self._log is not None:
            try:
                space, machines = await source.space(), await source.machines(0)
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

    def _report(self, error: Exception) -> None:
        self._warn([_explain_error(error).about(f"the past is not kept in {FILE}")])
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


# --- recordings -----------------------------------------------------------------------------------------

BEHIND_BYTES_MAX = 1 << 24
"""How far a listener may be behind. This is minutes of a busy large space, so its disk must be broken."""
LISTENERS_MAX = 4


class Recorder:
    """Streams all events of the agent, and their effects, to listeners."""

    def __init__(self, agent: Agent, loop: EventLoop, clock: Callable[[], float]) -> None:
        """Record `agent`, which runs in `loop` with `clock`."""
        self._agent = agent
        self._loop = loop
        self._clock = clock
        self._listeners: set[_Listener] = set()
        self._next_check = 0.0

    @property
    def full(self) -> bool:
        return len(self._listeners) >= LISTENERS_MAX

    async def pieces(self, seconds: float) -> AsyncGenerator[bytes]:
        """Yield a recording for a number of seconds, or until the listener disconnects if it is 0."""
        listener, now, settings = _Listener(), self._clock(), self._agent.settings
        header = recording.RecordingHeader(
            version=__version__, factory=settings.factory, space=settings.space, wall=time.time()
        )
        listener.put(recording.encode_header(header) + recording.encode_state(self._agent, now))
        self._listeners.add(listener)
        self._next_check = min(self._next_check, now) if self._loop.tap else now
        self._loop.tap = self._tap
        try:
            with suppress(TimeoutError):
                async with asyncio.timeout(seconds or None):
                    async for piece in listener.pieces():
                        yield piece
            yield recording.encode_digest(self._agent, self._clock()) if listener.complete else b""
        finally:
            self._listeners.discard(listener)
            if not self._listeners:
                self._loop.tap = None

    def _tap(self, event: Event, effects: Sequence[Effect], now: float) -> None:
        try:
            piece = recording.encode_input(event, effects, now)
            if now >= self._next_check:
                self._next_check = now + recording.CHECK_SECONDS
                piece += recording.encode_digest(self._agent, now)
        except Exception as error:  # noqa: BLE001 (a recording must not end the daemon)
            log_failure("recording.failed", error)
            for listener in self._listeners:
                listener.cut()
            return
        for listener in self._listeners:
            listener.put(piece)


class _Listener:
    """The queue of pieces for one listener."""

    def __init__(self) -> None:
        self.complete = True
        self._pieces: list[bytes] = []
        self._bytes = 0
        self._ready = asyncio.Event()

    def put(self, piece: bytes) -> None:
        self.complete = self.complete and self._bytes + len(piece) <= BEHIND_BYTES_MAX
        if self.complete:
            self._pieces.append(piece)
            self._bytes += len(piece)
        self._ready.set()

    def cut(self) -> None:
        self.complete = False
        self._ready.set()

    async def pieces(self) -> AsyncGenerator[bytes]:
        while self.complete or self._pieces:
            await self._ready.wait()
            self._ready.clear()
            taken, self._pieces, self._bytes = b"".join(self._pieces), [], 0
            if taken:
                yield taken


# --- console logs ---------------------------------------------------------------------------------------

PIECE_BYTES = 1 << 16
OVERLAP_BYTES = 1 << 10
"""How many of the last bytes are compared: about a dozen lines, which hardly occur twice in a log."""
POLL_SECONDS = 0.5
LEFT_OUT = b"\n[vacnet: "
"""The beginning of the line that replaces the removed middle of a log."""


async def console_pieces(
    log: Path, tail: int | None, *, follow: bool, ended: Callable[[], Awaitable[bool]]
) -> AsyncGenerator[bytes]:
    """Yield the last `tail` lines of a log (None: all). With `follow`, go on until the machine has `ended`.

    A log that does not exist yet is empty.
    """
    reader = LogReader(log, 0 if tail is None else _start_of_tail(log, tail))
    while True:
        is_last = not follow or await ended()
        for piece in reader.new():
            yield piece
        if is_last:
            return
        await asyncio.sleep(POLL_SECONDS)


class LogReader:
    """Reads new output from a log."""

    def __init__(self, log: Path, at: int) -> None:
        """Start at the offset `at`."""
        self._log = log
        self._at = at
        self._overlap = _read(log, max(0, at - OVERLAP_BYTES), OVERLAP_BYTES)[: min(at, OVERLAP_BYTES)]
        """The last bytes before `_at`."""

    def new(self) -> Iterator[bytes]:
        """Yield the output since the last call."""
        while piece := self._next():
            self._at += len(piece)
            self._overlap = (self._overlap + piece)[-OVERLAP_BYTES:]
            yield piece

    def _next(self) -> bytes:
        found = self._read_with_overlap()
        if not found.startswith(self._overlap):
            self._find_place()
            found = self._read_with_overlap()
        return found[len(self._overlap) :]

    def _read_with_overlap(self) -> bytes:
        return _read(self._log, self._at - len(self._overlap), len(self._overlap))

    def _find_place(self) -> None:
        """Go on after the last bytes that were read, or else at the line that replaces a removed part."""
        at = _find_last(self._log, self._overlap)
        if at is None:
            at, self._overlap = _find_last(self._log, LEFT_OUT) or 0, b""
        self._at = at + len(self._overlap)


def _read(log: Path, at: int, overlap: int = 0) -> bytes:
    """Return a piece of a log and `overlap` bytes more, or nothing if there is no log.

    Symbolic links are not followed, because a machine could use one to read a file of the host.
    """
    try:
        with open(log, "rb", opener=_open_without_following) as file:
            file.seek(at)
            return file.read(overlap + PIECE_BYTES)
    except OSError as error:
        if error.errno in {errno.ENOENT, errno.ELOOP}:
            return b""
        raise


def _open_without_following(path: str, flags: int) -> int:
    return os.open(path, flags | os.O_NOFOLLOW | os.O_NONBLOCK)


def _size(log: Path) -> int:
    with suppress(FileNotFoundError):
        return log.lstat().st_size
    return 0


def _find_last(log: Path, needle: bytes) -> int | None:
    """Return the last position of `needle` in a log, or None."""
    end = _size(log)
    while end > 0:
        start = max(0, end - PIECE_BYTES)
        if (found := _read(log, start)[: end - start].rfind(needle)) >= 0:
            return start + found
        end = start + len(needle) - 1 if start else 0
    return None


def _start_of_tail(log: Path, lines: int) -> int:
    """Return the offset of the last `lines` lines. The log is read backwards in pieces."""
    end = at = _size(log)
    if not lines:
        return end
    wanted = lines + 1 if _read(log, max(0, end - 1)) == b"\n" else lines
    while at > 0:
        start = max(0, at - PIECE_BYTES)
        piece = _read(log, start)[: at - start]
        line_ends = piece.count(b"\n")
        if line_ends >= wanted:
            return start + len(piece.rsplit(b"\n", wanted)[0]) + 1
        wanted, at = wanted - line_ends, start
    return 0
