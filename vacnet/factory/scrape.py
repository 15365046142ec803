"""What the metrics of a factory are read from, and the form in which each is declared."""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from contextlib import suppress

import msgspec
from prometheus_client import Histogram

from vacnet.agent.workers.throughput import Throughput
from vacnet.api.answers import SpaceState
from vacnet.api.space import FactoryState, MachineState
from vacnet.factory.udp import Endpoint
from vacnet.gossip import security
from vacnet.record.rows import Count, RecordError

GONE_SECONDS = 3600.0
"""How long the counts of a target that is no longer offered are reported after its last machine."""


class Scrape(msgspec.Struct, frozen=True, kw_only=True):
    """The state of a factory, from which all metrics are read."""

    space: SpaceState
    machines: Sequence[MachineState]
    """This factory's machines that have not ended."""
    restricted: bool
    """Whether bad settings or keys prevent machines from starting."""
    record_trouble: bool
    problems: Counter[str]
    """How many there are of each condition of `vacnet health`."""
    gossip: security.Counters
    kernel_dropped: int
    receive_buffer_bytes: int
    broken_datagrams: int
    udp_errors: int
    counts: Sequence[Count] | None
    """The counts from the record, or None if it could not be read since the start."""
    events: Counter[str]
    """How many times each event was logged since the start."""
    queue_failures: Counter[str] = msgspec.field(default_factory=Counter)
    """How many times each target's `work_command` failed since the start."""
    jobs: Mapping[str, Throughput] = {}
    """What this host's workers have done since the start, by target."""
    decisions: Histogram

    @property
    def itself(self) -> FactoryState:
        return next(factory for factory in self.space.factories if factory.itself)

    @property
    def targets(self) -> list[str]:
        """Return the targets that are offered or have machines here."""
        return sorted({t.name for t in self.space.targets} | {m.target for m in self.machines})

    @property
    def counted_targets(self) -> list[str]:
        """Return `targets`, and those that had machines recently."""
        since = self.space.time - GONE_SECONDS
        return sorted(
            {count.target for count in self.counts or () if count.last_wall > since}.union(self.targets)
        )


# --- how a metric is read -------------------------------------------------------------------------------

Samples = Iterable[tuple[tuple[str, ...], float]]
"""Numbers, each with the values of its labels."""


class MetricSpec(msgspec.Struct, frozen=True):
    """One metric."""

    name: str
    description: str
    read: Callable[[Scrape], Samples]
    labels: tuple[str, ...] = ()

    @property
    def kind(self) -> str:
        return "counter" if self.name.endswith("_total") else "gauge"


# --- counted outside the agent --------------------------------------------------------------------------

DECISIONS = "vacnet_decision_seconds"
"""A histogram, with `_bucket`, `_count` and `_sum`."""
DECISION_DESCRIPTION = "Time from an event to the resulting decision."
DECISION_BOUNDS = (0.0005, 0.001, 0.002, 0.005, 0.01, 0.02, 0.05, 0.1, 0.2, 0.5, 1.0, 2.0)
"""A decision takes a millisecond in a small space; more than two seconds count as a stall."""
COUNTS_SECONDS = 1.0
"""The record answers after its current commit, which takes tenths of a second on a slow disk."""


def decision_histogram() -> Histogram:
    return Histogram(DECISIONS, DECISION_DESCRIPTION, buckets=DECISION_BOUNDS, registry=None)


def counters(gossip: security.Counters, endpoint: Endpoint, loop: Mapping[str, int]) -> dict[str, int]:
    """Return what gossip, its sockets and the event loop have counted since the start, by stable names."""
    return {
        **{f"udp_{name}": count for name, count in endpoint.counters.items()},
        **{f"loop_{name}": count for name, count in loop.items()},
        **{f"gossip_reject_{name}": count for name, count in gossip.rejects.items()},
        "udp_receive_buffer_bytes": endpoint.receive_buffer_bytes(),
        "udp_dropped_by_kernel": endpoint.dropped_by_kernel(),
        "gossip_datagrams_sent": gossip.datagrams_sent,
        "gossip_datagrams_received": gossip.datagrams_received,
        "gossip_datagrams_dropped": gossip.datagrams_dropped,
    }


class RecordCounts:
    """Caches the counts from the record, so that a hanging disk does not block a scrape.

    Counts that were never read are left out rather than reported as 0, because a counter must not decrease.
    """

    def __init__(self, read: Callable[[], Awaitable[Sequence[Count]]]) -> None:
        self._read = read
        self._last: Sequence[Count] | None = None
        self._reading: asyncio.Task[None] | None = None

    async def latest(self) -> Sequence[Count] | None:
        """Return the counts, or None if they were never read. Only one read runs at a time."""
        if self._reading is None or self._reading.done():
            self._reading = asyncio.create_task(self._refresh())
        await asyncio.wait((self._reading,), timeout=COUNTS_SECONDS)
        return self._last

    async def _refresh(self) -> None:
        with suppress(RecordError):  # the record reports its trouble itself
            self._last = await self._read()
