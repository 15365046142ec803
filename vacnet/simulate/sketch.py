"""A simplified simulation for the dashboard, for sites that are too large for real agents.

200 real agents take 3.5 s of a core for the first second of a run (measured). This simulation can show
thousands of factories, because windows, tickets and shares are decided in one place. There is no gossip, so
there are no delays, claims or races. Once a second, all allowed machines are started. The target that is
furthest below its share comes first, on a random factory with free processors.
"""

from __future__ import annotations

from collections import deque
from random import Random

import msgspec
from msgspec.structs import replace

from vacnet import quantities
from vacnet.agent.events import Notify
from vacnet.config.model import Target
from vacnet.simulate.agents import EVENTS_KEPT, SPACE, WatchedMachine
from vacnet.simulate.node import Clock, outcome_of
from vacnet.simulate.scenario import Hosts, Site, Workload, workloads
from vacnet.view.types import FactoryState, OutcomeState, SpaceView, TargetState

TICKETS = 64
"""A target with this many tickets is open."""
NOWORKS_PART = 8
"""The next window opens when there is more than one nowork for this many proofs (or unproven machines)."""
OPEN_MIN, OPEN_PART = 4, 0.05
"""How many unproven machines an open target may have: a minimum, and a part of all processors."""
DOUBLINGS_MAX = 16
OUTCOMES_KEPT = 24
ENDED_KEPT = 20
"""Ended machines that are kept for each factory."""
TRIES = 8
"""How many random factories are tried for a machine."""


class _Factory(msgspec.Struct):
    """One factory: its free processors and its machines."""

    name: str
    kind: Hosts
    free: int
    machines: dict[str, WatchedMachine] = msgspec.field(default_factory=dict)
    ended: deque[WatchedMachine] = msgspec.field(default_factory=lambda: deque(maxlen=ENDED_KEPT))


class _Target(msgspec.Struct):
    """One target: its window, and the outcomes of its machines."""

    target: Target
    workload: Workload
    window: int = 0
    streak: int = 0
    opener: str = ""
    opened_at: float = 0.0
    length: float = 0.0
    proofs: int = 0
    noworks: int = 0
    taken: int = 0
    is_open: bool = False
    running: int = 0
    processors: int = 0
    proven: int = 0
    outcomes: deque[tuple[str, int, str, float]] = msgspec.field(
        default_factory=lambda: deque(maxlen=OUTCOMES_KEPT)
    )

    @property
    def tickets(self) -> int:
        """Return how many tickets are available."""
        return min(TICKETS, 1 + (self.target.gain + 1) * self.proofs)

    def may_start(self, now: float, processors: int) -> int:
        """Return how many more machines may start now; `processors` are those of the whole space."""
        if now < self.opened_at + self.length:
            return 0
        if self.is_open:
            allowed = max(OPEN_MIN, OPEN_PART * processors, self.target.gain * self.proven)
            return max(0, int(allowed) - (self.running - self.proven))
        return max(0, self.tickets - self.taken)

    def state(self, now: float) -> tuple[str, str]:
        """Return the target's state and its description."""
        left = self.opened_at + self.length - now
        if left > 0:
            kind, code, *_ = self.outcomes[-1]
            why = f"machines fail with code {code}" if kind == "error" else "no work"
            return "back-off", f"back-off: {why}; {quantities.duration(left)} left"
        if self.is_open:
            found = quantities.plural(self.proven, "machine")
            return "open", f"open: {found} found work, {self.running - self.proven} still looking"
        if self.proofs:
            tickets = f"{self.taken} of {self.tickets} tickets taken"
            return "growing", f"growing: {quantities.plural(self.proofs, 'machine')} found work, {tickets}"
        doing = "is looking for work" if self.taken else "may start"
        return "probing", f"probing: one machine {doing}"

    def end(self, kind: str, now: float, factory: str, *, proven: bool) -> None:
        """Count the end of a machine. Too many without work open the next window, which is twice as long."""
        if proven or kind not in {"nowork", "error"}:
            return
        self.noworks += 1
        unproven = self.running - self.proven
        limit = max(2, unproven / NOWORKS_PART) if self.is_open else self.proofs / NOWORKS_PART
        if self.noworks <= limit or now < self.opened_at + self.length:
            return
        self.streak = 1 if self.proofs else self.streak + 1
        first, most = self.target.backoff_seconds, self.target.backoff_max_seconds
        self.length = min(max(most, first), first * 2.0 ** min(self.streak - 1, DOUBLINGS_MAX))
        self.window, self.opener, self.opened_at = self.window + 1, factory, now
        self.proofs = self.noworks = self.taken = 0
        self.is_open = False


class Sketch:
    """A simulation without agents; see `agents.Watched`."""

    def __init__(self, site: Site, seed: int) -> None:
        """Create a site whose factories have no machines yet."""
        self.clock, self._rng = Clock(), Random(seed)
        machines = workloads(site, seed)
        self._targets = {target.name: _Target(target, machines[target.name]) for target in site.targets}
        digits = len(str(site.factories))
        self._factories = [
            _Factory(f"node{number:0{digits}}.{SPACE}", kind, kind.processors)
            for number, kind in enumerate(site.each())
        ]
        self.here = self._factories[0].name
        self._with_room = [factory for factory in self._factories if factory.free > 0]
        self._processors = site.processors
        self._starts: deque[float] = deque()
        self._events: deque[tuple[float, Notify]] = deque(maxlen=EVENTS_KEPT)
        self._count = 0
        self.clock.after(0.0, self._choose)
        for at in site.share_changes:
            self.clock.at(at, self._change_shares, site)

    def machines(self, factory: str) -> list[WatchedMachine]:
        """Return the machines of a factory, first those that ended recently."""
        found = (one for one in self._factories if one.name == factory)
        return [machine for one in found for machine in (*one.ended, *one.machines.values())]

    def events(self) -> list[tuple[float, Notify]]:
        """Return the events of the first factory since the last call."""
        seen = list(self._events)
        self._events.clear()
        return seen

    def decision(self) -> None:
        """Return None, because the factories of a sketch do not decide."""

    def why(self, target: str) -> None:
        """Return None, because a sketch records no reasons."""

    # --- the life of machines -----------------------------------------------------------------------------

    def _change_shares(self, site: Site) -> None:
        for target in site.targets_at(self.clock.now):
            self._targets[target.name].target = target

    def _choose(self) -> None:
        """Start all machines that may start, and do so again in a second."""
        allowed = {
            name: one.may_start(self.clock.now, self._processors) for name, one in self._targets.items()
        }
        allowed = {name: count for name, count in allowed.items() if count}
        while allowed and self._with_room:
            target = self._targets[self._furthest_below_share(allowed)]
            name, needed = target.target.name, target.target.min_processors
            drawn = (self._rng.choice(self._with_room) for _ in range(TRIES))
            factory = next((one for one in drawn if one.free >= needed), None)
            allowed[name] -= 1
            if factory is None or not allowed[name]:
                del allowed[name]
            if factory is not None:
                self._start(target, factory)
        self.clock.after(1.0, self._choose)

    def _furthest_below_share(self, names: dict[str, int]) -> str:
        shares = sum(self._targets[name].target.target_share for name in names) or 1.0

        def deficit(name: str) -> tuple[float, str]:
            one = self._targets[name]
            return one.target.target_share / shares * self._processors - one.processors, name

        return max(names, key=deficit)

    def _start(self, target: _Target, factory: _Factory) -> None:
        definition = target.target
        self._count += 1
        host, _, domain = factory.name.partition(".")
        machine = WatchedMachine(
            id=f"{self._count}_{definition.name}",
            name=f"{host}-{len(factory.machines):02}.{domain}",
            target=definition,
            processors=definition.min_processors,
            created_at=self.clock.now,
            started_at=self.clock.now,
            deadline_at=self.clock.now + definition.max_wallclock_seconds,
            ticket=-1 if target.is_open else target.taken,
            proven=False,
        )
        factory.machines[machine.id] = machine
        self._use(factory, machine.processors)
        target.running += 1
        target.processors += machine.processors
        target.taken += 1
        self._starts.append(self.clock.now)
        self._report(factory, "machine.starting", machine)
        self.clock.after(
            target.workload.trial_seconds, self._try_work, target, factory, machine.id, target.window
        )

    def _use(self, factory: _Factory, processors: int) -> None:
        had_room = factory.free > 0
        factory.free -= processors
        if had_room and factory.free <= 0:
            self._with_room.remove(factory)
        elif not had_room and factory.free > 0:
            self._with_room.append(factory)

    def _try_work(self, target: _Target, factory: _Factory, machine_id: str, window: int) -> None:
        verdict = target.workload.try_work(factory.name, self.clock.now)
        by_age = max(0.0, target.target.fizzle_seconds - target.workload.trial_seconds)
        proves_after = verdict.proves_after_seconds if verdict.proves else by_age
        if proves_after < verdict.lives_on_seconds:
            self.clock.after(proves_after, self._prove, target, factory, machine_id, window)
        self.clock.after(verdict.lives_on_seconds, self._end, target, factory, machine_id, verdict.code)

    def _prove(self, target: _Target, factory: _Factory, machine_id: str, window: int) -> None:
        factory.machines[machine_id] = replace(factory.machines[machine_id], proven=True)
        target.proven += 1
        if window == target.window:
            target.proofs += 1
            target.is_open = target.is_open or target.tickets >= TICKETS

    def _end(self, target: _Target, factory: _Factory, machine_id: str, code: int) -> None:
        machine, message = factory.machines.pop(machine_id), f"{code} simulated"
        outcome = outcome_of(message, self.clock.now - machine.created_at, target.target.fizzle_seconds)
        kind = outcome.kind.value
        factory.ended.append(replace(machine, ended_at=self.clock.now, outcome=kind, message=message))
        self._use(factory, -machine.processors)
        target.running -= 1
        target.processors -= machine.processors
        target.proven -= machine.proven
        target.outcomes.append((kind, code, factory.name, self.clock.now))
        self._report(factory, "machine.ended", machine, outcome=kind, message=message)
        target.end(kind, self.clock.now, factory.name, proven=machine.proven)

    def _report(self, factory: _Factory, name: str, machine: WatchedMachine, **more: object) -> None:
        if factory.name == self.here:
            fields = {"target": machine.target.name, "machine": machine.name, **more}
            self._events.append(
                (self.clock.now, Notify(name, fields, warning=more.get("outcome") == "error"))
            )

    # --- what is seen -------------------------------------------------------------------------------------

    def view(self) -> SpaceView:
        """Return the space."""
        while self._starts and self._starts[0] < self.clock.now - 60.0:
            self._starts.popleft()
        used = sum(one.processors for one in self._targets.values()) or 1
        shares = sum(one.target.target_share for one in self._targets.values()) or 1.0
        return SpaceView(
            factories=tuple(map(self._factory_state, self._factories)),
            targets=tuple(self._target_state(one, used, shares) for one in self._targets.values()),
            starts_last_minute=len(self._starts),
            rule_version=0,
        )

    def _factory_state(self, factory: _Factory) -> FactoryState:
        return FactoryState(
            name=factory.name,
            itself=factory.name == self.here,
            state="live",
            heard_seconds=0.0,
            processors_total=factory.kind.processors,
            processors_free=factory.free,
            machines_running=len(factory.machines),
            load=float(factory.kind.processors - factory.free),
            memory_free_bytes=factory.free * factory.kind.memory_bytes_per_processor,
            version="sketch",
        )

    def _target_state(self, one: _Target, used: int, shares: float) -> TargetState:
        state, words = one.state(self.clock.now)
        outcomes = tuple(
            OutcomeState(kind=kind, code=code, factory=factory, ago_seconds=self.clock.now - at)
            for kind, code, factory, at in one.outcomes
        )
        last = outcomes[-1] if outcomes else None
        return TargetState(
            name=one.target.name,
            model=one.target.machine_model.value,
            origin="scenario",
            share=one.target.target_share / shares,
            got=one.processors / used,
            machines_running=one.running,
            machines_starting=0,
            processors=one.processors,
            state=state,
            words=words,
            window_number=one.window,
            window_opener=one.opener,
            window_length_seconds=one.length,
            back_off_left_seconds=max(0.0, one.opened_at + one.length - self.clock.now),
            streak=one.streak,
            proofs=one.proofs,
            noworks=one.noworks,
            tickets_available=one.tickets,
            tickets_taken=one.taken,
            last_code=last.code if last else 0,
            last_ago_seconds=last.ago_seconds if last else None,
            last_factory=last.factory if last else "",
            outcomes=outcomes,
        )
