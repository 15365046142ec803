"""Adds up the programs in one machine."""

from __future__ import annotations

from collections.abc import Collection, Iterable

from vacnet.agent.workers.news import Results, WorkerReport
from vacnet.brokers.workers.programs import Program, add_up


class Tally:
    """Its counters never fall, also if programs exit or restart, or the broker loses its data."""

    def __init__(self, uuid: str) -> None:
        self._uuid = uuid
        self._programs: dict[str, Program] = {}
        self._are_gone = False
        self._done: int | None = None
        self._failed: int | None = None
        self._heard: Results | None = None
        """What events have shown during this rollout."""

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

    def add_results(self, new: Iterable[Results | None]) -> None:
        """Take what each address has shown since the last call. A replica repeats its master's events."""
        if most := max(filter(None, new), key=lambda one: one.succeeded + one.failed, default=None):
            self._heard = add_up(self._heard, most)

    def forget_results(self) -> None:
        self._heard = None

    def report(self, *, may_be_silent: bool) -> WorkerReport:
        heard = [one for one in self._programs.values() if not (one.is_silent or self._are_gone)]
        programs = heard or self._programs.values()
        return WorkerReport(
            uuid=self._uuid,
            running=sum(one.running for one in programs),
            done=self._done,
            failed=self._failed,
            results=self._results(),
            is_silent=may_be_silent and not heard,
            is_paused=all(one.is_paused for one in programs),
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
        return WorkerReport(uuid=self._uuid, running=0, done=done, failed=failed)


def _risen(total: int | None, now: int | None, before: int | None) -> int | None:
    return total if now is None else (total or 0) + max(0, now - (before or 0))
