"""Notices jobs that wait in a queue that no target counts, beside a target whose own queue is empty."""

from __future__ import annotations

import asyncio
import json
import re
from collections import defaultdict
from collections.abc import Sequence
from difflib import SequenceMatcher

import msgspec
from msgspec.structs import replace

from vacnet.brokers.counts import Count, QueueName
from vacnet.brokers.poller import Poller
from vacnet.config.libraries.kinds import LIBRARIES, QueueKind
from vacnet.config.libraries.recognise import workers_of
from vacnet.config.model import Target
from vacnet.config.queue import USUAL_NAMES, Queue, Server, Service
from vacnet.machines.driver import UnavailableError
from vacnet.problems import Problem
from vacnet.quantities import plural

QUEUES_MAX = 10
"""At most this many queues of a broker are counted, the most similar first."""
WATCH_SECONDS = 1.0
"""A queue from which a job is taken in this time has workers of its own."""
SIMILARITY_MIN = 0.75
_PARKED = re.compile(r"dead|dl[qx]|fail|error|retry|delay|\.[dx]q$", re.IGNORECASE)
"""In the names of queues whose messages are not meant for a worker."""


class Counted(msgspec.Struct, frozen=True):
    """A target whose queue has answered."""

    target: Target
    queue: Queue
    """With the variables filled in, which may be secret."""
    server: Server
    count: Count

    def similarity(self, other: QueueName) -> float:
        names = self.queue.names()
        return max(SequenceMatcher(None, name.lower(), other.name.lower()).ratio() for name in names)

    def may_mean(self, other: QueueName) -> bool:
        """Whether the target may be meant for that queue. Only Redis shows which library has filled one."""
        holds_running_jobs = self.queue.kind is QueueKind.LIST and "processing" in other.name.lower()
        if holds_running_jobs or _PARKED.search(other.name):
            return False
        if self.similarity(other) >= SIMILARITY_MIN:
            return True
        if listed := self._listed_names():
            return other.name in listed
        is_library = self.queue.kind in LIBRARIES
        is_same_application = self.server.service is Service.REDIS and other.prefix is None
        return is_library and (is_same_application or other.name in USUAL_NAMES)

    def _listed_names(self) -> set[str]:
        """Return the queues in the target's command, if its workers serve no others."""
        workers = workers_of(self.target)
        names = {name for worker in workers for name in worker.names}
        is_complete = all(worker.names and not worker.are_names_in_doubt for worker in workers)
        return names if is_complete and not any("$" in name for name in names) else set()


async def find_uncounted(
    counted: Sequence[Counted], others: Sequence[Target], ca_file: str
) -> list[tuple[Target, Problem]]:
    """Search each broker once. `others` have a `work_command`, or a queue that has not answered."""
    groups = defaultdict(list)
    for one in counted:
        if one.queue.name and not (one.count.waiting or one.count.running):
            groups[replace(one.queue, name=())].append(one)
    texts = (
        text
        for one in others
        for text in (one.work_command, *one.command_line, *(one.queue.name if one.queue else ()))
    )
    mentioned = {word for text in texts for word in re.findall(r"[\w.-]+", text)}
    found = await asyncio.gather(*(_search(idle, counted, mentioned, ca_file) for idle in groups.values()))
    return [one for problems in found for one in problems]


async def _search(
    idle: Sequence[Counted], counted: Sequence[Counted], mentioned: set[str], ca_file: str
) -> list[tuple[Target, Problem]]:
    from vacnet.brokers.search import find_queues  # late: most sites need no client

    queue = idle[0].queue
    server = idle[0].server
    # Hosts are not compared, because one broker may have several names.
    known = [
        one.queue
        for one in counted
        if (one.server.service, one.server.database) == (server.service, server.database)
    ]
    try:
        found = await find_queues(queue, server, ca_file, known)
    except UnavailableError as error:
        # Counting does not try the management API until the queue exists.
        has_api = server.service is Service.AMQP and queue.management_url
        return [(idle[0].target, error.problem)] if has_api else []
    closest = {other: max(idle, key=lambda one: one.similarity(other)) for other in found}
    similar = [other for other in found if other.name not in mentioned and closest[other].may_mean(other)]
    similar = sorted(similar, key=lambda other: (-closest[other].similarity(other), other.name))[:QUEUES_MAX]
    jobs = await asyncio.gather(*(_unserved_jobs(closest[other], other, ca_file) for other in similar))
    return [
        (closest[other].target, _describe(closest[other].target, other, waiting))
        for other, waiting in zip(similar, jobs, strict=True)
        if waiting
    ]


async def _unserved_jobs(beside: Counted, other: QueueName, ca_file: str) -> int:
    """Return how many jobs wait in the other queue; 0 if some worker is seen to serve it."""
    prefix = beside.queue.prefix if other.prefix is None else other.prefix
    poller = Poller(replace(beside.queue, name=(other.name,), prefix=prefix), beside.server, ca_file)
    try:
        await poller.poll()
        await asyncio.sleep(WATCH_SECONDS)
        count = await poller.poll()
    finally:
        await poller.close()
    return count.waiting if count and not (count.running or count.has_moved) else 0


def _describe(target: Target, other: QueueName, waiting: int) -> Problem:
    name = json.dumps(other.name)
    own = ", ".join(target.queue.name if target.queue else ())
    which = name
    setting = f"name = {name}"
    if other.prefix is not None:
        prefix = f"prefix = {json.dumps(other.prefix)}" if other.prefix else "no prefix"
        which = f"{name} (with {prefix})"
        setting = f"{setting} and {prefix}"
    text = (
        f"the queue {which} has {plural(waiting, 'waiting job')}, but no target counts it, "
        f"and this target's queue ({own}) is empty"
    )
    remedy = f"if this target's workers serve it, use {setting} in `queue`; if other workers do, ignore this"
    return Problem("queue.uncounted", text, remedy)
