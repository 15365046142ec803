"""Gives a machine of `vacnet exec` its directory, and removes all of the machine however the command ends.

The directory is `exec/ID` in the state directory, where sandboxes hide it and no factory adopts it. The file
`exec/ID.lock` describes the command for a drain, and is removed last. It is locked as long as somebody is
responsible for the machine. That is:

1. the command itself;
2. if it is killed, a child in another session, which does nothing but wait for that;
3. if both are killed or the host crashes, the next `vacnet exec`.
"""

from __future__ import annotations

import asyncio
import fcntl
import os
import secrets
import signal
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

import msgspec

from vacnet.api.answers import ExecCommand
from vacnet.drivers.process.processes import try_lock
from vacnet.host.exec_commands import FOLDER, LOCK
from vacnet.machines.directory import remove
from vacnet.one_off.containers import remove_container
from vacnet.one_off.processes import OneProcess
from vacnet.one_off.terminal import ENDING_SIGNALS, STDERR, STDIN, STDOUT, say
from vacnet.paths import exists
from vacnet.problems import Problem, ProblemError

_TRAVERSABLE = 0o711


@contextmanager
def new_place(state: Path, command: ExecCommand) -> Iterator[Path]:
    """Yield the path for a machine's directory. This forks, so there must be no threads yet."""
    folder = state / FOLDER
    for path in (state, folder):
        path.mkdir(_TRAVERSABLE, parents=True, exist_ok=True)
    directory = folder / f"exec-{secrets.token_hex(4)}"
    _fork_cleaner(state, directory)
    with _locked(folder):  # or the new file could be taken for an abandoned one before it is locked
        abandoned = [file.with_suffix("") for file in folder.glob(f"*{LOCK}") if _take(file, 0)]
        _take(directory.with_suffix(LOCK), os.O_CREAT | os.O_EXCL)
    try:
        directory.with_suffix(LOCK).write_bytes(msgspec.json.encode(command))
        for other in abandoned:
            _clean_up(state, other)
        yield directory
    finally:
        _clean_up(state, directory)


@contextmanager
def _locked(path: Path) -> Iterator[None]:
    handle = os.open(path, os.O_RDONLY)
    try:
        fcntl.flock(handle, fcntl.LOCK_EX)
        yield
    finally:
        os.close(handle)


def _take(file: Path, flags: int) -> bool:
    """Lock a file until this process has ended, and empty it. Return False if somebody else has it."""
    try:
        handle = os.open(file, os.O_RDWR | flags, 0o600)
    except FileNotFoundError:  # its owner has just finished
        return False
    if is_ours := try_lock(handle):
        os.ftruncate(handle, 0)  # or the dead command that it describes would seem to run
    else:
        os.close(handle)
    return is_ours


def _fork_cleaner(state: Path, directory: Path) -> None:
    ended, held = os.pipe()
    if os.fork():
        os.close(ended)
        return
    try:
        os.close(held)
        os.setsid()
        for number in ENDING_SIGNALS:
            signal.signal(number, signal.SIG_IGN)
        for handle in (STDIN, STDOUT, STDERR):
            os.dup2(os.open(os.devnull, os.O_RDWR), handle)
        os.read(ended, 1)
        with _locked(directory.with_suffix(LOCK)):  # fails if the command has cleaned up
            _clean_up(state, directory)
    finally:
        os._exit(0)


def _clean_up(state: Path, directory: Path) -> None:
    lock = directory.with_suffix(LOCK)
    try:
        if exists(directory):
            asyncio.run(_end(state, directory))
            remove(directory)
        lock.unlink(missing_ok=True)
    except (ProblemError, OSError) as error:
        text = f"cannot clean up {directory} ({error})"
        with suppress(OSError):
            say(Problem("exec.not-removed", text, "the next `vacnet exec` tries again"))


async def _end(state: Path, directory: Path) -> None:
    await remove_container(directory)
    await OneProcess(state, directory).discard()
