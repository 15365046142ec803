"""Gives a worker the one signal that asks it to leave. Supervisors and the Docker driver both use this.

A second signal, or one to the whole process group, makes most workers drop their job. So the signal goes to
one process, which is found by walking down from the machine's first:

- Launchers such as `npm` and `tini` are passed over, because they may hand the signal to a shell.
- A shell with a trap is the worker. One without would die and take the machine with it, or not notice at all
  as process 1. It is paused, so that it starts nothing new, and ends after its children.
- The worker gets the signal once it has a handler. One that sets none gets it after `BOOT_SECONDS`, or at
  the time in `HANDLER_DUE`. What the signal will do to it is noted for `handlers`.
- For some libraries, `safe_moment` holds the signal back further.
- Only a worker that is named in `SIGNED_OFF` gets a second signal.

Supervisors import this file, so it imports nothing large. Servers of a cloud run it with their own Python,
from 3.9 on. Sources: proc(5), pid_namespaces(7), signal(7).
"""

from __future__ import annotations

import os
import re
import signal
import time

from vacnet.drivers.process import processes
from vacnet.drivers.process.processes import Process

TYPE_CHECKING = False

if TYPE_CHECKING:
    from collections.abc import Callable

POLL_SECONDS = 0.1
"""How often to call `Leaving.advance`."""
BOOT_SECONDS = 10.0
"""How long a process may take to set its handler."""
AWAKE_SECONDS = 0.2
"""How long a signal waits for its worker to sleep."""
CLEAN_UP_SECONDS = 2.0
"""How long a script runs on after its worker has left. If it is still there then, it is probably a loop."""
HANDLER_DUE = "handler_due"
"""A file that `machines.steps` may put into a machine's directory, with seconds of CLOCK_BOOTTIME."""
SIGNED_OFF = "signed_off"
"""A file there with the PID of a worker that has told its broker that it has ended, but is still running."""
HANDLED, FATAL, PERHAPS_FATAL, DROPPED = NOTES = ("handled", "fatal", "perhaps fatal", "dropped")
"""Notes on what the signal does to a worker. They are stored, each with its Unix time."""

IGNORED_BY_DEFAULT = frozenset({signal.SIGCHLD, signal.SIGCONT, signal.SIGURG, signal.SIGWINCH})
WAITERS = frozenset({"inotifywait", "redis-cli", "sleep", "tail", "valkey-cli"})
"""Programs that scripts run to wait."""
SHELLS = frozenset({"sh", "ash", "bash", "dash", "ksh", "mksh", "zsh"})
LAUNCHERS = frozenset(
    {"appinit", "bwrap", "catatonit", "docker-init", "dumb-init", "podman-init", "sinit", "tini"}
    | {"tini-static", "flock", "npm", "npx", "pnpm", "runuser", "su", "sudo", "time", "timeout", "uv", "yarn"}
)


class Candidate:
    """A process, and what it would do with a signal."""

    def __init__(self, process: Process, number: int) -> None:
        self.process = process
        self.name = _program_name(process.pid)
        lines = processes.text(f"/proc/{process.pid}/status").splitlines()
        status = {name: value for name, _, value in (line.partition(":") for line in lines)}
        caught, ignored, blocked = (int(status.get(f"Sig{of}", "0"), 16) << 1 for of in ("Cgt", "Ign", "Blk"))
        self.catches = bool(caught >> number & 1)
        self.ignores = bool(ignored >> number & 1)
        self.blocks = bool(blocked >> number & 1)
        self.catches_alarm = bool(caught >> signal.SIGALRM & 1)
        self.pending = int(status.get("ShdPnd", "0"), 16) << 1
        """Has bit N set while signal N waits for it."""
        self.state = status.get("State", "").strip()[:1]
        """Read together with the signals, unlike that of `process`."""
        self.is_paused = self.state == "T"
        self.sleeps = int(status.get("voluntary_ctxt_switches", "0"))
        """How often its main thread has gone to sleep."""
        self.inner_pid = int(status.get("NSpid", "0").split()[-1])
        """Its PID in its own name space."""
        self.is_shell = self.name in SHELLS
        # Shells catch SIGINT by themselves, and with a trap for EXIT, bash catches all that would end it.
        self.has_trap = self.catches and number != signal.SIGINT and not caught >> signal.SIGXCPU & 1
        self.key = f"{process.pid}:{process.start}:{'shell' if self.is_shell else 'program'}"
        """The program that a shell becomes by `exec` knows nothing of the shell's signal."""

    @property
    def has_booted(self) -> bool:
        return now() - self.process.start / processes.TICKS_PER_SECOND >= BOOT_SECONDS

    @property
    def drops_signal(self) -> bool:
        """Whether the kernel discards the signal, unless the process is in sigwait(3), which is not shown."""
        return self.inner_pid == 1 and not self.catches


class Leaving:
    """The request that one machine leaves."""

    def __init__(
        self, number: int, send: Callable[[Candidate, int], None], done: dict[str, float], home: str = ""
    ) -> None:
        """`done` has what was done to which process, and when. An entry is made before `send` is called.

        `home` is the machine's directory, if that is on this host.
        """
        self._home = home
        self._number = number
        self._send = send
        self._done = done

    @property
    def notes(self) -> dict[str, float]:
        return {note: self._done[note] for note in NOTES if note in self._done}

    def advance(self, first: Process) -> None:
        """Do what is due now, given the machine's first process. Call this until the machine has ended."""
        one: Candidate | None = Candidate(first, self._number)
        may_trap = None
        while one and one.name and one.key not in self._done:
            if one.is_shell and not one.has_trap:
                may_trap = one if one.catches else may_trap
                one = self._pass_shell(one)
                continue
            self._resume(one)  # it may have been a plain shell when we paused it
            if one.name not in LAUNCHERS:
                self._ask(one, may_trap)
                return
            one = next(iter(self._children(one)), None)
        if one and one.key in self._done:
            self._follow(one)

    def _signal(self, main: Candidate) -> None:
        """Send the signal to a worker that has a handler."""
        _wait_for_sleep(main.process)
        self._send_once(main, main.key, self._number)

    def _follow(self, main: Candidate) -> None:
        """Do what is due after the signal."""
        if self._home and main.inner_pid == processes.number(f"{self._home}/{SIGNED_OFF}"):
            self._send_once(main, f"{main.key}:again", self._number)

    def _children(self, parent: Candidate) -> list[Candidate]:
        return [Candidate(child, self._number) for child in children(parent.process)]

    def _ask(self, worker: Candidate, may_trap: Candidate | None) -> None:
        """Signal a worker if it is ready. `may_trap` is a shell above it that could have a trap."""
        # Node.js begins with a handler that only raises the signal again, which process 1 never gets.
        is_unsure = worker.name == "node" and worker.inner_pid == 1
        if worker.catches and (worker.has_booted or not is_unsure):
            self._note(PERHAPS_FATAL if worker.is_shell and self._wraps_no_handler(worker) else HANDLED)
            self._signal(worker)
        elif not worker.has_booted or worker.ignores:
            return
        elif may_trap:
            self._note(PERHAPS_FATAL if self._wraps_no_handler(may_trap) else HANDLED)
            self._end_shell(may_trap)
        elif (effect := self._effect_without_handler(worker)) == HANDLED or not self._may_be_starting():
            self._note(effect)
            # A blocked signal waits for the handler that is yet to be set, so it must not be sent again.
            is_lost = worker.drops_signal and not worker.blocks
            self._send_once(worker, f"{worker.key}:dropped" if is_lost else worker.key, self._number)

    def _may_be_starting(self) -> bool:
        due = processes.number(f"{self._home}/{HANDLER_DUE}") if self._home and not self.notes else None
        return due is not None and now() < due

    def _effect_without_handler(self, one: Candidate) -> str:
        """A process may block the signal and fetch it. In sigwait(3), only its wait channel shows that."""
        channel = processes.text(f"/proc/{one.process.pid}/wchan")
        if one.blocks or "sigtimedwait" in channel:
            return HANDLED
        if one.drops_signal or self._number in IGNORED_BY_DEFAULT:
            return DROPPED
        is_hidden = one.process.state == "S" and channel in {"", "0"}
        return PERHAPS_FATAL if is_hidden else FATAL

    def _wraps_no_handler(self, shell: Candidate) -> bool:
        """Whether a script only wraps a worker, which a forwarded signal would kill."""
        below = self._children(shell)
        if any(one.catches or one.ignores or self._effect_without_handler(one) == HANDLED for one in below):
            return False
        programs = (one.process for one in below if one.name not in WAITERS | SHELLS)
        started_by = shell.process.start + BOOT_SECONDS * processes.TICKS_PER_SECOND
        # A later program is one of the script's own jobs, and one that reads a pipe copies its log.
        return any(one.start <= started_by and not _reads_pipe(one) for one in programs)

    def _note(self, effect: str) -> None:
        self._done.setdefault(effect, time.time())

    def _pass_shell(self, shell: Candidate) -> Candidate | None:
        """Pause a shell and return the child to ask next. End the shell if it has none left."""
        resumed = f"{shell.key}:resumed"
        if now() < self._done.get(resumed, 0.0) + CLEAN_UP_SECONDS:
            self._resume(shell)
            return None
        below = self._children(shell)
        if shell.ignores:  # it does not want to be interrupted
            self._resume(shell)
        elif not shell.is_paused:
            self._send(shell, signal.SIGSTOP)
        elif not below and self._done and resumed not in self._done:
            self._send_once(shell, resumed, signal.SIGCONT)
        elif not below:
            self._end_shell(shell)

        def rank(one: Candidate) -> tuple[bool, ...]:
            """Daemons, and programs that take the worker's output, have to outlive it."""
            is_daemon = one.process.session != shell.process.session
            return one.key in self._done, not is_daemon, not _reads_pipe(one.process)

        return max(reversed(below), key=rank, default=None)

    def _end_shell(self, shell: Candidate) -> None:
        # Nothing else ends a process 1 without a handler, and this one has no child, so no job either.
        self._send_once(shell, shell.key, signal.SIGKILL if shell.drops_signal else self._number)
        self._send(shell, signal.SIGCONT)

    def _resume(self, one: Candidate) -> None:
        if one.is_paused:
            self._send(one, signal.SIGCONT)

    def _send_once(self, one: Candidate, key: str, number: int) -> None:
        if key not in self._done:
            self._done[key] = now()
            self._send(one, number)


def signal_number(name: str) -> int:
    """Convert a signal as images name it: `SIGINT`, `int`, `2` or `SIGRTMIN+3`. The default is SIGTERM."""
    found = re.fullmatch(r"(?:SIG)?([A-Z]+[12]?)?([+-]?[0-9]{1,2})?", name.upper())
    number = signal.Signals.__members__.get(f"SIG{found[1]}", 0) + int(found[2] or 0) if found else 0
    return number if 0 < number < signal.NSIG else int(signal.SIGTERM)


def children(parent: Process) -> list[Process]:
    """Return the living children of a process, the oldest first."""
    tasks = f"/proc/{parent.pid}/task"
    try:
        lists = [processes.read(f"{tasks}/{task}/children") for task in os.listdir(tasks)]  # noqa: PTH208 (pathlib is large)
    except OSError:
        return []
    if None in lists:  # a kernel without CONFIG_PROC_CHILDREN
        found = list(processes.table().values())
    else:
        pids = map(int, b" ".join(filter(None, lists)).split())
        found = list(filter(None, map(processes.find_process, pids)))
    living = (one for one in found if one.alive and one.parent == parent.pid)
    return sorted(living, key=lambda one: (one.start, one.pid))


def _wait_for_sleep(process: Process) -> None:
    """Between two jobs, RQ's handler raises an exception, which the code that it interrupts may swallow."""
    end = now() + AWAKE_SECONDS
    while now() < end and (found := processes.find_process(process.pid)) and found.state == "R":
        time.sleep(0.01)  # polls: the kernel does not announce that a process sleeps


def _program_name(pid: int) -> str:
    """Return the name of a process's program; empty while it is changing to another, or has ended."""
    words = processes.text(f"/proc/{pid}/cmdline").replace("\0", " ").split(maxsplit=2)
    first, second = (word.rpartition("/")[2] for word in [*words, "", ""][:2])
    script = second.partition(".")[0]
    return script if first == "busybox" or (first == "node" and script in LAUNCHERS) else first


def _reads_pipe(process: Process) -> bool:
    try:
        return os.readlink(f"/proc/{process.pid}/fd/0").startswith("pipe:")  # noqa: PTH115 (pathlib is large)
    except OSError:  # it belongs to another user
        return _program_name(process.pid) in {"cat", "logger", "tee"}


def now() -> float:
    return time.clock_gettime(time.CLOCK_BOOTTIME)
