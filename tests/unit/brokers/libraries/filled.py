"""A Redis with the keys that a real library has written; `record_keys.py` says which jobs these are."""

import json
from contextlib import asynccontextmanager
from pathlib import Path

import pytest

from vacnet.brokers.libraries.parts import parts_of
from vacnet.brokers.redis_connection import RedisConnection
from vacnet.brokers.redis_sentinel import make_link
from vacnet.brokers.search import find_queues
from vacnet.config.libraries.kinds import LIBRARIES
from vacnet.config.queue import QUEUE

FOLDER = Path(__file__).with_name("keys")
HOST = "worker1"
HOUR = 3600
MACHINE = "the machine"
QUEUED_SECONDS = 11
"""For so long the recorded jobs have waited."""

PARTS = {kind: parts_of(kind) for kind in LIBRARIES}
"""Imported before any test runs, because `tests.mutants` plants its bugs only in modules that are loaded."""


def about(seconds):
    """The recorded times have fractions of a second."""
    return pytest.approx(seconds, abs=1.5)


class Recorded:
    """What a library has written, at the Unix time `time`."""

    def __init__(self, kind):
        found = json.loads((FOLDER / f"{kind}.json").read_text())
        self.time = found["time"]
        self.pid = found["pid"]
        self.commands = [[word.encode("latin-1") for word in words] for words in found["commands"]]
        self.published = found["published"]

    def words_of(self, key):
        """Return the members of a key; those of a hash or a sorted set alternate with their values."""
        return next(words[2:] for words in self.commands if words[1] == key.encode())

    async def fill(self, redis, clock, prefix=""):
        clock.START = self.time
        await redis.run_all(*((verb, prefix.encode() + key, *rest) for verb, key, *rest in self.commands))


class Machines(set):
    """The UUIDs of the wanted machines. The last one has the host name `HOST`, and whatever runs there."""

    def __init__(self, *uuids):
        super().__init__(uuids or [MACHINE])
        self._last = uuids[-1] if uuids else MACHINE
        self.asked = []

    def find(self, host, pid, alive_wall):
        self.asked.append((host, pid, alive_wall))
        return self._last if host == HOST and self._last in self else None


def queue_on(redis, kind, **keys):
    """Return the first arguments of all that reads a queue."""
    queue = QUEUE({"kind": kind, "url": redis.url, **keys})
    return queue, queue.servers()[0], ""


@asynccontextmanager
async def reports_on(redis, kind, **keys):
    queue, *rest = queue_on(redis, kind, **keys)
    source = PARTS[queue.kind].reports(queue, *rest)
    try:
        yield source
    finally:
        await source.close()


async def programs(source, machines=None):
    """Read the reports once more."""
    await source.read(Machines() if machines is None else machines)
    assert source.problem is None
    return source.reading.programs


async def program(source):
    (only,) = await programs(source)
    return only


async def other_queues(redis, kind, **keys):
    """Return the prefixes of the queues that `config check` finds beside this one, by their names."""
    queue, *rest = queue_on(redis, kind, **keys)
    return {one.name: one.prefix for one in await find_queues(queue, *rest, [queue])}


@asynccontextmanager
async def layout_on(redis, kind, **keys):
    queue, server, ca_file = queue_on(redis, kind, **keys)
    connection = RedisConnection(make_link(server, ca_file), 0)
    try:
        yield PARTS[queue.kind].layout(queue, server, connection.run)
    finally:
        connection.abort()
