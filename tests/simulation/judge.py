"""The judge of a site: does it hold vacnet's first promise, no processor idle while there is work?

A processor is idle only if a machine of some target would fit on its host now, the target has work, and its
caps allow one more. Until a target's work can have been found, it does not count: see `Judge.to_find`.

Nothing here asks the rules what they think, so that any rules can be judged alike.
"""

from __future__ import annotations

import math
from collections import Counter
from functools import cached_property

import msgspec

from tests.simulation import yardstick
from vacnet.agent.events import MachineEnded, StartMachine
from vacnet.config.model import Proof
from vacnet.decide.placement import GB
from vacnet.gossip.rows import RESERVATION
from vacnet.outcomes import Kind
from vacnet.simulate.agents import AgentSpace
from vacnet.simulate.payloads import PROOF_SECONDS
from vacnet.simulate.result import RunLog, build_result
from vacnet.simulate.site import UNLIMITED

LOOKS = 600
"""So often a run is looked at, after equal times."""
FULL = 0.98
"""A site is full once so much of what could be used is."""
STEADY_SECONDS = 300.0
"""What a site may take to fill besides the time of two proofs."""


class Verdict(msgspec.Struct, frozen=True, kw_only=True):
    """How well a site did; parts are in % of all processors."""

    idle: float
    """Idle while there is work, on average since work can have been found."""
    kept: float
    """Of these, kept for a large machine that is due."""
    full: float | None
    """Minutes until the site was full for the first time; None: never."""
    shares: float | None
    """What another target should have had; None: the run was too short for shares to settle."""
    probes: float | None
    """Machines that a window cost on average; None: there was no window."""
    wasted: float
    """Used by machines that found no work, while there was work for others."""
    useless: int
    """How many these are."""
    machines: int
    """All that were started."""
    unused: float | None = None
    """Idle while jobs wait, as `vacnet simulate` counts it; None without a counted target."""
    wait: float | None = None
    central: float | None = None
    late: float | None = None
    """Seconds, for the counted target whose wait is furthest from its goal; see `yardstick.Wait`."""
    vain: float | None = None
    """Useless machines in % of the jobs; see `yardstick.in_vain`."""
    apart: float | None = None
    """Only where shares have a memory, in place of `shares`; see `MonthJudge`."""
    jobless: float | None = None
    """The % of their time that the slots of long-running workers had no job; None without such workers."""
    longest: float | None = None
    """The longest wait of a job for such workers, in seconds."""
    starved: float | None = None
    """The most minutes in which jobs waited for such workers and none started; None without rivals."""
    delay: float | None = None
    """For pilots, in % of Vac 3's; see `yardstick.delay`."""


class Needs(msgspec.Struct, frozen=True):
    """What a machine takes, or a host has."""

    processors: int
    memory: int
    disk: int
    gpus: int

    def less(self, other: Needs, count: int = 1) -> Needs:
        """Return what is left of it."""
        return Needs(
            self.processors - count * other.processors,
            self.memory - count * other.memory,
            self.disk - count * other.disk,
            self.gpus - count * other.gpus,
        )

    def hold(self, one: Needs) -> int:
        """Return how many of `one` fit in it."""
        pairs = zip(msgspec.structs.astuple(self), msgspec.structs.astuple(one), strict=True)
        return max(0, min(have // need for have, need in pairs if need))


def needs_of(target, processors):
    """Return what a machine of so many processors takes."""
    disk = target.disk_gb_per_processor * GB * processors
    return Needs(processors, target.memory_bytes_per_processor * processors, disk, target.gpus)


class Host:
    """One host, and what is free on it."""

    def __init__(self, node):
        settings = node.settings
        self.node, self.weight = node, settings.weight
        self.whole = Needs(
            settings.processors, settings.memory_bytes, settings.disk_bytes or UNLIMITED, settings.gpus
        )
        self.free = self.whole
        self.machines: Counter[str] = Counter()

    def change(self, target, processors, count):
        """Start a machine, or end it with a count of -1."""
        self.free = self.free.less(needs_of(target, processors), count)
        self.machines[target.name] += count

    def room_for(self, target, free):
        """Return how many machines of a target fit into what is free."""
        most = target.max_machines_per_factory or math.inf
        return min(free.hold(needs_of(target, target.min_processors)), most - self.machines[target.name])

    def kept(self):
        """Return the free processors that it keeps for a large machine, as it tells the others."""
        rows = self.node.agent.gossip.table.me.targets.values() if self.node.agent else ()
        kept = sum(row.processors_claimed for row in rows if row.claim == RESERVATION)
        return min(kept, self.free.processors)


class Judge:
    """Watches one run of a site."""

    space_type = AgentSpace

    def __init__(self, site, seed=0):
        self.site, self.seed, self.log = site, seed, RunLog()
        self.space = self.space_type(site, seed, self.see)
        self.clock, self.workloads = self.space.clock, self.space.workloads
        self.log.workloads = self.workloads
        self.hosts = {node.name: Host(node) for node in self.space.nodes}
        self.targets = {target.name: target for target in site.targets}
        self.running: dict[str, tuple[Host, str, int]] = {}
        self.machines: Counter[str] = Counter()
        self.processors: Counter[str] = Counter()
        self.in_the_way: Counter[str] = Counter()
        """How often each machine was seen while there was work for another."""
        self.work_since: dict[str, float] = {}
        self.idle: list[float] = []
        self.kept: list[float] = []
        self.full_at: float | None = None
        self.shares = Shares(self)
        self.long_running = LongRunningWorkers(self)

    def see(self, factory, what, now):
        """Follow what each host has."""
        self.log.see(factory, what, now)
        if isinstance(what, StartMachine):
            self.running[what.uuid] = self.hosts[factory], what.target.name, what.processors
            self._change(what.uuid, 1)
        elif isinstance(what, MachineEnded):
            self._change(what.uuid, -1)
            del self.running[what.uuid]

    def _change(self, uuid, count):
        host, name, processors = self.running[uuid]
        host.change(self.targets[name], processors, count)
        self.machines[name] += count
        self.processors[name] += count * processors

    def run(self):
        """Run the site to its end and judge it."""
        step = self.site.seconds / LOOKS
        for look in range(1, LOOKS + 1):
            self.clock.run_until(look * step)
            self.look()
        spans = self.log.spans
        useless = {uuid: span for uuid, span in spans.items() if span.kind is Kind.NOWORK}
        wasted = sum(self.in_the_way[uuid] * span.processors for uuid, span in useless.items()) / LOOKS
        probes = [count for name in self.targets for count in self.log.probes(name)]
        percent = 100 / self.site.processors
        waits = yardstick.waits(self.site, self.seed, self.workloads).values()
        worst = max(waits, key=lambda wait: wait.late, default=None)
        result = build_result(self.site, self.log, "vacnet", self.seed, changes=(), assumed=())
        return Verdict(
            idle=percent * _mean(self.idle),
            kept=percent * _mean(self.kept),
            full=self.full_at and self.full_at / 60,
            shares=self.shares.error(),
            probes=_mean(probes) if probes else None,
            wasted=percent * wasted,
            useless=len(useless),
            machines=len(spans),
            unused=worst and percent * result.processors_idle_while_jobs_wait,
            wait=worst and worst.own,
            central=worst and worst.central,
            late=worst and worst.late,
            vain=yardstick.in_vain(self.site, self.log, self.workloads),
            delay=yardstick.delay(self.site, self.seed, self.workloads),
            jobless=self.long_running.jobless(),
            longest=self.long_running.longest_wait(),
            starved=self.long_running.starved_seconds / 60 if self.long_running.has_rivals else None,
        )

    def look(self):
        """Look at the whole site."""
        now = self.clock.now
        self.targets = {target.name: target for target in self.site.targets_at(now)}
        left = {name: self.machines_left(target) for name, target in self.targets.items()}
        if any(left.values()):
            self.in_the_way.update(list(self.running))
        for name in self.targets:
            if self._jobs_left(name) <= 0:
                self.work_since.pop(name, None)
            else:
                self.work_since.setdefault(name, now)
        if self.full_at is None and self.running:
            idle, _ = self.idle_now(left)
            if idle <= (1 - FULL) * self.site.processors:
                self.full_at = now
        found = [name for name, since in self.work_since.items() if now >= since + self.to_find(name, since)]
        if found:
            idle, kept = self.idle_now({name: left[name] for name in found})
            self.idle.append(idle)
            self.kept.append(kept)
        self.shares.look(left, now)
        self.long_running.look()

    def idle_now(self, left):
        """Return the processors that so many machines of each target could use, and those kept of them."""
        idle = kept = 0
        targets = sorted((self.targets[name] for name in left), key=lambda target: target.min_processors)
        left = dict(left)
        for host in self.hosts.values():
            free = host.free
            for target in targets:
                if count := min(host.room_for(target, free), left[target.name]):
                    left[target.name] -= count
                    free = free.less(needs_of(target, target.min_processors), count)
                    more = count * (target.max_processors - target.min_processors)
                    free = msgspec.structs.replace(
                        free, processors=free.processors - min(free.processors, more)
                    )
            used = host.free.processors - free.processors
            idle += used
            kept += min(host.kept(), used)
        return idle, kept

    # --- targets ------------------------------------------------------------------------------------------

    def machines_left(self, target):
        """Return how many more machines of a target there is work for, within its caps."""
        left = self._jobs_left(target.name) if target.target_share else 0
        if target.max_machines_running:
            left = min(left, target.max_machines_running - self.machines[target.name])
        if target.max_processors_running:
            processors = target.max_processors_running - self.processors[target.name]
            left = min(left, processors // target.min_processors)
        return max(0, left)

    def _jobs_left(self, name):
        """Return how many jobs no machine has or is about to ask for."""
        return self.workloads[name].unserved()

    def to_prove(self, name):
        """Return the seconds that a machine with work takes to prove that it has some."""
        target, payload = self.targets[name], self.site.payload(name)
        by_file = payload.job_started_seconds
        if target.proof is Proof.FIZZLE:
            by_file = min(target.fizzle_seconds, math.inf if by_file is None else by_file)
        elif by_file is None:
            by_file = PROOF_SECONDS
        return min(by_file, payload.work_seconds)

    def to_find(self, name, since):
        """Return the seconds after which work in a queue has to be in use.

        One machine proves that there is work, a few more that there is enough, and all hosts fill. Work that
        comes later may meet a back-off, and a machine that has just asked in vain.
        """
        target = self.targets[name]
        waits = (
            target.backoff_max_seconds + self.site.payload(name).empty_seconds if since > self._first else 0.0
        )
        return 2 * self.to_prove(name) + STEADY_SECONDS + waits

    @cached_property
    def _first(self):
        """Return the time of the first look."""
        return self.site.seconds / LOOKS


class LongRunningWorkers:
    """What the targets with `idle_seconds` cost. Their workers never end as useless, however many start."""

    def __init__(self, judge):
        self.judge = judge
        self.workloads = {
            name: judge.workloads[name]
            for name, target in judge.targets.items()
            if getattr(target, "idle_seconds", 0)  # an older commit lacks the option
        }
        self.slots = self.jobs = 0
        """Sums over all looks."""
        self.has_rivals = bool(self.workloads) and len(judge.targets) > 1
        self.starved_seconds = 0.0
        self._empty_at = dict.fromkeys(self.workloads, 0.0)

    def look(self):
        now = self.judge.clock.now
        for name, workload in self.workloads.items():
            if not workload.queue.waiting(now):
                self._empty_at[name] = now
            since = max([self._empty_at[name], *workload.queue.taken_at[-1:]])
            self.starved_seconds = max(self.starved_seconds, now - since)
        for _, name, processors in self.judge.running.values():
            if name in self.workloads:
                self.slots += self.workloads[name].payload.slots(processors)
        self.jobs += sum(workload.running for workload in self.workloads.values())

    def jobless(self):
        return 100 * (1 - self.jobs / self.slots) if self.slots else None

    def longest_wait(self):
        queues = [workload.queue for workload in self.workloads.values()]
        waits = [seconds for queue in queues for seconds, _ in queue.waits(self.judge.clock.now)]
        return max(waits, default=None)


class Shares:
    """What each target was due and what it got, since shares could settle."""

    def __init__(self, judge):
        self.judge = judge
        self.due: Counter[str] = Counter()
        self.got: Counter[str] = Counter()
        self.wanting: dict[str, float] = {}
        self.settled_at = 0.0
        lives = [judge.site.payload(name).work_seconds for name in judge.targets]
        found = [judge.to_find(name, math.inf) for name in judge.targets]
        self.settling = 1.5 * max(lives) + max(found)
        self.most = {name: self._most(target) for name, target in judge.targets.items()}

    def _most(self, target):
        """Return what machines of a target could have if it had all hosts, in processors x weight."""
        return sum(
            host.weight
            * min(host.whole.processors, target.max_processors * host.room_for(target, host.whole))
            for host in self.judge.hosts.values()
        )

    def look(self, left, now):
        """Count who has what; after a change of who wants machines, only once all machines are new."""
        judge = self.judge
        used = Counter(dict.fromkeys(left, 0.0))
        for host, name, processors in judge.running.values():
            used[name] += processors * host.weight
        shares = {name: target.target_share for name, target in judge.targets.items()}
        wanting = {name: shares[name] for name in judge.work_since if shares[name]}
        if wanting != self.wanting:
            self.wanting, self.settled_at = wanting, now + self.settling
        if now < self.settled_at or not wanting:
            return
        most = {name: self.most[name] if left[name] else used[name] for name in wanting}
        whole = sum(used[name] for name in wanting)
        self.due.update(divide(whole, wanting, most))
        self.got.update({name: used[name] for name in wanting})

    def error(self):
        """Return the % of the processors that another target should have had."""
        whole = sum(self.got.values())
        if not whole or len(self.got) == 1:
            return None
        return 100 * sum(abs(self.due[name] - self.got[name]) for name in self.got) / 2 / whole


def divide(whole, shares, most):
    """Divide processors by shares; what one target cannot use goes to the others."""
    due = {}
    open_ = dict(shares)
    while open_:
        part = whole / (sum(open_.values()) or 1)
        full = [name for name, share in open_.items() if most[name] < share * part]
        if not full:
            return due | {name: share * part for name, share in open_.items()}
        for name in full:
            due[name] = most[name]
            whole -= most[name]
            del open_[name]
    return due


def _mean(values):
    return sum(values) / len(values) if values else 0.0
