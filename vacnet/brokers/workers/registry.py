"""The reports of workers that each keep a hash about themselves, and enter that in a set."""

from __future__ import annotations

from abc import abstractmethod
from collections.abc import Collection

import msgspec
from msgspec.structs import astuple

from vacnet.brokers.redis_connection import Command
from vacnet.brokers.workers.programs import Machines, Program, Reading
from vacnet.brokers.workers.source import PROGRAMS_MAX, Source
from vacnet.config.queue import Queue, Server

Fields = list[bytes | None]


class Identity(msgspec.Struct, frozen=True):
    """Where a worker runs, and since which Unix time."""

    hostname: str
    pid: int
    started_at: float


class Registry(Source):
    """Reads who each worker is once, and then only the hashes of this host's workers."""

    set_name: str
    identity_fields: tuple[str, ...]

    def __init__(self, queue: Queue, server: Server, ca_file: str) -> None:
        super().__init__(queue, server, ca_file)
        prefix = queue.prefix or queue.library.usual_prefix
        self._prefix = prefix and f"{prefix}:"
        self._identities: dict[bytes, Identity | None] = {}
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
            member: uuid
            for member, uuid in self._own.items()
            if program_key(member) in found or uuid not in served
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
    def _identity(self, fields: Fields) -> Identity | None:
        """Return None if the hash is gone, or does not say where its worker runs."""

    @abstractmethod
    async def _programs(self, listed: Collection[bytes]) -> list[Program]:
        """Read the hashes of `_own`, and remove the workers from it that have exited."""


def program_key(member: bytes) -> str:
    return member.decode(errors="replace")
