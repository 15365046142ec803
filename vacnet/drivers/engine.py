"""Base class of the drivers for engines that keep machines as objects: containers, domains, servers.

`EngineDriver` holds what all engines have in common: it runs one operation at a time on each machine, cleans
up after failed starts, waits for machines to end, measures them, and does not contact an engine that was
never used. The driver of each engine implements the abstract methods.

- A restart of the factory loses nothing. The engine keeps each object, and how it ended, until the driver
  removes it. Labels on the object say which factory owns it.
- An engine that did not answer may still carry out the request. If that happens during a start, the machine
  is *abandoned*: it is never listed, and it is removed if it appears later.
- An event only prompts the driver to ask the engine for the current state. Events alone are not reliable:
  some are lost when the engine restarts.
"""

from __future__ import annotations

import asyncio
import time
from abc import ABC, abstractmethod
from collections import defaultdict
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import ClassVar, Generic, TypeVar

import msgspec
import structlog
from msgspec.structs import replace

from vacnet.config.engines import EngineTraits
from vacnet.config.site import Settings
from vacnet.disk import write_atomically
from vacnet.drivers.base import AwayError, FailureLog, Locks, RefusalError, find_pattern, start_failure
from vacnet.machines import selinux
from vacnet.machines.driver import DriverImages, MachineStatus, StartFailedError, UnavailableError, Usage
from vacnet.machines.lifecycle import PAUSE_SECONDS
from vacnet.machines.spec import CONSOLE, Spec
from vacnet.paths import exists
from vacnet.problems import Problem
from vacnet.tasks import Tasks

KILL_SECONDS = 20.0
"""How long a killed machine may take to end: the kernel first waits for its pending disk operations."""
PAUSE_CHECK_SECONDS = 5.0
"""How often to check whether a paused machine is still paused."""
PAUSED = "paused for too long by something other than vacnet"
ENDED_FROM_OUTSIDE = "ended from outside vacnet"
CANNOT_PIN = ("cpuset", "CPUs are not available", "CPU affinity")
"""What engines say if they lack the cpuset controller, as rootless ones often do, or may not use a CPU."""
UNPINNED_SECONDS = 600.0
"""How long an engine that has refused CPUs is not asked to pin machines."""
ADDRESS_SUFFIX = ".address"
"""Suffix of the file in a machine's directory that holds the address of the engine that has the machine."""

log = structlog.get_logger(__name__)


@dataclass(frozen=True, slots=True, kw_only=True)
class EngineObject(ABC):
    """A machine as its engine reports it."""

    id: str
    """The engine's id for it: a container id or a domain UUID."""
    machine_id: str
    labels: Mapping[str, str] = field(default_factory=dict)

    @abstractmethod
    def __str__(self) -> str:
        """Return the name for messages, like `container 0123456789ab`."""

    @property
    @abstractmethod
    def running(self) -> bool:
        """Whether the machine has processes."""

    @property
    def may_be_starting(self) -> bool:
        """Whether the machine may have been created but not started yet."""
        return not self.running


class Stuck(msgspec.Struct, frozen=True):
    """Why a running machine cannot continue, or why it ended."""

    failed: str = ""
    """A reason that counts as a failure of the machine."""
    lost: str = ""
    """A reason from outside, which does not count as a failure."""


def machines_elsewhere(state_directory: Path, name: str, address: str) -> Mapping[str, frozenset[str]]:
    """Return the machines that run on engines other than the one at `address`, grouped by engine address.

    They were started while the settings named another engine. `name` is the driver's name.
    """
    found = defaultdict[str, set[str]](set)
    for path in (state_directory / "machines").glob(f"*/{name}{ADDRESS_SUFFIX}"):
        with suppress(OSError, UnicodeDecodeError):  # incomplete after a full disk: assume our engine
            found[path.read_text(encoding="utf-8")].add(path.parent.name)
    return {other: frozenset(ids) for other, ids in found.items() if other not in {"", address}}


STUCK_FILE = "stuck.json"


def write_stuck(home: Path, why: Stuck) -> None:
    """Save why we are about to end a machine: after a restart it would look as if somebody else did."""
    if exists(home):  # if somebody has deleted the directory, the machine is still ended
        write_atomically(home / STUCK_FILE, msgspec.json.encode(why), 0o600, durable=True)


def read_stuck(home: Path) -> Stuck | None:
    """Return why the driver ended a machine, or None if no reason was saved."""
    try:
        return msgspec.json.decode((home / STUCK_FILE).read_bytes(), type=Stuck)
    except (OSError, ValueError, msgspec.DecodeError):
        return None


Obj = TypeVar("Obj", bound=EngineObject)


class EngineDriver(ABC, Generic[Obj]):
    """Implements `vacnet.machines.driver.Driver` for one engine."""

    traits: EngineTraits
    undeleted: frozenset[str] = frozenset()
    engine: ClassVar[str]
    """The engine's name in messages."""
    objects: ClassVar[str]
    """The word for the engine's objects in messages."""
    remedies: ClassVar[Mapping[str, str]]
    """What to do about errors that are not the machine's fault, by a pattern that matches the message."""
    measure_seconds = 5.0
    """How often to measure running machines. What one uses after its last measurement is not counted."""
    ask_again_seconds = 1.0
    """How often to ask the engine whether a machine has ended, in case the event was lost."""
    pause_seconds = PAUSE_SECONDS
    """How long somebody else may pause a machine before it is ended."""

    def __init__(
        self, state_directory: Path, *, address: str = "", leftovers: frozenset[str] = frozenset()
    ) -> None:
        """Manage the machines whose directories are in `machines/` of the factory's state directory.

        `address` is the address of the engine. `leftovers` is described in `Driver`.
        """
        self.address = address
        self.leftovers = leftovers
        self._machines = state_directory / "machines"
        self._objects: Mapping[str, Obj] = {}
        """The engine's objects by machine id, as last listed."""
        self._usages: dict[str, Usage] = {}
        """The last measurement of each machine, which is all that is known once it has ended."""
        self._used_file = state_directory / f"{self.traits.name}.used"
        """Exists if this factory has ever started a machine on the engine, even before a restart."""
        self._needed = asyncio.Event()
        """Set once the engine is in use. Until then it is not contacted."""
        if exists(self._used_file):
            self._needed.set()
        self._changed: asyncio.Queue[str] = asyncio.Queue()
        self._locks = Locks()
        self._listing = asyncio.Lock()
        self._listings_begun = self._listings_ended = 0
        self._listing_error: UnavailableError | None = None
        self._starting: set[str] = set()
        self._abandoned: set[str] = set()
        self._unpinned_until = 0.0
        self._ending: dict[str, asyncio.Event] = {}
        """For each object that is being stopped, an event that is set when something happens to it."""
        self._failures = FailureLog(self.traits.name)
        self._tasks = Tasks[str, None]()

    # --- what each engine implements ----------------------------------------------------------

    @property
    @abstractmethod
    def images(self) -> DriverImages:
        """The images of its targets; `NoImages` if it keeps none on this host."""

    @abstractmethod
    def use(self, settings: Settings) -> None:
        """Use the factory's settings for later starts. It is called at first, and after each change."""

    @abstractmethod
    async def _check(self) -> None:
        """Check that the engine can be used.

        Raises:
            UnavailableError: it cannot. The message says what to do.
        """

    @abstractmethod
    async def _snapshot(self) -> Mapping[str, Obj]:
        """Return all objects of this factory by machine id.

        Raises:
            AwayError: the engine does not answer, so the state of the machines is unknown.
            RefusalError: the engine returns an error.
        """

    @abstractmethod
    async def _create(self, spec: Spec) -> str:
        """Create and start a machine, or continue with one created earlier, and return its id on the engine.

        After any error, the caller removes what is left of the machine.

        Raises:
            RefusalError: the engine returns an error.
            StartFailedError: the machine cannot be started.
            UnavailableError: the engine, an image or something on this host is not available.
        """

    @abstractmethod
    async def _ask_to_end(self, obj: Obj, grace_seconds: float) -> bool:
        """Ask a machine to shut down, and return True if it ended in time (see `_has_ended`)."""

    @abstractmethod
    async def _kill(self, obj: Obj) -> None:
        """End a machine immediately."""

    @abstractmethod
    async def _is_running(self, obj: Obj) -> bool:
        """Ask the engine whether a machine is running."""

    @abstractmethod
    async def _delete(self, obj: Obj) -> None:
        """Remove an object, running or not. It is not an error if the object is already gone."""

    @abstractmethod
    async def _clean_up(self, machine_id: str) -> None:
        """Remove everything that a machine had except its object and what `_remove_files` removes."""

    @abstractmethod
    async def _describe(self, objects: Sequence[Obj]) -> Mapping[str, MachineStatus]:
        """Return the status of each machine."""

    # --- what an engine may implement ---------------------------------------------------------

    async def _measure(self, _objects: Sequence[Obj], /) -> Mapping[str, Usage]:
        """Return the usage of running machines, leaving out those that cannot be measured at the moment."""
        return {}

    async def _remove_files(self, _machine_id: str, /) -> None:
        """Remove the disks, scratch directories or secrets that an ended machine has on this host."""

    def _follow_events(self) -> None:
        """Start putting the ids of machines with events into `_changed`, unless this is already running."""

    async def _wait_for_turn(self) -> None:
        """Wait until the engine may be asked for a list again."""

    # --- the driver ---------------------------------------------------------------------------

    async def probe(self) -> Problem | None:
        """Return why machines cannot run on this engine, or None if they can."""
        self._needed.set()
        try:
            await self._check()
        except UnavailableError as error:
            return error.problem
        return None

    async def start(self, spec: Spec) -> str:
        async with self._locks.of(spec.id):
            self._used_file.touch()
            with suppress(OSError):  # a full disk
                self._address_file(spec.id).write_text(self.address, encoding="utf-8")
            self._needed.set()
            self._starting.add(spec.id)
            try:
                return await (self._create_pinned(spec) if spec.cpus else self._create(spec))
            except RefusalError as refusal:
                await self._undo(spec)
                remedies = {**selinux.remedies(spec), **self.remedies}
                raise start_failure(self.engine, refusal, remedies) from refusal
            except (UnavailableError, StartFailedError) as error:
                if isinstance(error, AwayError):
                    self._abandoned.add(spec.id)
                await self._undo(spec)
                raise
            finally:
                self._starting.discard(spec.id)

    async def _create_pinned(self, spec: Spec) -> str:
        """Start a machine on its CPUs or, if the engine refuses them, on any."""
        if time.monotonic() >= self._unpinned_until:
            try:
                return await self._create(spec)
            except RefusalError as refusal:
                if not find_pattern(refusal.message, CANNOT_PIN):
                    raise
                self._unpinned_until = time.monotonic() + UNPINNED_SECONDS
                doing = "pin machines (pin_processors); for now they may use all CPUs"
                log.warning(
                    "engine.round-failed",
                    engine=self.traits.name,
                    doing=doing,
                    error=refusal.message,
                    retry_seconds=UNPINNED_SECONDS,
                )
            if (obj := (await self._list_objects()).get(spec.id)) is not None:
                await self._delete(obj)
            (spec.directory / CONSOLE).unlink(missing_ok=True)  # for libvirt it is the sign of a start
        return await self._create(replace(spec, cpus=()))

    async def _undo(self, spec: Spec) -> None:
        """Remove what is left of a failed start, or do so later if the engine does not answer."""
        try:
            if (obj := (await self._list_objects()).get(spec.id)) is not None:
                await self._delete(obj)
        except (UnavailableError, RefusalError) as error:
            self._abandoned.add(spec.id)
            event = f"{self.traits.name}.abandoned"
            log.warning(event, machine=spec.name, id=spec.id, why=str(error))
        await self._drop(spec.id)

    def cancel_start(self, _machine_id: str, /) -> None:
        """Do nothing: an engine on this host starts a machine in seconds."""

    async def stop(self, machine_id: str, grace_seconds: float) -> None:
        """End a machine and everything that runs in it; see `Driver.stop`.

        Raises:
            UnavailableError: the engine does not answer, or cannot end the machine.
        """
        async with self._locks.of(machine_id):
            obj = (await self._list_objects()).get(machine_id)
            if obj is None or not obj.running:
                return
            await self._update_usage([obj])
            self._ending[obj.id] = asyncio.Event()
            try:
                if grace_seconds > 0 and await self._ask_to_end(obj, grace_seconds):
                    return
                await self._kill(obj)
                if not await self._has_ended(obj, KILL_SECONDS):
                    raise UnavailableError(
                        "engine.kill-failed",
                        f"{obj} is still running {KILL_SECONDS:g} s after it was killed",
                        "one of its processes may be waiting on a disk or file system that is not responding "
                        "(`ps -eo stat,pid,args | grep ^D` lists such processes)",
                    )
            finally:
                del self._ending[obj.id]

    async def ask_to_leave(self, _machine_id: str, /) -> None:
        """Do nothing: only engines that can signal a worker run those that stay."""

    async def cancel_stop(self, _machine_id: str, /) -> None:
        """Do nothing: the engine has only passed on a signal, and it is `stop` that kills."""

    async def _has_ended(self, obj: Obj, seconds: float) -> bool:
        """Wait until a machine that is being stopped has ended; return False if it takes too long."""
        happened = self._ending[obj.id]
        with suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                while await self._is_running(obj):
                    with suppress(TimeoutError):
                        async with asyncio.timeout(self.ask_again_seconds):
                            await happened.wait()
                    happened.clear()
                return True
        return False

    def _wake(self, object_id: str) -> None:
        """Make `_has_ended` ask the engine again immediately."""
        if object_id in self._ending:
            self._ending[object_id].set()

    async def _stays_in_state(self, machine_id: str, state: Callable[[Obj], bool], seconds: float) -> bool:
        """Return True if a machine stays in a state for `seconds`, as far as regular checks show.

        Raises:
            UnavailableError: the engine does not answer.
        """
        ends = time.monotonic() + seconds
        while (obj := (await self._list_objects()).get(machine_id)) is not None and state(obj):
            if (left := ends - time.monotonic()) <= 0:
                return True
            await asyncio.sleep(min(left, PAUSE_CHECK_SECONDS))
        return False

    async def _end_stuck(self, obj: Obj, why: Stuck) -> None:
        """End a running machine that cannot continue.

        Raises:
            UnavailableError: the engine does not answer, or cannot end the machine.
        """
        event = f"{self.traits.name}.stuck"
        log.warning(event, id=obj.machine_id, why=why.failed or why.lost)
        with suppress(OSError):  # a full disk: ending the machine matters more than the reason
            await asyncio.to_thread(write_stuck, self._machines / obj.machine_id, why)
        await self.stop(obj.machine_id, 0.0)

    async def remove(self, machine_id: str) -> None:
        """Remove an ended machine and everything that belonged to it; see `Driver.remove`.

        Raises:
            UnavailableError: the engine does not answer, or cannot remove the machine; the caller retries.
        """
        async with self._locks.of(machine_id):
            obj = (await self._list_objects()).get(machine_id)
            if obj is not None and obj.running:
                return
            if obj is not None:
                with suppress(OSError):  # now, because nothing retries after a kill once the object is gone
                    await self._remove_files(machine_id)
                try:
                    await self._delete(obj)
                except RefusalError as refusal:
                    text = f"{obj} cannot be removed: {refusal.message}"
                    raise UnavailableError("engine.cannot-remove", text) from refusal
            await self._drop(machine_id)
            self._usages.pop(machine_id, None)

    async def _drop(self, machine_id: str) -> None:
        await self._remove_files(machine_id)
        await self._clean_up(machine_id)
        self._address_file(machine_id).unlink(missing_ok=True)

    def _address_file(self, machine_id: str) -> Path:
        return self._machines / machine_id / f"{self.traits.name}{ADDRESS_SUFFIX}"

    async def list_machines(self) -> Mapping[str, MachineStatus]:
        """Return all machines of this factory on the engine; see `Driver.list_machines`.

        Raises:
            UnavailableError: the engine does not answer.
        """
        if not self._needed.is_set():
            return {}
        objects = (await self._list_objects()).values()
        for obj in objects:
            if obj.machine_id in self._abandoned:
                self._run(f"remove {obj.machine_id}", partial(self._remove_abandoned, obj))
        if any(obj.running for obj in objects):
            self._run("measure", self._measure_regularly)
        return await self._describe([obj for obj in objects if self._is_shown(obj)])

    def _is_shown(self, obj: Obj) -> bool:
        starting = obj.may_be_starting and obj.machine_id in self._starting
        return not starting and obj.machine_id not in self._abandoned

    async def _list_objects(self) -> Mapping[str, Obj]:
        """Ask the engine for all objects of this factory; calls that arrive meanwhile share the next request.

        Otherwise the engine would list all its objects a hundred times when a hundred machines end together.

        Raises:
            UnavailableError: the engine does not answer.
        """
        begun_before = self._listings_begun
        async with self._listing:
            if self._listings_ended <= begun_before:
                await self._wait_for_turn()
                self._listings_begun += 1
                self._listing_error = None
                try:
                    self._objects = await self._snapshot()
                except RefusalError as refusal:
                    text = f"{self.engine} cannot list its {self.objects}: {refusal.message}"
                    self._listing_error = UnavailableError("engine.cannot-list", text)
                except UnavailableError as error:
                    self._listing_error = error
                self._listings_ended = self._listings_begun
            if self._listing_error is not None:
                raise self._listing_error
            return self._objects

    async def _remove_abandoned(self, obj: Obj) -> None:
        with suppress(RefusalError, UnavailableError):  # the next `list_machines` tries again
            await self._delete(obj)
            event = f"{self.traits.name}.abandoned-removed"
            log.info(event, id=obj.machine_id, removed=str(obj))

    async def events(self) -> AsyncIterator[str]:
        """Yield the id of a machine whenever something happens to it; see `Driver.events`."""
        await self._needed.wait()
        self._follow_events()
        while True:
            yield await self._changed.get()

    async def measure(self, machine_ids: Collection[str]) -> Mapping[str, Usage]:
        listed = (self._objects[machine_id] for machine_id in machine_ids if machine_id in self._objects)
        running = [obj for obj in listed if obj.running]
        return await self._update_usage(running) if running else {}

    async def _update_usage(self, objects: Sequence[Obj]) -> Mapping[str, Usage]:
        usages = await self._measure(objects)
        self._usages |= usages
        return usages

    # --- in the background --------------------------------------------------------------------

    def _run(self, what: str, job: Callable[[], Awaitable[None]]) -> None:
        """Run a job in the background, unless the same job is already running."""

        async def run() -> None:
            with self._failures.tolerate(what):
                await job()

        self._tasks.start(what, run)

    async def _measure_regularly(self) -> None:
        while True:
            with self._failures.tolerate("measure"):
                if running := [obj for obj in self._objects.values() if obj.running]:
                    await self._update_usage(running)
            await asyncio.sleep(self.measure_seconds)

    async def close(self) -> None:
        """Stop all background jobs. The machines keep running."""
        await self._tasks.close()
