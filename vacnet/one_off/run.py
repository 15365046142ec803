"""Runs the command of `vacnet exec` from start to end, and returns its exit code."""

from __future__ import annotations

import asyncio
import os
import re
import signal
import time
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import NoReturn

import structlog
from msgspec.structs import replace

from vacnet import __version__
from vacnet.api.answers import ExecCommand
from vacnet.config.engines import APPTAINER, DOCKER, PROCESS, EngineTraits
from vacnet.config.model import Target
from vacnet.config.site import Settings
from vacnet.drivers.process.processes import SIGNAL_BASE, boot_id
from vacnet.exits import Exit
from vacnet.fetch.fetcher import Fetcher
from vacnet.fetch.user_data import UserDataSource
from vacnet.host.identity import build_identity
from vacnet.machines import directory
from vacnet.machines.driver import PULLING, MachineStatus, UnavailableError
from vacnet.machines.spec import HostIdentity, Spec
from vacnet.machines.user_data import fetch_sources, substitute
from vacnet.one_off.attend import Attendant
from vacnet.one_off.containers import AttachedContainer
from vacnet.one_off.machine import OWNER, AttachedMachine, Output, Request, build_spec
from vacnet.one_off.place import new_place
from vacnet.one_off.processes import AttachedApptainer, AttachedProcess
from vacnet.one_off.settings import find_target
from vacnet.one_off.terminal import fill_closed_streams, say
from vacnet.problems import Problem, ProblemError
from vacnet.quantities import size

NOT_STARTED, NOT_EXECUTABLE, NOT_FOUND = 125, 126, 127
"""As in env(1) and `docker run`."""
MACHINES: Mapping[EngineTraits, Callable[[Settings, Path, Request, Target], AttachedMachine]] = {
    PROCESS: lambda settings, place, request, _target: AttachedProcess(settings, place, request),
    APPTAINER: AttachedApptainer,
    DOCKER: AttachedContainer,
}
"""How each engine runs one command, if it runs programs at all."""
_EXIT_CODES = {
    "program.missing": NOT_FOUND,
    "program.not-found": NOT_FOUND,
    "program.hidden": NOT_FOUND,
    "program.interpreter-missing": NOT_FOUND,
    "program.no-permission": NOT_EXECUTABLE,
    "program.not-a-file": NOT_EXECUTABLE,
    "docker.permission": Exit.NO_PERMISSION,
}


def run(settings: Settings, request: Request) -> int:
    """Return the exit code. Raises `CommandError` for an unsuitable target, and `OSError`."""
    structlog.configure(processors=[_announce_pulls])
    os.umask(0o022)  # the factory's; other users must get through the folders that we create
    fill_closed_streams()
    state = Path(settings.state_directory)
    fetcher = Fetcher(settings.fetch, state, __version__)
    target = find_target(settings, request.target, fetcher)
    # Python discards a KeyboardInterrupt that arrives during a fork, and the command would run after all.
    if signal.getsignal(signal.SIGINT) != signal.SIG_IGN:
        signal.signal(signal.SIGINT, signal.SIG_DFL)
    with new_place(state, _describe(request)) as place:
        try:
            return asyncio.run(_run(settings, request, target, place, fetcher))
        except ProblemError as error:
            problem = error.problem
            say(replace(problem, remedy="") if problem.code == "program.missing" else problem)
            return _EXIT_CODES.get(problem.code, NOT_STARTED)


def _describe(request: Request) -> ExecCommand:
    """Arguments and values may be secret, and are left out even if they were taken for the program."""
    program = re.split(r"[\s=]", " ".join(request.command))[0]
    return ExecCommand(target=request.target, program=program, pid=os.getpid(), since=time.time())


def _announce_pulls(_logger: object, _level: str, line: Mapping[str, object]) -> NoReturn:
    """Keep the drivers' events out of the command's output, but explain a long wait."""
    if line["event"] in {"docker.pull", "apptainer.pull"}:
        say(f"pulling {line['image']}")
    raise structlog.DropEvent


async def _run(settings: Settings, request: Request, target: Target, place: Path, fetcher: Fetcher) -> int:
    host = build_identity(settings, OWNER, boot_id())
    spec = build_spec(target, request, host, place)
    machine = MACHINES[settings.engine_of(target.machine_model)](settings, place, request, target)
    attendant = Attendant(machine, target.grace_seconds, has_terminal=request.has_terminal)
    try:
        async with attendant.patience:
            await _prepare(spec, host, fetcher)
            return _exit_code(await attendant.attend(await _launch(machine, spec)), spec)
    except TimeoutError:
        if not attendant.patience.expired():
            raise
        return SIGNAL_BASE + attendant.given_up_by
    finally:
        await machine.close()
        await fetcher.close()


async def _prepare(spec: Spec, host: HostIdentity, fetcher: Fetcher) -> None:
    template, token = await fetch_sources(spec, host, UserDataSource(fetcher))
    directory.prepare(spec, host, substitute(*template) if template else None, token)


async def _launch(machine: AttachedMachine, spec: Spec) -> Sequence[Output]:
    """Start the machine, however long its image takes to arrive."""
    while True:
        try:
            return await machine.launch(spec)
        except UnavailableError as error:
            if error.problem.code != PULLING:
                raise
            say(error)


def _exit_code(ended: MachineStatus, spec: Spec) -> int:
    if ended.out_of_memory:
        text = f"the command needs more than the {size(spec.memory_bytes)} of memory that a worker gets"
        say(Problem("exec.out-of-memory", text, "raise the target's memory_per_processor"))
    elif ended.over_disk:
        text = f"the command exceeded the disk space that a worker of {spec.target.name} gets"
        say(Problem("exec.over-disk", text, "raise disk_gb_per_processor, or write to one of the mounts"))
    elif ended.lost:
        say(Problem("exec.lost", f"the command's exit code is unknown, because {ended.lost}"))
    elif ended.failed and spec.target.traits.uses_sandbox:  # other engines have printed their reason
        say(ended.failed)
    return NOT_STARTED if ended.exit_code is None else ended.exit_code
