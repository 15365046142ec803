"""Sidekiq on Redis: its jobs, their ages, and its workers' reports."""

from __future__ import annotations

import time
from collections import Counter
from collections.abc import Collection, Mapping
from functools import cached_property

import msgspec

from vacnet.agent.workers.news import QueueCounters
from vacnet.brokers.libraries.parts import Parts
from vacnet.brokers.redis_ages import Ages, Ends
from vacnet.brokers.redis_connection import Command, Run
from vacnet.brokers.redis_layout import READ_MAX, Jobs, Layout, decode, decode_counter
from vacnet.brokers.redis_summaries import SummaryReader
from vacnet.brokers.workers.programs import Program
from vacnet.brokers.workers.registry import Fields, Identity, Registry, program_key
from vacnet.config.queue import Queue, Server

BEAT_SECONDS_MAX = 30.0
"""Sidekiq writes its hash every 5 or 10 seconds, by version."""
_MILLISECONDS_FROM = 1e11
"""A Unix time above this is in milliseconds, as in Sidekiq 8."""


class _InQueue(msgspec.Struct):
    queue: str


class _SidekiqJobs(msgspec.Struct, frozen=True):
    """The numbers of jobs by queue."""

    due: Counter[str]
    running: Counter[str]
    has_more_due: bool


def _by_queue(replies: list[list[bytes]]) -> Counter[str]:
    jobs = (decode(raw, _InQueue) for reply in replies for raw in reply)
    return Counter(job.queue for job in jobs if job)


def _sidekiq_sets(prefix: str) -> list[str]:
    return [f"{prefix}schedule", f"{prefix}retry"]


class _SidekiqReader(SummaryReader[_SidekiqJobs]):
    async def _summarize(self, run: Run) -> _SidekiqJobs:
        now = time.time()
        *due, processes = await run(
            *(("ZRANGEBYSCORE", key, 0, now, "LIMIT", 0, READ_MAX) for key in _sidekiq_sets(self._prefix)),
            ("SRANDMEMBER", f"{self._prefix}processes", READ_MAX),
        )
        ends = (b":work", b":workers")  # by version
        work = await run(*(("HVALS", self._prefix.encode() + at + end) for at in processes for end in ends))
        return _SidekiqJobs(_by_queue(due), _by_queue(work), READ_MAX in map(len, due))


class SidekiqLayout(Layout):
    """A list of jobs. Scheduled jobs, retries, and what each process last reported mix all queues."""

    list_pattern = r"(?!rq:)(?:(.+?):)?queue:(.+)"

    @cached_property
    def _reader(self) -> _SidekiqReader:
        return _SidekiqReader.shared(self._server, self.prefix)

    def lists(self) -> list[str]:
        return self._keys("queue:{}")

    async def count(self, lengths: Mapping[str, int], now: float, /) -> Jobs:
        ready = sum(lengths.values())
        jobs = await self._reader.read(self._run) if self.reads_jobs else None
        # Any worker moves all due jobs to their queues, so one is enough for those that are not read.
        if jobs is None:
            counts = await self._run(*(("ZCOUNT", key, 0, now) for key in _sidekiq_sets(self.prefix)))
            return Jobs(ready + any(counts))
        due = sum(jobs.due[name] for name in self._names)
        return Jobs(ready + max(due, jobs.has_more_due), sum(jobs.running[name] for name in self._names))

    async def counters(self) -> QueueCounters | None:
        """Sidekiq only counts the jobs of all queues together."""
        queues, counts = await self._run(
            ("SRANDMEMBER", f"{self.prefix}queues", len(self._names) + 1),
            ("MGET", f"{self.prefix}stat:processed", f"{self.prefix}stat:failed"),
        )
        if not {one.decode(errors="replace") for one in queues} <= set(self._names):
            return None
        return QueueCounters(*map(decode_counter, counts))


class _Queued(msgspec.Struct):
    enqueued_at: float


class SidekiqAges(Ages):
    """Each entry of a list says when it was queued."""

    async def _queued_times(self, ends: Ends, _now: float, /) -> list[float]:
        jobs = (decode(raw, _Queued) for pair in ends.values() for raw in pair)
        times = (job.enqueued_at for job in jobs if job)
        return [at / 1000 if at > _MILLISECONDS_FROM else at for at in times]


class SidekiqReports(Registry):
    """A process counts no jobs of its own, and its hash is as old as its last beat."""

    set_name = "processes"
    identity_fields = ("info",)

    def __init__(self, queue: Queue, server: Server, ca_file: str) -> None:
        super().__init__(queue, server, ca_file)
        self._beats: dict[bytes, tuple[bytes, float]] = {}
        """Each process's last beat, and when it was first seen. Its own clock may be wrong."""

    def _ask(self, member: bytes, *fields: str) -> Command:
        return super()._ask(self._prefix.encode() + member, *fields)

    def _identity(self, fields: Fields) -> Identity | None:
        return decode(fields[0], Identity)  # its `info` has the same names

    async def _programs(self, listed: Collection[bytes]) -> list[Program]:
        own = [(member, uuid) for member, uuid in self._own.items() if member in listed]
        replies = await self._run(*(self._ask(member, "busy", "beat", "quiet") for member, _ in own))
        before = self._beats
        self._beats = {}
        now = time.monotonic()
        programs = []
        for (member, uuid), (busy, beat, quiet) in zip(own, replies, strict=True):
            if beat:
                last = before.get(member)
                _, seen_at = self._beats[member] = last if last and last[0] == beat else (beat, now)
                is_silent = now > seen_at + BEAT_SECONDS_MAX
                is_paused = quiet in {b"true", b"1"}
                programs.append(
                    Program(uuid, program_key(member), decode_counter(busy), None, None, is_silent, is_paused)
                )
        return programs


PARTS = Parts(layout=SidekiqLayout, ages=SidekiqAges, reports=SidekiqReports)
