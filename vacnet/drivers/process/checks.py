"""Runs a health check in a process machine or an Apptainer container, through `checker`.

The supervisor takes no part, so this also works for machines that an older release has started.
"""

from __future__ import annotations

import asyncio
import json
import os
import signal
import socket
from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING

import msgspec

from vacnet.drivers.process import leaving, processes, status
from vacnet.drivers.process.fork_client import small_python
from vacnet.drivers.process.plan import EngineFolder, PrivatePlan
from vacnet.drivers.process.processes import Process
from vacnet.drivers.process.stopping import is_init
from vacnet.machines.driver import CHECK_OUTPUT_BYTES, CheckResult, UnavailableError
from vacnet.tasks import in_own_thread

if TYPE_CHECKING:
    from vacnet.drivers.process.checker import Request

END_SECONDS = 10.0
"""How much longer than the check the checker may take."""
ANSWER_BYTES_MAX = 8 * CHECK_OUTPUT_BYTES
"""JSON needs up to six bytes for one."""

Launch = tuple[list[str], dict[str, str]]
"""A command and its variables."""


class _Answer(msgspec.Struct):
    exit_code: int | None = None
    output: str = ""
    unknown: str = ""


async def run_check(
    directory: Path,
    command: Sequence[str],
    seconds: float,
    launch: Callable[[EngineFolder, Process, Sequence[str]], Launch],
) -> CheckResult:
    """See `RunsChecks`. `launch` is like `plain_launch`."""

    def prepare() -> Request:
        folder = status.read_folder(directory)
        if folder is None or not folder.running:
            raise _cannot_run("it has ended")
        is_confined = folder.plan["sandboxed"] or folder.plan.get("forwards", False)
        first = _find_first(folder, is_confined=is_confined)
        words, variables = launch(folder, first, command)
        return {
            "plan": folder.plan,
            "pid": first.pid,
            "start": first.start,
            "is_confined": is_confined,
            "command": words,
            "environment": variables,
            "seconds": seconds,
            "output_bytes": CHECK_OUTPUT_BYTES,
        }

    # Reading the variables of a process blocks while that waits for a file server.
    request = await in_own_thread(prepare, "health-check")
    try:
        answer = await _ask_checker(request)
    except OSError as error:
        raise _cannot_run(error.strerror or "it got no result in time") from error
    except msgspec.DecodeError as error:
        raise _cannot_run("it was killed") from error
    if answer.unknown:
        raise _cannot_run(answer.unknown)
    return CheckResult(answer.exit_code, answer.output)


def _cannot_run(why: str) -> UnavailableError:
    return UnavailableError("check.cannot-run", f"the health check cannot be run in the worker: {why}")


def _find_first(folder: EngineFolder, *, is_confined: bool) -> Process:
    """Return the payload, or the init process of its sandbox once that is set up."""
    first = processes.find_process(folder.number("payload_pid"))
    if first is None or first.start != folder.number("payload_start"):
        raise _cannot_run("it has ended")
    if not is_confined:
        return first
    init = next(filter(is_init, leaving.children(first)), None)
    if init is None or not leaving.children(init):
        raise _cannot_run("it is starting or ending")
    return init


async def _ask_checker(request: Request) -> _Answer:
    command, variables = small_python("vacnet.drivers.process.checker")
    loop = asyncio.get_running_loop()
    answer = b""
    ours, theirs = socket.socketpair()  # unlike a pipe, it cannot be opened through the machine's /proc
    with ours, theirs:
        ours.setblocking(False)  # noqa: FBT003 (socket's own signature)
        checker = await asyncio.create_subprocess_exec(
            *command, stdin=theirs.fileno(), env=variables, cwd="/"
        )
        theirs.close()
        try:
            async with asyncio.timeout(request["seconds"] + END_SECONDS):
                await loop.sock_sendall(ours, json.dumps(request).encode() + b"\n")
                while part := await loop.sock_recv(ours, ANSWER_BYTES_MAX - len(answer)):
                    answer += part
        finally:
            ours.close()  # which ends the check
            await _await_end(checker)
    return msgspec.json.decode(answer, type=_Answer)


async def _await_end(checker: asyncio.subprocess.Process) -> None:
    try:
        async with asyncio.timeout(END_SECONDS):
            await checker.wait()
    except TimeoutError:  # the worker has stopped it
        with suppress(ProcessLookupError):
            os.killpg(checker.pid, signal.SIGKILL)


def plain_launch(folder: EngineFolder, first: Process, command: Sequence[str]) -> Launch:
    """Return how to run a command beside a machine's `first` process."""
    return list(command), given_variables(folder) or folder.plan["environment"] | variables_of(first)


def given_variables(folder: EngineFolder) -> dict[str, str]:
    """Return the variables of a machine's `PrivatePlan`, which its supervisor keeps open; else none."""
    with suppress(OSError, ValueError):
        for handle in Path(f"/proc/{folder.number('pid')}/fd").iterdir():
            with suppress(FileNotFoundError):  # closed meanwhile
                if handle.readlink().name == f"{processes.PRIVATE} (deleted)":
                    private: PrivatePlan = json.loads(handle.read_bytes())
                    return private["environment"]
    return {}


def variables_of(process: Process) -> dict[str, str]:
    """Return the variables that a process began with. Many workers overwrite them with a title for `ps`."""
    entries = (
        os.fsdecode(one) for one in (processes.read(f"/proc/{process.pid}/environ") or b"").split(b"\0")
    )
    return {name: value for name, equals, value in (one.partition("=") for one in entries) if name and equals}
