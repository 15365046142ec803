"""The only thread that uses the database. It writes in order, and many writes share one commit.

All queued writes go into one transaction, and so need one fsync. Each step has its own savepoint, so that an
invalid step fails alone. Events and decisions wait for a moment to share a commit; everything else is written
at once. Reads see all writes that were queued before them. A step may run more than once, so it must only
touch its connection.

If the disk cannot be written, a write's priority determines what happens to it. The reserves (see
`disk_full`) are then used to record the ends of machines, and nothing new is created until both are restored.
A test write is queued with those that failed, so that the problem only ends once something has really been
written.
"""

from __future__ import annotations

import enum
import queue
import sqlite3
import threading
import time
from collections.abc import Callable, Iterable, Sequence
from concurrent.futures import Future
from pathlib import Path
from typing import Any, Generic, TypeVar

import msgspec
import structlog

from vacnet.problems import Problem
from vacnet.record import disk_full
from vacnet.record.database_file import file_identity, mark_if_damaged, restore_file
from vacnet.record.disk_full import NEEDS_SPACE, REMEDIES, ReserveFile, disk_problem, free_bytes, primary_code
from vacnet.record.rows import NotWrittenError, RecordError
from vacnet.record.state import save_text

T = TypeVar("T")
Step = Callable[[sqlite3.Connection], T]

BATCH_MAX = 512
LINGER_SECONDS = 0.5
RETRY_SECONDS = 1.0
WAITING_MAX = 20_000
"""If the disk hangs, this many writes may wait in memory before optional ones are dropped."""

CLOSED = Problem("record.closed", "the record is closed, because the factory is stopping")
TOO_SLOW = Problem("disk.too-slow", "the disk is too slow")

_log = structlog.get_logger("vacnet.record")


class WritePriority(enum.Enum):
    """How important a write is."""

    READ = "read"
    CREATE = "create"
    """Creates something new, which must not use the last space on the disk."""
    NOW = "now"
    """The caller cannot continue without it, and handles a failure."""
    MUST = "must"
    """Records something that has happened, so it is kept until it is written."""
    UNAWAITED = "unawaited"
    """The same, but nobody waits for it, because a restart can recover the value."""
    OPTIONAL = "optional"
    """May wait for others to share a commit, and is dropped if the disk cannot be written."""


REFUSED_DURING_FAULT = frozenset({WritePriority.CREATE, WritePriority.OPTIONAL})
"""These are not even attempted after the disk has failed, so that they do not use up the reserves."""
RETRIED = frozenset({WritePriority.MUST, WritePriority.UNAWAITED})
"""These are kept until they have been written."""


class Job(msgspec.Struct, Generic[T], eq=False):
    """A step to run, and the future of its result."""

    step: Step[T]
    priority: WritePriority
    key: str = ""
    """While it waits for the disk, a later job with the same key replaces it. Nobody awaits such a job."""
    future: Future[T] = msgspec.field(default_factory=Future)

    def __post_init__(self) -> None:
        # A running future cannot be cancelled, so a caller that stops waiting does not undo the write.
        self.future.set_running_or_notify_cancel()

    def fail(self, error: BaseException) -> None:
        """Pass the error to the caller, and log it if nobody is waiting."""
        awaited = not self.key and self.priority not in {WritePriority.UNAWAITED, WritePriority.OPTIONAL}
        if not awaited and not isinstance(error, NotWrittenError):
            _log.error("a write failed", error=repr(error), key=self.key)
        self.future.set_exception(error)


def _newest_per_key(jobs: Iterable[Job[Any]]) -> list[Job[Any]]:
    """Return the jobs without those that a later one with the same key replaces."""
    kept: dict[object, Job[Any]] = {}
    for job in jobs:
        older = kept.pop(job.key or job, None)
        if older is not None:
            older.fail(NotWrittenError("record.superseded", "a newer value will be written instead"))
        kept[job.key or job] = job
    return list(kept.values())


class Writer:
    """The thread and its queue. Only the event loop's thread may call its methods.

    The thread owns the connection from now on.
    """

    def __init__(self, connection: sqlite3.Connection, reserve: ReserveFile, path: Path) -> None:
        self.problem: Problem | None = None
        """Why the record cannot be written now; None if it can."""
        self._connection = connection
        self._reserve = reserve
        self._path = path
        self._file = file_identity(path)
        self._queue: queue.SimpleQueue[Job[Any] | None] = queue.SimpleQueue()
        self._backlog: list[Job[Any]] = []
        self._dropped = 0
        self._closed = False
        self._stopping = False
        self._restore_reserves()
        self._thread = threading.Thread(target=self._run, name="record", daemon=True)
        self._thread.start()

    def submit(self, step: Step[T], priority: WritePriority, key: str = "") -> Future[T]:
        """Queue a step; the returned future has its result once its writes are on disk."""
        job = Job(step, priority, key)
        if self._closed:
            job.fail(NotWrittenError(self.problem or CLOSED))
        elif priority is WritePriority.OPTIONAL and self._queue.qsize() > WAITING_MAX:
            self._drop(job)
        else:
            self._queue.put(job)
        return job.future

    def close(self) -> None:
        """Write what is queued, then close the database. This blocks, so do not call it in the event loop."""
        self._closed = True
        self._queue.put(None)
        self._thread.join()

    # --- the thread ---------------------------------------------------------------------------

    def _run(self) -> None:
        batch: list[Job[Any]] = []
        try:
            while not self._stopping:
                batch = self._next_batch()
                self._process(batch)
        except Exception as error:  # noqa: BLE001 (whatever it is, callers must not wait forever)
            _log.exception("the record's writer failed")
            remedy = "restart the factory, and please report this as a bug in vacnet"
            self._report(Problem("record.bug", f"an internal error occurred ({error!r})", remedy))
        self._closed = True
        waiting = [*self._backlog, *batch, *self._take(timeout=0)]
        while waiting:
            for job in waiting:
                if not job.future.done():
                    job.fail(NotWrittenError(self.problem or CLOSED))
            waiting = self._take(timeout=0)
        self._connection.close()

    def _next_batch(self) -> list[Job[Any]]:
        batch = self._take(RETRY_SECONDS if self.problem else None)
        until = time.monotonic() + LINGER_SECONDS
        while not self._stopping and batch and all(job.priority is WritePriority.OPTIONAL for job in batch):
            left = until - time.monotonic()
            if left <= 0 or len(batch) >= BATCH_MAX:
                break
            batch += self._take(left)
        return batch

    def _take(self, timeout: float | None) -> list[Job[Any]]:
        """Wait for a job, then return all that are queued."""
        jobs: list[Job[Any]] = []
        try:
            job = self._queue.get(timeout=timeout)
            while job is not None:
                jobs.append(job)
                if len(jobs) >= BATCH_MAX:
                    return jobs
                job = self._queue.get_nowait()
            self._stopping = True
        except queue.Empty:
            pass
        return jobs

    def _process(self, batch: Sequence[Job[Any]]) -> None:
        reads = [job for job in batch if job.priority is WritePriority.READ]
        writes = [job for job in batch if job.priority is not WritePriority.READ and self._admit(job)]
        writes = self._backlog + writes
        self._backlog = []
        if writes:
            self._restore_file()
        error = self._commit(writes)
        if error is not None:
            self._handle_disk_fault(writes, error)
        elif self.problem or self._is_low():
            self._restore_reserves()
        for job in reads:
            self._read(job)

    def _admit(self, job: Job[Any]) -> bool:
        if not self.problem or job.priority not in REFUSED_DURING_FAULT:
            return True
        self._drop(job)
        return False

    def _drop(self, job: Job[Any]) -> None:
        self._dropped += 1
        job.fail(NotWrittenError(self.problem or TOO_SLOW))

    def _read(self, job: Job[Any]) -> None:
        try:
            job.future.set_result(job.step(self._connection))
        except sqlite3.Error as error:
            mark_if_damaged(self._path, error)
            job.fail(RecordError(disk_problem(error).about(f"the record {self._path} cannot be read")))
        except Exception as error:  # noqa: BLE001 (the caller gets the error)
            job.fail(error)

    # --- transactions -------------------------------------------------------------------------

    def _commit(self, jobs: Sequence[Job[Any]]) -> sqlite3.Error | None:
        """Run all steps in one transaction; if the disk fails, undo them all and return the error."""
        if not jobs:
            return None
        try:
            self._connection.execute("BEGIN IMMEDIATE")
            results = [self._run_step(job) for job in jobs]
            self._connection.execute("COMMIT")
        except sqlite3.Error as error:
            self._roll_back()
            return error
        for job, result in zip(jobs, results, strict=True):
            if isinstance(result, Exception):
                job.fail(result)
            else:
                job.future.set_result(result)
        return None

    def _run_step(self, job: Job[Any]) -> object:
        """Return the result of a step, or its error if the disk is not at fault."""
        self._connection.execute("SAVEPOINT step")
        try:
            result = job.step(self._connection)
        except Exception as error:
            if isinstance(error, sqlite3.Error) and primary_code(error) in REMEDIES:
                raise
            self._connection.execute("ROLLBACK TO step")
            result = error
        self._connection.execute("RELEASE step")
        return result

    def _roll_back(self) -> None:
        try:
            if self._connection.in_transaction:
                self._connection.execute("ROLLBACK")
        except sqlite3.Error as error:
            _log.warning("a transaction could not be rolled back", error=str(error))

    # --- disk faults --------------------------------------------------------------------------

    def _handle_disk_fault(self, jobs: Sequence[Job[Any]], error: sqlite3.Error) -> None:
        """Delete the reserve file and retry the writes that may use its space; keep or refuse the others."""
        if primary_code(error) in NEEDS_SPACE:
            self._reserve.delete()
        mark_if_damaged(self._path, error)
        self._report(disk_problem(error))
        urgent = [job for job in jobs if self._admit(job)]
        again = self._commit(urgent)
        if again is None:
            return
        problem = self._report(disk_problem(again))
        # Try each alone, so that a small write does not fail because of a larger one.
        left = [job for job in urgent if self._commit([job]) is not None]
        for job in left:
            if job.priority not in RETRIED:
                job.fail(NotWrittenError(problem))
        waiting = [job for job in left if job.priority in RETRIED]
        self._backlog = _newest_per_key([*waiting, Job(_probe, WritePriority.MUST, "probe")])

    def _is_low(self) -> bool:
        try:
            return disk_full.is_low(self._connection)
        except sqlite3.Error:  # restoring the reserve reports what is wrong
            return True

    def _restore_file(self) -> bool:
        """Restore the database file if it was removed; return False if that fails.

        SQLite would keep writing to the deleted file, and a restart would not find it.
        """
        try:
            if file_identity(self._path) == self._file:
                return True
            self._connection = restore_file(self._connection, self._path, time.time())
        except (OSError, sqlite3.Error) as error:
            self._report(disk_problem(error).about("the database file was removed and cannot be restored"))
            return False
        self._file = file_identity(self._path)
        _log.error("the record's file was removed or replaced, and has been restored", path=str(self._path))
        return True

    def _restore_reserves(self) -> None:
        """Restore both reserves. This clears `problem` if it succeeds, and sets it if it fails."""
        if not self._restore_file():
            return
        problem = self._reserve.create()
        needed_bytes = disk_full.FREE_SPACE_FACTOR * disk_full.RESERVE_PAGES_BYTES
        if not problem and free_bytes(self._path.parent) <= needed_bytes:
            problem = disk_full.NEARLY_FULL
        if not problem and (error := self._restore_pages()) is not None:
            problem = disk_problem(error)
        if problem:
            self._report(problem)
        elif self.problem:
            _log.warning("the record is writable again", dropped=self._dropped)
            self.problem = None
            self._dropped = 0

    def _restore_pages(self) -> sqlite3.Error | None:
        error = self._commit([Job(disk_full.fill_pages, WritePriority.NOW)])
        if error is not None:
            return error
        try:
            disk_full.checkpoint(self._connection)
        except sqlite3.Error as full:
            return full
        return self._commit([Job(disk_full.free_pages, WritePriority.NOW)])

    def _report(self, cause: Problem) -> Problem:
        """Set `problem`, which has the code of its cause, and return it."""
        if not self.problem:
            _log.error("the record cannot be written", why=str(cause))
        free = free_bytes(self._path.parent) >> 20
        self.problem = Problem(
            cause.code,
            f"the record {self._path} (on a disk with {free} MiB free) cannot be written: {cause.text}",
            f"{cause.remedy}. Running machines continue and their outcomes are kept, but nothing can start "
            "until this is fixed",
        )
        return self.problem


def _probe(connection: sqlite3.Connection) -> None:
    save_text(connection, "probe", str(time.time()))
