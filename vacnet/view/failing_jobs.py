"""Warns of workers that keep running although all their jobs fail."""

from __future__ import annotations

import math
from collections.abc import Iterator

import msgspec

from vacnet.agent.agent import Agent
from vacnet.agent.capacity import ScheduledTarget
from vacnet.agent.workers.throughput import MINUTE
from vacnet.api.conditions import FAILED_JOBS_MIN, FAILED_JOBS_SHOWN_SECONDS, TargetProblem
from vacnet.view.figures import published_rates


class _Streak(msgspec.Struct):
    """The jobs that have failed since the last success or deployment."""

    revision: bytes
    succeeded_total: int
    failed_total: int
    failures: int = 0
    first_at: float = math.inf
    last_at: float = math.inf

    def count(self, failed_total: int, now: float) -> None:
        if failed_total > self.failed_total:
            self.failures += failed_total - self.failed_total
            self.failed_total = failed_total
            self.first_at = min(self.first_at, now)
            self.last_at = now


class FailingJobs:
    """Follows the jobs that this host counts: those of its own machines, or of a queue that it polls."""

    def __init__(self) -> None:
        self._streaks: dict[str, _Streak] = {}

    def find(self, agent: Agent, now: float) -> Iterator[TargetProblem]:
        targets = agent.scheduler.targets.items()
        self._streaks = {name: self._follow(one, now) for name, one in targets if one.offered}
        for name, streak in self._streaks.items():
            if streak.failures >= FAILED_JOBS_MIN and now >= streak.first_at + MINUTE:
                where = (
                    " on this host"
                    if agent.scheduler.targets[name].watch.of_queue.failed_total is None
                    else ""
                )
                text = f"the last {FAILED_JOBS_MIN} or more jobs of {name}{where} have all failed"
                remedy = f"find the cause with `vacnet logs {name} --space`"
                yield TargetProblem("jobs.failing", text, remedy, target=name)

    def _follow(self, target: ScheduledTarget, now: float) -> _Streak:
        counts = target.watch.of_workers, target.watch.of_queue, target.work.of_machines
        failed = sum(one.failed_total or 0 for one in counts)
        succeeded = sum(one.succeeded_total for one in counts)
        fresh = _Streak(target.definition.revision, succeeded, failed)
        streak = self._streaks.get(target.name, fresh)
        streak.count(failed, now)
        has_ended = (
            streak.revision != fresh.revision
            or succeeded > streak.succeeded_total
            or now >= streak.last_at + FAILED_JOBS_SHOWN_SECONDS
            or (now >= streak.last_at + MINUTE and _succeeds_elsewhere(target, now))
        )
        return fresh if has_ended else streak


def _succeeds_elsewhere(target: ScheduledTarget, now: float) -> bool:
    """After an outage, this host may have no worker left that could succeed."""
    return bool(published_rates(target, now).succeeded_per_minute)
