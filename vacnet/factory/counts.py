"""What a factory has counted since its start, for the metrics and the control API."""

from __future__ import annotations

from collections import Counter

import msgspec
from prometheus_client import Histogram

from vacnet.agent.agent import Agent
from vacnet.factory.control.answers import FactoryAnswers
from vacnet.factory.event_loop import EventLoop
from vacnet.factory.health.conditions import conditions
from vacnet.factory.health.warnings import Warnings
from vacnet.factory.host import boot_seconds
from vacnet.factory.scrape import RecordCounts, Scrape, decision_histogram
from vacnet.factory.udp import Endpoint
from vacnet.record.store import Record


class Counts(msgspec.Struct):
    """Gathers the numbers that the parts of a factory keep."""

    record: Record
    in_record: RecordCounts
    endpoint: Endpoint
    warnings: Warnings
    queue_failures: Counter[str]
    events: Counter[str]
    decisions: Histogram = msgspec.field(default_factory=decision_histogram)

    async def scrape(self, answers: FactoryAnswers, agent: Agent, loop: EventLoop) -> Scrape:
        udp = self.endpoint.counters
        return Scrape(
            space=await answers.space(),
            machines=(await answers.machines(0)).machines,
            restricted=bool(answers.restricted()),
            record_trouble=bool(self.record.problem),
            problems=Counter(one.name for one in conditions(agent, self.warnings, boot_seconds())),
            gossip=agent.gossip.counters,
            kernel_dropped=self.endpoint.dropped_by_kernel(),
            receive_buffer_bytes=self.endpoint.receive_buffer_bytes(),
            broken_datagrams=loop.counters["datagrams_broke_the_agent"],
            udp_errors=sum(count for name, count in udp.items() if name not in {"sent", "received"}),
            counts=await self.in_record.latest(),
            events=self.events,
            queue_failures=self.queue_failures,
            jobs={name: one.watch.of_workers for name, one in agent.scheduler.targets.items()},
            decisions=self.decisions,
        )
