"""long-running workers, in simulation: vacnet beside a model of KEDA with its documented defaults.

Both get the same jobs, workers and processors. The model is kinder than Kubernetes: a pod is placed at once,
and one that is removed may finish its job.
"""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Iterator
from random import Random

from tools.bench.figure import Figure
from tools.bench.sites import new_seed
from vacnet.config.toml import SourceFile
from vacnet.simulate.agents import run_agents
from vacnet.simulate.clock import Clock
from vacnet.simulate.payloads import Worker, workloads
from vacnet.simulate.result import RunLog, Span
from vacnet.simulate.scenario import read_site
from vacnet.simulate.site import HOUR_SECONDS, Site
from vacnet.simulate.waits import waits_of

POLLING_SECONDS, COOLDOWN_SECONDS, LIST_LENGTH = 30, 300, 5
"""KEDA's `pollingInterval` and `cooldownPeriod`, and the waiting jobs for each pod of its Redis scaler."""
SYNC_SECONDS, TOLERANCE, PODS_ADDED, STABLE_SECONDS = 15, 0.1, 4, 300
"""The autoscaler of Kubernetes. It adds that many pods or doubles them, and shrinks to the recent maximum."""

SITE = """
hours = {hours}
factories.host = {{ count = 3, processors = 16 }}
targets.app = {{ target_share = 1, idle_seconds = 120, queue = {{ kind = "{kind}", url = "redis://host" }} }}
payloads.app = {{ boot_seconds = 5, counts_running = {counts_running}, {jobs} }}
"""
KINDS = {"rq": "true", "celery": "false"}
"""Queues that count running jobs, and that do not."""
_DAY = [[hour, round(1800 * max(0.01, math.sin((hour - 6) * math.pi / 14)))] for hour in range(24)]
LOADS = {
    "steady, jobs of 1 s": (2, "jobs_per_hour = 3600, work_seconds = 1"),
    "steady, jobs of 60 s": (2, "jobs_per_hour = 900, work_seconds = 60"),
    "bursts of 500 jobs of 2 s": (2, "jobs = [[0.1, 500], [0.61, 500], [1.32, 500]], work_seconds = 2"),
    "bursts of 100 jobs of 60 s": (2, "jobs = [[0.1, 100], [0.61, 100], [1.32, 100]], work_seconds = 60"),
    "day and night, jobs of 20 s": (24, f"jobs_per_hour = {_DAY}, work_seconds = 20"),
}


class Keda:
    """One scaled deployment."""

    def __init__(self, site: Site, seed: int) -> None:
        self.clock, self._places, rng = Clock(), site.processors, Random(seed)
        self.log = RunLog(workloads=workloads(site, self.clock, seed))
        self._workload = self.log.workloads["app"]
        self._pods: list[Worker] = []
        self._wanted = self._unfinished = 0
        self._active_at = -math.inf
        self._advice: deque[int] = deque(maxlen=STABLE_SECONDS // SYNC_SECONDS)
        self.clock.after(rng.uniform(0, POLLING_SECONDS), self._poll)
        self.clock.after(rng.uniform(0, SYNC_SECONDS), self._sync)

    def _poll(self) -> None:
        """Go from no pod to one, and back."""
        if self._workload.counted():
            self._active_at = self.clock.now
            self._scale(max(1, self._wanted))
        elif self.clock.now >= self._active_at + COOLDOWN_SECONDS:
            self._scale(0)
        self.clock.after(POLLING_SECONDS, self._poll)

    def _sync(self) -> None:
        pods, needed = self._wanted, self._workload.counted() / LIST_LENGTH
        advice = pods if not pods or abs(needed / pods - 1) <= TOLERANCE else max(1, math.ceil(needed))
        self._advice.append(advice)
        grown = min(advice, pods + max(pods, PODS_ADDED))
        self._scale(grown if advice > pods else min(pods, max(self._advice)))
        self.clock.after(SYNC_SECONDS, self._sync)

    def _scale(self, pods: int) -> None:
        self._wanted = min(pods, self._places)
        while len(self._pods) > self._wanted:
            self._workload.ask_to_leave(self._pods.pop(), self.clock.now)
        while len(self._pods) < self._wanted and self._unfinished < self._places:
            self._start(str(len(self.log.spans)))

    def _start(self, name: str) -> None:
        pod = Worker(
            factory="", processors=1, deadline_at=math.inf, stays=True, on_end=lambda _: self._end(name)
        )
        self.log.spans[name] = Span("app", 1, self.clock.now)
        self._pods.append(pod)
        self._unfinished += 1
        self._workload.start(pod)

    def _end(self, name: str) -> None:
        self.log.end(name, None, self.clock.now)
        self._unfinished -= 1
        self._scale(self._wanted)


def compare(load: str, kind: str, seed: int) -> tuple[Figure, Figure]:
    """Return vacnet's mean wait and processor-hours, each with KEDA's as its floor."""
    hours, jobs = LOADS[load]
    text = SITE.format(hours=hours, kind=kind, counts_running=KINDS[kind], jobs=jobs)
    reading = read_site([SourceFile(load, text.encode())])
    if (site := reading.site) is None:
        raise ValueError(reading.problems)
    keda = Keda(site, seed)
    keda.clock.run_until(site.seconds)
    logs = run_agents(site, seed, lambda _: None), keda.log
    wait = [waits_of(log.workloads["app"].queue, site.seconds).mean_seconds or 0.0 for log in logs]
    held = [
        sum((one.ended or site.seconds) - one.began for one in log.spans.values()) / HOUR_SECONDS
        for log in logs
    ]
    how = f"seed {seed}; {len(logs[0].spans)} machines, {len(logs[1].spans)} pods"
    return (
        Figure(f"{load}, {kind}: mean wait", wait[0], "s", 1.0, floor=wait[1]),
        Figure(
            f"{load}, {kind}: held",
            held[0],
            "processor-hours",
            1.0 if "bursts" in load else None,
            how,
            held[1],
        ),
    )


def measure(_seconds: float) -> Iterator[Figure]:
    """Compare all loads, with a new seed."""
    seed = new_seed()
    for load in LOADS:
        for kind in KINDS:
            yield from compare(load, kind, seed)
