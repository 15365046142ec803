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
6. It runs the machine's own network and Docker engine (`services`), and ends the machine if one of them ends.

A new interpreter for each machine would cost 4 MiB and 15 ms. A fork of a prepared one costs 1.4 MiB, for the
pages that it changes, and 1 ms. A single supervisor for all machines would need less, but if it died, all
machines would die. The fork server has no state and exits with the factory, while supervisors keep running.
If it is killed, the factory starts another (`fork_client`). Supervisors load everything that is imported
here, so this file imports nothing large.
"""

from __future__ import annotations

import contextlib
import gc
import os
import resource
import select
import signal
import sys
import time

from vacnet.drivers.process import child, leaving, processes, system_calls
from vacnet.drivers.process.console_log import Console
from vacnet.drivers.process.safe_moment import TimedLeaving
from vacnet.drivers.process.stopping import GracefulStop, is_init

TYPE_CHECKING = False

if TYPE_CHECKING:
    from vacnet.drivers.process.plan import Plan, PrivatePlan
    from vacnet.drivers.process.services.running import Services

ASK = signal.SIGUSR1
KILL = signal.SIGUSR2
CANCEL = signal.SIGURG
"""Ignored by default, so it does no harm to the supervisors of an older version."""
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
    for number in child.IGNORED:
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
        self.services: Services | None = None
        self.service_failure = ""
        """How a service ended before the payload did."""

    def start(self) -> str:
        """Run the payload. Return an empty string, or why it cannot run.

        The payload's process prepares itself while we save its PID, and waits until that is on disk.
        """
        try:
            if user := self.plan["user"]:  # or the payload could not open /dev/stdout
                os.fchown(self.payload_output, user["uid"], user["gid"])
            go_read, go_write = os.pipe2(os.O_CLOEXEC)
            error_read, error_write = os.pipe2(os.O_CLOEXEC)
            own = os.getpid()
            private = self._take_private()
            if failure := self._prepare_services():
                return failure
            join = self.services.join if self.services else None
            self.payload_pid = child.fork_into(self.plan["cgroups"])
            if self.payload_pid == 0:
                os.close(go_write)
                child.run_payload(self.plan, private, self.payload_output, go_read, error_write, own, join)
            for handle in (go_read, error_write, self.payload_output):
                os.close(handle)
            processes.write(self.folder, processes.SUPERVISOR, self._identify())
        except OSError as error:
            where = self.plan["directory"]
            return f"could not start the machine's process or write to {where}: {error.strerror}"
        if self.services and (failure := self.services.start(private["environment"])):
            return failure
        with contextlib.suppress(BrokenPipeError):  # it has already failed, and the other pipe says why
            os.write(go_write, b"g")
        os.close(go_write)
        reason = os.read(error_read, child.ERROR_BYTES_MAX)  # a successful execve closes the pipe
        os.close(error_read)
        return reason.decode(errors="replace")

    def _prepare_services(self) -> str:
        if "services" not in self.plan:
            return ""
        from vacnet.drivers.process.services.running import Services  # late: most machines have none

        self.services = Services(self.plan)
        return self.services.prepare()

    def _take_private(self) -> PrivatePlan:
        private = processes.load(self.folder, processes.PRIVATE)
        if private is None:
            return {
                "arguments": self.plan["arguments"],
                "environment": self.plan["environment"],
                "directory": "",
            }
        os.open(processes.PRIVATE, os.O_RDONLY, dir_fd=self.folder)  # stays open for `checks.given_variables`
        os.unlink(processes.PRIVATE, dir_fd=self.folder)
        return private  # type: ignore[return-value]  # our own file

    def _identify(self) -> processes.Values:
        own = processes.find_process(os.getpid())
        payload = processes.find_process(self.payload_pid)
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
        logs = {log.source: log for log in (self.console, *(self.services.logs if self.services else ()))}
        for handle in (*logs, self.wake):
            self.poll.register(handle, select.POLLIN)
        check_at = time.monotonic() + FOLDER_CHECK_SECONDS
        advance_at = 0.0
        while self.status is None or (self.stop and self.stop.is_waiting):
            seconds = leaving.POLL_SECONDS if self.leaving else FOLDER_CHECK_SECONDS
            ready = [handle for handle, _ in self.poll.poll(seconds * 1000)]
            self._copy([logs[handle] for handle in ready if handle in logs])
            if self.wake in ready:
                self._handle_signals(os.read(self.wake, 4096))
            if self.stop and not (ready and logs.keys() >= set(ready)):
                self.stop.advance()
            if self.leaving and time.monotonic() >= advance_at:
                advance_at = time.monotonic() + leaving.POLL_SECONDS
                if first := self._find_first():
                    self.leaving.advance(first)
            if time.monotonic() >= check_at:
                check_at = time.monotonic() + FOLDER_CHECK_SECONDS
                if processes.load(self.folder, processes.PLAN) is None:
                    self.end_tree()

    def _copy(self, logs: list[Console]) -> None:
        for log in logs:
            if not log.copy():
                self.poll.unregister(log.source)

    def _handle_signals(self, signals: bytes) -> None:
        self.reap()
        if self.services and self.status is None:
            self.service_failure = self.services.failure
        if KILL in signals or self.service_failure:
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
            request = TimedLeaving if self.plan.get("safe_moment") else leaving.Leaving
            self.leaving = self.leaving or request(
                number, lambda one, sent: processes.send(one.process, sent), {}, self.plan["directory"]
            )
            return
        if not self.stop and self.status is None and (started := processes.find_process(self.payload_pid)):
            sandboxed = self.plan["sandboxed"]
            forwards = self.plan.get("forwards", False)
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
            elif self.services:
                self.services.note_end(pid, status)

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
        if self.leaving:
            ended["signalled"] = self.leaving.notes
        if self.service_failure:
            ended["service_failure"] = self.service_failure
        while True:
            try:
                processes.write(self.folder, processes.ENDED, ended)
                return
            except OSError:
                if not os.fstat(self.folder).st_nlink:  # the folder was removed, so nobody will read it
                    return
            time.sleep(RECORD_RETRY_SECONDS)


# --- the fork server -------------------------------------------------------------------------------------

_PACKET_BYTES_MAX = 8192


def main() -> None:
    """Fork supervisors on request until the factory ends. `argv[1]` is the file descriptor of the socket."""
    factory = int(sys.argv[1])
    for handle in sys.argv[1:]:  # the others are the `streams` of a `PrivatePlan`
        os.set_inheritable(int(handle), False)  # noqa: FBT003 (os's own signature)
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
