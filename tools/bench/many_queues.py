"""What 250 empty queues on one Redis cost, beside 25: with Celery, with RQ, and on three factories.

In one case, workers hold the tasks of another queue, which Celery keeps under one key for all queues.
"""

from __future__ import annotations

import json
import math
import time
from collections.abc import Iterator, Sequence
from statistics import median

import msgspec

from tests.engines.loopback import only_loopback
from tests.integration.examples.site import Site
from tests.integration.queues.brokers import Redis
from tools.bench.figure import Figure, cpu_seconds
from tools.bench.programs import why_missing
from tools.space import Member, settings
from tools.waiting import until


class _Case(msgspec.Struct, frozen=True):
    kind: str
    queues: int
    factories: int = 1
    held_tasks: int = 0
    """Those of another Celery queue."""

    def __str__(self) -> str:
        beside = f" beside {self.held_tasks} held tasks" if self.held_tasks else ""
        return f"{self.queues} {self.kind} queues{beside}, space of {self.factories}"


CASES = (
    _Case("celery", 25),
    _Case("celery", 250),
    _Case("celery", 250, held_tasks=2000),
    _Case("rq", 250),
    _Case("celery", 250, factories=3),
)
LISTS = {"celery": "{}", "rq": "rq:queue:{}"}
ANSWER_SECONDS_MAX, CPU_PERCENT_MAX, CONNECTIONS_MAX, NOTICE_SECONDS_MAX = 5.0, 5.0, 10, 1.0
TOUCH_SECONDS, SETTLE_SECONDS, PATIENCE_SECONDS = 5.0, 10.0, 300.0
JOBS, JOB_GAP_SECONDS = 3, 2.0

_TARGET = """
[targets.q{number}]
target_share = 1
command = "/bin/sleep 600"
memory_per_processor = "64 MiB"
environment = {{ BROKER = "{url}" }}
queue = {{ kind = "{kind}", url = "${{BROKER}}", name = "q{number}" }}
"""
_TOUCH_SCRIPT = "redis.call('lpush', KEYS[1], 'job'); redis.call('del', KEYS[1])"
_HOLD_SCRIPT = """
for tag = 1, tonumber(ARGV[1]) do
    redis.call('hset', 'unacked', tag, ARGV[2])
    redis.call('zadd', 'unacked_index', tag, tag)
end
"""


def measure(seconds: float) -> Iterator[Figure]:
    """Run the cases one after the other, each at rest for so many seconds."""
    if problem := why_missing("redis"):
        yield Figure("many queues", math.nan, "", None, f"not measured: {problem}")
        return
    with only_loopback():
        for case in CASES:
            with Site() as site:
                yield from _measure_case(site, case, seconds)


def _measure_case(site: Site, case: _Case, seconds: float) -> Iterator[Figure]:
    redis, kind, queues = Redis(site), case.kind, case.queues
    _hold_tasks(redis, case.held_tasks)
    targets = [_TARGET.format(number=number, kind=kind, url=redis.url) for number in range(queues + 1)]
    began = time.monotonic()
    site.start("".join(targets[:queues]), case.factories)
    yield Figure(f"{case}: first answer", time.monotonic() - began, "s", ANSWER_SECONDS_MAX)
    _touch_queues(redis, case)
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


def _hold_tasks(redis: Redis, tasks: int) -> None:
    task = {"body": "x" * 600, "headers": {"task": "shop.remind", "eta": "2100-01-01T00:00:00+00:00"}}
    redis.run("eval", _HOLD_SCRIPT, "0", str(tasks), json.dumps([task, "", "other"]))


def _touch_queues(redis: Redis, case: _Case) -> None:
    """Have each queue polled at a time of its own, as its last job would."""
    time.sleep(TOUCH_SECONDS)  # until all have been polled once
    for number in range(case.queues):
        redis.run("eval", _TOUCH_SCRIPT, "1", LISTS[case.kind].format(f"q{number}"))
        time.sleep(TOUCH_SECONDS / case.queues)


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
