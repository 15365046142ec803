"""What the events of Celery's workers have in common, and the results of their tasks.

Only with `-E` do workers send the events of tasks. These are up to 3 kB for each task of each worker in the
database, so they are received only during rollouts.
"""

from __future__ import annotations

import asyncio
import math
import time
from collections.abc import Collection, Iterable
from typing import Annotated

import msgspec
from redis.exceptions import ResponseError

from vacnet.agent.queues.asking import TIMEOUT_SECONDS
from vacnet.agent.workers.news import Results
from vacnet.brokers.connections import RECONNECT_SECONDS
from vacnet.brokers.counts import COUNTER_MAX
from vacnet.brokers.redis_layouts import decode
from vacnet.brokers.workers.programs import Machines, add_up
from vacnet.brokers.workers.subscription import Subscription
from vacnet.config.queue import Queue, Server

JSON = "application/json"
_RESULTS = {"task-succeeded": Results(1, 0), "task-failed": Results(0, 1), "task-retried": Results(0, 1)}

Number = Annotated[int, msgspec.Meta(ge=0, le=COUNTER_MAX)]


class Event(msgspec.Struct):
    """The fields that say where an event comes from."""

    hostname: Annotated[str, msgspec.Meta(max_length=500)]
    """The node name of the worker."""
    pid: Number
    timestamp: float

    def find_machine(self, machines: Machines, since_wall: float) -> str | None:
        """Return the UUID of the machine that has sent this after that Unix time."""
        name, _, host = self.hostname.rpartition("@")
        wall = max(self.timestamp, since_wall)  # the clock of a virtual machine may be behind
        return machines.find(host, self.pid, wall) or machines.find(name, 0, wall)


class _TaskEvent(Event):
    type: str


class Envelope(msgspec.Struct, rename="kebab"):
    """A message of kombu, around one event or a list of them."""

    content_type: str
    body: bytes


class _Headers(msgspec.Struct):
    hostname: str


class _Label(msgspec.Struct):
    """The part of an envelope that says who has sent it."""

    headers: _Headers


def channels(queue: Queue, server: Server, *events: str) -> list[str]:
    # With Sentinel, kombu before 5.4 does not fill in the number of the database.
    databases = (int(server.database), "{db}") if server.sentinels else (int(server.database),)
    return [f"{queue.prefix}/{database}.celeryev/{event}" for database in databases for event in events]


def _parse(message: bytes, senders: Collection[str]) -> Iterable[_TaskEvent]:
    label = decode(message, _Label)
    envelope = decode(message, Envelope) if label and label.headers.hostname in senders else None
    if not envelope or envelope.content_type != JSON:
        return ()
    body = envelope.body if envelope.body.startswith(b"[") else b"[%b]" % envelope.body
    return decode(body, list[_TaskEvent]) or ()


class TaskResults:
    """Has a connection of its own, so that its failures do not hide the heartbeats."""

    def __init__(self, queue: Queue, server: Server, ca_file: str) -> None:
        # The pools gevent and eventlet send each event alone, and the others several together.
        events = ("task.multi", *(name.replace("-", ".") for name in _RESULTS))
        self._subscription = Subscription(server, ca_file, channels(queue, server, *events), samples=True)
        self._retry_at = -math.inf
        self._new: dict[str, Results] = {}
        """By machine, what `take` has yet to return."""

    async def fetch(self) -> list[bytes]:
        """Return the messages since the last call, for `count`."""
        if time.monotonic() < self._retry_at:
            return []
        try:
            async with asyncio.timeout(TIMEOUT_SECONDS / 2):
                # With `sentinel_fanout_compat`, each message comes on two channels.
                return list(dict.fromkeys(await self._subscription.fetch()))
        except Exception as error:  # noqa: BLE001 (libraries raise anything if a server answers nonsense)
            self._subscription.close()
            if isinstance(error, ResponseError):  # the server may log each refusal
                self._retry_at = time.monotonic() + RECONNECT_SECONDS
            return []

    def count(
        self, messages: Iterable[bytes], senders: Collection[str], machines: Machines, since_wall: float
    ) -> None:
        """Add up the events of `senders`, which are the node names of this host's workers."""
        new = self._new = {uuid: one for uuid, one in self._new.items() if uuid in machines}
        found = dict[tuple[str, int, float], str | None]()
        for event in (event for message in messages for event in _parse(message, senders)):
            key = event.hostname, event.pid, event.timestamp // 1  # finding a machine may read /proc
            if key not in found:
                found[key] = event.find_machine(machines, since_wall)
            if uuid := found[key]:
                new[uuid] = add_up(new.get(uuid), _RESULTS.get(event.type, Results()))

    def take(self, uuid: str) -> Results | None:
        return self._new.pop(uuid, None)

    def close(self) -> None:
        self._subscription.close()
