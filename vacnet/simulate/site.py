"""The site to simulate: its factories, targets, jobs, network and duration."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from itertools import pairwise
from statistics import fmean
from typing import NamedTuple

import msgspec
from msgspec.structs import replace

from vacnet.config.model import Target, jobs_at_once
from vacnet.config.sections import GIB
from vacnet.decide.placement import GB, Resources

HOUR_SECONDS = 3600.0
DAY_SECONDS = 24 * HOUR_SECONDS
UNLIMITED = 1 << 62
FULL_SECONDS_MAX = 14 * DAY_SECONDS
"""Longer runs are always quick."""
SLACK_PART, SLACK_SECONDS_MAX = 0.02, 300.0
"""A quick run accepts delays of this part of a job, up to a limit."""
SPACE = "sim.example.org"


def factory_name(number: int) -> str:
    """Return the name of a simulated factory, by its place in `Site.each`."""
    return f"factory{number}.{SPACE}"


class Periods(msgspec.Struct, frozen=True):
    """Parts of a run, such as those in which a host is down. They may overlap."""

    hours: tuple[tuple[float, float], ...] = ()
    """From and to, counted from the start."""

    def contains(self, seconds: float) -> bool:
        return any(since * HOUR_SECONDS <= seconds < until * HOUR_SECONDS for since, until in self.hours)

    def edges(self) -> list[float]:
        """Return the times at which `contains` can change, in seconds."""
        return sorted({hour * HOUR_SECONDS for period in self.hours for hour in period})


class NetworkConditions(msgspec.Struct, frozen=True):
    """How the network behaves. The default is a good local network."""

    loss: float = 0.0
    """The part of all datagrams that gets lost."""
    delay_seconds: tuple[float, float] = (0.001, 0.02)
    """Minimum and maximum of a uniform distribution. Different delays also reorder datagrams."""


class Hosts(msgspec.Struct, frozen=True, kw_only=True):
    """Factories of one kind."""

    name: str
    processors: int
    count: int = 1
    memory_bytes_per_processor: int = 2 * GIB
    disk_gb_per_processor: int = 0
    """0: no limit."""
    gpus: int = 0
    machines_per_gpu: int = 1
    processors_per_superslot: int = 1
    benchmark_per_processor: float = 1.0
    """The speed of a processor, relative to those of other kinds."""
    overflow_after_seconds: int = 0
    """0 unless they are in reserve."""
    extra_boot_seconds: float = 0.0
    """How much longer their machines take to boot, as a cloud's servers do."""
    measures_cpu: bool = True
    """Whether they know the CPU time of their machines. A cloud does not tell it."""
    down_hours: Periods = Periods()
    """When these hosts are off. Their machines are lost."""
    cut_off_hours: Periods = Periods()
    """When these factories hear only each other. Their machines still reach the queues."""

    @property
    def resources(self) -> Resources:
        """Return what one host offers to machines."""
        memory = self.memory_bytes_per_processor
        disk = self.disk_gb_per_processor * GB
        return Resources(
            self.processors, self.processors * memory, self.processors * disk or UNLIMITED, self.gpus
        ).sharing_gpus(self.machines_per_gpu)


class Arrival(NamedTuple):
    """Jobs that enter a queue together."""

    at: float
    jobs: int = 1
    seconds: float | None = None
    """How long each runs; None: about `work_seconds`."""


class Payload(msgspec.Struct, frozen=True, kw_only=True):
    """The jobs of one target, and how its machines behave."""

    work_seconds: float = HOUR_SECONDS
    """How long a job runs on average."""
    boot_seconds: tuple[float, float] = (5.0, 5.0)
    """The shortest and longest time from a machine's start until it asks its queue for work."""
    guest_boot_seconds: float = 0.0
    """How long a guest keeps all its processors busy before `boot_seconds` begin, on the fastest hosts."""
    cold_cache_seconds: float = 0.0
    """How long it takes after `boot_seconds` to fill a host's cache, if that is cold."""
    benchmark_seconds: float = 0.0
    """How long a machine keeps all its processors busy just before it asks, on the fastest hosts."""
    empty_seconds: float = 60.0
    """How long a machine without work runs before it ends with code 300."""
    ask_again_seconds: float | None = None
    """How often it asks meanwhile; None: never. One that `stays` then also waits so after its last job."""
    job_started_seconds: float | None = None
    """How long a machine with work takes to write `job_started`. None: never, or 60 s if `proof` needs it."""
    empty_hours: Periods = Periods()
    """When the queue gives out no job."""
    jobs: tuple[tuple[float, float], ...] = ()
    """Pairs of an hour and how many jobs enter the queue then."""
    jobs_per_hour: tuple[tuple[float, float], ...] = ()
    """Pairs of an hour and the rate at which jobs arrive from then on."""
    traced: tuple[Arrival, ...] | None = None
    """The jobs that a trace has for this target; None without a trace."""
    stuck_jobs: int = 0
    """Jobs that `work_command` counts, but no machine can take."""
    jobs_per_processor: float = 0.0
    """How many jobs a machine runs at once, for each processor; 0: one, whatever its size."""
    stays: bool = False
    """Whether a machine takes job after job, until the queue is empty or its `shutdowntime` is near."""
    counts_running: bool = True
    """With `idle_seconds`: whether the queue also says how many jobs run."""
    signal_seconds: float | None = None
    """With `idle_seconds`: how long a busy worker takes to end on its signal; None: it finishes its jobs."""
    drained_code: int = 200
    """The code of a machine that stays, when it finds the queue empty after its work."""
    odd_300_part: float = 0.0
    """The part of machines that end with code 300 although there is work."""
    copying_part: float = 0.0
    """The part of jobs that only copy files, and so use hardly any CPU time."""
    spinning_part: float = 0.0
    """The part of machines that take no job, but keep one processor busy until their deadline."""
    error_part: float = 0.0
    """The part of all machines that fail with `error_code`."""
    error_code: int = 700

    @property
    def is_endless(self) -> bool:
        """Return whether there is work for any number of machines, because no jobs are given."""
        return not self.jobs and not self.jobs_per_hour and self.traced is None

    @property
    def mean_seconds(self) -> float:
        """Return how long a job runs on average, also if the jobs come from a trace."""
        return fmean(one.seconds or 0.0 for one in self.traced) if self.traced else self.work_seconds

    @property
    def slack_seconds(self) -> float:
        """Return the delay that a quick run accepts for these jobs."""
        return min(SLACK_SECONDS_MAX, SLACK_PART * self.mean_seconds)

    def slots(self, processors: int) -> int:
        """Return how many jobs a machine of this size runs at once."""
        return jobs_at_once(self.jobs_per_processor, processors)

    def rates(self, seconds: float) -> Iterator[tuple[float, float, float]]:
        """Yield from when to when jobs arrive at random in a run of `seconds`, and how many a second."""
        steps = sorted(
            {hour * HOUR_SECONDS: rate / HOUR_SECONDS for hour, rate in self.jobs_per_hour}.items()
        )
        for (since, rate), (until, _) in pairwise([*steps, (seconds, 0.0)]):
            if rate and since < seconds:
                yield since, min(until, seconds), rate


class Site(msgspec.Struct, frozen=True, kw_only=True):
    """Everything that a run needs, except its seed."""

    name: str
    hosts: tuple[Hosts, ...]
    targets: tuple[Target, ...]
    payloads: Mapping[str, Payload] = msgspec.field(default_factory=dict)
    """By target; see `payload`."""
    target_shares: Mapping[str, tuple[tuple[float, float], ...]] = msgspec.field(default_factory=dict)
    """For each target, pairs of an hour and its share from then on."""
    network: NetworkConditions = NetworkConditions()
    seconds: float = 6 * HOUR_SECONDS
    assumed: tuple[str, ...] = ()
    """What a trace has that this site cannot simulate."""
    is_quick: bool = False
    """Whether the run leaves out what hardly changes shares and idle processors."""

    @property
    def slack_seconds(self) -> float:
        """Return the delay that the run accepts for all jobs; 0 unless it is quick."""
        return min(self.payload(one.name).slack_seconds for one in self.targets) if self.is_quick else 0.0

    def payload(self, target: str) -> Payload:
        return self.payloads.get(target, Payload())

    def each(self) -> Iterator[Hosts]:
        """Yield the kind of each factory, once per factory."""
        for kind in self.hosts:
            for _ in range(kind.count):
                yield kind

    def speed(self, kind: Hosts) -> float:
        """Return the speed of a kind's processors, where the fastest of the site have 1."""
        best = max(one.benchmark_per_processor for one in self.hosts)
        return kind.benchmark_per_processor / best if kind.benchmark_per_processor else 1.0

    def up(self, seconds: float) -> list[Hosts]:
        """Return the kinds of hosts that are not down at a time."""
        return [kind for kind in self.hosts if not kind.down_hours.contains(seconds)]

    def targets_at(self, seconds: float) -> tuple[Target, ...]:
        """Return the targets with their shares at a time."""
        return tuple(self._target_at(target, seconds) for target in self.targets)

    def _target_at(self, target: Target, seconds: float) -> Target:
        share = self.share_at(target, seconds)
        if share == target.target_share:
            return target  # agents would take a copy for a new definition
        return replace(target, target_share=share)

    def share_at(self, target: Target, seconds: float) -> float:
        changes = self.target_shares.get(target.name, ())
        past = [(hour, share) for hour, share in changes if hour * HOUR_SECONDS <= seconds]
        return max(past)[1] if past else target.target_share

    @property
    def share_changes(self) -> tuple[float, ...]:
        """Return the times at which shares change, in seconds."""
        hours = {at for changes in self.target_shares.values() for at, _ in changes}
        return tuple(HOUR_SECONDS * hour for hour in sorted(hours))

    @property
    def factories(self) -> int:
        return sum(kind.count for kind in self.hosts)

    @property
    def processors(self) -> int:
        """Return the processors of all factories."""
        return sum(kind.count * kind.processors for kind in self.hosts)

    @property
    def reserve(self) -> list[Hosts]:
        """Return the kinds of hosts that are in reserve, the first tier first."""
        kinds = (kind for kind in self.hosts if kind.overflow_after_seconds)
        return sorted(kinds, key=lambda kind: kind.overflow_after_seconds)

    @property
    def own_processors(self) -> int:
        """Return the processors of the factories that are not in reserve."""
        return self.processors - sum(kind.count * kind.processors for kind in self.reserve)

    def with_more(self, count: int) -> Site:
        """Return the site with `count` more factories of its most common kind that is not in reserve."""
        most = max(self.hosts, key=lambda kind: (not kind.overflow_after_seconds, kind.count))
        grown = replace(most, count=most.count + count)
        return replace(self, hosts=tuple(grown if kind is most else kind for kind in self.hosts))
