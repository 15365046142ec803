"""Processes and Apptainer containers for `vacnet exec`: the drivers of workers, with other streams.

The command never gets the caller's own terminal, where it could read or insert keystrokes. It gets pipes or
a new pseudo-terminal, which reach it through the fork server and its supervisor.
"""

from __future__ import annotations

import asyncio
import os
import shutil
import signal
import termios
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

from msgspec.structs import replace

from vacnet.config.model import Target
from vacnet.config.sections import ProcessSettings
from vacnet.config.site import Settings
from vacnet.drivers.apptainer.driver import ApptainerDriver
from vacnet.drivers.apptainer.image_config import ImageConfig
from vacnet.drivers.apptainer.images import ApptainerImages
from vacnet.drivers.process import leaving, prepare, processes, status, supervisor
from vacnet.drivers.process.driver import ProcessDriver
from vacnet.drivers.process.fork_client import ForkServer
from vacnet.drivers.process.plan import EngineFolder, PrivatePlan
from vacnet.drivers.process.prepare import Command
from vacnet.drivers.process.stopping import is_init
from vacnet.fetch.user_data import local_path
from vacnet.machines.driver import MachineStatus
from vacnet.machines.environment import SYSTEM_PATH
from vacnet.machines.spec import Spec
from vacnet.one_off.machine import OWNER, Output, Request
from vacnet.one_off.terminal import STDERR, STDIN, STDOUT, read_pieces, window_size, write_all
from vacnet.tasks import uninterrupted


class OneProcess(ProcessDriver):
    """A driver that knows only the machine in one directory."""

    def __init__(self, state: Path, directory: Path) -> None:
        ProcessDriver.__init__(self, ProcessSettings(), state, OWNER)
        self._directory = directory
        self._machines = directory.parent
        self._searched = True

    async def discard(self) -> None:
        """Kill the machine's processes and remove its cgroups, however far its start has come."""
        try:
            await self.stop(self._directory.name, 0.0)
            await self.remove(self._directory.name)
        finally:
            await self.close()


class AttachedProcess(OneProcess):
    """Implements `AttachedMachine`."""

    def __init__(self, settings: Settings, directory: Path, request: Request) -> None:
        OneProcess.__init__(self, Path(settings.state_directory), directory)
        ProcessDriver.use(self, settings)
        self._has_terminal = request.has_terminal
        if request.has_terminal:
            self._input, inside = os.openpty()
            termios.tcsetattr(inside, termios.TCSANOW, termios.tcgetattr(STDIN))
            termios.tcsetwinsize(inside, window_size()[::-1])
            self._inside = [inside] * 3
            self._outputs = {STDOUT: self._input}
        else:
            (stdin, self._input) = os.pipe()
            output, stdout = os.pipe()
            errors, stderr = os.pipe()
            self._inside = [stdin, stdout, stderr]
            self._outputs = {STDOUT: output, STDERR: errors}
        self._fork_server = ForkServer(set(self._inside))

    async def launch(self, spec: Spec) -> Sequence[Output]:
        await uninterrupted(self._capabilities_for(spec.target))  # or its trial programs would stay behind
        await self.start(spec)
        self._fork_server.close()  # the output ends only when nobody holds its other end
        for handle in set(self._inside):
            os.close(handle)
        return [_numbered(number, handle) for number, handle in self._outputs.items()]

    async def _command(self, spec: Spec) -> Command:
        command = await super()._command(spec)
        if user := (await self._capabilities_for(spec.target)).user:
            for handle in self._inside:  # or the command could not open /dev/stdout
                os.fchown(handle, user["uid"], user["gid"])
        assert command.private is not None  # noqa: S101 (the target has a command)
        private: PrivatePlan = {**command.private, "streams": self._inside}
        if self._has_terminal and command.sandboxed:
            # bwrap begins a new session. Without that, Ctrl-C would reach bwrap too, and end the sandbox.
            at = len(private["arguments"]) - len(spec.target.command_line)
            private["arguments"][at:at] = [shutil.which("setsid", path=SYSTEM_PATH) or "setsid", "--ctty"]
        elif self._has_terminal:
            private["terminal"] = os.ttyname(self._inside[0])
        return replace(command, private=private)

    def write(self, data: bytes) -> None:
        if data:
            write_all(self._input, data)
        elif not self._has_terminal:
            os.close(self._input)

    async def resize(self, size: os.terminal_size) -> None:
        termios.tcsetwinsize(self._input, size[::-1])

    async def send(self, number: signal.Signals) -> None:
        """Signal the command's process group, as a terminal does, but not bwrap or Apptainer around it."""
        folder = status.read_folder(self._directory)
        if folder is None or not folder.running:
            return
        if first := _find_command(folder):
            for process in (first, *processes.descendants(first.pid, processes.table())):
                if process.group == first.group:
                    processes.send(process, number)
        else:  # it has not begun yet
            status.signal_supervisor(folder, supervisor.KILL)

    async def wait(self) -> MachineStatus:
        while (seen := (await self.list_machines())[self._directory.name]).running:
            with suppress(TimeoutError):
                async with asyncio.timeout(self.guard_seconds):
                    await anext(self.events())
        return seen


def _numbered(number: int, handle: int) -> Output:
    return ((number, piece) for piece in read_pieces(handle))


def _find_command(folder: EngineFolder) -> processes.Process | None:
    started = processes.find_process(folder.number("payload_pid"))
    if started is None or not (folder.plan["sandboxed"] or folder.plan.get("forwards")):
        return started
    init = next(filter(is_init, leaving.children(started)), None)
    return next(iter(leaving.children(init)), None) if init else None


class AttachedApptainer(AttachedProcess, ApptainerDriver):
    """Implements `AttachedMachine`."""

    def __init__(self, settings: Settings, directory: Path, request: Request, target: Target) -> None:
        """`target` still has its own command."""
        AttachedProcess.__init__(self, settings, directory, request)
        self._program = ""
        self._worker = target
        self._uses_entrypoint = request.uses_entrypoint
        self.images = ApptainerImages(
            self._state / "apptainer", settings.apptainer, local_path, self._program_for
        )

    async def launch(self, spec: Spec) -> Sequence[Output]:
        key = self.images.key(spec.target)
        if key and not self.images.is_fetching(spec.target) and not await self.images.has(key):
            self._pull_for_this_machine()
        return await super().launch(spec)

    def _pull_for_this_machine(self) -> None:
        """Keep out of the factory's folder, where two pulls of one image would remove each other's files."""
        self.images = ApptainerImages(
            self._directory / "image", self.images.settings, local_path, self._program_for
        )
        os.environ.update([prepare.marker(self._directory)])  # by which `discard` finds a pull that was left

    async def _image_config(self, target: Target, image: Path) -> ImageConfig:
        if not self._worker.runs_as_is:
            return ImageConfig()
        config = await super()._image_config(target, image)
        return config if self._uses_entrypoint else replace(config, entrypoint=None)
