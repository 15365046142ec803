"""`ProcessDriver` runs plain processes as machines, for model `process`.

To start a machine, the driver creates its folders, cgroups and plan (`prepare`) and has a supervisor forked
(`fork_client`), which runs the payload (`supervisor`). A pidfd reports when the supervisor has ended, and
`status` then reads the result that it wrote.

A restart of the factory loses nothing, because the state of each machine is in its engine folder. The systemd
unit needs ``KillMode=process``, so that machines continue when the factory stops.
"""

from __future__ import annotations

import asyncio
import contextlib
import errno
import os
from collections.abc import AsyncIterator, Callable, Collection, Container, Mapping, Sequence
from pathlib import Path
from typing import TypeVar

import structlog
from msgspec.structs import replace

from vacnet.config.engines import PROCESS
from vacnet.config.model import Target
from vacnet.config.sections import ProcessSettings
from vacnet.config.site import Settings
from vacnet.drivers.base import FACTORY_LABEL, FailureLog, HangSafeReader, Locks, file_error, launch_of
from vacnet.drivers.host import check_host_mounts
from vacnet.drivers.images import NoImages
from vacnet.drivers.process import (
    checks,
    limits,
    prepare,
    processes,
    services,
    status,
    supervisor,
    system_calls,
)
from vacnet.drivers.process.by_hand import equivalent_command
from vacnet.drivers.process.exits import Exits
from vacnet.drivers.process.fork_client import ForkServer
from vacnet.drivers.process.ordinary import keeps_home
from vacnet.drivers.process.plan import EngineFolder, Plan
from vacnet.drivers.process.prepare import Capabilities, Command
from vacnet.drivers.process.site_files import keep_files
from vacnet.machines.driver import (
    CheckResult,
    DriverImages,
    MachineStatus,
    ProcessTree,
    StartFailedError,
    UnavailableError,
    Usage,
)
from vacnet.machines.spec import Spec
from vacnet.problems import Problem
from vacnet.record.disk_full import file_remedy
from vacnet.tasks import Tasks

LOCK_PAUSE_SECONDS = 0.002
"""How often to check whether another process has finished starting the same machine."""
KILL_SECONDS = 10.0
"""How long a supervisor may take to kill its processes before the factory does it."""
RECORD_SECONDS = 2.0
"""How long a supervisor may take to record the end of its payload. After that, its disk probably hangs."""
GRACE_SECONDS = 10.0
"""How long a machine that exceeds its limits may take to shut down; the same as Docker's default."""

T = TypeVar("T")

log = structlog.get_logger(__name__)


class ProcessDriver:
    """Runs machines as process trees of this host."""

    traits = PROCESS
    images: DriverImages = NoImages()
    address = ""
    leftovers: frozenset[str] = frozenset()
    undeleted: frozenset[str] = frozenset()
    guard_seconds = 30.0
    """How often to check the disk usage of machines, and their memory if no cgroup limits it."""
    _check_launch = staticmethod(checks.plain_launch)

    def __init__(self, settings: ProcessSettings, state_directory: Path, factory: str) -> None:
        """Manage the machines in `machines/<id>` of `state_directory` that have the label of `factory`."""
        self._settings = settings
        self._machines = state_directory / "machines"
        self._state = state_directory
        self._factory = factory
        self._capabilities: Capabilities | None = None
        """What was found last. Its cgroups are the same for all targets."""
        self._found: dict[ProcessSettings, Capabilities] = {}
        self._targets_have_own = self._offers_gpus = False
        self._site_files = ""
        self._fork_server = ForkServer()
        self._exits = Exits(self._describe)
        self._with_folder = set[str]()
        """Machines that may have an engine folder."""
        self._searched = False
        self._files = HangSafeReader()
        self._locks = Locks()
        self._failures = FailureLog(self.traits.name)
        self._tasks = Tasks[str, None]()

    # --- what this host offers ----------------------------------------------------------------

    def use(self, settings: Settings) -> None:
        """Use new settings for later starts. The host is checked against them when that is needed."""
        if self._settings != settings.process:
            self._found.clear()
        self._settings = settings.process
        self._targets_have_own = settings.has_own_process_settings
        self._site_files = settings.files_directory
        self._offers_gpus = settings.factory.gpus > 0

    async def probe(self) -> Problem | None:
        """Return why machines cannot run on this engine, or None if they can.

        If targets have their own user or sandbox, a fault in either only fails the starts that it concerns.
        """
        try:
            await self._find_capabilities(self._settings)
        except UnavailableError as error:
            is_per_target = error.problem.code.startswith(("process-user.", "sandbox."))
            return None if is_per_target and self._targets_have_own else error.problem
        return None

    async def _capabilities_for(self, target: Target) -> Capabilities:
        prepare.check_own_user(target.process_user)
        return await self._find_capabilities(target.process_settings(self._settings))

    async def _find_capabilities(self, settings: ProcessSettings) -> Capabilities:
        if settings not in self._found:
            _check_pidfds()
            self._capabilities = await prepare.find_capabilities(settings, self._state)
            self._found[settings] = self._capabilities
            log.info("process.means", details=list(map(str, self.details)))
        self._capabilities = self._found[settings]
        return self._capabilities

    @property
    def details(self) -> tuple[str | Problem, ...]:
        """Descriptions of how machines run on this host; empty until the first successful probe."""
        return self._capabilities.describe() if self._capabilities else ()

    # --- start --------------------------------------------------------------------------------

    async def start(self, spec: Spec) -> str:
        """Start a machine.

        Raises:
            StartFailedError: its command cannot be executed here, or the host could not create a process.
            UnavailableError: the settings or the host do not allow process machines at the moment.
        """
        capabilities = await self._capabilities_for(spec.target)
        async with self._locks.of(spec.id), _locked(spec.directory):
            folder = await _settle(spec.directory) if status.has_folder(str(spec.directory)) else None
            if folder is None:
                self._with_folder.add(spec.id)
                await self._prepare(spec, capabilities)
                folder = await self._run(spec)
            self._watch(folder)
            return folder.reference

    async def _prepare(self, spec: Spec, capabilities: Capabilities) -> None:
        try:
            prepare.check_reach(capabilities.user, spec.directory.parent)
            await check_host_mounts(spec.target, self._files)
            command = await self._command(spec)
            plan = await asyncio.to_thread(prepare.prepare, spec, capabilities, command)
        except OSError as error:
            self._clear(spec)
            text = f"{error.filename or spec.directory} cannot be used ({error.strerror})"
            raise StartFailedError("process.cannot-prepare", text, file_remedy(error)) from error
        except (StartFailedError, UnavailableError):
            self._clear(spec)
            raise
        uid = plan["user"]["uid"] if plan["user"] else os.getuid()
        log.info("process.create", machine=spec.name, id=spec.id, uid=uid, sandboxed=plan["sandboxed"])
        log.debug("process.by-hand", machine=spec.name, id=spec.id, command=equivalent_command(plan))

    async def _command(self, spec: Spec) -> Command:
        capabilities = await self._capabilities_for(spec.target)
        await prepare.check_mount_points(spec.target, capabilities, self._files)
        launch = await launch_of(spec, self._files)
        view = capabilities.view_of(spec.target)
        keeps = await keeps_home(view, capabilities.account, self._files)
        kept = await keep_files(spec, view, self._site_files)
        return await self._files.run(
            f"the program or interpreter of target {spec.target.name}",
            lambda: prepare.build_command(
                spec, capabilities, launch, offers_gpus=self._offers_gpus, keeps_home=keeps, kept=kept
            ),
        )

    async def _run(self, spec: Spec) -> EngineFolder:
        seconds = services.START_SECONDS if spec.target.has_private_network else 0.0
        answer, _, reason = (await self._fork_server.ask(spec.directory, seconds)).partition(" ")
        # After a successful start the folder can be read immediately. After a failure we may have to wait.
        folder = status.read_folder(spec.directory) if answer == "started" else None
        if folder is None or not folder.running:
            folder = await _settle(spec.directory)
        if answer == "failed" or folder is None:
            self._clear(spec)
            text = reason or f"{spec.directory} was removed while {spec.id} was being started"
            raise StartFailedError("process.start-failed", text)
        return folder

    def _clear(self, spec: Spec) -> None:
        """Remove everything that a failed start has left."""
        trees = self._capabilities.trees if self._capabilities else ()
        limits.remove_cgroups(limits.cgroup_folders(trees, self._factory, self._state, spec.id))
        prepare.remove_leftovers(spec.directory)
        status.remove_folder(spec.directory)
        self._with_folder.discard(spec.id)

    def _watch(self, folder: EngineFolder) -> None:
        """Watch for the end of a machine, and start checking limits."""
        self._exits.watch(folder)
        self._tasks.start("guard", self._guard)

    # --- stop and remove ----------------------------------------------------------------------

    def cancel_start(self, _machine_id: str) -> None:
        """Do nothing: a process starts at once."""

    async def stop(self, machine_id: str, grace_seconds: float) -> None:
        """End a machine and all processes that it started.

        Raises:
            UnavailableError: it cannot be ended at the moment. The message says why.
        """
        async with self._locks.of(machine_id):
            folder = await _settle(self._machines / machine_id)
            if folder is not None and folder.running:
                await self._end(folder, grace_seconds)
                await _settle(folder.directory)

    async def ask_to_leave(self, machine_id: str) -> None:
        """Leave it to the supervisor, which signals the worker once, however often it is told to."""
        folder = await _settle(self._machines / machine_id)
        if folder is not None and folder.running:
            status.signal_supervisor(folder, supervisor.ASK)

    async def cancel_stop(self, machine_id: str) -> None:
        """Tell the supervisor that the machine ends with its payload again."""
        folder = await _settle(self._machines / machine_id)
        if folder is not None and folder.running:
            status.signal_supervisor(folder, supervisor.CANCEL)

    async def _end(self, folder: EngineFolder, grace_seconds: float) -> None:
        gone = self._exits.watch(folder)
        for number, seconds in ((supervisor.ASK, grace_seconds), (supervisor.KILL, KILL_SECONDS)):
            status.signal_supervisor(folder, number)
            if await _happens_within(gone, seconds):
                return
        await asyncio.to_thread(status.end_processes, folder.directory, folder.plan["cgroups"], folder)
        if not await _happens_within(gone, RECORD_SECONDS):
            raise UnavailableError(
                "supervisor.not-exited",
                f"supervisor process {folder.reference.partition(':')[0]} has ended machine "
                f"{folder.plan['machine']} but has not exited",
                f"check that it can write to {folder.directory}",
            )

    async def remove(self, machine_id: str) -> None:
        """Remove the engine folder, cgroups and scratch directory of an ended machine.

        Raises:
            UnavailableError: they cannot be removed at the moment. The message says why.
        """
        async with self._locks.of(machine_id):
            if await _run_in_thread(self._machines / machine_id, self._remove_ended):
                self._with_folder.discard(machine_id)

    def _remove_ended(self, directory: Path) -> bool:
        """Remove what is left of a machine. Return False, and remove nothing, if it is still running."""
        folder = status.settle(directory)
        if folder is not None and folder.running:
            return False
        if folder is not None:
            groups = folder.plan["cgroups"]
        else:  # this may run before the first successful probe
            trees = self._capabilities.trees if self._capabilities else limits.cgroup_trees()
            groups = limits.cgroup_folders(trees, self._factory, self._state, directory.name)
            status.end_processes(directory, groups)
        limits.remove_cgroups(groups)
        prepare.remove_leftovers(directory)
        status.remove_folder(directory)
        return True

    # --- list ---------------------------------------------------------------------------------

    async def list_machines(self) -> Mapping[str, MachineStatus]:
        """Return all machines of this factory, and watch those that are running.

        If the state of a machine cannot be settled, it may still have processes, so it is listed as running.
        """
        running = self._exits.running()
        folders = []
        unsettled = dict[str, EngineFolder]()
        for folder in await self._read_others(running):
            if folder.running or folder.finished:
                folders.append(folder)
                continue
            # Wait for our own start, stop or removal of this machine, if there is one.
            machine = folder.plan["machine"]
            async with self._locks.of(machine):
                unsettled[machine] = folder
                with self._failures.tolerate(f"clean up after {machine}"):
                    if (settled := await _settle(folder.directory)) is not None:
                        folders.append(settled)
                    del unsettled[machine]
        for number, folder in enumerate(folders):
            if folder.running:
                self._watch(folder)
            elif limits.may_have_filled_disk(folder):
                folders[number] = await asyncio.to_thread(limits.with_final_disk, folder)
        statuses = [replace(self._describe(folder), running=True) for folder in unsettled.values()]
        return running | {one.machine_id: one for one in (*statuses, *map(self._describe, folders))}

    async def _read_others(self, known: Container[str]) -> list[EngineFolder]:
        """Return the engine folders of machines that are not `known`.

        After the first call these are few and still in the page cache, so they are read without a thread.
        """
        if self._searched:
            return self._read_folders(known)
        return await asyncio.to_thread(self._read_folders, known)

    def _describe(self, folder: EngineFolder) -> MachineStatus:
        return status.describe(folder)

    def _read_folders(self, known: Container[str] = ()) -> list[EngineFolder]:
        """Return the engine folders of this factory's machines, except those that are `known`.

        Only the first call searches all directories: a host may keep hundreds of thousands of ended machines.
        """
        if not self._searched:
            self._with_folder.update(path.name for path in status.find_folders(self._machines))
            self._searched = True
        names = (name for name in sorted(self._with_folder) if name not in known)
        folders = (status.read_folder(self._machines / name) for name in names)
        return [folder for folder in folders if folder and self._is_ours(folder.plan)]

    def _is_ours(self, plan: Plan) -> bool:
        """Return True if a machine belongs to this factory and this driver."""
        factory = plan["labels"].get(FACTORY_LABEL)
        return (factory, plan.get("engine", PROCESS.name)) == (self._factory, self.traits.name)

    def events(self) -> AsyncIterator[str]:
        """Yield the id of each machine when its supervisor has ended."""
        return self._exits.events()

    async def measure(self, machine_ids: Collection[str]) -> Mapping[str, Usage]:
        return await asyncio.to_thread(self._measure_all, machine_ids)

    def _measure_all(self, machine_ids: Collection[str]) -> Mapping[str, Usage]:
        measurement = status.Measurement()
        usages = {}
        for machine_id in machine_ids:
            with self._failures.tolerate(f"measure {machine_id}"):
                usages[machine_id] = measurement.usage_in(self._machines / machine_id)
        return usages

    def process_tree(self, machine_id: str) -> ProcessTree | None:
        """See `RunsProcesses`."""
        folder = status.read_folder(self._machines / machine_id)
        if folder is None or not folder.running:
            return None
        return ProcessTree(folder.number("pid"), folder.plan["cgroups"])

    async def run_check(self, machine_id: str, command: Sequence[str], seconds: float) -> CheckResult:
        """See `RunsChecks`."""
        return await checks.run_check(self._machines / machine_id, command, seconds, self._check_launch)

    # --- limits -------------------------------------------------------------------------------

    async def _guard(self) -> None:
        while True:
            await asyncio.sleep(self.guard_seconds)
            with (
                self._failures.tolerate("check machine limits"),
                contextlib.suppress(UnavailableError, OSError),
            ):
                folders = await asyncio.to_thread(self._read_folders)
                await asyncio.gather(*(self._enforce_limits(folder) for folder in folders if folder.running))

    async def _enforce_limits(self, folder: EngineFolder) -> None:
        machine = folder.plan["machine"]
        # An error for one machine does not affect the others, and the next check tries again.
        with (
            self._failures.tolerate(f"check the limits of {machine}"),
            contextlib.suppress(UnavailableError, OSError),
        ):
            values = await asyncio.to_thread(limits.excess, folder)
            if values is not None:
                log.warning("process.over-limit", machine=machine, **values)
                await asyncio.to_thread(folder.write, processes.OVER, values)
                await self.stop(machine, GRACE_SECONDS)

    async def close(self) -> None:
        """Stop the fork server and all watching. Machines and their supervisors keep running."""
        await self._tasks.close()
        self._exits.close()
        self._fork_server.close()


def _check_pidfds() -> None:
    """Raise `UnavailableError` if the kernel gives no pidfds: a machine would start, but never stop."""
    try:
        os.close(system_calls.pidfd_open(os.getpid()))
    except OSError as error:
        if error.errno in {errno.ENOSYS, errno.EPERM}:
            text = f"this host cannot watch or stop processes ({error.strerror})"
            remedy = "use Linux 5.3 or newer, and allow pidfd_open in any seccomp filter of the factory"
            raise UnavailableError("process.no-pidfd", text, remedy) from error


async def _settle(directory: Path) -> EngineFolder | None:
    return await _run_in_thread(directory, status.settle)


async def _run_in_thread(directory: Path, job: Callable[[Path], T]) -> T:
    """Run a job on a machine's directory in a thread, and report disk errors like those of an engine.

    Raises:
        UnavailableError: the directory cannot be read or written.
    """
    try:
        return await asyncio.to_thread(job, directory)
    except OSError as error:
        text = f"the state of the machine in {directory} cannot be read or written"
        raise file_error("process.state-unusable", text, error) from error


@contextlib.asynccontextmanager
async def _locked(directory: Path) -> AsyncIterator[None]:
    """Keep other processes from starting the machine of `directory` at the same time."""
    try:
        handle = os.open(directory, os.O_RDONLY | os.O_DIRECTORY)
    except OSError as error:
        text = f"the machine's directory {directory} cannot be opened: {error.strerror}"
        raise StartFailedError("process.no-directory", text) from error
    try:
        while not processes.try_lock(handle):  # noqa: ASYNC110 (another process has it: there is no event to await)
            await asyncio.sleep(LOCK_PAUSE_SECONDS)
        yield
    finally:
        os.close(handle)


async def _happens_within(event: asyncio.Event, seconds: float) -> bool:
    """Wait for an event, and return False if it does not come in time."""
    try:
        async with asyncio.timeout(seconds):  # `wait_for` loses a cancellation that comes with the event
            await event.wait()
    except TimeoutError:
        return False
    return True
