"""What all drivers share: engine errors and their remedies, ownership, threads, locks, a log of failures."""

from __future__ import annotations

import asyncio
import queue
import re
import shutil
import threading
import time
from collections.abc import Callable, Iterable, Iterator, Mapping
from concurrent.futures import Future
from contextlib import contextmanager
from typing import Any, TypeVar
from weakref import WeakValueDictionary

import structlog

from vacnet.config.engines import Model
from vacnet.machines.driver import NameTakenError, StartFailedError, UnavailableError
from vacnet.machines.environment import NO_LAUNCH, SYSTEM_PATH, Launch, has_launch, read_launch
from vacnet.machines.spec import LABEL_PREFIX, Spec, machine_paths, parse_machine_id, token_variables
from vacnet.record.disk_full import file_remedy
from vacnet.tasks import Tasks, in_own_thread, resolve
from vacnet.throttle import Throttle

MACHINE_LABEL = LABEL_PREFIX + "machine"
FACTORY_LABEL = LABEL_PREFIX + "factory"

MESSAGE_CHARACTERS_MAX = 600
"""Longer engine messages are shortened, because runc's messages can fill pages."""
FAILURE_SECONDS = 600.0
"""How long to wait before logging the same failure again."""

T = TypeVar("T")

log = structlog.get_logger(__name__)


_COLOUR = re.compile(r"\x1b\[[0-9;]*m")
"""Terminal colours; Apptainer prints errors in red even if its output is not a terminal."""


class AwayError(UnavailableError):
    """The engine did not answer, so it is unknown whether it carried out the request."""


def is_installed(*programs: str) -> bool:
    """Return True if this host has one of the programs, even if only root has it in its PATH."""
    return any(shutil.which(program, path=SYSTEM_PATH) for program in programs)


class RefusalError(Exception):
    """The engine returned an error."""

    def __init__(self, code: int, message: str) -> None:
        """Keep the engine's error number (Docker's HTTP status) and its message."""
        super().__init__(message)
        self.code = code
        self.message = shorten(message)


def shorten(message: str) -> str:
    """Put an engine's message on one line, drop its full stop, and cut out the middle if it is too long."""
    line = " ".join(_COLOUR.sub("", message).split()).rstrip(".")
    half = MESSAGE_CHARACTERS_MAX // 2
    return line if len(line) <= MESSAGE_CHARACTERS_MAX else f"{line[:half]} ... {line[-half:]}"


def find_pattern(message: str, patterns: Iterable[str]) -> str:
    """Return the first pattern that matches an engine's message, or an empty string if none does.

    Engines use one or two error numbers for nearly everything, so only the text tells errors apart.
    """
    return next((pattern for pattern in patterns if re.search(pattern, message, re.IGNORECASE)), "")


def find_remedy(message: str, remedies: Mapping[str, str]) -> str:
    """Return the remedy of the first pattern that matches, or an empty string."""
    return remedies.get(find_pattern(message, remedies), "")


def file_error(code: str, text: str, error: OSError) -> UnavailableError:
    """Return the error for a file operation that failed, with the system's reason and a remedy for it."""
    return UnavailableError(code, f"{text} ({error.strerror})", file_remedy(error))


def start_failure(
    engine: str, refusal: RefusalError, remedies: Mapping[str, str]
) -> UnavailableError | StartFailedError:
    """Return the error to raise after an engine refused to start a machine.

    If a retry, another host or an admin can fix the problem, it does not count against the machine. Anything
    else is a failed start, reported with the engine's message.
    """
    if remedy := find_remedy(refusal.message, remedies):
        return UnavailableError(
            "engine.cannot-start", f"{engine} cannot start the machine: {refusal.message}", remedy
        )
    return StartFailedError("engine.start-failed", refusal.message)


def machine_id_from_labels(labels: Mapping[str, str] | None, factory: str) -> str:
    """Return the machine id in an object's labels, or an empty string if the object is not this factory's.

    Anybody can set labels, and the id becomes part of a path. So an object whose label is not a valid machine
    id does not count as ours.
    """
    if not labels or labels.get(FACTORY_LABEL) != factory:
        return ""
    machine_id = labels.get(MACHINE_LABEL, "")
    return machine_id if parse_machine_id(machine_id) is not None else ""


def name_taken_error(spec: Spec, found: str, labels: Mapping[str, str], rename: str) -> NameTakenError:
    """Return the error for a machine whose name is already in use on the engine.

    Args:
        spec: the machine.
        found: the object that has the name, like `container 0123456789ab`.
        labels: that object's labels. `machine_id_from_labels` decides whether they make it ours.
        rename: how to rename an object that does not belong to vacnet.
    """
    if machine_id_from_labels(labels, spec.owner):
        text = f"the name {spec.name} is still in use by an earlier machine's {found}, which is being removed"
        return NameTakenError("name.earlier-machine", text)
    taken = f"the name {spec.name} is already in use by {found}, which"
    pattern = "change machine_name_pattern in [factory]"
    if (owner := labels.get(FACTORY_LABEL)) and owner != spec.owner:
        return NameTakenError(
            "name.other-factory", f"{taken} belongs to factory {owner}", f"{pattern} on either factory"
        )
    return NameTakenError("name.foreign", f"{taken} does not belong to vacnet", f"{rename}, or {pattern}")


def payload_variables(spec: Spec, model: Model) -> dict[str, str]:
    """Return the environment variables that every process and container gets."""
    return {
        **{name.upper(): path for name, path in machine_paths(model, spec.directory).items()},
        **token_variables(spec),
        "VACNET_MACHINE": spec.id,
        "VACNET_UUID": spec.uuid,
        # .NET 7 to 9 maps its code through a sparse file of 2 TB, and dies if the size of files is limited.
        **({"DOTNET_EnableWriteXorExecute": "0"} if spec.disk_bytes else {}),
    }


async def launch_of(spec: Spec, files: HangSafeReader) -> Launch:
    """Read a machine's variables, and fill them in.

    Raises:
        UnavailableError: they cannot be read, or are not valid.
    """
    if not has_launch(spec.target):
        return NO_LAUNCH
    return await files.run(f"{spec.target.name}'s environment_file", lambda: read_launch(spec.target, spec))


class Locks:
    """A lock for each machine, so that only one start, stop or removal of it runs at a time."""

    def __init__(self) -> None:
        """A lock exists only while somebody holds it or waits for it."""
        self._locks: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()

    def of(self, machine_id: str) -> asyncio.Lock:
        return self._locks.setdefault(machine_id, asyncio.Lock())


class ThreadPool:
    """A few threads for blocking calls to an engine.

    Unlike those of `concurrent.futures`, they are daemon threads: a call that hangs must not keep the factory
    from exiting.
    """

    def __init__(self, name: str, size: int, at_end: Callable[[], None] = lambda: None) -> None:
        """Start threads as they are needed, at most `size`. Each calls `at_end` before it ends."""
        self._name = name
        self._size = size
        self._at_end = at_end
        self._jobs: queue.SimpleQueue[tuple[Future[Any], Callable[[], Any]] | None] = queue.SimpleQueue()
        self._idle = threading.Semaphore(0)
        self._threads: list[threading.Thread] = []

    async def run(self, job: Callable[[], T]) -> T:
        """Run a job in a thread and return its result.

        If the caller is cancelled, a waiting job is dropped. A running job continues, and its result is
        ignored.

        Raises:
            RuntimeError: there is no thread yet and the host cannot start one; a later call may succeed.
        """
        future: Future[T] = Future()
        self._jobs.put((future, job))
        if not self._idle.acquire(blocking=False) and len(self._threads) < self._size:
            try:
                self._add_thread()
            except RuntimeError:  # the host cannot start another thread: use those that exist
                if not self._threads:
                    future.cancel()
                    raise
        return await asyncio.wrap_future(future)

    def _add_thread(self) -> None:
        name = f"{self._name}-{len(self._threads)}"
        thread = threading.Thread(target=self._work, name=name, daemon=True)
        thread.start()
        self._threads.append(thread)

    def _work(self) -> None:
        while (item := self._next_job()) is not None:
            resolve(*item)
            del item  # so that an idle thread keeps no objects alive
        self._at_end()

    def _next_job(self) -> tuple[Future[Any], Callable[[], Any]] | None:
        try:
            return self._jobs.get_nowait()
        except queue.Empty:
            self._idle.release()
            return self._jobs.get()

    def close(self) -> None:
        """Let the threads end once the queue is empty."""
        for _ in self._threads:
            self._jobs.put(None)
        self._threads.clear()


FILE_SECONDS = 10.0
"""How long to wait for a file; a busy file server answers within a second or two."""
READS_MAX = 1000
"""How many reads may run at once: each has a thread, and file names can come from outside."""


class HangSafeReader:
    """Reads files on file systems that may hang, such as NFS and CVMFS.

    If the file server is gone, a read may block for ever. So each has its own thread, which ends with it.
    While a read of a place hangs, the next read there waits for it instead of starting another thread.
    """

    def __init__(self, seconds: float = FILE_SECONDS) -> None:
        self._seconds = seconds
        self._reads = Tasks[str, Any]()

    async def run(
        self, place: str, job: Callable[[], T], remedy: str = "check whether its file system is hung"
    ) -> T:
        """Run a job that reads files, and return its result; `place` says in messages what it reads.

        Raises:
            UnavailableError: the job did not finish in time.
        """
        try:
            async with asyncio.timeout(self._seconds):
                while earlier := self._find_blocking(place):
                    await asyncio.wait([earlier])
                read = self._reads.start(place, lambda: _read_in_thread(place, job))
                result: T = await asyncio.shield(read)
                return result
        except TimeoutError:
            text = f"{place} could not be read within {self._seconds:g} s"
            raise UnavailableError("files.hung", text, remedy) from None

    def _find_blocking(self, place: str) -> asyncio.Future[Any] | None:
        """Return the read that has to end before a read of `place` can start, if there is one."""
        running = self._reads.running
        return running.get(place, next(iter(running.values())) if len(running) >= READS_MAX else None)


def _read_in_thread(place: str, job: Callable[[], T]) -> asyncio.Future[T]:
    try:
        return in_own_thread(job, "files")
    except RuntimeError as error:
        text = f"{place} could not be read: {error}"
        raise UnavailableError("files.no-thread", text, "stop some processes") from error


class FailureLog:
    """Keeps long-running loops alive after unexpected errors, and logs each error only now and then."""

    def __init__(self, engine: str) -> None:
        self._engine = engine
        self._throttle = Throttle(FAILURE_SECONDS)

    @contextmanager
    def tolerate(self, doing: str) -> Iterator[None]:
        """Catch any error in the block, and log it unless the same error was logged recently."""
        try:
            yield
        except Exception as error:  # noqa: BLE001 (a bug in one round must not end the later ones)
            reason = f"{type(error).__name__}: {error}"
            # Health follows the repeats too, so that its warning ends when they do.
            write = log.warning if self._throttle.is_due(doing, reason, time.monotonic()) else log.debug
            write("engine.round-failed", engine=self._engine, doing=doing, error=reason)
        else:
            self._throttle.forget(doing)
