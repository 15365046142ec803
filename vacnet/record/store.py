"""The record: a database of everything that must survive a restart, with an asyncio API.

A method that is awaited returns once its data are safe on disk, even from kill -9 and power loss. The other
methods queue their writes, which follow in order within `writer.LINGER_SECONDS`. Cancelling an await does not
undo the write.

If the disk is full, new machines are refused with `NotWrittenError`, but the ends of machines are kept in
memory until they can be written. `problem` says what is wrong.
"""

from __future__ import annotations

import asyncio
import fcntl
import os
from collections.abc import Callable, Collection, Coroutine, Mapping, Sequence
from contextlib import suppress
from functools import partial, update_wrapper
from pathlib import Path
from shlex import quote
from sqlite3 import Connection
from typing import Any, Concatenate, ParamSpec, TypeVar

import structlog

from vacnet.api.history import TallyState
from vacnet.api.rules import Decision
from vacnet.decide.host_failures import Suspicion
from vacnet.decide.rollout import RolloutStart
from vacnet.decide.use_ledger import UseLedger
from vacnet.gossip.membership import MetMember
from vacnet.gossip.rows import BackoffWindow
from vacnet.problems import Problem
from vacnet.record import machines as machine_rows
from vacnet.record import rollouts, state, use
from vacnet.record.accounting import accounted_after
from vacnet.record.database_file import STATE_DIRECTORY_MODE, open_database
from vacnet.record.disk_full import ReserveFile, file_remedy
from vacnet.record.rows import Column, NameMismatchError, NotWrittenError, RecordError
from vacnet.record.state import Clocks
from vacnet.record.writer import Step, WritePriority, Writer

T = TypeVar("T")
P = ParamSpec("P")
Clock = Callable[[], float]

DATABASE = "vacnet.db"
LOCK = "vacnet.lock"
"""Both files are in the state directory."""

_log = structlog.get_logger("vacnet.record")


def _writer_method(
    step: Callable[Concatenate[Connection, P], T], priority: WritePriority = WritePriority.READ
) -> Callable[Concatenate[Record, P], Coroutine[Any, Any, T]]:
    """Turn a function of a connection into a method of `Record`, which runs it in the writer's thread."""

    async def method(record: Record, /, *args: P.args, **kwargs: P.kwargs) -> T:
        return await record.run(lambda connection: step(connection, *args, **kwargs), priority)

    update_wrapper(method, step)
    return method


class Record:
    """The open database. Create it with `Record.open`, which also locks, checks and migrates the file."""

    def __init__(
        self,
        writer: Writer,
        lock: int,
        *,
        rebuilt: Problem | None,
        wall: Clock,
        boottime: Clock,
        boot_id: str,
    ) -> None:
        self.rebuilt = rebuilt
        """If an unusable database was set aside at this start, why and where."""
        self.owner = ""
        """The factory's first name. Engines know its machines by it, even after the factory is renamed."""
        self._writer = writer
        self._lock: int | None = lock
        self._wall = wall
        self._boottime = boottime
        self._boot_id = boot_id

    @classmethod
    async def open(cls, path: Path, *, factory: str, wall: Clock, boottime: Clock, boot_id: str) -> Record:
        """Open the database, or create it.

        Args:
            path: ``vacnet.db`` in the state directory, which is created if it does not exist.
            factory: name of the factory; empty if it is not known yet, and then it is not checked.
            wall: returns the time in Unix seconds.
            boottime: returns the seconds on CLOCK_BOOTTIME.
            boot_id: the kernel's id of this boot.

        Raises:
            NameMismatchError: the state directory belongs to another factory.
            RecordError: the directory is locked, the disk is at fault, or a later version wrote the file.
        """
        lock = _lock_state_directory(path)
        try:
            reserve = ReserveFile(path.with_name("ballast"))
            connection, rebuilt = await asyncio.to_thread(open_database, path, reserve, wall())
            if rebuilt:
                _log.error("the record was rebuilt", why=str(rebuilt))
            writer = await asyncio.to_thread(Writer, connection, reserve, path)
            record = cls(writer, lock, rebuilt=rebuilt, wall=wall, boottime=boottime, boot_id=boot_id)
            if factory:
                await record._check_name(factory, path)
            record.owner = await record.run(state.owner, WritePriority.READ)
        except BaseException:
            os.close(lock)
            raise
        return record

    async def _check_name(self, factory: str, path: Path) -> None:
        kept = await self.run(partial(state.text, key=state.NAME), WritePriority.READ)
        if problem := state.name_problem(kept, factory, path):
            await asyncio.to_thread(self._writer.close)
            raise NameMismatchError(problem)
        if kept != factory:
            await self.run(partial(state.claim_name, name=factory), WritePriority.NOW)

    async def close(self) -> None:
        """Write what is queued, close the database and unlock the state directory. May be called twice."""
        await asyncio.to_thread(self._writer.close)
        lock = self._lock
        self._lock = None
        if lock is not None:  # a second call could close another file with this number
            os.close(lock)

    @property
    def problem(self) -> Problem | None:
        """Why the record cannot be written now; None if it can."""
        return self._writer.problem

    @property
    def trouble(self) -> str:
        """`problem` as text; empty if there is none."""
        return str(self.problem or "")

    async def run(self, step: Step[T], priority: WritePriority) -> T:
        """Run a step in the writer's thread, and return once its writes are on disk.

        Raises:
            NotWrittenError: the disk cannot be written, and this priority does not wait until it can.
        """
        return await asyncio.wrap_future(self._writer.submit(step, priority))

    async def flush(self) -> None:
        """Wait until everything queued so far is on disk, or until it is clear that it cannot be written."""
        await self.run(lambda _connection: None, WritePriority.READ)

    # --- machines -----------------------------------------------------------------------------

    create_machine = _writer_method(machine_rows.create, WritePriority.CREATE)
    finish_machine = _writer_method(machine_rows.finish, WritePriority.MUST)
    forget_machine = _writer_method(machine_rows.forget, WritePriority.MUST)
    machines = _writer_method(machine_rows.select)
    machine = _writer_method(machine_rows.find)
    recent = _writer_method(machine_rows.recent)
    newest_id = _writer_method(machine_rows.newest_id)
    machines_in_window = _writer_method(machine_rows.machines_in_window)
    ended_after = _writer_method(machine_rows.ended_after)
    machines_since = _writer_method(machine_rows.machines_since)
    machines_after = _writer_method(machine_rows.machines_after)
    named_machines = _writer_method(machine_rows.named_machines)
    accounted = _writer_method(machine_rows.accounted)
    counts = _writer_method(machine_rows.counts)
    targets = _writer_method(machine_rows.targets)
    last_ends = _writer_method(machine_rows.last_ends)
    oldest_time = _writer_method(machine_rows.oldest_time)
    accounted_after = _writer_method(accounted_after)

    async def change_machine(self, machine_id: str, **columns: Column) -> bool:
        """Set columns of a machine that has not ended; return False if there is none with this id.

        Raises:
            ValueError: a column does not exist, or only `create_machine` or `finish_machine` may set it.
        """
        return await self.run(_change(machine_id, columns), WritePriority.MUST)

    def change_machine_later(self, machine_id: str, **columns: Column) -> None:
        """Like `change_machine`, but without waiting for the disk: for values that a restart can recover."""
        self._writer.submit(_change(machine_id, columns), WritePriority.UNAWAITED)

    async def tallies(self, since: float) -> list[TallyState]:
        """Return how machines ended at `since` (Unix seconds) or later, counted by hour and target."""
        await self.backfill_tallies(since)
        return await self.run(partial(machine_rows.tallies, since=since), WritePriority.READ)

    async def backfill_tallies(self, since: float = 0.0) -> None:
        """Count the ends at `since` or later that an older version of vacnet did not count, hour by hour."""
        with suppress(NotWrittenError):  # if the disk is full, older ends are missing for now
            while await self.run(machine_rows.uncounted, WritePriority.READ) > since:
                await self.run(machine_rows.count_hour, WritePriority.CREATE)

    # --- epoch, windows, members, settings, texts ---------------------------------------------

    save_epoch = _writer_method(state.save_epoch, WritePriority.NOW)
    members = _writer_method(state.members)
    last_settings = _writer_method(state.last_settings)

    async def next_epoch(self) -> int:
        """Save and return the epoch of this start, which is higher than all earlier ones.

        Raises:
            NotWrittenError: it could not be saved, so it must not be used.
        """
        return await self.run(partial(state.next_epoch, wall=self._wall()), WritePriority.NOW)

    def save_window(self, target: str, window: BackoffWindow) -> None:
        """Save a target's window in place of the previous one."""
        clocks = self._clocks(self._boottime())
        self._replace(
            f"window {target}", partial(state.save_window, target=target, window=window, clocks=clocks)
        )

    async def windows(self, now: float) -> dict[str, BackoffWindow]:
        """Return the saved windows. `now` and their times are on this boot's clock."""
        return await self.run(partial(state.windows, clocks=self._clocks(now)), WritePriority.READ)

    def save_suspicion(self, target: str, suspicion: Suspicion) -> None:
        """Save that this factory suspects itself for a target, or that it no longer does."""
        step = partial(state.save_suspicion, target=target, suspicion=suspicion)
        self._replace(f"suspicion {target}", partial(step, clocks=self._clocks(self._boottime())))

    async def suspicions(self, now: float) -> dict[str, Suspicion]:
        """Return the saved suspicions. `now` and their times are on this boot's clock."""
        return await self.run(partial(state.suspicions, clocks=self._clocks(now)), WritePriority.READ)

    def save_rollout(self, target: str, start: RolloutStart | None) -> None:
        """Save how a target's rollout began, or that it is over."""
        step = partial(rollouts.save_rollout, target=target, start=start, boot_id=self._boot_id)
        self._replace(f"rollout {target}", step)

    async def rollouts(self) -> dict[str, RolloutStart]:
        """Return the rollouts that were saved during this boot."""
        return await self.run(partial(rollouts.rollouts, boot_id=self._boot_id), WritePriority.READ)

    def save_use(self, ledger: UseLedger) -> None:
        """Save what each target has had until now."""
        self._replace("use", partial(use.save_use, ledger=ledger, clocks=self._clocks(ledger.at)))

    async def use(self, now: float) -> UseLedger | None:
        """Return what each target has had. `now` and its time are on this boot's clock."""
        return await self.run(partial(use.use, clocks=self._clocks(now)), WritePriority.READ)

    def forget_targets(self, offered: Collection[str]) -> None:
        """Delete the windows, suspicions and counts of targets that have long been gone."""
        self._replace("targets", partial(state.forget_targets, offered=offered, wall=self._wall()))

    def save_members(self, members: Sequence[MetMember]) -> None:
        """Save the known members in place of the previous ones."""
        self._replace("members", partial(state.save_members, members=tuple(members)))

    def save_settings(self, files: Sequence[tuple[str, bytes]]) -> None:
        """Save valid settings files as `(name, body)`, in order, in place of the previous ones."""
        self._replace("settings", partial(state.save_settings, files=tuple(files)))

    def save_text(self, key: str, value: str) -> None:
        """Save a short text, such as why the factory is draining; an empty one deletes it."""
        self._replace(f"text {key}", partial(state.save_text, key=f"text {key}", value=value))

    async def text(self, key: str) -> str:
        """Return a saved text; empty if there is none."""
        return await self.run(partial(state.text, key=f"text {key}"), WritePriority.READ)

    def _replace(self, key: str, step: Step[None]) -> None:
        """Queue a write. It replaces one with the same key that is still waiting for the disk."""
        self._writer.submit(step, WritePriority.MUST, key)

    def _clocks(self, boot: float) -> Clocks:
        return Clocks(boot_id=self._boot_id, boot=boot, wall=self._wall())

    # --- events and decisions -----------------------------------------------------------------

    events = _writer_method(state.events)
    dropped = _writer_method(state.dropped)
    decision_at = _writer_method(state.decision_at)

    def add_event(self, name: str, fields: Mapping[str, object], *, warning: bool = False) -> None:
        """Add an event that happened now. Its fields must not contain secrets."""
        event = partial(state.add_event, time=self._wall(), name=name, fields=dict(fields), warning=warning)
        self._writer.submit(event, WritePriority.OPTIONAL)

    def add_decision(self, decision: Decision) -> None:
        """Add a decision made now."""
        step = partial(state.add_decision, time=self._wall(), decision=decision)
        self._writer.submit(step, WritePriority.OPTIONAL)


def _change(machine_id: str, columns: Mapping[str, Column]) -> Step[bool]:
    machine_rows.check_columns(columns)
    return partial(machine_rows.change, machine_id=machine_id, columns=columns)


# --- the lock: only one factory may use a state directory at a time ---------------------------------


def _lock_state_directory(path: Path) -> int:
    try:
        path.parent.mkdir(mode=STATE_DIRECTORY_MODE, parents=True, exist_ok=True)
        return _lock(path.with_name(LOCK))
    except OSError as error:
        is_wrong_path = isinstance(error, PermissionError | FileExistsError | NotADirectoryError)
        owned = "make it a directory owned by the user running vacnet (`chown -R`)"
        remedy = owned if is_wrong_path else file_remedy(error)
        raise RecordError(
            "record.bad-directory",
            f"the state directory {path.parent} cannot be used ({error.strerror})",
            f"{remedy}, or set another state_directory",
        ) from error


def _lock(path: Path) -> int:
    """Lock a state directory by its lock file, until the returned descriptor is closed or the process ends.

    Only flock(2) counts. The pid in the file is for people, so the file of a killed daemon blocks nobody.
    Other users get no access to the file, because anybody who can read a file can lock it.

    Raises:
        RecordError: another process, or another `Record` in this one, has the lock.
        OSError: the directory cannot be written.
    """
    descriptor = os.open(path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
    try:
        os.fchmod(descriptor, 0o600)
        fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except OSError as error:
        os.close(descriptor)
        if isinstance(error, BlockingIOError):
            raise RecordError(_lock_problem(path)) from error
        raise
    with suppress(OSError):  # on a full disk, the lock works without the pid
        os.ftruncate(descriptor, 0)
        os.pwrite(descriptor, f"{os.getpid()}\n".encode(), 0)
    return descriptor


def _lock_problem(path: Path) -> Problem:
    if holder := _lock_holder(path):
        return Problem(
            "record.in-use",
            f"a factory is already using the state directory {path.parent}",
            f"to replace that factory, first run `kill {holder}`; to run a second factory, give it its own "
            "state_directory, its own name in [factory] and its own listen address in [space]",
        )
    return Problem(
        "record.locked",
        f"another process has locked {path}, so no factory can use this state directory",
        f"stop the process listed by `fuser -v {quote(str(path))}`",
    )


def _lock_holder(path: Path) -> int | None:
    """Return the pid of the factory that holds a lock; 0 if there is none, None if this user cannot tell.

    The pid in the file may have been reused, so the process must also have the file open.
    """
    try:
        pid = int(path.read_bytes())
        lock = path.stat()
        for descriptor in Path(f"/proc/{pid}/fd").iterdir():
            with suppress(FileNotFoundError):  # closed in the meantime
                if os.path.samestat(descriptor.stat(), lock):
                    return pid
    except PermissionError:
        return None
    except (OSError, ValueError):
        pass
    return 0


def is_locked(path: Path) -> bool:
    """Return whether a factory holds a lock, without trying to take it; True if this user cannot tell."""
    return _lock_holder(path) != 0
