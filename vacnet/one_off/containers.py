"""Containers of Docker and Podman for `vacnet exec`: created as a worker's, but attached and not logged.

They have none of a factory's labels, so no factory lists them. They get the engine's init process, because
the kernel discards the signals for which a container's first process has no handler, such as Ctrl-C.

Source: Docker Engine API 1.41, "Create a container" and "Attach to a container".
"""

from __future__ import annotations

import asyncio
import os
import re
import signal
import socket
import time
from collections.abc import Sequence
from contextlib import closing, suppress
from pathlib import Path
from typing import TYPE_CHECKING

from vacnet.config.model import Target
from vacnet.config.site import Settings
from vacnet.disk import write_atomically
from vacnet.drivers.base import RefusalError, find_pattern, start_failure
from vacnet.drivers.docker.client import NO_INIT, NO_SUCH, START_REMEDIES, DockerClient
from vacnet.drivers.docker.create import USER_DATA_INSIDE, ContainerPlan, Json
from vacnet.drivers.docker.pull import ImagePulls
from vacnet.drivers.docker.start import ContainerStarter
from vacnet.drivers.docker.status import parse_container
from vacnet.drivers.host import CVMFS
from vacnet.machines.driver import MachineStatus, StartFailedError, UnavailableError
from vacnet.machines.spec import LABEL_PREFIX, Spec
from vacnet.one_off.machine import SHELL, Output, Request
from vacnet.one_off.terminal import say
from vacnet.paths import exists
from vacnet.problems import Problem
from vacnet.record.state import saved_owner
from vacnet.record.store import DATABASE

if TYPE_CHECKING:
    from vacnet.drivers.docker.api import Api

LABEL = LABEL_PREFIX + "exec"
ADDRESS_FILE = "engine-address"
"""In the machine's directory from just before its container is created."""
CREATING_FILE = "creating"
"""There until the engine has answered. It goes on creating a container whose client was killed."""
CREATION_SECONDS = 10.0
"""How long to wait for such a container. It usually takes 0.3 s, but the request may never have been sent."""
POLL_SECONDS = 0.01
POLL_SECONDS_MAX = 1.0
_PROGRAM_ERRORS = {
    "exec: .*(not found|no such file)|executable file .*not found": "program.missing",
    "exec: .*(permission denied|is a directory)": "program.no-permission",
}
_INIT_FAILED = re.compile(rb"ERROR \(catatonit:\d+\): failed to exec pid1: ([\w ]+)")
"""Podman's init program neither names a program that it cannot run, nor exits with 126 or 127."""
_BEGINNING_BYTES = 128
WITHOUT_INIT = Problem(
    "exec.no-init",
    "the engine has no init program, so the command may ignore Ctrl-C",
    "install catatonit for Podman, or docker-init for Docker",
)


class AttachedContainer(ContainerStarter):
    """Implements `AttachedMachine`."""

    def __init__(self, settings: Settings, directory: Path, request: Request, target: Target) -> None:
        """`target` still has its own command."""
        client = DockerClient(settings.docker.socket)
        # An image that we pull is marked as the factory's, which removes it when no target needs it.
        owner = saved_owner(Path(settings.state_directory, DATABASE)) or settings.factory.name
        super().__init__(client, ImagePulls(client, settings.docker, owner), CVMFS)
        self._directory = directory
        self._name = _container_name(directory)
        self._has_terminal = request.has_terminal
        self._has_init = True
        has_entrypoint = target.runs_as_is or target.container_command != USER_DATA_INSIDE
        self._uses_entrypoint = request.uses_entrypoint and has_entrypoint
        self._output_ended = asyncio.Event()
        self._program = (request.command or SHELL)[0]
        self._beginning = b""

    async def launch(self, spec: Spec) -> Sequence[Output]:
        try:
            await self.start(spec)
        except RefusalError as refusal:
            if not (self._has_init and find_pattern(refusal.message, [NO_INIT])):
                raise _explain(refusal) from refusal
            say(WITHOUT_INIT)
            self._has_init = False
            await remove_container(self._directory)
            return await self.launch(spec)
        return [self._output(asyncio.get_running_loop())]

    def _send_plan(self, plan: ContainerPlan, api: Api) -> Json:
        (self._directory / CREATING_FILE).touch()
        try:
            write_atomically(self._directory / ADDRESS_FILE, os.fsencode(self._client.address), 0o600)
            return api.create(self._attached(plan.body(), plan.spec), self._name)
        finally:
            (self._directory / CREATING_FILE).unlink()

    def _send_start(self, container: str, api: Api) -> None:
        self._connection = api.open_streams(container)  # first, or output would be lost
        super()._send_start(container, api)

    def _attached(self, body: Json, spec: Spec) -> Json:
        streams = ("AttachStdin", "AttachStdout", "AttachStderr", "OpenStdin", "StdinOnce")
        body |= dict.fromkeys(streams, True) | {"Tty": self._has_terminal}
        body |= {"Labels": {LABEL: spec.target.name}, "Healthcheck": {"Test": ["NONE"]}}
        body["HostConfig"] |= {"Init": self._has_init, "LogConfig": {"Type": "none"}}
        if not self._uses_entrypoint and "Entrypoint" not in body:
            body |= {"Entrypoint": body["Cmd"][:1], "Cmd": body["Cmd"][1:]}
        return body

    def _output(self, loop: asyncio.AbstractEventLoop) -> Output:
        from vacnet.drivers.docker.api import stream_frames  # late: processes do without the library

        with suppress(OSError):  # Podman resets the connection if input is left unread
            for number, piece in stream_frames(self._connection, has_terminal=self._has_terminal):
                self._beginning += piece[: _BEGINNING_BYTES - len(self._beginning)]
                yield number, piece
        with suppress(RuntimeError):  # the loop is closed
            loop.call_soon_threadsafe(self._output_ended.set)

    def write(self, data: bytes) -> None:
        if data:
            self._connection.sendall(data)
        elif not self._has_terminal:
            self._connection.shutdown(socket.SHUT_WR)

    async def resize(self, size: os.terminal_size) -> None:
        with suppress(RefusalError):  # it has ended
            await self._client.ask(lambda api: api.resize(self._name, size.lines, size.columns))

    async def send(self, number: signal.Signals) -> None:
        with suppress(RefusalError):  # it has ended
            await self._client.ask(lambda api: api.kill(self._name, signal=number.name))

    async def wait(self) -> MachineStatus:
        await self._output_ended.wait()
        if failed := _INIT_FAILED.match(self._beginning):
            reason = failed[1].decode()
            code = "program.missing" if reason.startswith("No such") else "program.no-permission"
            raise StartFailedError(code, f"the program {self._program} cannot be run in the image: {reason}")
        pause = POLL_SECONDS
        machine = self._directory.name
        while data := await self._client.ask(lambda api: api.inspect(self._name)):
            found = parse_container(data, machine)
            if not found.running:
                is_oom = found.oom_killed and found.exit_code != 0
                return MachineStatus(
                    machine_id=machine, running=False, exit_code=found.exit_code, out_of_memory=is_oom
                )
            await asyncio.sleep(pause)
            pause = min(2 * pause, POLL_SECONDS_MAX)
        return MachineStatus(machine_id=machine, running=False, lost="its container was removed")

    async def close(self) -> None:
        await self._pulls.close()
        self._client.close()


def _explain(refusal: RefusalError) -> Exception:
    if pattern := find_pattern(refusal.message, _PROGRAM_ERRORS):
        return StartFailedError(_PROGRAM_ERRORS[pattern], refusal.message)
    return start_failure("the engine", refusal, START_REMEDIES)


def _container_name(directory: Path) -> str:
    return f"vacnet-{directory.name}"


async def remove_container(directory: Path) -> None:
    """Kill and remove the container of a machine, if it has one. Raises `ProblemError`."""
    if not exists(file := directory / ADDRESS_FILE):
        return
    with closing(DockerClient(os.fsdecode(file.read_bytes()))) as client:
        name = _container_name(directory)
        await _await_creation(client, name, directory / CREATING_FILE)
        with suppress(RefusalError):  # Podman's removal would first wait out the grace period
            await client.ask(lambda api: api.kill(name))
        try:
            await client.make(lambda api: api.remove_container(name, v=True, force=True))
        except RefusalError as refusal:
            if refusal.code != NO_SUCH:
                text = f"the engine cannot remove container {name}: {refusal.message}"
                raise UnavailableError("exec.container-stays", text) from refusal


async def _await_creation(client: DockerClient, name: str, creating: Path) -> None:
    with suppress(FileNotFoundError, RefusalError):
        while abs(time.time() - creating.stat().st_mtime) < CREATION_SECONDS:  # noqa: ASYNC240 (a local file)
            if await client.ask(lambda api: api.inspect(name)):
                return
            await asyncio.sleep(POLL_SECONDS_MAX / 10)
