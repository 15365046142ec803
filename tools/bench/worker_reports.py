"""What the reports of 500 workers cost three factories, with 100 and with 1,000 jobs a second.

Two cores cannot run so many workers. So one real worker runs one job, and what it has sent is replayed under
500 names. Some are those of the factories' machines, which only sleep. The others stand for further hosts.
"""

from __future__ import annotations

import base64
import json
import math
import random
import time
from abc import ABC, abstractmethod
from collections import deque
from collections.abc import Iterator, Sequence
from datetime import UTC, datetime
from functools import partial
from itertools import count
from typing import Any

import redis

from tests.engines.loopback import only_loopback
from tests.integration.examples.site import Site
from tests.integration.queues.applications import Application, kill
from tests.integration.queues.brokers import Redis
from tools.bench.figure import Figure, cpu_seconds, pss_mib
from tools.bench.programs import why_missing
from tools.bench.rest import bytes_sent
from tools.space import settings
from tools.waiting import until

WORKERS, FACTORIES, MACHINES_EACH = 500, 3, 32
FEW_JOBS, MANY_JOBS = 100, 1000
"""In a second. Half of the workers are busy in both cases, so the few jobs are longer."""
CPU_PERCENT_MAX, GOSSIP_RATIO_MAX = 5.0, 1.1
STEP_SECONDS, HEARTBEAT_SECONDS, SETTLE_SECONDS, PATIENCE_SECONDS = 0.02, 2.0, 15.0, 300.0

_TARGET = """
[targets.shop]
target_share = 1
command = "{command}"
memory_per_processor = "64 MiB"
min_machines_running = {machines}
queue = {{ kind = "{kind}", url = "{url}" }}
"""


class _Replay(ABC):
    """Workers that each run one job at a time."""

    def __init__(self, client: Any, hosts: Sequence[str]) -> None:
        self._client, self._hosts = client, hosts
        self._started = [0] * WORKERS
        self._busy = deque[tuple[int, str]]()
        self._idle = list(range(WORKERS))
        self._ids = (f"job-{number:032}" for number in count())
        self._random = random.Random(0)

    def run(self, jobs_per_second: int, seconds: float) -> None:
        began = time.monotonic()
        for step in range(round(seconds / STEP_SECONDS)):
            pipe = self._client.pipeline(transaction=False)
            for _ in range(round(jobs_per_second * STEP_SECONDS)):
                if len(self._busy) >= WORKERS // 2:
                    worker, job = self._busy.popleft()
                    self._finish(pipe, worker, job)
                    self._idle.append(worker)
                worker, job = self._idle.pop(self._random.randrange(len(self._idle))), next(self._ids)
                self._started[worker] += 1
                self._busy.append((worker, job))
                self._start(pipe, worker, job)
            self._step(pipe, step)
            pipe.execute()
            time.sleep(max(0.0, began + (step + 1) * STEP_SECONDS - time.monotonic()))

    @abstractmethod
    def _start(self, pipe: Any, worker: int, job: str) -> None:
        """Submit a job, and let the worker take it."""

    @abstractmethod
    def _finish(self, pipe: Any, worker: int, job: str) -> None:
        """Let the worker end its job."""

    def _step(self, pipe: Any, step: int) -> None:  # noqa: B027 (RQ does nothing by the clock)
        """Send what is due at this time."""


class _Celery(_Replay):
    """Workers with `-E`. Tasks are acknowledged when they end, so the factories have more to read."""

    CHANNEL = "/0.celeryev/worker.heartbeat"
    TASKS = "/0.celeryev/task.multi"

    def __init__(self, client: Any, hosts: Sequence[str], app: Application) -> None:
        super().__init__(client, hosts)
        app.submit()
        self._task = json.loads(client.lindex("celery", 0))
        self._events: list[dict[str, Any]] = []
        with client.pubsub(ignore_subscribe_messages=True) as listener:
            listener.subscribe(self.CHANNEL, self.TASKS)
            worker, self._heartbeat = app.start_worker("-E"), {}
            while not (self._heartbeat and any(one["type"] == "task-succeeded" for one in self._events)):
                self._envelope = json.loads(next(listener.listen())["data"])
                body = json.loads(base64.b64decode(self._envelope["body"]))
                if isinstance(body, list):
                    self._events += body
                else:
                    self._heartbeat = body
        kill(worker)
        names = ({"hostname": f"celery@{host}"} for host in self._hosts)
        self._messages = [[self._message([one | name], name) for one in self._events] for name in names]
        """What each worker publishes about each task: at worst, a message for each event."""

    def _message(self, body: object, name: dict[str, str]) -> str:
        encoded = base64.b64encode(json.dumps(body).encode()).decode()
        return json.dumps(self._envelope | {"body": encoded, "headers": name})

    def _start(self, pipe: Any, _worker: int, job: str) -> None:
        task = self._task | {"headers": self._task["headers"] | {"id": job}}
        pipe.lpush("celery", json.dumps(task)).rpop("celery")
        pipe.zadd("unacked_index", {job: time.time()}).hset("unacked", job, json.dumps([task, "", "celery"]))

    def _finish(self, pipe: Any, worker: int, job: str) -> None:
        pipe.zrem("unacked_index", job).hdel("unacked", job)
        tag = self._envelope["properties"]["delivery_tag"]
        for message in self._messages[worker]:
            pipe.publish(self.TASKS, message.replace(tag, job))  # factories drop messages that are equal

    def _step(self, pipe: Any, step: int) -> None:
        steps, busy = round(HEARTBEAT_SECONDS / STEP_SECONDS), {worker for worker, _ in self._busy}
        for worker in range(step % steps, WORKERS, steps):
            name = {"hostname": f"celery@{self._hosts[worker]}"}
            now = {
                "active": int(worker in busy),
                "processed": self._started[worker],
                "timestamp": time.time(),
            }
            pipe.publish(self.CHANNEL, self._message(self._heartbeat | name | now, name))


class _Rq(_Replay):
    def __init__(self, client: Any, hosts: Sequence[str], app: Application) -> None:
        super().__init__(client, hosts)
        app.submit()
        self._job = client.hgetall(b"rq:job:" + client.lindex("rq:queue:default", 0))
        worker = app.start_worker()
        until(lambda: bool(app.ended()), PATIENCE_SECONDS, "the real job ends")
        real = client.hgetall(client.srandmember("rq:workers"))
        kill(worker)
        client.flushdb()
        birth = datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%S.%fZ")
        self._keys = [f"rq:worker:{number:032x}" for number in range(WORKERS)]
        for key, host in zip(self._keys, hosts, strict=True):
            client.hset(key, mapping=real | {b"hostname": host, b"birth": birth, b"state": "idle"})
        client.sadd("rq:workers", *self._keys)

    def _start(self, pipe: Any, worker: int, job: str) -> None:
        pipe.hset(f"rq:job:{job}", mapping=self._job).rpush("rq:queue:default", job).lpop("rq:queue:default")
        pipe.zadd("rq:wip:default", {job: time.time()}).hset(self._keys[worker], "state", "busy")

    def _finish(self, pipe: Any, worker: int, job: str) -> None:
        pipe.zrem("rq:wip:default", job).delete(f"rq:job:{job}")
        pipe.hincrby(self._keys[worker], "successful_job_count").hset(self._keys[worker], "state", "idle")


def measure(seconds: float) -> Iterator[Figure]:
    """Replay Celery and then RQ, at each rate for so many seconds."""
    if problem := why_missing("redis") or why_missing("workers"):
        yield Figure("workers' reports", math.nan, "", None, f"not measured: {problem}")
        return
    with only_loopback():
        for kind, replay in (("celery", _Celery), ("rq", _Rq)):
            with Site() as site:
                yield from _measure_kind(site, kind, replay, seconds)


def _measure_kind(site: Site, kind: str, make: type[_Celery | _Rq], seconds: float) -> Iterator[Figure]:
    url, machines = Redis(site).url, FACTORIES * MACHINES_EACH
    target = partial(_TARGET.format, kind=kind, url=url, machines=machines)
    site.start(target(command="/bin/sleep 3600"), FACTORIES, MACHINES_EACH)
    until(lambda: len(site.machines()) >= machines, PATIENCE_SECONDS, "all machines have started")
    hosts = [one.name for one in site.machines()]
    hosts += [f"other-{number}.example.org" for number in range(WORKERS - len(hosts))]
    time.sleep(SETTLE_SECONDS)
    before = _used(site)
    time.sleep(seconds)
    yield Figure(f"{kind}: CPU without reports or jobs", _rates(site, before)[0], "% of a core")
    with redis.Redis.from_url(url) as client:
        replay, floor = make(client, hosts, Application(site, kind, url)), None
        for jobs in (FEW_JOBS, MANY_JOBS):
            replay.run(jobs, SETTLE_SECONDS)
            before, sent = _used(site), _sent_megabytes(client)
            replay.run(jobs, seconds)
            cpu, gossip, took = _rates(site, before)
            case = f"{kind}, {jobs} jobs a second"
            yield Figure(f"{case}: replayed", jobs * seconds / took, "jobs a second")
            yield Figure(f"{case}: CPU", cpu, "% of a core", CPU_PERCENT_MAX, "the busiest factory")
            yield Figure(f"{case}: gossip", gossip, "B/s", floor and GOSSIP_RATIO_MAX, "all factories", floor)
            sent = (_sent_megabytes(client) - sent) / took
            yield Figure(f"{case}: sent by Redis", sent, "MB/s", None, "for each factory")
            floor = gossip
        unseen = sum(one.jobs_done is None for one in site.machines())
        yield Figure(f"{kind}: machines without a report", unseen, "", 0)
        if isinstance(replay, _Celery):
            for factory in site.factories:  # this stops the rollout, which then lasts
                settings.add(factory, "fragment", target(command="/bin/false"))
            yield from _measure_events(site, client, replay, seconds)


def _measure_events(site: Site, client: Any, replay: _Celery, seconds: float) -> Iterator[Figure]:
    replay.run(MANY_JOBS, SETTLE_SECONDS)
    before, sent = _used(site), _sent_megabytes(client)
    replay.run(MANY_JOBS, seconds)
    cpu, _, took = _rates(site, before)
    case, ((_, readers),) = "celery -E in a rollout", client.pubsub_numsub(replay.TASKS)
    sent = (_sent_megabytes(client) - sent) / took
    yield Figure(f"{case}: replayed", MANY_JOBS * seconds / took, "jobs a second")
    yield Figure(f"{case}: factories that read no events", max(0, FACTORIES - readers), "", 0)
    yield Figure(f"{case}: sent by Redis", sent, "MB/s", None, "for each factory")
    yield Figure(f"{case}: CPU", cpu, "% of a core", CPU_PERCENT_MAX, "the busiest factory")
    memory = max(pss_mib(one.pid) for one in site.factories)
    yield Figure(f"{case}: memory", memory, "MiB", None, "the largest factory")


def _sent_megabytes(client: Any) -> float:
    """Return what Redis has sent so far, for each factory."""
    return client.info()["total_net_output_bytes"] / FACTORIES / 1e6


_Used = tuple[float, list[float], float]
"""The time, each factory's CPU seconds, and the bytes of gossip that all have sent."""


def _used(site: Site) -> _Used:
    gossip = sum(map(bytes_sent, site.factories))
    return time.monotonic(), [cpu_seconds(one.pid) for one in site.factories], gossip


def _rates(site: Site, before: _Used) -> tuple[float, float, float]:
    """Return the busiest factory's percentage of a core, the bytes of gossip a second, and the seconds."""
    cpu, seconds = [cpu_seconds(one.pid) for one in site.factories], time.monotonic() - before[0]
    busiest = max(now - then for now, then in zip(cpu, before[1], strict=True))
    return 100 * busiest / seconds, (_used(site)[2] - before[2]) / seconds, seconds
