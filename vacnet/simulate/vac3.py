"""Simulates a site by the rule of Vac 3: in every cycle, each factory polls all others, which leads to races.

It follows the description of that rule, including its faults, because they matter for a comparison:

- The score of a target is its running processors divided by its share. The score of a group is the *sum* of
  its members' scores, so a group of k equal members gets only 1/k of its share. The lowest score comes first.
- One abort (any code from 300 on) at any factory stops a target in the whole space for `backoff_seconds`.
  This takes `fizzle_seconds` longer while any of its machines is younger than that. Successes do not end it.
- For each target, only the newest of a factory's ended machines counts.

A factory checks its slots once per cycle. If a processor is free, it polls all factories, waits for the
answers, starts at most one machine, and sleeps for 60 s. Another factory that has polled before does not know
of that machine, and this is the race. A poll takes 2 s if all factories answer. Those that do not are asked
again, in up to 6 rounds of 2 s each, so one silent factory costs all others 12 s in each cycle.

The simulation differs from the rule in these points:

- Clocks are correct, and the load, drains and deadlines of hosts are not simulated. Neither are splits.
- With a lossy network, the number of rounds is drawn for all factories together. Factories that have not
  answered after six rounds are counted nevertheless.
- Creating a machine takes no time.

Vac 3 has no `work_command`, `yield_seconds` or `overflow_after_seconds`, so these options have no effect.
"""

from __future__ import annotations

import heapq
import math
from collections import Counter
from collections.abc import Mapping, Sequence
from itertools import count
from random import Random

import msgspec

from vacnet.config.model import Target
from vacnet.simulate.clock import Clock, OnProgress, pass_time
from vacnet.simulate.node import outcome_of
from vacnet.simulate.payloads import START_SECONDS, Worker, workloads
from vacnet.simulate.result import NO_WINDOW, RunLog, Span, without_reserve
from vacnet.simulate.site import Hosts, Site, factory_name

ABORTS_FROM = 300
"""All codes from here on are aborts."""
SLEEP_SECONDS = 60.0
ROUND_SECONDS = 2.0
ROUNDS_MAX = 6
OWN_SECONDS = (0.2, 1.0)
"""How long a factory takes in each cycle to read its settings and check its slots."""

# --- the rule ----------------------------------------------------------------------------------------------


class Polled(msgspec.Struct, frozen=True):
    """What all answers to a poll say about one target."""

    running: float = 0.0
    """Processors of running and starting machines, weighted by their benchmark."""
    young: bool = False
    """Whether one of these machines is younger than `fizzle_seconds`."""
    aborted_at: float | None = None


def order(targets: Sequence[Target], polled: Mapping[str, Polled], now: float, rng: Random) -> list[Target]:
    """Return the targets whose machines may start now, lowest score first."""
    shared = [target for target in targets if target.target_share > 0]
    scores = {target.name: polled[target.name].running / target.target_share for target in shared}
    groups: dict[str, float] = {}
    for target in shared:
        group = target.group or target.name
        groups[group] = groups.get(group, 0.0) + scores[target.name]
    eligible = [target for target in shared if is_eligible(target, polled[target.name], now)]
    return sorted(eligible, key=lambda t: (groups[t.group or t.name], scores[t.name], rng.random()))


def is_eligible(target: Target, polled: Polled, now: float) -> bool:
    """Return whether the last abort is long enough ago."""
    wait = target.backoff_seconds + target.fizzle_seconds * polled.young
    return polled.aborted_at is None or polled.aborted_at < now - wait


class Placed(msgspec.Struct, frozen=True):
    """The machine that a factory starts in a cycle."""

    target: Target
    processors: int
    deadline_at: float


def place(
    eligible: Sequence[Target], slots: Mapping[float, int], free: int, superslot: int, now: float
) -> Placed | None:
    """Return a machine of the first target that fits, or None.

    Args:
        eligible: the targets whose machines may start, lowest score first.
        slots: processors of unfinished machines by deadline. Machines with the same deadline are a superslot.
        free: processors that no machine uses.
        superslot: processors of a full superslot, and of the largest machine.
        now: the time in seconds.
    """
    for deadline, processors in sorted(slots.items()):
        missing = -processors % superslot
        room = min(free, missing)
        free -= room
        for target in eligible if room else ():
            in_time = target.min_wallclock_seconds <= deadline - now <= target.max_wallclock_seconds
            if in_time and room >= target.min_processors:
                return Placed(target, min(room, target.max_processors), deadline)
    room = min(free, superslot)
    for target in eligible:
        if room >= target.min_processors:
            return Placed(target, min(room, target.max_processors), now + target.max_wallclock_seconds)
    return None


# --- factories ---------------------------------------------------------------------------------------------


class Vac3Machine(msgspec.Struct):
    """A simulated machine."""

    target: Target
    uuid: str
    processors: int
    benchmark: float
    """For one processor."""
    created_at: float
    deadline_at: float
    worker: Worker
    ended_at: float | None = None
    code: int = 0


class Vac3Factory(msgspec.Struct):
    """One factory and what it knows of its machines."""

    name: str
    kind: Hosts
    superslot: int
    machines: list[Vac3Machine] = msgspec.field(default_factory=list)
    """All machines whose end it has not noticed yet."""
    last: dict[str, Vac3Machine] = msgspec.field(default_factory=dict)
    """The newest ended machine of each target."""

    def free(self) -> int:
        """Return how many processors no machine uses."""
        return self.kind.processors - sum(machine.processors for machine in self.machines)

    def slots(self) -> Counter[float]:
        """Return how many processors machines use, by deadline."""
        slots: Counter[float] = Counter()
        for machine in self.machines:
            slots[machine.deadline_at] += machine.processors
        return slots


class TargetReports(msgspec.Struct):
    """What all factories report about one target in a poll."""

    running: float = 0.0
    aborts: dict[str, float] = msgspec.field(default_factory=dict)
    """By factory: when its newest ended machine ended, if that was an abort."""
    young: list[tuple[float, int, Vac3Machine]] = msgspec.field(default_factory=list)
    """A heap of machines by when they reach `fizzle_seconds`, latest first."""
    gone: set[str] = msgspec.field(default_factory=set)
    """Ids of ended machines that are still in the heap."""
    serial: count[int] = msgspec.field(default_factory=count)

    def add(self, machine: Vac3Machine) -> None:
        self.running += machine.processors * machine.benchmark
        until = machine.created_at + START_SECONDS + machine.target.fizzle_seconds
        heapq.heappush(self.young, (-until, next(self.serial), machine))

    def remove(self, machine: Vac3Machine) -> None:
        self.running -= machine.processors * machine.benchmark
        self.gone.add(machine.uuid)

    def poll(self, now: float) -> Polled:
        while self.young and self.young[0][2].uuid in self.gone:
            self.gone.discard(heapq.heappop(self.young)[2].uuid)
        is_young = bool(self.young) and -self.young[0][0] > now
        return Polled(self.running, is_young, max(self.aborts.values(), default=None))


class Race(msgspec.Struct):
    """The time after a back-off in which all factories start probes, as no result is known yet."""

    window: int = 0
    over_at: float = math.inf
    """When the back-off after the last abort ends; infinite if there was no abort since the last race."""
    until: float = -math.inf


class Vac3Space:
    """A running simulation of a space with factories of Vac 3."""

    def __init__(self, site: Site, seed: int, *, one_is_silent: bool = False) -> None:
        """Create all factories. Their first cycles begin at random times.

        Args:
            site: the site to simulate.
            seed: the seed of all random numbers.
            one_is_silent: whether all factories also poll one that never answers.
        """
        self.site = site
        self.silent = one_is_silent
        self.clock = Clock()
        self.rng = Random(seed)
        self.log = RunLog(workloads(site, self.clock, seed), assumed=without_reserve(site, "vac3"))
        if any(kind.cut_off_hours.hours for kind in site.hosts):
            self.log.assumed += (
                "no factory is cut off, because the rule vac3 cannot simulate cut_off_hours",
            )
        self.reports = {target.name: TargetReports() for target in site.targets}
        self.races = {target.name: Race() for target in site.targets}
        least = max(target.min_processors for target in site.targets)
        self.factories = [
            Vac3Factory(factory_name(number), kind, max(kind.processors_per_superslot, least))
            for number, kind in enumerate(site.each())
        ]
        for factory in self.factories:
            cycle = SLEEP_SECONDS + sum(OWN_SECONDS) / 2 + self._poll_seconds()
            self.clock.after(self.rng.uniform(0.0, cycle), self._cycle, factory)
            for at in filter(factory.kind.down_hours.contains, factory.kind.down_hours.edges()):
                self.clock.at(at, self._power_off, factory)

    def _power_off(self, factory: Vac3Factory) -> None:
        """Lose a factory's machines. It answers no poll, so the others also forget its aborts."""
        for machine in list(factory.machines):
            if machine.ended_at is None:
                self.log.workloads[machine.target.name].stop(machine.worker)
                self.log.end(machine.uuid, None, self.clock.now)
            self._note_end(factory, machine)
        for reports in self.reports.values():
            reports.aborts.pop(factory.name, None)

    def _cycle(self, factory: Vac3Factory) -> None:
        """Check the slots, and poll all factories if a processor is free."""
        for machine in [machine for machine in factory.machines if machine.ended_at is not None]:
            self._note_end(factory, machine)
        own = self.rng.uniform(*OWN_SECONDS)
        if factory.free() > 0:
            self.clock.after(own, self._poll, factory)
        else:
            self.clock.after(own + SLEEP_SECONDS, self._cycle, factory)

    def _note_end(self, factory: Vac3Factory, machine: Vac3Machine) -> None:
        name = machine.target.name
        reports = self.reports[name]
        last = factory.last.get(name)
        factory.machines.remove(machine)
        reports.remove(machine)
        if last is None or machine.created_at > last.created_at:
            factory.last[name] = machine
            if machine.code >= ABORTS_FROM and machine.ended_at is not None:
                reports.aborts[factory.name] = machine.ended_at
            else:
                reports.aborts.pop(factory.name, None)

    def _poll(self, factory: Vac3Factory) -> None:
        polled = {name: reports.poll(self.clock.now) for name, reports in self.reports.items()}
        self.clock.after(self._poll_seconds(), self._decide, factory, polled)

    def _poll_seconds(self) -> float:
        """Return how long a poll takes until all factories have answered, or the last round is over."""
        if self.silent or len(self.site.up(self.clock.now)) < len(self.site.hosts):
            return ROUNDS_MAX * ROUND_SECONDS
        whole = (1.0 - self.site.network.loss) ** (1 + len(self.site.targets))
        drawn = self.rng.random()
        rounds = 1
        while rounds < ROUNDS_MAX and drawn > (1.0 - (1.0 - whole) ** rounds) ** len(self.factories):
            rounds += 1
        return rounds * ROUND_SECONDS

    def _decide(self, factory: Vac3Factory, polled: dict[str, Polled]) -> None:
        now = self.clock.now
        eligible = order(self.site.targets_at(now), polled, now, self.rng)
        placed = place(eligible, factory.slots(), factory.free(), factory.superslot, now)
        if placed is not None and not factory.kind.down_hours.contains(now):
            self._create(factory, placed)
        self.clock.after(SLEEP_SECONDS, self._cycle, factory)

    # --- one machine --------------------------------------------------------------------------------------

    def _create(self, factory: Vac3Factory, placed: Placed) -> None:
        now = self.clock.now
        name = placed.target.name
        uuid = f"{name}.{len(self.log.spans)}"
        benchmark = factory.kind.benchmark_per_processor
        worker = Worker(
            factory=factory.name,
            processors=placed.processors,
            deadline_at=placed.deadline_at,
            extra_boot_seconds=factory.kind.extra_boot_seconds,
            speed=self.site.speed(factory.kind),
            on_end=lambda code: self._end(machine, code),
        )
        machine = Vac3Machine(
            placed.target, uuid, placed.processors, benchmark, now, placed.deadline_at, worker
        )
        factory.machines.append(machine)
        self.reports[name].add(machine)
        window = self._probe_window(placed.target, now)
        self.log.spans[uuid] = Span(name, placed.processors, now, window, factory=factory.name)
        self.log.workloads[name].start(worker)

    def _end(self, machine: Vac3Machine, code: int) -> None:
        now = self.clock.now
        target = machine.target
        machine.ended_at = now
        machine.code = code
        # Only machines that worked end with 390 here. For Vac 3 that is an abort, but they were not useless.
        outcome = outcome_of(f"{code} toy", now - machine.created_at, target.fizzle_seconds, showed_work=True)
        self.log.end(machine.uuid, outcome.kind, now)
        race = self.races[target.name]
        race.until = min(race.until, now)
        if code >= ABORTS_FROM:
            race.over_at = now + target.backoff_seconds

    def _probe_window(self, target: Target, now: float) -> int:
        """Return the window for which a machine that starts now is a probe."""
        race = self.races[target.name]
        if now >= race.over_at:
            race.window = race.window + 1
            race.over_at = math.inf
            race.until = now + target.fizzle_seconds
            self.log.open_window(target.name, race.window)
        return race.window if now < race.until else NO_WINDOW


def run_vac3(site: Site, seed: int, progress: OnProgress) -> RunLog:
    """Simulate the site and return the log of the run."""
    space = Vac3Space(site, seed)
    pass_time(space.clock, site.seconds, progress)
    return space.log
