"""The queue and the workers of a target, which suffer the faults of a storm."""

from __future__ import annotations

import math
from typing import Any

import msgspec

from tests.simulation.site_storms.faults import Flaw, Kind
from vacnet.agent.workers.news import WorkerChecked
from vacnet.simulate.jobs import LONGEST, SHORTEST
from vacnet.simulate.payloads import Workload


class Queue(msgspec.Struct):
    """A queue that a storm fills and empties while it runs."""

    rng: Any
    job_seconds: float
    """Infinity if jobs run until they are told to end."""
    jobs: int = 0

    def waiting(self, _now):
        return self.jobs

    def longest_seconds(self):
        return LONGEST * self.job_seconds

    def take(self, _now):
        self.jobs -= 1
        return self.rng.uniform(SHORTEST, LONGEST) * self.job_seconds


class StormWorkload(Workload):
    """The workers of one target."""

    def __init__(self, storm, target, payload):
        super().__init__(target, payload, storm.clock, 0.0, storm.plan.seed)
        self.storm, self.queue = storm, Queue(self._rng, payload.work_seconds)
        self.next_one_hangs = False
        self.flaws = {}
        """By worker."""
        self.frozen, self.quiet, self._cut_off = set(), set(), {}
        """Workers that take no jobs."""
        self.busy_since = {}

    def is_cut_off(self, host):
        return bool(self.storm.suffer(Kind.CUT_OFF, host, self.target.name))

    def reconnect(self):
        """Let the workers go on whose hosts are no longer cut off."""
        for worker in [one for one in self._cut_off if not self.is_cut_off(one.factory)]:
            del self._cut_off[worker]
            if not worker.is_over:
                self._take_more(worker)

    def ask_to_leave(self, worker, leave_by):
        assert not worker.stays or worker.leave_by == math.inf, "a worker is signalled twice"
        if self._stands_still(worker):
            worker.leave_by = leave_by
        else:
            super().ask_to_leave(worker, leave_by)

    def cannot_work(self, worker):
        return worker is not None and (worker in self.frozen or self.is_cut_off(worker.factory))

    def _stands_still(self, worker):
        if worker.stays and self.is_cut_off(worker.factory):
            self._cut_off[worker] = None
        return worker in self.frozen or worker in self._cut_off

    def _take_more(self, worker):
        is_quiet = worker in self.quiet and worker.leave_by == math.inf
        if is_quiet or self._stands_still(worker):
            self._listening.pop(worker, None)
        else:
            super()._take_more(worker)

    def _count_job(self, worker, more):
        if not worker.jobs:
            self.busy_since[worker] = self.storm.clock.now
        super()._count_job(worker, more)

    def _job_done(self, worker):
        if worker not in self.frozen:
            super()._job_done(worker)

    def is_listening(self, worker):
        return worker in self._listening and not (worker in self.quiet or self._stands_still(worker))

    def submit(self, jobs):
        self.queue.jobs += jobs
        self._queue_changed()

    def _look(self, worker):
        if (flaw := self.flaws.get(worker)) is Flaw.DEAF:
            self._has_booted(worker)
        elif flaw is Flaw.HANGS:
            return
        elif self.next_one_hangs:
            self.next_one_hangs = False
        elif not self._goes_wrong(worker, Kind.FAILS_BEFORE_JOB, Kind.HANGS_BEFORE_JOB):
            super()._look(worker)

    def _run_job(self, worker):
        if self._goes_wrong(worker, Kind.FAILS_AFTER_JOB, Kind.HANGS_AFTER_JOB):
            self._count_job(worker, 1)
            self.queue.take(self.clock.now)
        else:
            super()._run_job(worker)

    def _goes_wrong(self, worker, fails, hangs):
        """Return whether a fault hits a worker. It then ends in two seconds, or when the fault does."""
        for kind in (fails, hangs):
            if fault := self.storm.suffer(kind, worker.factory, self.target.name):
                node = self.storm.nodes[worker.factory]
                uuid = next(uuid for uuid, one in node.workers.items() if one is worker)
                if kind is Kind.HANGS_AFTER_JOB and worker.stays and worker.jobs_done % 2:
                    self.clock.after(30, node.tell, WorkerChecked(uuid, is_healthy=False))
                if kind is Kind.HANGS_BEFORE_JOB and self.storm.plan.targets[self.target.name].spins:
                    self._add_load(worker, 1.0)
                self.clock.at(
                    fault.until if kind is hangs else self.clock.now + 2, node.end, uuid, fault.detail
                )
                return True
        return False
