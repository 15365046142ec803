"""Runs the programs that a site names in its settings, such as `token_command`, with limits.

A command runs without a shell, in a process group of its own. Its arguments may contain secrets, so no
message shows them.
"""

from __future__ import annotations

import asyncio
import enum
import errno
import os
import re
import shlex
import signal
from asyncio.subprocess import DEVNULL, PIPE, STDOUT
from collections.abc import Awaitable, Callable, Collection, Mapping
from contextlib import suppress
from functools import partial
from pathlib import Path
from urllib.parse import unquote

import msgspec

from vacnet.config.text import clean
from vacnet.config.values import HIDDEN
from vacnet.fetch.writers import check_program, first_line
from vacnet.machines.driver import UnavailableError
from vacnet.passwords import without_password
from vacnet.paths import is_file
from vacnet.problems import Problem
from vacnet.tasks import StillRunningError, Tasks, in_own_thread, uninterrupted

_USUAL_PATH = re.compile(r"(?<!\S)/(?:data|etc|home|mnt|opt|run|scratch|srv|tmp|usr|var)(?:/[\w.+-]*)+(?!\S)")
"""The name of a file is no secret, and an error says little without it."""
_LIKE_TOKEN = re.compile(r"(?=[\w+=-]*\d)[\w+=-]{20,}")
BYTES_MAX = 1 << 16
REMARKS_BYTES_MAX = 1 << 24
"""Output of which only the end is kept still takes time to read."""
CHECK_SECONDS = 5.0
"""How long to wait for the file system of a program."""
KILL_SECONDS = 0.5
"""How long to wait for a killed command to end."""
DRAIN_SECONDS = 0.25
"""How long the output is still read after a command has exited and left a child behind."""
QUOTE_CHARACTERS_MAX = 200
SECRET_CHARACTERS_MIN = 4
"""Shorter parts of arguments are not hidden, or `-n 1` would hide the digits of a message."""
BY_HAND = "run it by hand as the factory's user to see why"
NO_SHELL = "command.no-shell"

_FROM_WINDOWS = re.compile(rb"\xef\xbb\xbf|\xff\xfe|#! *(\S+|\S*/env +\S+|\S*sh .*)\r\n")
"""First lines with which no script runs. Others do, such as `#!/usr/bin/perl -w` with a carriage return."""
_SHELL_OPERATORS = frozenset({"&&", "||", "|", "<", ">", ">>", "2>&1", ">/dev/null", "2>/dev/null"})
_STDOUT = 1
_TOO_MANY_TASKS = "stop some processes, or raise the process limit of the factory's user"
_RUN_REMEDIES = {
    errno.ENOEXEC: "begin the script with a line such as #!/bin/sh",
    errno.ENOENT: "correct its path or, if it is a script, the interpreter in its first line",
    errno.EAGAIN: _TOO_MANY_TASKS,
}


class Output(enum.Enum):
    """What a command prints, and so what a message may quote of it."""

    ANSWER = enum.auto()
    """Its standard error is quoted."""
    SECRET = enum.auto()
    """Its standard error is not even read."""
    OWN_SECRET = enum.auto()
    """A secret that is unused if the command fails. Its standard error is quoted, without what may be one."""
    REMARKS = enum.auto()
    """Only the exit code counts. The last line of both streams is quoted, without what may be a token."""


class Inherited(msgspec.Struct, frozen=True):
    """An open file that a command inherits, and whom to tell the command's process id."""

    handle: int
    on_start: Callable[[int], None]


class CommandFailedError(UnavailableError):
    """A command has ended by itself, but not with exit code 0."""

    exit_code = 0


class _Run(asyncio.SubprocessProtocol):
    """One run of a command, and what it has printed."""

    def __init__(self, kind: Output) -> None:
        self.kind = kind
        self.output = bytearray()
        self.errors = bytearray()
        """The end of its standard error."""
        self.errors_size = 0
        self.output_ended = asyncio.Event()
        """Set when it has printed too much, or closed its output."""
        self.ended = asyncio.Event()
        """Set when it has printed too much, or exited. A child that it leaves may keep its output open."""
        self.exited = asyncio.Event()
        self.closed = asyncio.Event()
        """Set when it has exited, and all that it printed has been read."""

    def pipe_data_received(self, fd: int, data: bytes) -> None:
        if fd != _STDOUT or self.kind is Output.REMARKS:
            self.errors = (self.errors + data)[-BYTES_MAX:]
            self.errors_size += len(data)
        elif not self.output_ended.is_set():
            self.output += data
        if self.exceeded_bytes:
            self.output_ended.set()
            self.ended.set()

    @property
    def exceeded_bytes(self) -> int:
        """Return the limit that its output has passed, or 0."""
        if len(self.output) > BYTES_MAX:
            return BYTES_MAX
        return REMARKS_BYTES_MAX if self.errors_size > REMARKS_BYTES_MAX else 0

    def pipe_connection_lost(self, fd: int, _error: Exception | None) -> None:
        if fd == _STDOUT:
            self.output_ended.set()

    def process_exited(self) -> None:
        self.exited.set()
        self.ended.set()

    def connection_lost(self, _error: Exception | None) -> None:
        self.closed.set()


class CommandRunner:
    """Runs the command of one setting. It starts none while an earlier run has outlived its kill."""

    def __init__(self, subject: str, output: Output, prints: str = "") -> None:
        """Say what the command is for.

        Args:
            subject: the first part of the codes of its problems.
            output: what kind of output it has.
            prints: what it must print, such as `the token`.
        """
        self.last_error = ""
        """Ends a sentence about the last run that succeeded: some programs exit with 0 after an error."""
        self._subject = subject
        self._output = output
        self._prints = prints
        self._killed: _Run | None = None
        self._checks = Tasks[Path, Problem | None]()

    async def run(
        self,
        line: str,
        seconds: float,
        variables: Mapping[str, str] | None = None,
        inherited: Inherited | None = None,
        secrets: Collection[str] = (),
    ) -> bytes:
        """Run a command and return its output. Then kill whatever is left of its process group.

        Like its arguments, `secrets` are hidden where a message quotes the command's output.

        Raises:
            UnavailableError: others can change the program, or it cannot run, fails, hangs or floods.
        """
        child, run = await self._start(line, variables, inherited)
        try:
            async with asyncio.timeout(seconds):
                await run.ended.wait()
            with suppress(TimeoutError):  # what it printed may still be on its way
                async with asyncio.timeout(DRAIN_SECONDS):
                    await run.output_ended.wait()
        except TimeoutError:
            text = f"timed out after {seconds:g} s{_last_error(run, line, secrets)}"
            raise self._error("timeout", text, "run it by hand to see why") from None
        finally:
            await _kill(child, run)
            self._killed = self._killed if run.exited.is_set() else run
        if limit := run.exceeded_bytes:
            remedy = f"it must print only {self._prints}" if self._prints else "make it print less"
            raise self._error("too-large", f"printed more than {limit} bytes", remedy)
        if code := child.get_returncode():
            end = f"failed with exit code {code}" if code > 0 else f"was killed by signal {-code}"
            error = CommandFailedError(
                self._error("command-failed", end + _last_error(run, line, secrets), BY_HAND).problem
            )
            error.exit_code = code
            raise error
        self.last_error = _last_error(run, line, secrets) if self._output is Output.ANSWER else ""
        return bytes(run.output)

    async def _start(
        self, line: str, variables: Mapping[str, str] | None, inherited: Inherited | None
    ) -> tuple[asyncio.SubprocessTransport, _Run]:
        if self._killed and not self._killed.exited.is_set():
            remedy = (
                "check what it is waiting for (`ps axo pid,stat,wchan:30,comm`), often a hung file server"
            )
            raise self._error("still-running", "is still running although it was killed", remedy)
        try:
            await self._check_program(Path(program_of(line)))
            starting = asyncio.get_running_loop().subprocess_exec(
                partial(_Run, self._output),
                *shlex.split(line),
                stdin=DEVNULL,
                stderr={Output.SECRET: DEVNULL, Output.REMARKS: STDOUT}.get(self._output, PIPE),
                env={**os.environ, **variables} if variables else None,
                pass_fds=(inherited.handle,) if inherited else (),
                start_new_session=True,
            )
            child, run = await _started(starting)
        except OSError as error:
            remedy = _RUN_REMEDIES.get(error.errno or 0, "correct its path or permissions")
            raise self._error("cannot-run", f"cannot be run ({error.strerror})", remedy) from None
        except RuntimeError as error:  # the host cannot start another thread
            raise self._error("cannot-run", f"cannot be run ({error})", _TOO_MANY_TASKS) from None
        if inherited:
            inherited.on_start(child.get_pid())
        return child, run

    async def _check_program(self, path: Path) -> None:
        """Raise what `_why_refused` finds. On a file system that hangs, only one thread waits."""
        check = partial(in_own_thread, partial(_why_refused, path), self._subject)
        try:
            problem = await self._checks.run(path, check, CHECK_SECONDS)
        except StillRunningError:
            text = "is on a hung file system"
            raise self._error("unreadable", text, "move it to a local disk") from None
        if problem:
            raise UnavailableError(problem)

    def _error(self, what: str, text: str, remedy: str) -> UnavailableError:
        return UnavailableError(f"{self._subject}.{what}", f"the command {text}", remedy)


def program_of(line: str) -> str:
    """Return a command without its arguments."""
    return shlex.split(line)[0]


def why_not_runnable(line: str) -> Problem | None:
    """Return why the factory could not or would not run a command as meant, without running it. May block."""
    path = Path(program_of(line))
    if not (os.access(path, os.X_OK) and is_file(path)):
        text = f"{path} is missing or not executable"
        return Problem("command.cannot-run", text, "correct its path or permissions")
    try:
        if problem := _why_refused(path):
            return problem
        if (first := first_line(path)) and not first.startswith((b"#!", b"\x7fELF")):
            return Problem(
                "command.cannot-run", f"{path} does not specify an interpreter", _RUN_REMEDIES[errno.ENOEXEC]
            )
    except OSError as error:
        text = f"{path} needs {error.filename or 'an interpreter'}, which cannot be used ({error.strerror})"
        return Problem("command.cannot-run", text, "install its interpreter, or correct its first line")
    if operators := _SHELL_OPERATORS.intersection(shlex.split(line)):
        text = f"commands run without a shell, so {path} gets `{min(operators)}` as an argument"
        return Problem(NO_SHELL, text, "put the line into a script")
    return None


def _why_refused(path: Path) -> Problem | None:
    """Return a problem if others can change a program, or it was saved for Windows; raises `OSError`."""
    if _FROM_WINDOWS.match(first_line(path)):
        text = f"{path} has Windows line endings (CRLF) or a byte order mark, so it cannot be run"
        return Problem("program.from-windows", text, f"run `dos2unix {shlex.quote(str(path))}`")
    return check_program(path)


def secrets_in(line: str) -> set[str]:
    """Return the arguments of a command, and their parts that may be a password, as in a URL or `-pWORD`."""
    return _with_parts([_USUAL_PATH.sub("", argument) for argument in shlex.split(line)[1:]])


def _with_parts(arguments: Collection[str]) -> set[str]:
    parts = {part for argument in arguments for part in re.split(r"[\s=:@/&?,;'\"]", argument)}
    values = {part[2:] for part in parts if re.match(r"-\w", part)}
    return {
        part
        for part in (*arguments, *parts, *values, *map(unquote, parts))
        if len(part) >= SECRET_CHARACTERS_MIN
    }


def quote_output(output: bytes | bytearray, line: str, secrets: Collection[str] = ()) -> str:
    """Return the last line that a command printed, shortened, and without its arguments and `secrets`."""
    text = output.decode(errors="replace").strip().rpartition("\n")[2]
    text = without_password(text)  # a script may have a password of its own
    anywhere = sorted(secrets_in(line) | _with_parts(secrets), key=len, reverse=True)
    short = (one for one in secrets if 0 < len(one.strip()) < SECRET_CHARACTERS_MIN)
    if forms := [*map(re.escape, anywhere), *(rf"(?<!\w){re.escape(one.strip())}(?!\w)" for one in short)]:
        text = re.sub("|".join(forms), HIDDEN, text)
    return clean(text[-QUOTE_CHARACTERS_MAX:])


def _last_error(run: _Run, line: str, secrets: Collection[str]) -> str:
    errors = run.errors
    if run.kind is not Output.ANSWER:  # `set -x` prints tokens
        text = errors.decode(errors="replace").strip().rpartition("\n")[2]
        for word in sorted(set(run.output.decode(errors="replace").split()), key=len, reverse=True):
            text = text.replace(word, HIDDEN) if len(word) >= SECRET_CHARACTERS_MIN else text
        errors = bytearray(_LIKE_TOKEN.sub(HIDDEN, text[-4 * QUOTE_CHARACTERS_MAX :]).encode())
    last = quote_output(errors, line, secrets)
    what = "line" if run.kind is Output.REMARKS else "error"
    return f", and its last {what} was `{last}`" if last else ""


async def _started(
    starting: Awaitable[tuple[asyncio.SubprocessTransport, _Run]],
) -> tuple[asyncio.SubprocessTransport, _Run]:
    """Wait for a command to start. If cancelled, kill its children too, which asyncio would leave."""
    task = asyncio.ensure_future(starting)
    try:
        return await uninterrupted(task)
    except asyncio.CancelledError:
        if not task.cancelled() and not task.exception():
            await _kill(*task.result())
        raise


async def _kill(child: asyncio.SubprocessTransport, run: _Run) -> None:
    """Kill a command and everything that it started."""
    with suppress(ProcessLookupError, PermissionError):  # it has ended, or changed its user as sudo does
        os.killpg(child.get_pid(), signal.SIGKILL)
    try:
        with suppress(TimeoutError):
            await uninterrupted(asyncio.wait_for(run.closed.wait(), KILL_SECONDS))
    finally:
        with suppress(PermissionError):
            child.close()
