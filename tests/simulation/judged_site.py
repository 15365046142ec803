"""A simulated site with workers of RQ, whose versions can be bad in ways that no crash shows."""

import math
from collections import Counter
from random import Random

from msgspec.structs import replace

from tests.simulation.deployed_site import BUSY, OLD, Site
from vacnet.agent.workers.news import Results, WorkerChecked
from vacnet.gossip.evidence_rows import Concern
from vacnet.simulate.node import Node
from vacnet.simulate.payloads import Workload
from vacnet.view.faults import failing_version

RQ = 'target_share = 1\nmachine_model = "process"\ncommand = "rq worker"\n'
RQ += 'queue = { kind = "rq", url = "redis://broker", name = "default" }\n'
HANGS, DEAF, FAILS, HANGS_IN_JOB, UNHEALTHY = b"hangs", b"deaf", b"fails", b"hangs in job", b"unhealthy"
AGAIN = b", again"


class JudgedSite(Site):
    """Jobs fail with the chance `failing[revision]`, or all of them during the `outage`.

    Each of the `bursts` has a beginning, an end, and the chance with which it fails a job of any version.
    A revision that ends with `AGAIN` behaves like the one without it.
    """

    def __init__(self, monkeypatch, hosts=3, processors=4, options="", payload=BUSY, seed=0, **faults):
        self.failing = Counter({FAILS: 1.0, **faults.pop("failing", {})})
        self.outage, self.failure_seconds = (math.inf, math.inf), faults.pop("failure_seconds", None)
        self.shows_results, self.check = faults.pop("shows_results", True), faults.pop("check", None)
        self.boot_seconds = faults.pop("boot_seconds", {})
        self.counts_jobs, self.max_jobs = faults.pop("counts_jobs", True), faults.pop("max_jobs", math.inf)
        self.bursts = faults.pop("bursts", ())
        assert not faults
        self.host_without_database = None
        self.failed, self._failed_by, self._revisions, self._rng = Counter(), Counter(), {}, Random(seed)
        self._hook(monkeypatch, Workload, "_look")
        self._hook(monkeypatch, Workload, "_run_job")
        self._hook(monkeypatch, Node, "report_of")
        super().__init__(monkeypatch, hosts, processors, RQ + options, f"boot_seconds = 1\n{payload}", seed)

    def _hook(self, monkeypatch, owner, name):
        plain, changed = getattr(owner, name), getattr(self, f"_my_{name.lstrip('_')}")
        monkeypatch.setattr(owner, name, lambda *args: changed(plain, *args))

    def _start(self, start, node, order):
        super()._start(start, node, order)
        self._revisions[node.workers[order.uuid]] = order.target.revision.removesuffix(AGAIN)
        if self.check:
            self.clock.after(1, self._check, node, order.uuid, self.clock.now, None)

    def _check(self, node, uuid, started_at, told):
        """As with the built-in options, three checks must fail after the first half minute."""
        if uuid not in node.workers:
            return
        now = self.clock.now
        fails_since = started_at + 30 if self._revisions[node.workers[uuid]] == UNHEALTHY else math.inf
        if self.outage[0] <= now < self.outage[1]:
            fails_since = min(fails_since, max(started_at + 30, self.outage[0]))
        verdict = True if fails_since == math.inf else False if now >= fails_since + 60 else told
        if verdict != told or now < started_at + 2:
            node.tell(WorkerChecked(uuid, verdict, by_image=self.check == "image"))
        self.clock.after(30, self._check, node, uuid, started_at, verdict)

    def _my_look(self, look, workload, worker):
        revision = self._revisions[worker]
        if revision == DEAF:
            workload._has_booted(worker)
        elif revision != HANGS:
            workload._after(self.boot_seconds.get(revision, 0), worker, lambda _: look(workload, worker))

    def _my_run_job(self, _run_job, workload, worker):
        revision, seconds = self._revisions[worker], workload.queue.take(self.clock.now)
        workload._count_job(worker, 1)
        if worker.jobs_done + worker.jobs >= self.max_jobs:
            worker.leave_by = self.clock.now
        now, (begins, ends) = self.clock.now, self.outage
        is_cut_off = begins <= now < ends or worker.factory == self.host_without_database
        is_hit = any(first <= now < last and self._rng.random() < part for first, last, part in self.bursts)
        if is_cut_off or is_hit or self._rng.random() < self.failing[revision]:
            workload._after(self.failure_seconds or seconds, worker, lambda _: self._fail(workload, worker))
        elif revision != HANGS_IN_JOB:
            workload._after(seconds, worker, workload._job_done)

    def _fail(self, workload, worker):
        self._failed_by[worker] += 1
        self.failed[self._revisions[worker]] += 1
        workload._job_done(worker)

    def _my_report_of(self, report_of, node, uuid):
        report, failed = report_of(node, uuid), self._failed_by[node.workers[uuid]]
        if report is None:
            return None
        if not self.counts_jobs:  # as with Sidekiq
            return replace(report, done=None, results=None)
        if not self.shows_results:
            return replace(report, results=None)
        return replace(report, failed=failed, results=Results(report.done - failed, failed))

    def roll_out(self, revision, seconds=3600, **options):
        """Return after how long `--wait` would end, as a success or a failure; infinity if it would not."""
        self.deploy(revision, **options)
        for second in range(1, seconds + 1):
            self.watch(1)
            rows = self.rows()
            is_busy = any(
                row.outdated or row.on_trial or row.slots_vacated or row.awaits_jobs for row in rows
            )
            if self.is_stopped or (second > 3 and not is_busy):
                return second
        return math.inf

    @property
    def fault(self):
        return max(row.fault for row in self.rows()) if self.is_stopped else Concern.NONE

    @property
    def waits_for(self):
        return max(row.waits_for for row in self.rows())

    @property
    def warnings(self):
        """Those of a version that has proved worse after its rollout."""
        found = (failing_version(node.agent.scheduler.targets["app"], node.now) for node in self.nodes)
        return list(filter(None, found))

    def is_warned_of(self, seconds):
        """Let time pass, until there is such a warning."""
        return any(self.run.until(self.clock.now + 5) and self.warnings for _ in range(seconds // 5))

    @property
    def old_workers(self):
        return self.serving().count(OLD)
