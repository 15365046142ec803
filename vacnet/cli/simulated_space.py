"""`vacnet space --simulate`: runs a simulation with real agents, and shows the first factory's view of it."""

from __future__ import annotations

import bisect
import sys
import threading
import time
from collections import deque
from itertools import count
from typing import NoReturn, Self

from msgspec.structs import replace

from vacnet.agent.agent import Agent
from vacnet.agent.events import Decided, MachineEnded, Notify, RestoredMachine, StartMachine
from vacnet.api import answers
from vacnet.api.client import ClientError
from vacnet.api.history import EventState
from vacnet.api.rules import Decision
from vacnet.api.space import MachineState
from vacnet.api.timeline import Mark, Sample, Timeline, marks_between, point_of, timeline_of
from vacnet.cli.output import space_state
from vacnet.command_errors import CommandError
from vacnet.exits import Exit
from vacnet.machines.lifecycle import State
from vacnet.problems import Problem
from vacnet.simulate.agents import AgentSpace
from vacnet.simulate.site import HOUR_SECONDS, Site
from vacnet.view.reasons import explain_decision
from vacnet.view.space import view_of, with_marks
from vacnet.view.why import why_of

STEP_SECONDS = 0.1
"""How much real time one step may take. The dashboard's requests wait for the end of a step."""
REST_SECONDS = 0.01
SWITCH_SECONDS = 0.001
"""How long the simulation may keep the interpreter when a key is pressed."""
MEASURE_SECONDS = 2.0
"""The speed is measured over this much real time."""
SLOW_PART = 0.8
"""A simulation below this part of its pace counts as too slow."""
SNAPSHOT_SECONDS = 10.0
SNAPSHOTS_MAX = 2_000
SAMPLES_MAX = 20_000
EVENTS_MAX = 2_000
MEMORY_BYTES = 2 << 30
"""Memory of a simulated machine, for each of its processors."""
ENDED = Problem("simulation.ended", "the scenario has ended; final state shown")


class SimulatedSource:
    """The dashboard's source (`console.dashboard.data.Source`) for a simulated space.

    A thread runs the simulation in short steps, and requests are answered between two steps. If the host is
    too slow for the pace, simulated time passes more slowly and a warning says so; nothing is skipped.
    """

    def __init__(self, site: Site, pace: float, seed: int = 0) -> None:
        """Prepare to simulate `pace` seconds in each real second.

        Raises:
            CommandError: no factory runs all the time, so none can be watched.
        """
        watched = next((number for number, kind in enumerate(site.each()) if not kind.down_hours.hours), None)
        if watched is None:
            text = f"{site.name}: every factory has down_hours, but the dashboard needs one that stays up"
            raise CommandError("simulation.no-factories", text, "add a kind of factory without down_hours")
        self._site = site
        self._pace = pace
        self._speed = pace
        self._began_wall = time.time()
        self._lock = threading.Lock()
        self._events: deque[EventState] = deque(maxlen=EVENTS_MAX)
        self._serials = count(1)
        self._snapshots: deque[answers.SpaceState] = deque(maxlen=SNAPSHOTS_MAX)
        self._samples: deque[Sample] = deque(maxlen=SAMPLES_MAX)
        self._marks: deque[Mark] = deque(maxlen=EVENTS_MAX)
        self._decision: tuple[float | None, Decision | None] = None, None
        self._stopped = threading.Event()
        self._thread = threading.Thread(target=self._simulate, name="simulation", daemon=True)
        space = AgentSpace(site, seed, self._watch)
        self._node = space.nodes[watched]
        self._nodes = space.nodes
        self._clock = space.clock
        self._here = self._node.name
        while self._node.agent is None:
            space.clock.run_next(site.seconds)
        self._agent: Agent = self._node.agent

    def __enter__(self) -> Self:
        """Start the simulation."""
        sys.setswitchinterval(SWITCH_SECONDS)
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        """Stop the simulation."""
        self._stopped.set()
        self._thread.join()

    def clock(self) -> float:
        """Return the simulated time in Unix seconds; it starts at the real time of the start."""
        return self._began_wall + self._clock.now

    def warnings(self) -> list[Problem]:
        """Return why simulated time does not pass at the pace, if it does not."""
        if self._clock.now >= self._site.seconds:
            return [ENDED]
        if self._speed >= SLOW_PART * self._pace:
            return []
        speed = f"{self._speed:.0f}" if self._speed >= 10 else f"{self._speed:.2g}"  # noqa: PLR2004 (two digits)
        text = f"the simulation runs at pace {speed} instead of {self._pace:g}"
        return [Problem("simulation.slow", text, "simulate fewer factories, or lower --pace")]

    def space(self) -> answers.SpaceState:
        with self._lock:
            return self._space()

    def machines_of(self, factory: str, ended: int = 0) -> answers.Machines:
        """Return the running machines of a factory, then its last `ended` machines that have ended."""
        with self._lock:
            found = [one for node in self._nodes if node.name == factory for one in node.machines.values()]
            states = [self._machine(factory, machine) for machine in found]
            if agent := self._agent_of(factory):
                states = with_marks(states, agent, self._clock.now)
        live = [state for state in states if state.ended is None]
        past = sorted((state for state in states if state.ended), key=lambda state: state.ended or 0.0)
        chosen = (*live, *past[max(0, len(past) - ended) :])
        return answers.Machines(factory=factory, time=self.clock(), machines=chosen)

    def space_machines(self, ended: int = 0) -> answers.SpaceMachines:
        up = [node.name for node in self._nodes if node.agent]
        machines = tuple(one for name in up for one in self.machines_of(name, ended).machines)
        return answers.SpaceMachines(
            factory=self._here, time=self.clock(), machines=machines, counted=len(up), missing={}
        )

    def peers(self) -> answers.Peers:
        """Return no peers, because the scenario sets the network delays."""
        return answers.Peers(factory=self._here, time=self.clock(), peers=())

    def events(self, after: int = 0, limit: int = 100) -> answers.Events:
        with self._lock:
            found = tuple(event for event in self._events if event.serial > after)[:limit]
        return answers.Events(factory=self._here, time=self.clock(), events=found)

    def why(self, target: str) -> answers.WhyState:
        return self.why_of(self._here, target)

    def why_of(self, factory: str, target: str) -> answers.WhyState:
        with self._lock:
            if (agent := self._agent_of(factory)) is None:
                raise ClientError("simulation.host-down", f"{factory} is down", exit_code=Exit.NO_DAEMON)
            why = why_of(agent, target, self._clock.now)
        if why is None:
            raise ClientError(
                "target.unknown", f"the scenario has no target {target}", exit_code=Exit.NO_INPUT
            )
        return answers.WhyState(factory=factory, time=self.clock(), why=why)

    def decision(self, at: int) -> answers.DecisionState:  # noqa: ARG002 (only the last is kept)
        made, decision = self._decision
        return answers.DecisionState(factory=self._here, time=self.clock(), made=made, decision=decision)

    def log_tail(self, machine: str, lines: int) -> bytes:  # noqa: ARG002
        raise ClientError("simulation.no-logs", "simulated machines have no logs", exit_code=Exit.NO_INPUT)

    def past(self, at: float, step: int = 0) -> answers.PastState:
        """Return the last snapshot before `at`, or the one that is `step` snapshots later or earlier."""
        with self._lock:
            kept = list(self._snapshots)
        here = self._here
        now = self.clock()
        first = kept[0].time if kept else None
        place = bisect.bisect_right([snapshot.time for snapshot in kept], at) - 1
        if not kept or (place < 0 and step <= 0):
            return answers.PastState(factory=here, time=now, first=first)
        snapshot = kept[max(0, min(len(kept) - 1, place + step))]
        return answers.PastState(factory=here, time=now, first=first, made=snapshot.time, space=snapshot)

    def timeline(self, since: float, until: float, points: int) -> Timeline:
        with self._lock:
            samples = list(self._samples)
            marks = list(self._marks)
        return timeline_of(samples, since, until, points, marks)

    def _refuse(self, *_: object, **__: object) -> NoReturn:
        raise ClientError("simulation.read-only", "a simulated space cannot be changed")

    drain = undrain = stop = hold = _refuse

    def pass_time(self, until: float, step_seconds: float) -> None:
        """Simulate until a time without waiting, for callers that do not start the thread."""
        while self._clock.now < until:
            self._clock.run_until(min(until, self._clock.now + step_seconds))
            self._keep_snapshot()

    # --- private: except for `_simulate` and `_machine`, the caller holds the lock ----------------------

    def _simulate(self) -> None:
        began = measured_at = time.monotonic()
        measured = self._clock.now
        while not self._stopped.wait(REST_SECONDS):
            now = time.monotonic()
            due = min((now - began) * self._pace, self._site.seconds)
            with self._lock:
                while self._clock.run_next(due) and time.monotonic() < now + STEP_SECONDS:
                    pass
                self._keep_snapshot()
            if now >= measured_at + MEASURE_SECONDS:
                self._speed = (self._clock.now - measured) / (now - measured_at)
                measured_at = now
                measured = self._clock.now

    def _agent_of(self, factory: str) -> Agent | None:
        return next((node.agent for node in self._nodes if node.name == factory), None)

    def _watch(self, factory: str, what: object, now: float) -> None:
        """Keep the events and the last decision of the watched factory."""
        if factory != self._here:
            return
        at = self._began_wall + now
        if isinstance(what, Decided) and (agent := self._node.agent) is not None:
            self._decision = at, explain_decision(agent.scheduler, what.decision)
        elif event := _event_for(what, factory):
            name = event.name
            fields = dict(event.fields)
            serial = next(self._serials)
            self._events.append(
                EventState(serial=serial, time=at, name=name, fields=fields, warning=event.warning)
            )

    def _keep_snapshot(self) -> None:
        if not self._snapshots or self.clock() - self._snapshots[-1].time >= SNAPSHOT_SECONDS:
            state = self._space()
            before = self._snapshots[-1] if self._snapshots else state
            self._snapshots.append(state)
            self._samples.append(
                Sample(before.time, state.time - before.time + SNAPSHOT_SECONDS, point_of(state))
            )
            self._marks.extend(marks_between(before, state, state.time))

    def _space(self) -> answers.SpaceState:
        view = view_of(self._agent, self._clock.now)
        warnings = tuple(map(str, self.warnings()))
        state = space_state(view, self._site.name, self._here, self.clock(), warnings)
        return replace(state, troubles=(), notices=warnings)

    def _machine(self, factory: str, machine: RestoredMachine) -> MachineState:
        began = self._began_wall
        outcome = machine.outcome
        started = None if machine.started_at is None else began + machine.started_at
        ended = None if machine.ended_at is None else began + machine.ended_at
        return MachineState(
            name=_machine_name(factory, machine.uuid),
            id=machine.uuid,
            uuid=machine.uuid,
            factory=factory,
            target=machine.target,
            state=State.ENDED if ended else State.RUNNING if started else State.STARTING,
            processors=machine.processors,
            memory_bytes=MEMORY_BYTES * machine.processors,
            kind="PR",
            created=began + machine.created_at,
            started=started,
            ended=ended,
            hours=0.0 if started is None else ((ended or self.clock()) - started) / HOUR_SECONDS,
            deadline=began + machine.deadline_at,
            proven=machine.proved_at is not None,
            ticket=machine.ticket.number,
            outcome=outcome.kind.value if outcome else "",
            message=str(outcome.message.code) if outcome else "",
        )


def _machine_name(factory: str, uuid: str) -> str:
    host, _, domain = factory.partition(".")
    return f"{host}-{uuid[:4]}.{domain}"


def _event_for(what: object, factory: str) -> Notify | None:
    """Return the event that a factory would log for an effect or for the end of a machine."""
    if isinstance(what, StartMachine):
        return Notify(
            "machine.starting",
            {"target": what.target.name, "machine": _machine_name(factory, what.uuid), "id": what.uuid},
        )
    if isinstance(what, MachineEnded):
        kind = what.outcome.kind.value
        code = what.outcome.message.code
        return Notify(
            "machine.ended",
            {
                "outcome": kind,
                "message": str(code),
                "machine": _machine_name(factory, what.uuid),
                "id": what.uuid,
            },
        )
    return what if isinstance(what, Notify) else None
