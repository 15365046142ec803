"""How a supervisor starts a process of its machine, from the fork to execve(2).

Supervisors import this file, so it imports nothing large.
"""

from __future__ import annotations

import contextlib
import ctypes
import errno
import os
import resource
import signal
import time

from vacnet.drivers.process import processes, system_calls

TYPE_CHECKING = False

if TYPE_CHECKING:
    from collections.abc import Callable

    from vacnet.drivers.process.plan import Plan, PrivatePlan

    Join = Callable[[], None]
    """Moves the calling process into name spaces."""

IGNORED = (signal.SIGHUP, signal.SIGINT, signal.SIGTERM, signal.SIGQUIT, signal.SIGPIPE)
"""Signals that a supervisor ignores."""
RESET = tuple(
    number
    for number in signal.valid_signals()
    if number in IGNORED or signal.getsignal(number) == signal.SIG_IGN
)
"""Signals that a payload would inherit as ignored. They are found once, because each check takes time."""

# --- forking directly into cgroups ----------------------------------------------------------------
# Moving a process through `cgroup.procs` takes 5 ms on an idle host and 25 ms on a busy one, because the
# kernel waits for every processor (kernel/cgroup/cgroup.c, `cgroup_procs_write_start`). Two ways avoid this:
# clone3(2) creates the child in a version 2 cgroup, and a single-threaded process can move itself into a
# version 1 cgroup through `tasks`. If the kernel or a seccomp filter refuses clone3, we fork normally.

_CLONE3 = 435
"""The number of the system call, the same on every architecture."""
_CLONE_INTO_CGROUP = 0x200000000


class _Arguments(ctypes.Structure):
    """`struct clone_args` of linux/sched.h. The fields that we do not use are 0."""

    _fields_ = (
        ("flags", ctypes.c_uint64),
        ("between", ctypes.c_uint64 * 3),
        ("exit_signal", ctypes.c_uint64),
        ("between_too", ctypes.c_uint64 * 5),
        ("cgroup", ctypes.c_uint64),
    )


# PyDLL keeps the interpreter lock during the call, as os.fork does, so that the child holds it too.
_syscall = ctypes.PyDLL(None).syscall


def fork_into(cgroups: list[str]) -> int:
    """Fork a single-threaded process, like os.fork. The child still has to call `enter` for each cgroup."""
    for cgroup in cgroups:
        if not _is_v1(cgroup):
            handle = os.open(cgroup, os.O_RDONLY | os.O_DIRECTORY)
            arguments = _Arguments(flags=_CLONE_INTO_CGROUP, exit_signal=signal.SIGCHLD, cgroup=handle)
            pid = int(_syscall(_CLONE3, ctypes.byref(arguments), ctypes.sizeof(arguments)))
            os.close(handle)
            if pid >= 0:
                return pid
    return os.fork()


def enter(cgroup: str) -> None:
    """Move this single-threaded process into a cgroup, unless it is already there.

    Raises:
        OSError: the kernel refuses the move.
    """
    if _is_v1(cgroup):
        processes.write_control(f"{cgroup}/tasks", "0")
    elif os.getpid() not in processes.members([cgroup]):
        processes.write_control(f"{cgroup}/cgroup.procs", "0")


def _is_v1(cgroup: str) -> bool:
    return os.access(f"{cgroup}/tasks", os.F_OK)


# --- the payload's process, from the fork to execve(2) --------------------------------------------

OUT_OF_MEMORY_SCORE = 500
"""oom_score_adj of payloads: if the host runs out of memory, the kernel kills payloads before the factory."""
BUSY_SECONDS = 0.01
BUSY_TRIES = 100
"""How often to retry if another fork of the factory still has user_data open for writing (ETXTBSY)."""
ERROR_BYTES_MAX = 4096


def run_payload(
    plan: Plan, private: PrivatePlan, output: int, go: int, errors: int, supervisor: int, join: Join | None
) -> None:
    """Prepare this process, wait for a byte from `go`, and become the payload. Errors go to `errors`."""
    try:
        # First what needs our privileges, then the user, then what a change of user resets.
        join_machine(plan, output)
        _attach(private)
        if join:
            join()
        become_user(plan)
        die_with(supervisor)
        os.chdir(plan["scratch"])
        if os.read(go, 1):
            _execute(private)
    except BaseException as error:  # noqa: BLE001 (this process must never return into the supervisor's code)
        reason = os.strerror(error.errno) if isinstance(error, OSError) and error.errno else str(error)
        secret = {private["arguments"][0], private["directory"]} - {plan["arguments"][0]}
        where = getattr(error, "filename", None)
        place = f" ({os.fsdecode(where)})" if where and where not in secret else ""
        text = f"cannot run {plan['arguments'][0]}: {reason}{place}"
        os.write(errors, text[:ERROR_BYTES_MAX].encode(errors="replace"))
    finally:
        os._exit(127)


def join_machine(plan: Plan, output: int) -> None:
    """Put this process under the machine's limits, in a session of its own that writes to `output`."""
    os.setsid()
    for number in RESET:  # execve keeps ignored signals ignored
        signal.signal(number, signal.SIG_DFL)
    for cgroup in plan["cgroups"]:
        enter(cgroup)
    processes.write_control(f"/proc/{os.getpid()}/oom_score_adj", str(OUT_OF_MEMORY_SCORE))
    _apply_limits(plan)
    os.dup2(os.open("/dev/null", os.O_RDONLY), 0)
    os.dup2(output, 1)
    os.dup2(output, 2)
    os.umask(0o022)


def _attach(private: PrivatePlan) -> None:
    for number, handle in enumerate(private.get("streams", ())):
        os.dup2(handle, number)
    if terminal := private.get("terminal"):  # the first one that the leader of a session opens controls it
        os.close(os.open(terminal, os.O_RDWR))


def become_user(plan: Plan) -> None:
    """Become the machine's user, for good."""
    if (user := plan["user"]) is not None:
        os.setgroups(user["groups"])
        os.setresgid(user["gid"], user["gid"], user["gid"])
        os.setresuid(user["uid"], user["uid"], user["uid"])
    system_calls.give_up_new_privileges()


def die_with(supervisor: int) -> None:
    """Make the kernel kill this process when its supervisor dies. A change of user undoes this."""
    system_calls.die_with_parent()
    if os.getppid() != supervisor:
        os._exit(127)  # the supervisor died before the call above


def _execute(plan: PrivatePlan) -> None:
    """Become the payload's program. Retry for a moment if the file is still open for writing."""
    os.chdir(plan["directory"] or ".")
    for _ in range(BUSY_TRIES):
        try:
            os.execve(plan["arguments"][0], plan["arguments"], plan["environment"])  # noqa: S606 (no shell is meant)
        except OSError as error:
            if error.errno != errno.ETXTBSY:
                raise
        time.sleep(BUSY_SECONDS)


def _apply_limits(plan: Plan) -> None:
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
    size = plan["disk_bytes"]
    if size:
        _, hard = resource.getrlimit(resource.RLIMIT_FSIZE)
        size = size if hard == resource.RLIM_INFINITY else min(size, hard)
        resource.setrlimit(resource.RLIMIT_FSIZE, (size, size))
    os.nice(plan["niceness"])
    if cpus := plan.get("cpus"):
        with contextlib.suppress(OSError):  # all of them have gone offline since they were chosen
            os.sched_setaffinity(0, cpus)
