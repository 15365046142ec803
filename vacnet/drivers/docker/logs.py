"""Copies the output of containers from the engine's logs to the machines' directories.

A container writes its output to the engine and not to us, so it never has to wait for the factory, and the
output is kept while the factory is down. We copy new output every few seconds, and once more before the
container is removed, so `vacnet logs` always finds a log there. If we attached to containers instead, a
slow factory would block them. If we followed each log, every machine would need its own thread and stream.

The modification time of the copy is set to the time of its last log entry. So after a restart we know where
to continue. Nothing is lost or copied twice, except for entries with exactly the same time. The size of the
copy is limited by `LogFile`. If the engine deleted output before we copied it, the copy says so (`NOTE`).
"""

from __future__ import annotations

import os
import re
import threading
import time
from collections.abc import Iterable, Iterator
from contextlib import closing, suppress
from datetime import datetime
from functools import lru_cache
from pathlib import Path
from typing import TYPE_CHECKING

import msgspec

from vacnet.drivers.docker.status import Container
from vacnet.drivers.log_file import LogFile, file_numbers, renamed_path
from vacnet.machines.spec import CONSOLE
from vacnet.paths import is_dir
from vacnet.problems import ProblemError
from vacnet.record.disk_full import disk_problem

if TYPE_CHECKING:
    from vacnet.drivers.docker.api import Api

PIECE_BYTES = 1 << 18
UNSEEN_SECONDS = 10.0
"""How often to ask the engine for new output if we cannot see its log file."""
PAUSE_FACTOR = 10.0
"""The pause after copying, as a multiple of its duration, so that a lot of output keeps no thread busy."""
ALL = 1 << 62
"""After a restart we do not know how many entries with the last time were copied, so we assume all."""
NOTE = b"\n[vacnet: output is missing here, because the engine deleted it before vacnet copied it]\n"
ELSEWHERE = (
    b"[vacnet: the output goes only to Docker's log driver, which `docker info` names; to see it here "
    b"instead, set host_log_driver = false in [runtimes.docker]]\n"
)

_TIME = re.compile(rb"(\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d)(?:\.(\d{1,9}))?(Z|[+-]\d\d:\d\d) ")
"""A time in RFC 3339 format. Docker uses UTC, and Podman the host's time zone."""
_UNSEEN = (0, 0)


class CopyError(ProblemError):
    """The copy cannot be written. The reason is on this host, not in the engine."""


class Position(msgspec.Struct):
    """How far the log of a container has been copied."""

    at: int
    """The time of the newest copied entry in Unix nanoseconds; 0 if there is none or it has no time."""
    copied: int = 0
    """How many entries with this time were copied. All parts of a long line have the same time."""
    tail: bytes = b""
    """After a restart, the end of the copy, if the times are whole seconds as in Podman 4.

    Entries of the same second may then have come since, so the time does not tell which were copied.
    """
    file: tuple[int, int] = _UNSEEN
    """Inode and size of the engine's log file at the last copy."""
    due: float = 0.0
    """When to copy again at the earliest (monotonic seconds)."""
    busy: threading.Lock = msgspec.field(default_factory=threading.Lock)


class ConsoleLogs:
    """Copies the logs of containers to the machines' directories. The methods block."""

    def __init__(self, machines: Path) -> None:
        """`machines` contains the directories of the machines."""
        self._machines = machines
        self._positions: dict[str, Position] = {}

    def has_new_output(self, container: Container) -> bool:
        """Return True if it is time to copy again, and the engine's file has changed or cannot be seen."""
        position = self._position(container)
        if time.monotonic() < position.due:
            return False
        return position.file == _UNSEEN or _file_state(container.log_path) != position.file

    def copy_new_output(self, api: Api, container: Container) -> None:
        """Copy new output, and set when to copy again.

        Raises:
            CopyError: the disk is full or has an error.
        """
        position = self._position(container)
        began = time.monotonic()
        file = _file_state(container.log_path)
        self.copy(api, container)
        ended = time.monotonic()
        position.file = file
        position.due = ended + max(PAUSE_FACTOR * (ended - began), UNSEEN_SECONDS if file == _UNSEEN else 0.0)

    def copy(self, api: Api, container: Container) -> None:
        """Copy all new output.

        Raises:
            CopyError: the disk is full or has an error.
        """
        position = self._position(container)
        home = self._machines / container.machine_id
        with position.busy:  # an earlier copy may still be running after its caller gave up
            if is_dir(home):
                frames = api.log_frames(container.id, format_since(position.at))
                try:
                    for piece, at in _combine_output(new_output(frames, position), position):
                        _append(home / CONSOLE, piece, at)
                except NotImplementedError:
                    _say_elsewhere(home / CONSOLE)

    def drop(self, machine_id: str) -> None:
        self._positions.pop(machine_id, None)

    def _position(self, container: Container) -> Position:
        if container.machine_id not in self._positions:
            log = self._machines / container.machine_id / CONSOLE
            at = _time_of_copy(log)
            tail = _tail_of_copy(log) if at and not at % 10**9 else b""
            self._positions[container.machine_id] = Position(at, ALL if at else 0, tail)
        return self._positions[container.machine_id]


def _time_of_copy(log: Path) -> int:
    """Return the time of the last copied entry, or 0. The newest file is empty just after it was begun."""
    with suppress(OSError):
        renamed = (Path(renamed_path(str(log), number)) for number in file_numbers(str(log))[-2:-1])
        for path in (log, *renamed):
            with suppress(FileNotFoundError):
                if (found := path.lstat()).st_size:
                    return found.st_mtime_ns
    return 0


def _tail_of_copy(log: Path) -> bytes:
    with suppress(OSError), os.fdopen(os.open(log, os.O_RDONLY | os.O_NOFOLLOW), "rb") as file:
        file.seek(max(0, file.seek(0, os.SEEK_END) - PIECE_BYTES))
        return file.read(PIECE_BYTES)
    return b""


def _file_state(log_path: str) -> tuple[int, int]:
    """Return inode and size of an engine's log file, or `_UNSEEN` if we cannot see it."""
    try:
        found = os.stat(log_path)  # noqa: PTH116 (the path is an engine's, and empty for some)
    except OSError:
        return _UNSEEN
    return (found.st_ino, found.st_size)


def format_since(at: int) -> str:
    """Convert a time in nanoseconds to the format of the Engine API."""
    return f"{at // 10**9}.{at % 10**9:09d}"


def split_entry(entry: bytes) -> tuple[int, bytes]:
    """Split a log entry into its time in Unix nanoseconds, or 0 if it has none, and its output."""
    found = _TIME.match(entry)
    if found is None:
        return 0, entry
    nanoseconds = int((found[2] or b"").ljust(9, b"0"))
    return _unix_seconds(found[1] + found[3]) * 10**9 + nanoseconds, entry[found.end() :]


@lru_cache(maxsize=8)  # thousands of entries have the same text
def _unix_seconds(text: bytes) -> int:
    return int(datetime.fromisoformat(text.decode()).timestamp())


def new_output(frames: Iterable[bytes], position: Position) -> Iterator[bytes]:
    """Yield the output that was not copied yet, and update the position.

    Stdout and stderr share a log, so entries may be slightly out of order. They are copied anyway.
    """
    start = position.at
    known = position.copied
    tail = position.tail
    first = True
    for frame in frames:
        at, output = split_entry(frame)
        if first and start and at > start:
            yield NOTE
        if first and tail:
            position.copied = 0
            position.tail = b""
        first = False
        if tail and at == start and known > 0:
            known = known if output in tail else 0
            position.copied += known > 0
        if at == start and known > 0:
            known -= 1
            continue
        if at >= position.at:
            position.at, position.copied = at, (position.copied + 1 if at == position.at else 1)
        yield output


def _combine_output(output: Iterable[bytes], position: Position) -> Iterator[tuple[bytes, int]]:
    """Combine the output of each second into larger pieces, and yield each with the time of its end."""
    buffer = bytearray()
    at = position.at
    try:
        for entry in output:
            if buffer and (len(buffer) >= PIECE_BYTES or position.at // 10**9 != at // 10**9):
                yield bytes(buffer), at
                buffer.clear()
            buffer += entry
            at = position.at
    except Exception:
        if buffer:  # the position is already behind it
            yield bytes(buffer), at
        raise
    if buffer:
        yield bytes(buffer), at


def _append(path: Path, piece: bytes, stamp: int) -> None:
    """Append to a copy, and set its modification time to `stamp`."""
    try:
        with closing(LogFile(str(path))) as log:
            log.write(piece, stamp)
    except OSError as error:
        raise CopyError(disk_problem(error)) from error


def _say_elsewhere(path: Path) -> None:
    """Say where the output is. The line is kept new, so that it is shown whatever time is asked for."""
    try:
        os.utime(path, follow_symlinks=False)
    except OSError:
        _append(path, ELSEWHERE, time.time_ns())
