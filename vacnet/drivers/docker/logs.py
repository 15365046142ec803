"""Copies the output of containers from the engine's logs to the machines' directories.

A container writes its output to the engine and not to us, so it never has to wait for the factory, and the
output is kept while the factory is down. We copy new output every few seconds, and once more before the
container is removed, so `vacnet logs` always finds a single file. If we attached to containers instead, a
slow factory would block them. If we followed each log, every machine would need its own thread and stream.

The modification time of the copy is set to the time of its last log entry. So after a restart we know where
to continue. Nothing is lost or copied twice, except for entries with exactly the same time. The size of the
copy is limited as in `machines.directory`, which keeps its beginning and end. If the engine deleted output
before we copied it, the copy says so (`NOTE`).
"""

from __future__ import annotations

import os
import re
import threading
import time
from collections.abc import Iterable, Iterator
from datetime import datetime
from functools import lru_cache
from pathlib import Path
from typing import TYPE_CHECKING

import msgspec

from vacnet.drivers.docker.status import Container
from vacnet.machines import directory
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

_TIME = re.compile(rb"(\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d)(?:\.(\d{1,9}))?(Z|[+-]\d\d:\d\d) ")
"""A time in RFC 3339 format. Docker uses UTC, and Podman the host's time zone."""
_UNSEEN = (0, 0)
_FULL_BYTES = directory.LOG_BYTES_MAX - 2 * PIECE_BYTES
"""Leaves room for a piece, which is less than twice `PIECE_BYTES`, because an entry has at most 16 KiB."""


class CopyError(ProblemError):
    """The copy cannot be written. The reason is on this host, not in the engine."""


class Position(msgspec.Struct):
    """How far the log of a container has been copied."""

    at: int
    """The time of the newest copied entry in Unix nanoseconds; 0 if there is none or it has no time."""
    copied: int = 0
    """How many entries with this time were copied. All parts of a long line have the same time."""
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
        position, began = self._position(container), time.monotonic()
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
        position, home = self._position(container), self._machines / container.machine_id
        with position.busy:  # an earlier copy may still be running after its caller gave up
            if is_dir(home):
                frames = api.log_frames(container.id, format_since(position.at))
                for piece in _combine_output(new_output(frames, position)):
                    try:
                        _append(home / CONSOLE, piece, position.at)
                    except OSError as error:
                        raise CopyError(disk_problem(error)) from error

    def drop(self, machine_id: str) -> None:
        self._positions.pop(machine_id, None)

    def _position(self, container: Container) -> Position:
        if container.machine_id not in self._positions:
            try:
                at = (self._machines / container.machine_id / CONSOLE).lstat().st_mtime_ns
            except OSError:
                at = 0
            self._positions[container.machine_id] = Position(at, ALL if at else 0)
        return self._positions[container.machine_id]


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
    start, known, first = position.at, position.copied, True
    for frame in frames:
        at, output = split_entry(frame)
        if first and start and at > start:
            yield NOTE
        first = False
        if at == start and known > 0:
            known -= 1
            continue
        if at >= position.at:
            position.at, position.copied = at, (position.copied + 1 if at == position.at else 1)
        yield output


def _combine_output(output: Iterable[bytes]) -> Iterator[bytes]:
    """Combine output into larger pieces."""
    buffer = bytearray()
    for entry in output:
        buffer += entry
        if len(buffer) >= PIECE_BYTES:
            yield bytes(buffer)
            buffer.clear()
    if buffer:
        yield bytes(buffer)


def _append(path: Path, piece: bytes, stamp: int) -> None:
    """Append to a copy within its size limit, and set its modification time to `stamp`."""
    if directory.is_log_too_long(path, _FULL_BYTES):
        directory.trim_log(path, _FULL_BYTES)
    flags = os.O_WRONLY | os.O_APPEND | os.O_CREAT | os.O_NOFOLLOW | os.O_CLOEXEC
    descriptor = os.open(path, flags, 0o640)
    try:
        os.write(descriptor, piece)
        os.utime(descriptor, ns=(stamp, stamp))
    finally:
        os.close(descriptor)
