"""RQ on Redis: its jobs, their ages, and its workers' reports."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from datetime import UTC, datetime

from msgspec.structs import replace

from vacnet.brokers.libraries.parts import Parts
from vacnet.brokers.redis_ages import Ages, Ends
from vacnet.brokers.redis_layout import Jobs, Layout, decode, decode_counter
from vacnet.brokers.workers.programs import Program
from vacnet.brokers.workers.registry import Fields, Identity, Registry, program_key
from vacnet.config.queue import Queue, Server


class RqLayout(Layout):
    """A list of ids, and sorted sets of scheduled and started jobs."""

    list_pattern = r"(.+?):queue:(.+)(?<!:intermediate)"

    def lists(self) -> list[str]:
        return self._keys("queue:{}")

    async def count(self, lengths: Mapping[str, int], now: float, /) -> Jobs:
        others = self._keys("scheduled:{}", "wip:{}", "queue:{}:intermediate", "suspended")
        if not any(lengths.values()) and await self._run(("EXISTS", *others)) == [0]:
            return Jobs(0, 0)  # with one command instead of four
        due, started, taken, suspended = await self._for_each(
            ("ZCOUNT", "scheduled:{}", 0, now),
            ("ZCOUNT", "wip:{}", 0, "+inf"),
            ("LLEN", "queue:{}:intermediate"),
            ("EXISTS", "suspended"),
        )
        return Jobs(0 if any(suspended) else sum(lengths.values()) + sum(due), sum(started) + sum(taken))


class RqAges(Ages):
    """A job's hash says when it was queued. A scheduled job waits from when it is due."""

    async def _queued_times(self, ends: Ends, now: float, /) -> list[float]:
        keys = {f"{self._prefix}job:".encode() + job for pair in ends.values() for job in pair}
        texts = await self._run(*(("HGET", key, "enqueued_at") for key in keys))
        times = (decode(b'"%s"' % text, datetime) for text in texts if text)
        queued = [one.replace(tzinfo=one.tzinfo or UTC).timestamp() for one in times if one]
        scheduled = (f"{self._prefix}scheduled:{name}" for name in self._names)
        return queued + await self._first_due(scheduled, now)


class RqReports(Registry):
    """A hash expires 90 s after a busy worker has stopped renewing it, and 8 minutes after an idle one."""

    set_name = "workers"
    identity_fields = ("hostname", "pid", "birth")
    _FIELDS = ("state", "successful_job_count", "failed_job_count")

    def __init__(self, queue: Queue, server: Server, ca_file: str) -> None:
        super().__init__(queue, server, ca_file)
        self._busy: set[bytes] = set()
        """After the server has lost a hash, its worker writes a state only when that changes."""

    def _identity(self, fields: Fields) -> Identity | None:
        host, pid, birth = (one or b"" for one in fields)
        try:
            return Identity(host.decode(), int(pid), datetime.fromisoformat(birth.decode()).timestamp())
        except ValueError:
            return None

    async def _programs(self, listed: Collection[bytes]) -> list[Program]:
        own = list(self._own.items())
        unlisted = (*self._FIELDS, "last_heartbeat", "pid", "death")
        is_suspended, *replies = await self._run(
            ("EXISTS", f"{self._prefix}suspended"),  # a worker that waits for a job does not notice it
            *(self._ask(member, *(self._FIELDS if member in listed else unlisted)) for member, _ in own),
        )
        programs = []
        was_busy = self._busy
        self._busy = set()
        for (member, uuid), fields in zip(own, replies, strict=True):
            state, good, bad, *more = fields
            if state == b"busy" or (state is None and member in was_busy):
                self._busy.add(member)
            if not any(fields):
                continue
            failed = decode_counter(bad)
            running = int(member in self._busy)
            done = decode_counter(good) + failed
            program = Program(uuid, program_key(member), running, done, failed, is_paused=bool(is_suspended))
            if more and more[-1]:
                del self._own[member]
                program = replace(program, running=0, signed_off_pid=decode_counter(more[-2]))
            programs.append(program)
        return programs


PARTS = Parts(layout=RqLayout, ages=RqAges, reports=RqReports)
