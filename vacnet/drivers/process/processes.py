"""Functions for processes, cgroups and a machine's engine folder, which its supervisor needs.

Each machine has its own supervisor, which imports this file. So this file imports as little as possible:
`pathlib` alone would cost half a mebibyte for each machine.

Sources: proc(5); the kernel's Documentation/admin-guide/cgroup-v2.rst and
cgroup-v1/{memory,freezer-subsystem}.rst.
"""

from __future__ import annotations

import contextlib
import fcntl
import json
import math
import os
import signal
import time

from vacnet.drivers.process import system_calls

TYPE_CHECKING = False

if TYPE_CHECKING:
    from collections.abc import Callable

# --- files ----------------------------------------------------------------------------------------

_READ_BYTES = 1 << 16


def read(path: str) -> bytes | None:
    """Return the content of a file, or None if it is missing or its process ended during the read."""
    try:
        handle = os.open(path, os.O_RDONLY)
    except OSError:
        return None
    try:
        return b"".join(iter(lambda: os.read(handle, _READ_BYTES), b""))
    except OSError:
        return None
    finally:
        os.close(handle)


def text(path: str) -> str:
    """Return a file as text, or an empty string if it is missing. Paths in it need not be valid UTF-8."""
    return os.fsdecode(read(path) or b"")


def write_control(path: str, value: str) -> None:
    """Write to a control file of the kernel, and raise `OSError` if it refuses the value."""
    handle = os.open(path, os.O_WRONLY)
    try:
        os.write(handle, value.encode())
    finally:
        os.close(handle)


def put(path: str, value: str) -> bool:
    """Try `write_control`, and return True if the kernel accepted the value."""
    with contextlib.suppress(OSError):
        write_control(path, value)
        return True
    return False


# --- processes ------------------------------------------------------------------------------------

SIGNAL_BASE = 128
"""A payload that signal N ended gets exit code 128 + N, as in a shell."""
FILE_TOO_LARGE = SIGNAL_BASE + signal.SIGXFSZ
"""Exit code of a payload that wrote a single file larger than its disk limit (RLIMIT_FSIZE)."""
TICKS_PER_SECOND = os.sysconf("SC_CLK_TCK")
PAGE_BYTES = os.sysconf("SC_PAGE_SIZE")
_FORKED_WITHOUT_EXEC = 0x40
"""PF_FORKNOEXEC."""


class Process:
    """A process, as `/proc/PID/stat` describes it.

    The kernel reuses PIDs, so a process is identified by its PID and start time together.
    """

    def __init__(self, pid: int, fields: list[bytes]) -> None:
        """Read the fields that follow the name. The first of them is the state (field 3 in proc(5))."""
        self.pid = pid
        self.state = fields[0].decode()
        self.parent = int(fields[1])
        self.group = int(fields[2])
        self.session = int(fields[3])
        self.is_fork = bool(int(fields[6]) & _FORKED_WITHOUT_EXEC)
        """Whether it still runs its parent's program."""
        self.own_ticks = int(fields[11]) + int(fields[12])
        """User and system time of the process itself, in clock ticks."""
        self.children_ticks = int(fields[13]) + int(fields[14])
        """User and system time of the ended children that it has waited for, and of their children."""
        self.threads = int(fields[17])
        self.start = int(fields[19])
        """Start time in clock ticks since boot."""
        self.memory_bytes = int(fields[21]) * PAGE_BYTES
        """Resident memory."""

    @property
    def alive(self) -> bool:
        """False for a zombie, which has ended and only waits for its parent to notice."""
        return self.state not in "ZX"


def parse_stat(pid: int, line: bytes) -> Process:
    """Parse the content of `/proc/PID/stat`. The process name in it may contain spaces and brackets."""
    return Process(pid, line[line.rindex(b")") + 2 :].split())


def find_process(pid: int) -> Process | None:
    """Return the process with this PID, which may be a zombie, or None if there is none."""
    line = read(f"/proc/{pid}/stat")
    return parse_stat(pid, line) if line else None


def boot_id() -> str:
    """Return the kernel's id of this boot (random(4))."""
    return text("/proc/sys/kernel/random/boot_id").strip()


def table() -> dict[int, Process]:
    """Return all visible processes by PID."""
    with os.scandir("/proc") as entries:
        numbers = [int(entry.name) for entry in entries if entry.name.isdigit()]
    found = ((pid, find_process(pid)) for pid in numbers)
    return {pid: process for pid, process in found if process is not None}


def find_living(file: str, content: bytes) -> list[Process]:
    """Return the living processes whose `/proc/PID/<file>` contains some bytes. This reads all of /proc."""
    return [
        one for pid, one in table().items() if one.alive and content in (read(f"/proc/{pid}/{file}") or b"")
    ]


def descendants(root: int, processes: dict[int, Process]) -> list[Process]:
    """Return all descendants of `root`, parents before their children. `root` itself is not included."""
    return below(root, by_parent(processes))


def by_parent(processes: dict[int, Process]) -> dict[int, list[Process]]:
    children: dict[int, list[Process]] = {}
    for process in processes.values():
        children.setdefault(process.parent, []).append(process)
    return children


def below(root: int, children: dict[int, list[Process]]) -> list[Process]:
    """Like `descendants`, for many roots that share one result of `by_parent`."""
    found = list(children.get(root, ()))
    for process in found:
        found.extend(children.get(process.pid, ()))
    return found


def has_in_environment(pid: int, markers: set[bytes]) -> bool:
    """Return True if `pid` was started with one of the markers, each a ``NAME=value``, in its environment."""
    return not markers.isdisjoint((read(f"/proc/{pid}/environ") or b"").split(b"\0"))


def open_process(pid: int, start: int) -> int | None:
    """Return a pidfd for the process with this PID and start time, or None if it has ended.

    The start time is compared after opening, because an open pidfd never refers to a later process.
    """
    try:
        handle = system_calls.pidfd_open(pid)
    except OSError:
        return None
    found = find_process(pid)
    if found is not None and found.start == start and found.alive:
        return handle
    os.close(handle)
    return None


def send(process: Process, number: int) -> None:
    """Send a signal to exactly this process. Do nothing if it has ended or we may not signal it."""
    handle = open_process(process.pid, process.start)
    if handle is None:
        return
    with contextlib.suppress(OSError):
        system_calls.pidfd_send_signal(handle, number)
    os.close(handle)


# --- the engine folder ----------------------------------------------------------------------------
# Only the factory's user can access `<machine directory>/engine` (0700). Its files give the state of the
# machine, even after the factory or the supervisor was killed. The table in `status` lists the cases.

FOLDER = "engine"
LOCK = "lock"
"""The supervisor keeps this file locked with flock(2) while it is running."""
PLAN = "plan.json"
"""What to run. The factory writes it before it starts anything; a supervisor without a plan exits."""
PRIVATE = "private.json"
"""The target's variables, on their way to the supervisor, which removes the file at once."""
SUPERVISOR = "keeper.json"
"""PIDs of supervisor and payload, and the boot id. The supervisor writes it before the payload runs."""
OVER = "over.json"
"""Which limit was exceeded. The factory writes it when it stops the machine for its disk or memory."""
ENDED = "ended.json"
"""Exit code and usage, or why the payload never ran. The supervisor writes it as its last step."""

Values = dict[str, object]


def open_folder(directory: str) -> int:
    """Open the engine folder in a machine's directory, and return its file descriptor.

    Raises:
        FileNotFoundError: there is no such folder.
    """
    return os.open(f"{directory}/{FOLDER}", os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW)


RESERVED = bytes(4096)
"""One block on most file systems, which is more than `OVER` and `ENDED` need."""


def reserve(folder: int, name: str) -> None:
    """Reserve space for file `name` in the folder, so that `write` works even if the disk is full later.

    Raises:
        OSError: there is no space.
    """
    handle = _open_new(folder, name)
    try:
        _write_all(handle, RESERVED)
    finally:
        os.close(handle)


def write(folder: int, name: str, values: Values) -> None:
    """Write `values` to file `name` in the folder, atomically, and wait until they are on disk."""
    data = json.dumps(values, indent=1).encode()
    handle = _open_new(folder, name)
    try:
        _write_all(handle, data)
        os.ftruncate(handle, len(data))  # only now, because truncating first would release the reserved space
        os.fsync(handle)
    finally:
        os.close(handle)
    os.rename(name + _NEW, name, src_dir_fd=folder, dst_dir_fd=folder)
    os.fsync(folder)


_NEW = ".new"


def _open_new(folder: int, name: str) -> int:
    return os.open(name + _NEW, os.O_WRONLY | os.O_CREAT | os.O_NOFOLLOW, 0o600, dir_fd=folder)


def _write_all(handle: int, data: bytes) -> None:
    """Write all data. On a disk that is almost full, the first call may write only a part of it."""
    while data:
        data = data[os.write(handle, data) :]


def load(folder: int, name: str) -> Values | None:
    """Return the values in file `name`, or None if the file is missing or damaged."""
    try:
        handle = os.open(name, os.O_RDONLY | os.O_NOFOLLOW, dir_fd=folder)
    except FileNotFoundError:
        return None
    try:
        values = json.loads(os.read(handle, os.fstat(handle).st_size))
        return values if isinstance(values, dict) else None
    except ValueError:
        return None
    finally:
        os.close(handle)


def lock(folder: int, *, shared: bool = False) -> int | None:
    """Lock the folder and return the lock's file descriptor, or None if a supervisor holds the lock.

    Readers use `shared`, which excludes supervisors but not other readers.

    Raises:
        FileNotFoundError: the folder has been removed.
    """
    access = os.O_RDONLY if shared else os.O_RDWR  # so that reading also works on a read-only file system
    handle = os.open(LOCK, access | os.O_NOFOLLOW, dir_fd=folder)
    if try_lock(handle, shared=shared):
        return handle
    os.close(handle)
    return None


def try_lock(handle: int, *, shared: bool = False) -> bool:
    """Lock an open file or folder until it is closed. Return False if another process holds the lock."""
    try:
        fcntl.flock(handle, (fcntl.LOCK_SH if shared else fcntl.LOCK_EX) | fcntl.LOCK_NB)
    except BlockingIOError:
        return False
    return True


# --- a machine's cgroups --------------------------------------------------------------------------
# Cgroups are given as paths, of version 1 or 2. A missing control file is not an error.


def number(path: str) -> int | None:
    """Return the number in a file, or None if the file is missing or contains ``max``."""
    found = (read(path) or b"").strip()
    return int(found) if found.isdigit() else None


def first_number(cgroup: str, *names: str) -> int | None:
    """Return the number in the first of these files that contains one."""
    return next((value for name in names if (value := number(f"{cgroup}/{name}")) is not None), None)


def fields(path: str) -> dict[str, int]:
    """Parse a file of ``name number`` lines."""
    lines = (line.split() for line in (read(path) or b"").decode().splitlines())
    return {line[0]: int(line[1]) for line in lines if len(line) == 2 and line[1].isdigit()}  # noqa: PLR2004 (a pair)


def members(cgroups: list[str]) -> set[int]:
    """Return the PIDs of all processes in the cgroups."""
    return {int(pid) for cgroup in cgroups for pid in (read(f"{cgroup}/cgroup.procs") or b"").split()}


def counters(cgroups: list[str]) -> Values:
    """Return a machine's totals from its cgroups. Values that no cgroup counts are left out."""
    found: Values = {}
    for cgroup in cgroups:
        oom = fields(f"{cgroup}/memory.oom_control") | fields(f"{cgroup}/memory.events")
        values = {
            "cpu_seconds": cpu_seconds(cgroup),
            "memory_peak_bytes": first_number(cgroup, "memory.max_usage_in_bytes", "memory.peak"),
            "memory_limit_bytes": first_number(cgroup, "memory.limit_in_bytes", "memory.max"),
            "oom_kills": oom.get("oom_kill"),
        }
        found |= {key: value for key, value in values.items() if value is not None}
    return found


def cpu_seconds(cgroup: str) -> float | None:
    """Return the CPU time of all processes that ever ran in a cgroup, or None if it does not count that."""
    nanoseconds = number(f"{cgroup}/cpuacct.usage")
    if nanoseconds is not None:
        return nanoseconds / 1e9
    microseconds = fields(f"{cgroup}/cpu.stat").get("usage_usec")
    return None if microseconds is None else microseconds / 1e6


def memory_bytes(cgroup: str) -> int | None:
    """Return a cgroup's current memory usage, without cached file pages that the kernel can drop."""
    now = first_number(cgroup, "memory.usage_in_bytes", "memory.current")
    if now is None:
        return None
    stat = fields(f"{cgroup}/memory.stat")
    return max(0, now - stat.get("total_inactive_file", stat.get("inactive_file", 0)))


# --- ending a whole tree of processes -------------------------------------------------------------
# Processes are stopped before they are killed, because a stopped process cannot fork. SIGSTOP is sent until
# no new process appears, which halts even a fork bomb, and then SIGKILL ends them all. If there is a cgroup,
# the kernel can do both in one step.

PAUSE_SECONDS = 0.002
PAUSE_SECONDS_MAX = 0.5


def end(root: int, cgroups: list[str], reap: Callable[[], bool]) -> None:
    """Kill all descendants of `root`, a subreaper, and all processes in `cgroups`, and wait for their end.

    `reap` collects ended children and returns False if no child is left. A subreaper without children has no
    descendants either, so then there is nothing to search for.
    """
    if reap() or members(cgroups):
        end_all(lambda: descendants(root, table()), cgroups, reap)


def end_all(
    find: Callable[[], list[Process]],
    cgroups: list[str],
    reap: Callable[[], bool] = lambda: False,
    seconds: float = math.inf,
) -> set[int]:
    """Kill all processes that `find` returns and all in `cgroups`, and repeat until none is left.

    Returns the PIDs that are still there after `seconds`. Such processes hang in the kernel.
    """
    pause = PAUSE_SECONDS
    ends = time.monotonic() + seconds
    while True:
        _kill_members(cgroups)
        alive = _stop_all(find)
        for process in alive:
            send(process, signal.SIGKILL)
        left = {process.pid for process in alive} | members(cgroups)
        if (not reap() and not left) or time.monotonic() >= ends:
            return left
        time.sleep(pause)
        pause = min(2 * pause, PAUSE_SECONDS_MAX)


def _kill_members(cgroups: list[str]) -> None:
    """Kill all processes in the cgroups: with `cgroup.kill` if there is one, else freeze them first."""
    if not members(cgroups):
        return
    killed = [put(f"{cgroup}/cgroup.kill", "1") for cgroup in cgroups]
    if any(killed):
        return
    for cgroup in cgroups:
        put(f"{cgroup}/freezer.state", "FROZEN")
    for pid in members(cgroups):
        with contextlib.suppress(OSError):
            os.kill(pid, signal.SIGKILL)
    for cgroup in cgroups:
        put(f"{cgroup}/freezer.state", "THAWED")


def _stop_all(find: Callable[[], list[Process]]) -> list[Process]:
    """Stop all processes that `find` returns, including those created meanwhile, and return them."""
    stopped: dict[tuple[int, int], Process] = {}
    while new := [
        process for process in find() if process.alive and (process.pid, process.start) not in stopped
    ]:
        for process in new:
            send(process, signal.SIGSTOP)
            stopped[process.pid, process.start] = process
    return list(stopped.values())
