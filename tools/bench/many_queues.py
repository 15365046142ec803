"""What 250 empty queues on one Redis cost, beside 25: with Celery, with RQ, and on three factories."""

from __future__ import annotations

import math
import time
from collections.abc import Iterator, Sequence
from statistics import median

from tests.engines.loopback import only_loopback
from tests.integration.examples.site import Site
from tests.integration.queues.brokers import Redis
from tools.bench.figure import Figure, cpu_seconds
from tools.bench.programs import why_missing
from tools.space import Member, settings
from tools.waiting import until

CASES = (("celery", 25, 1), ("celery", 250, 1), ("rq", 250, 1), ("celery", 250, 3))
"""The kind and the number of queues, and the number of factories."""
LISTS = {"celery": "{}", "rq": "rq:queue:{}"}
ANSWER_SECONDS_MAX, CPU_PERCENT_MAX, CONNECTIONS_MAX, NOTICE_SECONDS_MAX = 5.0, 5.0, 10, 1.0
SETTLE_SECONDS, PATIENCE_SECONDS = 15.0, 300.0
JOBS, JOB_GAP_SECONDS = 3, 2.0

_TARGET = """
[targets.q{number}]
target_share = 1
command = "/bin/sleep 600"
memory_per_processor = "64 MiB"
environment = {{ BROKER = "{url}" }}
queue = {{ kind = "{kind}", url = "${{BROKER}}", name = "q{number}" }}
"""


def measure(seconds: float) -> Iterator[Figure]:
    """Run the cases one after the other, each at rest for so many seconds."""
    if problem := why_missing("redis"):
        yield Figure("many queues", math.nan, "", None, f"not measured: {problem}")
        return
    with only_loopback():
        for kind, queues, factories in CASES:
            with Site() as site:
                yield from _measure_case(site, kind, queues, factories, seconds)


def _measure_case(site: Site, kind: str, queues: int, factories: int, seconds: float) -> Iterator[Figure]:
    redis, case = Redis(site), f"{queues} {kind} queues, space of {factories}"
    targets = [_TARGET.format(number=number, kind=kind, url=redis.url) for number in range(queues + 1)]
    began = time.monotonic()
    site.start("".join(targets[:queues]), factories)
    yield Figure(f"{case}: first answer", time.monotonic() - began, "s", ANSWER_SECONDS_MAX)
    time.sleep(SETTLE_SECONDS)
    cpu = _most_cpu_percent(site.factories, seconds)
    yield Figure(f"{case}: CPU at rest", cpu, "% of a core", CPU_PERCENT_MAX, "the busiest factory")
    connections = len(redis.run("client", "list").splitlines()) - 1
    yield Figure(f"{case}: connections", connections, "", CONNECTIONS_MAX, "all factories")
    yield Figure(f"{case}: useless workers", len(site.machines()), "", 0)
    waits = [_seconds_to_worker(site, redis, kind, f"q{number}") for number in range(JOBS)]
    yield Figure(f"{case}: from a job to its worker", median(waits), "s", NOTICE_SECONDS_MAX)
    first = site.factories[0]
    settings.add(first, "one-more", targets[queues])
    edit = until(lambda: _count_targets(first) > queues, PATIENCE_SECONDS, "the new target is shown")
    yield Figure(f"{case}: answer after an edit", edit, "s", ANSWER_SECONDS_MAX)


def _most_cpu_percent(factories: Sequence[Member], seconds: float) -> float:
    before = {one.pid: cpu_seconds(one.pid) for one in factories}
    time.sleep(seconds)
    return max(100 * (cpu_seconds(pid) - spent) / seconds for pid, spent in before.items())


def _seconds_to_worker(site: Site, redis: Redis, kind: str, name: str) -> float:
    time.sleep(JOB_GAP_SECONDS)
    redis.run("lpush", LISTS[kind].format(name), "job")
    return until(lambda: bool(site.machines(name)), PATIENCE_SECONDS, f"{name} has a worker")


def _count_targets(factory: Member) -> int:
    space = factory.space()
    return len(space.targets) if space else 0
