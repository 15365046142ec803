"""The epilogs that have yet to succeed: one file for each machine, in `epilogs/` of the state directory.

A file is on disk before the machine's prolog begins, so neither a kill nor a power failure loses an epilog.

A command outlives a factory that is killed, and a prolog must not finish after its own epilog. So each
command inherits a lock on its machine's file, which the next factory waits for.
"""

from __future__ import annotations

import asyncio
import errno
import fcntl
import os
import signal
import time
from collections.abc import AsyncIterator, Iterator, Mapping
from contextlib import asynccontextmanager, contextmanager, suppress
from functools import partial
from pathlib import Path

import msgspec

from vacnet.disk import sync, write_atomically
from vacnet.drivers.process.processes import find_process, try_lock
from vacnet.fetch.commands import Inherited
from vacnet.machines.directory import SPEC_BYTES_MAX
from vacnet.machines.spec import parse_machine_id
from vacnet.paths import exists

LOCK_PAUSE_SECONDS = 0.1


class PendingEpilog(msgspec.Struct, frozen=True, kw_only=True):
    """The first line of a file. Each further line is the process id and start time of a command."""

    target: str
    command: str
    variables: Mapping[str, str]
    failed_wall: float | None = None
    """When its first failed attempt began, which is also what the time for keeping its room counts from.

    Once this is set, `variables` has the outcome, which the record may forget.
    """
    spec: str = ""
    """The machine's encoded spec, which says what room it has. Files of older releases lack it."""


class PendingEpilogs:
    """The files of one factory. Methods block unless they are async, and raise `OSError`."""

    def __init__(self, state_directory: Path) -> None:
        self.folder = state_directory / "epilogs"

    def machine_ids(self) -> list[str]:
        return sorted(path.name for path in self.folder.glob("*") if parse_machine_id(path.name))

    def save(self, machine_id: str, epilog: PendingEpilog) -> None:
        is_new = not exists(self.folder)
        self.folder.mkdir(mode=0o700, exist_ok=True)
        write_atomically(self.folder / machine_id, msgspec.json.encode(epilog) + b"\n", 0o600, durable=True)
        sync(self.folder)
        if is_new:
            sync(self.folder.parent)

    def read(self, machine_id: str) -> PendingEpilog | None:
        """Return None if there is no file."""
        try:
            return msgspec.json.decode(self._lines(machine_id)[0], type=PendingEpilog)
        except FileNotFoundError:
            return None
        except (msgspec.MsgspecError, ValueError):
            raise OSError(errno.EBADMSG, "it is damaged") from None

    def remove(self, machine_id: str) -> None:
        (self.folder / machine_id).unlink(missing_ok=True)

    @asynccontextmanager
    async def lock(self, machine_id: str, seconds: float) -> AsyncIterator[Inherited]:
        """Lock a file for one command. One that a killed factory has left gets `seconds`, and is killed."""
        with _opened(self.folder / machine_id, os.O_WRONLY | os.O_APPEND) as handle:
            until = time.monotonic() + seconds
            while not (is_free := try_lock(handle)) and time.monotonic() < until:  # noqa: ASYNC110 (no child of ours)
                await asyncio.sleep(LOCK_PAUSE_SECONDS)
            if not is_free:
                _kill_group(self._lines(machine_id)[-1])
            try:
                yield Inherited(handle, partial(_note_process, handle))
            finally:  # closing is not enough: a service that the command has started keeps the file open
                fcntl.flock(handle, fcntl.LOCK_UN)

    def _lines(self, machine_id: str) -> list[bytes]:
        with (self.folder / machine_id).open("rb") as file:
            return file.read(SPEC_BYTES_MAX).splitlines() or [b""]


@contextmanager
def _opened(path: Path, flags: int) -> Iterator[int]:
    handle = os.open(path, flags | os.O_CLOEXEC)
    try:
        yield handle
    finally:
        os.close(handle)


def _note_process(handle: int, pid: int) -> None:
    if process := find_process(pid):
        with suppress(OSError):  # on a full disk, the command still runs
            os.write(handle, f"{pid} {process.start}\n".encode())


def _kill_group(line: bytes) -> None:
    """Kill the process group of a command, unless its number belongs to another process by now."""
    with suppress(ValueError, OSError):
        pid, start = map(int, line.split())
        if (leader := find_process(pid)) is None or leader.start == start:
            os.killpg(pid, signal.SIGKILL)
