"""Reads the state and usage of a machine from its engine folder, and cleans up if its supervisor is gone.

While a supervisor is running, it holds the folder's lock. Unlike a PID, a lock cannot be mistaken for that of
another process. The lock is checked before the files are read, so if it is free, the files are final.

| lock held | keeper.json | ended.json | the machine |
| --- | --- | --- | --- |
| yes | no | no | is starting |
| yes | yes | no | is running |
| any | any | yes | has ended, or (``failed``) the host could not start it |
| no | no | no | never started, because its start was interrupted |
| no | yes | no | lost its supervisor, or the host was rebooted |

`settle` resolves the first and the last two cases into one of the others. Normally the supervisor ends all
processes of its machine. If it is gone, they are found by the machine's cgroups, the payload's session and a
marker in their environment. They are ended before the loss is recorded, so no process is left unmanaged. An
interrupted start is removed while the folder is locked, so a late supervisor finds no plan and exits.
"""

from __future__ import annotations

import os
import shutil
import signal
import time
from functools import cached_property
from pathlib import Path
from typing import cast

from vacnet.drivers.process import limits, prepare, processes
from vacnet.drivers.process.handlers import judge_signal
from vacnet.drivers.process.plan import EngineFolder, Plan
from vacnet.drivers.process.processes import Process, Values
from vacnet.machines.driver import MachineStatus, UnavailableError, Usage
from vacnet.machines.machine import REBOOTED
from vacnet.outcomes import is_far_below
from vacnet.paths import is_dir

_LIMITS = frozenset({"memory_limit_bytes", "disk_limit_bytes"})
"""The keys in `over.json` that show that we ended the machine for exceeding a limit."""


def find_folders(machines: Path) -> list[Path]:
    """Return the directories of all machines that have an engine folder, sorted by name.

    This costs only one `stat` for each machine, since a host may keep hundreds of thousands of ended ones.
    """
    if not is_dir(machines):
        return []
    with os.scandir(machines) as entries:
        return sorted(machines / entry.name for entry in entries if has_folder(entry.path))


def has_folder(directory: str) -> bool:
    """Return True if a machine's directory has an engine folder."""
    try:
        os.lstat(f"{directory}/{processes.FOLDER}")
    except (FileNotFoundError, NotADirectoryError):  # other errors do not mean that there is none
        return False
    return True


def read_folder(directory: Path) -> EngineFolder | None:
    """Read the engine folder in a machine's directory. Return None if it does not exist or has no plan."""
    try:
        handle = processes.open_folder(str(directory))
    except (FileNotFoundError, NotADirectoryError):
        return None
    try:
        lock = processes.lock(handle, shared=True)
        if lock is not None:
            os.close(lock)
        names = (processes.PLAN, processes.SUPERVISOR, processes.ENDED, processes.OVER)
        plan, supervisor, ended, over = (processes.load(handle, name) for name in names)
    except FileNotFoundError:
        return None
    finally:
        os.close(handle)
    if plan is None:
        return None
    return EngineFolder(directory, cast("Plan", plan), supervisor or {}, ended, over or {}, held=lock is None)


def describe(folder: EngineFolder) -> MachineStatus:
    ended = folder.ended or {}
    used, limit = _memory_at_oom(folder)
    too_large = folder.plan["disk_bytes"] > 0 and ended.get("exit_code") == processes.FILE_TOO_LARGE
    exit_code = cast("int | None", ended.get("exit_code"))
    ended_wall = cast("float | None", ended.get("ended_wall"))
    notes = cast("dict[str, float]", ended.get("signalled", {}))
    return MachineStatus(
        machine_id=folder.plan["machine"],
        labels=folder.plan["labels"],
        reference=folder.reference,
        running=folder.running,
        started_wall=cast("float | None", folder.supervisor.get("started_wall")),
        ended_wall=ended_wall,
        exit_code=exit_code,
        stop_signal=judge_signal(
            notes, folder.plan.get("stop_signal", signal.SIGTERM), exit_code, ended_wall
        ),
        out_of_memory=limit > 0,
        memory_used_bytes=used,
        memory_limit_bytes=limit,
        over_disk=too_large or "disk_used_bytes" in folder.over,
        over_limit=not _LIMITS.isdisjoint(folder.over),
        failed=str(ended.get("service_failure", "")),
        lost=str(ended.get("lost", "")),
        usage=usage_with_kills(
            cast("float | None", ended.get("cpu_seconds")), _int_value(ended, "memory_peak_bytes"), ended
        ),
    )


def usage_with_kills(cpu_seconds: float | None, memory_bytes: int, counters: Values) -> Usage:
    """Return a machine's usage with the OOM kills in its `processes.counters`. Old kernels keep no peak."""
    kills = _int_value(counters, "oom_kills")
    peak = _int_value(counters, "memory_peak_bytes")
    is_below = kills > 0 and peak > 0 and is_far_below(peak, _int_value(counters, "memory_limit_bytes"))
    return Usage(cpu_seconds, memory_bytes, kills, is_below)


def _memory_at_oom(folder: EngineFolder) -> tuple[int, int]:
    """Return the memory used and its limit if the machine ran out of memory, otherwise zeros.

    If the kernel killed one of a payload's processes but the payload continued and then succeeded, this does
    not count as running out of memory.
    """
    ended = folder.ended or {}
    over = folder.over
    if "memory_used_bytes" in over:
        return _int_value(over, "memory_used_bytes"), _int_value(over, "memory_limit_bytes")
    if ended.get("oom_kills") and ended.get("exit_code") != 0:
        return _int_value(ended, "memory_peak_bytes"), _int_value(ended, "memory_limit_bytes")
    return 0, 0


def _int_value(values: Values, key: str) -> int:
    value = values.get(key)
    return value if isinstance(value, int) else 0


class Measurement:
    """Measures running machines at one moment. It reads `/proc` at most once, however many there are."""

    def usage_in(self, directory: Path) -> Usage:
        """Return a machine's CPU seconds and resident bytes; nothing is known unless it is running.

        The values come from its cgroups, or from `/proc` if there are none. `/proc` also has the CPU time of
        ended processes, in the total of the parent that waited for them (proc(5), cutime and cstime). For
        orphans, that parent is the supervisor.
        """
        folder = read_folder(directory)
        if folder is None or not folder.running:
            return Usage()
        paths = folder.plan["cgroups"]
        counted = processes.counters(paths)
        cpu = cast("float | None", counted.get("cpu_seconds"))
        memory = next((value for path in paths if (value := processes.memory_bytes(path)) is not None), None)
        if (cpu is None or memory is None) and (supervisor := self._table.get(folder.number("pid"))):
            below = processes.below(supervisor.pid, self._children)
            ticks = supervisor.children_ticks + sum(child.own_ticks + child.children_ticks for child in below)
            cpu = ticks / processes.TICKS_PER_SECOND if cpu is None else cpu
            memory = sum(child.memory_bytes for child in below) if memory is None else memory
        return usage_with_kills(cpu, memory or 0, counted)

    @cached_property
    def _table(self) -> dict[int, Process]:
        return processes.table()

    @cached_property
    def _children(self) -> dict[int, list[Process]]:
        return processes.by_parent(self._table)


SUPERVISOR_LOST = "its supervisor process was killed"
END_SECONDS = 10.0
"""After how long a kill has failed; the same as Docker's."""
START_POLL_SECONDS = 0.002
START_POLLS = 5000
"""Together ten seconds. A supervisor writes `keeper.json` within milliseconds, unless the disk hangs."""


def settle(directory: Path) -> EngineFolder | None:
    """Return a machine that is running or has ended, after a clean-up if necessary; None if it never started.

    Raises:
        UnavailableError: its supervisor hangs, or some of its processes cannot be ended.
    """
    for _ in range(START_POLLS):
        folder = read_folder(directory)
        if folder is None or folder.running or folder.finished:
            return folder
        if folder.held:
            time.sleep(START_POLL_SECONDS)
        elif not folder.supervisor or folder.ended is not None:
            _clear(folder)
        else:
            end_processes(directory, folder.plan["cgroups"], folder)
            _record_loss(folder)
            return read_folder(directory)
    raise UnavailableError(
        "supervisor.hung",
        f"the supervisor of {directory.name} did not start the machine within "
        f"{START_POLLS * START_POLL_SECONDS:.0f} s",
        f"check whether the disk holding {directory} is hung",
    )


def _clear(folder: EngineFolder) -> None:
    """Remove everything of a machine that never started, unless a supervisor is just starting it."""
    try:
        handle = processes.open_folder(str(folder.directory))
    except FileNotFoundError:
        return
    try:
        lock = processes.lock(handle)
        if lock is not None:
            limits.remove_cgroups(folder.plan["cgroups"])
            prepare.remove_leftovers(folder.directory)
            # Last, because without the folder nobody would find the rest. A supervisor waits for the lock.
            remove_folder(folder.directory)
            os.close(lock)
    finally:
        os.close(handle)


def remove_folder(directory: Path) -> None:
    """Remove an engine folder, starting with the plan, so that no supervisor starts meanwhile."""
    folder = directory / processes.FOLDER
    (folder / processes.PLAN).unlink(missing_ok=True)
    shutil.rmtree(folder, ignore_errors=True)


def _record_loss(folder: EngineFolder) -> None:
    lost = SUPERVISOR_LOST if _started_in_this_boot(folder) else REBOOTED
    folder.write(processes.ENDED, {"lost": lost, "ended_wall": time.time()})


def signal_supervisor(folder: EngineFolder, number: signal.Signals) -> None:
    """Send a signal to a machine's supervisor if it is running, and resume it in case it was stopped."""
    supervisor = processes.find_process(folder.number("pid"))
    if (
        supervisor is not None
        and supervisor.start == folder.number("start")
        and _started_in_this_boot(folder)
    ):
        processes.send(supervisor, number)
        processes.send(supervisor, signal.SIGCONT)


def _started_in_this_boot(folder: EngineFolder) -> bool:
    return folder.supervisor.get("boot_id") == processes.boot_id()


def end_processes(directory: Path, groups: list[str], folder: EngineFolder | None = None) -> None:
    """End all remaining processes of a machine except its supervisor, even if its engine folder is gone.

    Raises:
        UnavailableError: some processes cannot be killed.
    """
    pairs = {
        *(prepare.marker(path) for path in (directory, directory.resolve())),
        prepare.marker_inside(directory),
    }
    markers = {"=".join(pair).encode() for pair in pairs}

    def find() -> list[Process]:
        table = processes.table()
        session = 0 if folder is None else _payload_session_id(folder, table)
        return [
            process
            for pid, process in table.items()
            if pid != os.getpid()
            and ((session and process.session == session) or processes.has_in_environment(pid, markers))
        ]

    left = processes.end_all(find, groups, seconds=END_SECONDS)
    if left:
        numbers, pids = (comma.join(map(str, sorted(left))) for comma in (", ", ","))
        raise UnavailableError(
            "process.kill-failed",
            f"killing PID {numbers} of {directory.name} had no effect, probably because a file system is "
            f"hung (`ps -o pid,wchan,cmd -p {pids}` shows what the kernel is waiting for)",
        )


def _payload_session_id(folder: EngineFolder, table: dict[int, Process]) -> int:
    """Return the payload's session id, or 0 if another process has that number by now.

    The kernel does not reuse the number while the session exists, even if its first process has ended.
    """
    session = folder.number("payload_pid")
    leader = table.get(session)
    reused = leader is not None and leader.start != folder.number("payload_start")
    return 0 if reused or not _started_in_this_boot(folder) else session
