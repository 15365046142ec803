"""The workers of RQ and Sidekiq. Each keeps a hash about itself, and enters that in a set."""

from __future__ import annotations

import time
from abc import abstractmethod
from collections.abc import Collection
from datetime import datetime

import msgspec
from msgspec.structs import astuple, replace

from vacnet.brokers.redis_connection import Command
from vacnet.brokers.redis_layouts import decode, decode_counter
from vacnet.brokers.workers.programs import Machines, Program, Reading
from vacnet.brokers.workers.source import PROGRAMS_MAX, Source
from vacnet.config.queue import Queue, Server

BEAT_SECONDS_MAX = 30.0
"""Sidekiq writes its hash every 5 or 10 seconds, by version."""

_Fields = list[bytes | None]


class _Identity(msgspec.Struct, frozen=True):
    """Named as in Sidekiq's `info`."""

    hostname: str
    pid: int
    started_at: float


class _Registry(Source):
    """Reads who each worker is once, and then only the hashes of this host's workers."""

    usual_prefix = ""
    set_name: str
    identity_fields: tuple[str, ...]

    def __init__(self, queue: Queue, server: Server, ca_file: str) -> None:
        super().__init__(queue, server, ca_file)
        prefix = queue.prefix or self.usual_prefix
        self._prefix = prefix and f"{prefix}:"
        self._identities: dict[bytes, _Identity | None] = {}
        self._own: dict[bytes, str] = {}
        """The machines of this host's workers. They stay when the server loses the set."""

    async def _read(self, machines: Machines) -> Reading:
        pipeline = self._join()
        pipeline.renew_if_old()
        await pipeline.check_role()  # a replica that is not in sync would show old states
        (members,) = await self._run(("SRANDMEMBER", self._prefix + self.set_name, PROGRAMS_MAX))
        listed = set(members)
        for member, machine in self._own.items():
            if machine not in machines:  # with `--name`, the next worker may be there already
                self._identities.pop(member, None)
        await self._identify(listed)
        self._own = {member: uuid for member, uuid in self._own.items() if uuid in machines}
        for member, who in self._identities.items():
            if who and member not in self._own and (uuid := machines.find(*astuple(who))):
                self._own[member] = uuid
        programs = await self._programs(listed)
        # A hash that has expired comes back if its worker was only frozen, but not if another took its place.
        found = {one.key for one in programs}
        served = {one.machine for one in programs}
        self._own = {
            member: uuid for member, uuid in self._own.items() if _key(member) in found or uuid not in served
        }
        return Reading(programs)

    async def _identify(self, listed: Collection[bytes]) -> None:
        known = self._identities = {one: who for one, who in self._identities.items() if one in listed}
        new = [member for member in listed if member not in known]
        replies = await self._run(*(self._ask(member, *self.identity_fields) for member in new))
        known |= {member: self._identity(fields) for member, fields in zip(new, replies, strict=True)}

    def _ask(self, member: bytes, *fields: str) -> Command:
        return "HMGET", member, *fields

    @abstractmethod
    def _identity(self, fields: _Fields) -> _Identity | None:
        """Return None if the hash is gone, or does not say where its worker runs."""

    @abstractmethod
    async def _programs(self, listed: Collection[bytes]) -> list[Program]:
        """Read the hashes of `_own`, and remove the workers from it that have exited."""


class RqWorkers(_Registry):
    """A hash expires 90 s after a busy worker has stopped renewing it, and 8 minutes after an idle one."""

    usual_prefix = "rq"
    set_name = "workers"
    identity_fields = ("hostname", "pid", "birth")
    _FIELDS = ("state", "successful_job_count", "failed_job_count")

    def __init__(self, queue: Queue, server: Server, ca_file: str) -> None:
        super().__init__(queue, server, ca_file)
        self._busy: set[bytes] = set()
        """After the server has lost a hash, its worker writes a state only when that changes."""

    def _identity(self, fields: _Fields) -> _Identity | None:
        host, pid, birth = (one or b"" for one in fields)
        try:
            return _Identity(host.decode(), int(pid), datetime.fromisoformat(birth.decode()).timestamp())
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
            program = Program(uuid, _key(member), running, done, failed, is_paused=bool(is_suspended))
            if more and more[-1]:
                del self._own[member]
                program = replace(program, running=0, signed_off_pid=decode_counter(more[-2]))
            programs.append(program)
        return programs


class SidekiqProcesses(_Registry):
    """A process counts no jobs of its own, and its hash is as old as its last beat."""

    set_name = "processes"
    identity_fields = ("info",)

    def __init__(self, queue: Queue, server: Server, ca_file: str) -> None:
        super().__init__(queue, server, ca_file)
        self._beats: dict[bytes, tuple[bytes, float]] = {}
        """Each process's last beat, and when it was first seen. Its own clock may be wrong."""

    def _ask(self, member: bytes, *fields: str) -> Command:
        return super()._ask(self._prefix.encode() + member, *fields)

    def _identity(self, fields: _Fields) -> _Identity | None:
        return decode(fields[0], _Identity)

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
                    Program(uuid, _key(member), decode_counter(busy), None, None, is_silent, is_paused)
                )
        return programs


def _key(member: bytes) -> str:
    return member.decode(errors="replace")
