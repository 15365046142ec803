"""Holds the stop signal back until it cannot cost a job, for a library that `needs_safe_moment`.

From asking Redis for a job until beginning it, RQ counts as idle, so the signal makes it drop that job.
/proc shows two moments that lie outside that time:

- While it runs a job, it catches SIGALRM, for the job's timeout. It is paused until the signal has arrived,
  so that the job cannot end in between, unless its parent would notice that.
- If it has slept for `IDLE_SECONDS` without waking, its queues are empty. A race remains: Redis may hand it a
  job during the one round trip in which it hangs up.

The rules for `leaving` on imports and on Python 3.9 hold here too. Sources: proc(5); RQ 1.10 to 3.1.
"""

from __future__ import annotations

import signal
import time

from vacnet.drivers.process import leaving, processes
from vacnet.drivers.process.leaving import Candidate, now

TYPE_CHECKING = False

if TYPE_CHECKING:
    from collections.abc import Callable

IDLE_SECONDS = 1.0
"""Much longer than any answer of a sound broker takes."""
PATIENCE_SECONDS = 10.0
"""After this time, a worker that has shown neither moment gets the signal anyway."""
WATCH_SECONDS = 0.2
"""How long one round looks for a short job, or waits for a signal to arrive."""
ARRIVAL_SECONDS = 2.0
"""How long a signal may take that a script, a pool or an engine passes on."""
LOOK_SECONDS = 0.002
STOP_WITH_CHILD = frozenset({"runuser", "su", "sudo"})


class Watch:
    """What earlier rounds have seen of a machine."""

    def __init__(self) -> None:
        self.has_woken = False
        self._first_seen: dict[str, float] = {}
        self._sleeps: dict[str, tuple[int, float]] = {}
        """How often each worker has gone to sleep, and when that number was first seen."""

    def is_idle(self, worker: Candidate) -> bool:
        sleeps, since = self._sleeps.setdefault(worker.key, (worker.sleeps, now()))
        if sleeps != worker.sleeps or worker.state != "S":
            self._sleeps[worker.key] = worker.sleeps, now()
            self.has_woken = True
            return False
        return now() >= since + IDLE_SECONDS

    def is_overdue(self, worker: Candidate) -> bool:
        """Its waits for a processor do not count, or an overloaded host would lose jobs."""
        waited_ns = processes.text(f"/proc/{worker.process.pid}/schedstat").split()[1:2]
        own_time = now() - sum(map(int, waited_ns)) / 1e9
        return own_time >= self._first_seen.setdefault(worker.key, own_time) + PATIENCE_SECONDS


class TimedLeaving(leaving.Leaving):
    """The request that one machine leaves, at a moment that is safe for all its workers."""

    def __init__(
        self,
        number: int,
        send: Callable[[Candidate, int], None],
        done: dict[str, float],
        home: str = "",
        watch: Watch | None = None,
    ) -> None:
        super().__init__(number, send, done, home)
        self._watch = watch or Watch()

    def _signal(self, main: Candidate) -> None:
        end = now() + WATCH_SECONDS
        # A list, so that each busy worker of a pool is paused, and waits for the others.
        while [one for one in self._workers(main) if not (self._is_safe(one) or self._watch.is_overdue(one))]:
            if not self._watch.has_woken or now() >= end:
                return
            time.sleep(LOOK_SECONDS)  # polls: the kernel does not announce a new handler
        self._send_once(main, main.key, self._number)
        self._follow(main)

    def _follow(self, main: Candidate) -> None:
        """Let the paused workers go on once they have the signal. A pool passes it on as SIGINT."""
        super()._follow(main)
        is_overdue = now() >= self._done[main.key] + ARRIVAL_SECONDS
        end = now() + WATCH_SECONDS
        stop_signals = 1 << self._number | 1 << signal.SIGINT | 1 << signal.SIGTERM
        for one in self._workers(main):
            if one.is_paused and (is_overdue or self._await(one, lambda it: it.pending & stop_signals, end)):
                self._resume(one)

    def _workers(self, main: Candidate) -> list[Candidate]:
        """Return the processes that take jobs, as they are now. `main` may be a script or a pool."""
        current = self._look(main)
        if current is None:
            return []
        return self._with_threads(current) or ([] if current.is_shell else [current])

    def _with_threads(self, one: Candidate) -> list[Candidate]:
        """A worker has a second thread, which listens for commands. A pool may have one too, for tracing."""
        has_threads = one.catches and one.process.threads > 1 and one.name not in leaving.LAUNCHERS
        children = (child for child in self._children(one) if child.process.is_fork or not has_threads)
        below = [worker for child in children for worker in self._with_threads(child)]
        return [one, *below] if has_threads else below

    def _would_parent_notice(self, worker: Candidate) -> bool:
        """Return whether a pause would stop its launcher too, or end the `wait` of a script with `set -m`."""
        if (found := processes.find_process(worker.process.parent)) is None:
            return False
        parent = Candidate(found, self._number)
        return parent.name in STOP_WITH_CHILD or (parent.is_shell and found.group != worker.process.group)

    def _is_safe(self, worker: Candidate) -> bool:
        if worker.catches_alarm and not worker.is_paused:
            if self._would_parent_notice(worker):
                return True
            self._send(worker, signal.SIGSTOP)
            worker = self._await(worker, lambda it: it.is_paused, now() + ARRIVAL_SECONDS) or worker
        if worker.is_paused and worker.catches_alarm:
            return True
        if worker.is_paused:  # too late for this job
            self._resume(worker)
            self._await(worker, lambda it: not it.is_paused, now() + ARRIVAL_SECONDS)
        return self._watch.is_idle(worker) and self._has_no_scheduler(worker)

    def _has_no_scheduler(self, worker: Candidate) -> bool:
        """Ask its scheduler to end. Before 3.0, RQ waits a second for that, and only then hangs up."""
        schedulers = [
            one
            for one in self._children(worker)
            if one.process.is_fork and one.process.group == worker.process.group
            if one.catches and not one.catches_alarm and one.process.threads == 1 < worker.process.threads
        ]
        for one in schedulers:
            self._send_once(one, one.key, self._number)
        return not schedulers

    def _await(self, one: Candidate, holds: Callable[[Candidate], object], end: float) -> Candidate | None:
        """Return the process as it is once a condition holds; None if it ends or the time is up."""
        while (current := self._look(one)) and not holds(current):
            if now() >= end:
                return None
            time.sleep(LOOK_SECONDS)  # polls: only a parent is told of such changes
        return current

    def _look(self, one: Candidate) -> Candidate | None:
        found = processes.find_process(one.process.pid)
        is_same = found and found.alive and found.start == one.process.start
        return Candidate(found, self._number) if found and is_same else None
