"""Chooses among the addresses of a queue, and notices jobs that are left behind at the others.

A new worker connects to the first address that works, so the jobs there are counted. But a program that has
failed over stays where it is, so all addresses are polled.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterator

import msgspec
from msgspec.structs import replace

from vacnet.brokers.connections import MISTAKES
from vacnet.brokers.counts import Count
from vacnet.brokers.poller import Poller
from vacnet.config.queue import Queue, Server, Service
from vacnet.machines.driver import UnavailableError
from vacnet.problems import Problem

STRANDED_POLLS = 6
"""Jobs at another address are reported once none was taken for this many polls."""


class _Backlog(msgspec.Struct):
    """Jobs that wait at an address that is not in use, since one was last taken there.

    Two addresses may be nodes of one cluster, which show the same queue a moment apart. No job has been
    taken, so such a queue only grows, and neither node can show fewer jobs than the other did one poll ago.
    If one does, the queues are separate, and after `STRANDED_POLLS` the jobs here count as stranded.
    """

    waiting: int = 0
    waiting_in_use: int = 0
    polls: int = 0
    is_stranded: bool = False

    def follow(self, waiting: int, waiting_in_use: int) -> None:
        is_separate = waiting_in_use < self.waiting or waiting < self.waiting_in_use
        self.waiting = waiting
        self.waiting_in_use = waiting_in_use
        self.polls = self.polls + 1
        self.is_stranded |= is_separate and self.polls >= STRANDED_POLLS


class Failover:
    """All addresses of one queue, whose variables must be filled in."""

    def __init__(self, queue: Queue, ca_file: str, on_change: Callable[[], None]) -> None:
        self.queue = queue
        self.ca_file = ca_file
        self._pollers = [Poller(queue, server, ca_file, on_change) for server in queue.servers()]
        self.in_use = self._pollers[0]
        self._backlogs: dict[Poller, _Backlog] = {}

    async def count(self, *, may_share: bool) -> Count:
        """Return the count of the address that new workers use; raises `UnavailableError`."""
        counts = await self._poll(may_share=may_share)
        if not counts:
            raise UnavailableError(next(one.problem for one in self._pollers if one.problem))
        self.in_use = min(counts, key=lambda poller: counts[poller].is_replica)
        count = counts.pop(self.in_use)
        others = {poller: other for poller, other in counts.items() if not other.is_replica}
        self._follow_backlogs(others, count)
        # Workers that have failed over are not idle, and nothing could replace them.
        runs_elsewhere = any(other.running for other in others.values())
        has_moved = any(one.has_moved for one in (count, *others.values()))
        running = 1 if count.running == 0 and runs_elsewhere else count.running
        return replace(count, running=running, has_moved=has_moved, is_replica=False)

    def server_at_fault(self, problem: Problem) -> Server | None:
        """Return the server whose last poll failed with this problem."""
        failed = (one for one in self._pollers if one.problem is problem and not one.is_management_at_fault)
        return next((one.server for one in failed), None)

    async def _poll(self, *, may_share: bool) -> dict[Poller, Count]:
        """Return the answers in the order of the addresses. Wait for one that was down only if all are."""
        if len(self._pollers) == 1:
            count = await self.in_use.count(may_share=may_share)
            return {self.in_use: count} if count else {}
        polls = {poller: poller.poll(may_share=may_share) for poller in self._pollers}
        were_up = [poll for poller, poll in polls.items() if not poller.problem]
        if not any([await poll for poll in were_up]):
            await asyncio.gather(*polls.values())
        return {poller: count for poller, poll in polls.items() if poll.done() and (count := poll.result())}

    def _follow_backlogs(self, others: dict[Poller, Count], in_use: Count) -> None:
        self._backlogs = {
            poller: self._backlogs.get(poller, _Backlog())
            for poller, count in others.items()
            if count.waiting and not count.has_moved
        }
        for poller, backlog in self._backlogs.items():
            backlog.follow(others[poller].waiting, in_use.waiting)

    def problems(self, *, with_outages: bool = False) -> Iterator[Problem]:
        """Yield what the last count leaves out. An address may be secret, so it is named by its position."""
        if self.in_use.problem or self.in_use.server.service is Service.HTTP:
            return
        if self.in_use.server.sentinels:
            yield from self._sentinel_problems(with_outages=with_outages)
        used = self._pollers.index(self.in_use) + 1
        for number, poller in enumerate(self._pollers, start=1):
            address = f"address {number} of the queue's url"
            problem = poller.problem
            if problem and (with_outages or poller.is_management_at_fault or problem.code in MISTAKES):
                yield problem.about(f"no job count from {address}")
            elif poller in self._backlogs and self._backlogs[poller].is_stranded:
                text = f"jobs are waiting at {address}, but new workers connect to address {used}"
                remedy = (
                    f"restart the programs that still submit jobs to address {number}, "
                    "and run a worker with only that address until its queue is empty"
                )
                yield Problem("queue.stranded", text, remedy)

    def _sentinel_problems(self, *, with_outages: bool) -> Iterator[Problem]:
        from vacnet.brokers.redis_sentinel import sentinel_problems  # late: most sites need no client

        for number, problem in sentinel_problems(self.in_use.server, self.ca_file):
            if with_outages or problem.code in MISTAKES:
                yield problem.about(f"Sentinel {number} of the queue's url does not name the master")

    async def close(self) -> None:
        await asyncio.gather(*(poller.close() for poller in self._pollers))
