"""Adds up the programs in one machine."""

from __future__ import annotations

from collections import deque
from collections.abc import Collection, Hashable, Mapping

from vacnet.agent.workers.news import Results, WorkerReport
from vacnet.brokers.workers.programs import Program, add_up

LAG_SECONDS = 10.0
"""A replica may show an event so much later than its master, or the other way round."""


class Tally:
    """Its counters never fall, also if programs exit or restart, or the broker loses its data."""

    def __init__(self, uuid: str, *, is_new: bool = True) -> None:
        """Unless the machine `is_new`, it has done jobs while nobody listened."""
        self._uuid = uuid
        self._programs: dict[str, Program] = {}
        self._are_gone = False
        self._done: int | None = None
        self._failed: int | None = None
        self._heard: Results | None = None
        """What events have shown."""
        self._heard_by_address: dict[Hashable, Results] = {}
        self._heard_lately: deque[tuple[float, Results]] = deque()
        """The values of `_heard` in the last `LAG_SECONDS`, with their times."""
        self._heard_long_ago = Results()
        """Its value before those."""
        self._done_lately: deque[tuple[float, int]] = deque()
        self._done_before = 0 if is_new else None
        """The jobs that had ended when the first event could be heard."""
        self._unheard = 0

    def update(self, programs: Collection[Program]) -> None:
        """Take all that the broker shows of the machine now."""
        self._are_gone = not programs
        # Several addresses may show the same program. The latest report comes last.
        newest = {
            one.key: one for one in sorted(programs, key=lambda one: (one.done or 0, not one.is_silent))
        }
        for one in newest.values():
            last = self._programs.get(one.key)
            self._done = _risen(self._done, one.done, last.done if last else None)
            self._failed = _risen(self._failed, one.failed, last.failed if last else None)
        self._programs = newest or self._programs

    def add_results(self, new: Mapping[Hashable, Results | None], now: float) -> None:
        """Take what each address has shown since the last call.

        A replica repeats its master's events, but not always in the same round. So each address has a sum of
        its own, and the highest counts. What an address has not shown after `LAG_SECONDS`, it never will, so
        its sum is raised by that: after a failover, it has to go on where the other has ended.
        """
        while self._heard_lately and self._heard_lately[0][0] < now - LAG_SECONDS:
            _, self._heard_long_ago = self._heard_lately.popleft()
        for address, results in new.items():
            if results:
                before = _highest(self._heard_by_address.get(address), self._heard_long_ago)
                self._heard_by_address[address] = add_up(before, results)
                self._heard = _highest(self._heard, self._heard_by_address[address])
                self._heard_lately.append((now, self._heard))
        if self._done is not None:
            self._done_lately.append((now, self._done))
            self._done_before = self._done if self._done_before is None else self._done_before
        while self._done_lately and self._done_lately[0][0] < now - LAG_SECONDS:
            self._note_unheard(self._done_lately.popleft()[1], self._heard)

    def _note_unheard(self, done: int, heard: Results | None) -> None:
        """Count the jobs whose event would have come by now."""
        judged = heard.succeeded + heard.failed if heard else 0
        self._unheard = max(self._unheard, done - (self._done_before or 0) - judged)

    @property
    def _unheard_jobs(self) -> int | None:
        return self._unheard if self._done is not None and self._failed is None else None

    def report(self, *, may_be_silent: bool) -> WorkerReport:
        heard = [one for one in self._programs.values() if not (one.is_silent or self._are_gone)]
        programs = heard or self._programs.values()
        return WorkerReport(
            uuid=self._uuid,
            running=sum(one.running for one in programs),
            done=self._done,
            failed=self._failed,
            results=self._results(),
            unheard=self._unheard_jobs,
            is_silent=may_be_silent and not heard,
            is_stale=not heard,
            is_paused=bool(programs) and all(one.is_paused for one in programs),
            programs=len(programs),
        )

    def _results(self) -> Results | None:
        if self._done is None or self._failed is None:
            return self._heard
        return Results(succeeded=self._done - self._failed, failed=self._failed)

    def last_report(self) -> WorkerReport:
        """Return the report of a machine that has ended, and its jobs with it.

        Celery reports nothing while it finishes its last tasks. RQ does, so what it still ran has failed.
        """
        running = self.report(may_be_silent=False).running
        done, failed = (None if count is None else count + running for count in (self._done, self._failed))
        self._note_unheard(done or 0, self._heard)
        return WorkerReport(
            uuid=self._uuid,
            running=0,
            done=done,
            failed=failed,
            results=self._heard,
            unheard=self._unheard_jobs,
        )


def _highest(one: Results | None, other: Results) -> Results:
    if one is None:
        return other
    return Results(
        max(one.succeeded, other.succeeded), max(one.failed, other.failed), max(one.retried, other.retried)
    )


def _risen(total: int | None, now: int | None, before: int | None) -> int | None:
    return total if now is None else (total or 0) + max(0, now - (before or 0))
