"""The supervisor, a small process that runs one payload and outlives the factory, and its fork server.

Only the parent of a process gets its exit code, and somebody has to read the payload's output all the time.
The factory cannot do this, because it may be killed at any moment. So each machine has a supervisor:

1. It locks the engine folder and then reads the plan. If it cannot do both, it exits. So a machine never has
   two supervisors, and a start that was given up does not run later.
2. `keeper.json` is on disk before the payload runs, and `ended.json` before the supervisor exits.
3. It is a subreaper (prctl(2), PR_SET_CHILD_SUBREAPER), so it becomes the parent of every process that the
   payload leaves behind. It therefore knows all processes of the machine, and ends them with it.
4. It ignores SIGHUP, SIGINT and SIGTERM. SIGUSR1 makes it ask the machine to end (`stopping` or `leaving`),
   SIGURG takes that back, and SIGUSR2 makes it kill all processes of the machine.
5. If its folder or plan is removed, nobody can manage the machine any more, so it ends the machine.

A new interpreter for each machine would cost 4 MiB and 15 ms. A fork of a prepared one costs 1.4 MiB, for the
pages that it changes, and 1 ms. A single supervisor for all machines would need less, but if it died, all
machines would die. The fork server has no state and exits with the factory, while supervisors keep running.
If it is killed, the factory starts another (`fork_client`). Supervisors load everything that is imported
here, so this file imports nothing large.
"""

from __future__ import annotations

import contextlib
import ctypes
import errno
import gc
import os
import resource
import select
import signal
import sys
import time

from vacnet.drivers.process import leaving, processes, system_calls
from vacnet.drivers.process.console_log import Console
from vacnet.drivers.process.stopping import GracefulStop, is_init

TYPE_CHECKING = False

if TYPE_CHECKING:
    from vacnet.drivers.process.plan import Plan, PrivatePlan

ASK = signal.SIGUSR1
KILL = signal.SIGUSR2
CANCEL = signal.SIGURG
"""Ignored by default, so it does no harm to the supervisors of an older version."""
IGNORED = (signal.SIGHUP, signal.SIGINT, signal.SIGTERM, signal.SIGQUIT, signal.SIGPIPE)
RESET = tuple(
    number
    for number in signal.valid_signals()
    if number in IGNORED or signal.getsignal(number) == signal.SIG_IGN
)
"""Signals that a payload would inherit as ignored. They are found once, because each check takes time."""
FOLDER_CHECK_SECONDS = 10.0
"""How often to check that the engine folder still exists."""
RECORD_RETRY_SECONDS = 1.0
"""How often to retry writing the exit code if the disk is full."""
LOCK_PAUSE_SECONDS = 0.001


def run(directory: str, factory: int) -> None:
    """Supervise the machine in `directory` until it has ended.

    The answer goes to `factory`, a packet socket: ``started``, ``held`` (the machine already has a
    supervisor), ``gone`` (the start was given up) or ``failed`` with the reason.
    """
    supervisor = _take_over(directory)
    if isinstance(supervisor, str):
        _send_answer(factory, directory, supervisor)
        return
    failure = supervisor.start()
    if failure:
        supervisor.end_tree()
        with contextlib.suppress(OSError):  # the answer contains the reason too
            processes.write(supervisor.folder, processes.ENDED, {"failed": failure})
        _send_answer(factory, directory, "failed " + failure)
        return
    _send_answer(factory, directory, "started")
    supervisor.watch()
    supervisor.end_tree()
    supervisor.record_end()


def _take_over(directory: str) -> Supervisor | str:
    """Become the supervisor of a machine, or return the answer for the factory if that is not possible."""
    try:
        folder = processes.open_folder(directory)
        # Readers of the folder hold the lock for less than a millisecond.
        while processes.lock(folder) is None:
            if processes.load(folder, processes.SUPERVISOR) is not None:
                return "held"
            time.sleep(LOCK_PAUSE_SECONDS)
        plan = processes.load(folder, processes.PLAN)
    except FileNotFoundError:
        return "gone"
    if plan is None or processes.load(folder, processes.SUPERVISOR) is not None:
        return "gone"
    os.setsid()
    log = os.open("keeper.log", os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o600, dir_fd=folder)
    os.dup2(log, 2)
    os.close(log)
    os.chdir("/")
    system_calls.become_subreaper()
    system_calls.set_name("vacnet-keeper")
    for number in IGNORED:
        signal.signal(number, signal.SIG_IGN)
    for number in (signal.SIGCHLD, ASK, KILL, CANCEL):
        signal.signal(number, lambda *_: None)
    return Supervisor(folder, plan)  # type: ignore[arg-type]  # our own file, written from a Plan


def _send_answer(factory: int, directory: str, answer: str) -> None:
    try:
        os.write(factory, f"{directory}\0{answer}".encode())
    except OSError:
        return  # the factory has ended; the next one reads our folder
    finally:
        os.close(factory)


class Supervisor:
    """Runs one payload and records how it ended."""

    def __init__(self, folder: int, plan: Plan) -> None:
        """Prepare to run the plan. `folder` is the engine folder, which has to be locked."""
        self.folder = folder
        self.plan = plan
        self.wake, wake_end = os.pipe2(os.O_NONBLOCK | os.O_CLOEXEC)
        signal.set_wakeup_fd(wake_end, warn_on_full_buffer=False)
        output, self.payload_output = os.pipe2(os.O_CLOEXEC)
        self.console = Console(output, plan["console"])
        self.payload_pid = 0
        self.status: int | None = None
        self.poll = select.poll()
        self.stop: GracefulStop | None = None
        self.leaving: leaving.Leaving | None = None

    def start(self) -> str:
        """Run the payload. Return an empty string, or why it cannot run.

        The payload's process prepares itself while we save its PID, and waits until that is on disk.
        """
        try:
            go_read, go_write = os.pipe2(os.O_CLOEXEC)
            error_read, error_write = os.pipe2(os.O_CLOEXEC)
            own, private = os.getpid(), self._take_private()
            self.payload_pid = fork_into(self.plan["cgroups"])
            if self.payload_pid == 0:
                os.close(go_write)
                _run_payload(self.plan, private, self.payload_output, go_read, error_write, own)
            for handle in (go_read, error_write, self.payload_output):
                os.close(handle)
            processes.write(self.folder, processes.SUPERVISOR, self._identify())
        except OSError as error:
            where = self.plan["directory"]
            return f"could not start the machine's process or write to {where}: {error.strerror}"
        with contextlib.suppress(BrokenPipeError):  # it has already failed, and the other pipe says why
            os.write(go_write, b"g")
        os.close(go_write)
        reason = os.read(error_read, _ERROR_BYTES_MAX)  # a successful execve closes the pipe
        os.close(error_read)
        return reason.decode(errors="replace")

    def _take_private(self) -> PrivatePlan:
        private = processes.load(self.folder, processes.PRIVATE)
        if private is None:
            return {
                "arguments": self.plan["arguments"],
                "environment": self.plan["environment"],
                "directory": "",
            }
        os.unlink(processes.PRIVATE, dir_fd=self.folder)
        return private  # type: ignore[return-value]  # our own file

    def _identify(self) -> processes.Values:
        own, payload = processes.find_process(os.getpid()), processes.find_process(self.payload_pid)
        return {
            "pid": os.getpid(),
            "start": own.start if own else 0,
            "boot_id": processes.boot_id(),
            "payload_pid": self.payload_pid,
            "payload_start": payload.start if payload else 0,
            "started_wall": time.time(),
        }

    def watch(self) -> None:
        """Copy the payload's output and handle signals until the machine has ended."""
        self.poll.register(self.console.source, select.POLLIN)
        self.poll.register(self.wake, select.POLLIN)
        check_at = time.monotonic() + FOLDER_CHECK_SECONDS
        advance_at = 0.0
        while self.status is None or (self.stop and self.stop.is_waiting):
            seconds = leaving.POLL_SECONDS if self.leaving else FOLDER_CHECK_SECONDS
            ready = [handle for handle, _ in self.poll.poll(seconds * 1000)]
            if self.console.source in ready and not self.console.copy():
                self.poll.unregister(self.console.source)
            if self.wake in ready:
                self._handle_signals(os.read(self.wake, 4096))
            if self.stop and ready != [self.console.source]:
                self.stop.advance()
            if self.leaving and time.monotonic() >= advance_at:
                advance_at = time.monotonic() + leaving.POLL_SECONDS
                if first := self._find_first():
                    self.leaving.advance(first)
            if time.monotonic() >= check_at:
                check_at = time.monotonic() + FOLDER_CHECK_SECONDS
                if processes.load(self.folder, processes.PLAN) is None:
                    self.end_tree()

    def _handle_signals(self, signals: bytes) -> None:
        self.reap()
        if KILL in signals:
            self.end_tree()
            return
        for number in signals:
            if number == ASK:
                self._ask()
            elif number == CANCEL and self.stop:
                self.stop.cancel()

    def _find_first(self) -> processes.Process | None:
        """Return the machine's first process; in Apptainer, that of the container, once there is one."""
        started = processes.find_process(self.payload_pid) if self.status is None else None
        if started is None or not self.plan.get("forwards"):
            return started
        init = next(filter(is_init, leaving.children(started)), None)
        return next(iter(leaving.children(init)), None) if init else None

    def _ask(self) -> None:
        number = self.plan.get("stop_signal", signal.SIGTERM)
        if self.plan.get("one_signal"):
            self.leaving = self.leaving or leaving.Leaving(
                number, lambda one, sent: processes.send(one.process, sent), {}
            )
            return
        if not self.stop and self.status is None and (started := processes.find_process(self.payload_pid)):
            sandboxed, forwards = self.plan["sandboxed"], self.plan.get("forwards", False)
            self.stop = GracefulStop(started, self.poll, number, sandboxed=sandboxed, is_apptainer=forwards)
        if self.stop:
            self.stop.ask()

    def reap(self) -> bool:
        """Collect the children that have ended. Return False if no child is left."""
        while True:
            try:
                pid, status = os.waitpid(-1, os.WNOHANG)
            except ChildProcessError:
                return False
            if pid == 0:
                return True
            if pid == self.payload_pid:
                self.status = status

    def end_tree(self) -> None:
        """Kill the payload and all processes that it started, and wait until they have ended."""
        processes.end(os.getpid(), self.plan["cgroups"], self.reap)

    def record_end(self) -> None:
        """Save how the payload ended. This is the supervisor's last step."""
        self.console.drain()
        seen = self.stop.payload_status if self.stop else None
        code = os.waitstatus_to_exitcode((self.status or 0) if seen is None else seen)
        used = resource.getrusage(resource.RUSAGE_CHILDREN)
        ended: processes.Values = {
            "exit_code": code if code >= 0 else processes.SIGNAL_BASE - code,
            "ended_wall": time.time(),
            "cpu_seconds": used.ru_utime + used.ru_stime,
            **processes.counters(self.plan["cgroups"]),
        }
        while True:
            try:
                processes.write(self.folder, processes.ENDED, ended)
                return
            except OSError:
                if not os.fstat(self.folder).st_nlink:  # the folder was removed, so nobody will read it
                    return
            time.sleep(RECORD_RETRY_SECONDS)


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
_ERROR_BYTES_MAX = 4096


def _run_payload(
    plan: Plan, private: PrivatePlan, output: int, go: int, errors: int, supervisor: int
) -> None:
    """Prepare this process, wait for a byte from `go`, and become the payload. Errors go to `errors`."""
    try:
        _set_up_process(plan, output, supervisor)
        if os.read(go, 1):
            _execute(private)
    except BaseException as error:  # noqa: BLE001 (this process must never return into the supervisor's code)
        reason = os.strerror(error.errno) if isinstance(error, OSError) and error.errno else str(error)
        secret = {private["arguments"][0], private["directory"]} - {plan["arguments"][0]}
        where = getattr(error, "filename", None)
        place = f" ({os.fsdecode(where)})" if where and where not in secret else ""
        text = f"cannot run {plan['arguments'][0]}: {reason}{place}"
        os.write(errors, text[:_ERROR_BYTES_MAX].encode(errors="replace"))
    finally:
        os._exit(127)


def _set_up_process(plan: Plan, output: int, supervisor: int) -> None:
    """Set up the process: what needs our privileges, then the user, then what a change of user resets."""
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
    if (user := plan["user"]) is not None:
        os.setgroups(user["groups"])
        os.setresgid(user["gid"], user["gid"], user["gid"])
        os.setresuid(user["uid"], user["uid"], user["uid"])
    system_calls.give_up_new_privileges()
    system_calls.die_with_parent()
    if os.getppid() != supervisor:
        os._exit(127)  # the supervisor died before the call above
    os.umask(0o022)
    os.chdir(plan["scratch"])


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


# --- the fork server -------------------------------------------------------------------------------------

_PACKET_BYTES_MAX = 8192


def main() -> None:
    """Fork supervisors on request until the factory ends. `argv[1]` is the file descriptor of the socket."""
    factory = int(sys.argv[1])
    os.set_inheritable(factory, False)  # noqa: FBT003 (os's own signature)
    system_calls.set_name("vacnet-template")
    signal.signal(signal.SIGCHLD, signal.SIG_IGN)
    gc.disable()
    gc.freeze()
    with contextlib.suppress(ConnectionResetError):  # the factory was killed with answers unread
        while request := os.read(factory, _PACKET_BYTES_MAX):
            _fork(request.decode(), factory)


def _fork(directory: str, factory: int) -> None:
    try:
        pid = os.fork()
    except OSError as error:
        remedy = "check the host's free memory and process limits (TasksMax, kernel.pid_max)"
        os.write(factory, f"{directory}\0failed cannot fork: {error.strerror}; {remedy}".encode())
        return
    if pid:
        return
    try:
        signal.signal(signal.SIGCHLD, signal.SIG_DFL)
        run(directory, factory)
    except BaseException:  # noqa: BLE001 (a supervisor must never continue as a second fork server)
        sys.excepthook(*sys.exc_info())
    finally:
        os._exit(0)
