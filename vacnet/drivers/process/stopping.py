"""Asks the processes of a machine to end, and keeps the machine alive while they do. Part of the supervisor.

A shell script that runs a worker dies of SIGTERM at once, while the worker may need its whole grace period.
So after a stop was asked, the end of the payload is no longer the end of the machine:

1. The payload's process group gets the signal. In Apptainer only the payload does, as in Docker.
2. When all that got it have ended, the topmost of the remaining processes get it in the same way, those of
   the payload's group first. So a daemon serves the worker to its end, and then does not hold up the machine.

bwrap, and the init process of Apptainer, end a sandbox as soon as the payload exits. So they are paused with
SIGSTOP until nothing is left inside.

Sources: pid_namespaces(7); proc(5).
"""

from __future__ import annotations

import contextlib
import os
import select
import signal
import time

from vacnet.drivers.process import leaving, processes
from vacnet.drivers.process.processes import Process

_WCHAN, _EXIT_CODE = 32, 49
"""Fields of `/proc/PID/stat`, counted from the state."""
PAUSE_POLLS = 1000
PAUSE_POLL_SECONDS = 0.002


class GracefulStop:
    """The stop of one machine, from the request until no process is left to wait for."""

    def __init__(
        self, started: Process, poll: select.poll, number: int, *, sandboxed: bool, is_apptainer: bool
    ) -> None:
        """Prepare the stop. `started` is the supervisor's child; `poll` will wake up when a process ends."""
        self._poll = poll
        self._number = number
        self._whole_groups = not is_apptainer
        self._root = os.getpid()
        self._payload = started
        self._paused: Process | None = None
        if sandboxed and not is_apptainer:
            _await_payload(started)
        below = processes.descendants(started.pid, processes.table()) if sandboxed or is_apptainer else []
        init = next(filter(is_init, below), None)
        if inside := [one for one in below if init and one.parent == init.pid and one.alive]:
            self._root = inside[0].parent
            self._payload = min(inside, key=lambda one: (one.start, one.pid))
            self._paused = init if is_apptainer else started
        self._signalled = [self._payload]
        self._awaited: list[Process] = []
        self._handle: int | None = None
        self._cancelled = False
        self.payload_status: int | None = None
        """The payload's wait status, if it ended while its parent was paused. Apptainer then reports the
        SIGCONT instead, now and then."""

    @property
    def is_waiting(self) -> bool:
        """Whether a process that was asked to end is still running, as far as `advance` has seen."""
        return self._handle is not None

    def ask(self) -> None:
        """Send the signal; a repeated request goes to the same processes."""
        self._cancelled = False
        if self._paused:
            _pause(self._paused)
        self._signal(self._signalled, self._find_living())

    def cancel(self) -> None:
        """Let the machine end with its payload again or, if that has ended, with those that were asked."""
        self._cancelled = True
        if (payload := self._find_payload()) and payload.alive:
            self._awaited.clear()

    def advance(self) -> None:
        """Wait for another process, ask the remaining ones, or let the machine end."""
        if self._handle is not None:
            self._poll.unregister(self._handle)
            os.close(self._handle)
            self._handle = None
        while self._awaited or self._ask_remaining():
            self._handle = processes.open_process(self._awaited[-1].pid, self._awaited[-1].start)
            if self._handle is not None:
                self._poll.register(self._handle, select.POLLIN)
                return
            self._awaited.pop()
        if self._paused:
            payload = self._find_payload()
            if payload and payload.parent == self._paused.pid:
                self.payload_status = _wait_status(payload)
            processes.send(self._paused, signal.SIGCONT)

    def _find_payload(self) -> Process | None:
        found = processes.find_process(self._payload.pid)
        return found if found and found.start == self._payload.start else None

    def _ask_remaining(self) -> bool:
        if self._cancelled:
            return False
        living = self._find_living()
        pids = {one.pid for one in living}
        topmost = [one for one in living if one.parent not in pids]
        self._signal([one for one in topmost if one.group == self._payload.group] or topmost, living)
        return bool(self._awaited)

    def _find_living(self) -> list[Process]:
        return [one for one in processes.descendants(self._root, processes.table()) if one.alive]

    def _signal(self, chosen: list[Process], living: list[Process]) -> None:
        self._signalled = chosen
        self._awaited = list(chosen)
        if self._whole_groups:
            groups = {one.group for one in chosen}
            self._awaited = [one for one in living if one.group in groups]
            for group in groups:
                with contextlib.suppress(ProcessLookupError, PermissionError):
                    os.killpg(group, self._number)
        else:
            for one in chosen:
                processes.send(one, self._number)


def is_init(process: Process) -> bool:
    """Return True if a process has PID 1 in its own name space."""
    lines = processes.text(f"/proc/{process.pid}/status").splitlines()
    return any(line.startswith("NSpid:") and line.endswith("\t1") for line in lines)


def _await_payload(bwrap: Process) -> None:
    """Wait until a sandbox that is still being set up has its payload, which would miss the signal."""
    for _ in range(PAUSE_POLLS):
        inits = leaving.children(bwrap)
        found = processes.find_process(bwrap.pid)
        if found is None or not found.alive or any(map(leaving.children, inits)):
            return
        time.sleep(PAUSE_POLL_SECONDS)


def _wait_status(process: Process) -> int | None:
    """Return how a zombie ended; None if it is none, or if the kernel shows us only zeros."""
    fields = processes.text(f"/proc/{process.pid}/stat").rpartition(")")[2].split()
    is_shown = not process.alive and len(fields) > _EXIT_CODE and fields[_WCHAN] != "0"
    return int(fields[_EXIT_CODE]) if is_shown else None


def _pause(process: Process) -> None:
    """Stop a process and wait for that: until one of its threads takes the signal, the others run on."""
    processes.send(process, signal.SIGSTOP)
    for _ in range(PAUSE_POLLS):
        found = processes.find_process(process.pid)
        if found is None or found.state in "TtZX":
            return
        time.sleep(PAUSE_POLL_SECONDS)
