"""A source with fixed answers, which can be made to hang or fail, and which records its orders."""

import threading
from collections import Counter
from collections.abc import Mapping
from contextlib import contextmanager
from dataclasses import dataclass, field

import msgspec

from tests.support import past, scenes
from tests.support.scenes import NOW
from tests.unit.console.test_console_why import IDLE
from vacnet.api.answers import (
    DecisionState,
    DrainState,
    Events,
    HoldState,
    Machines,
    PastState,
    SpaceState,
    Stopped,
    WhyState,
)
from vacnet.api.client import ClientError
from vacnet.api.history import EventState
from vacnet.api.rollouts import RestartState
from vacnet.api.rules import Decision, Reason

HERE = "vac01.example.org"
PATIENCE_SECONDS = 120.0
GONE = "no factory is listening on /run/vacnet/control.sock: does vacnet.service run?"
DECIDED = DecisionState(
    factory=HERE,
    time=NOW,
    made=NOW - 2,
    decision=Decision(
        at=100.0,
        chosen="lhcb-prod",
        reasons=(
            Reason("lhcb-prod", "chosen", "furthest below its share"),
            Reason("ska-sim", "window.back-off", "back-off: 4m12s left"),
        ),
    ),
)
NO_DRAIN = DrainState(
    factory=HERE,
    time=NOW,
    draining=True,
    words="draining since 12:03: new DIMMs",
    reason="new DIMMs",
    who="ops",
    since=NOW,
    by=None,
    now=False,
    until_reboot=False,
    in_settings="",
    before="",
    left=(),
    last_deadline=None,
    unknown="",
)
OWN = {HERE: scenes.MACHINES["working"], "vac02.example.org": scenes.MACHINES["afar"]}
LOG = b"first line\nsecond \x1b[31mline\nno end of line"


@dataclass(slots=True, kw_only=True)
class FakeSource:
    """See `vacnet.console.dashboard.data.Source`: what each question gets is an attribute."""

    state: SpaceState = scenes.HEALTHY
    machines: Mapping[str, Machines] = field(default_factory=lambda: dict(OWN))
    happened: tuple[EventState, ...] = past.HAPPENED["healthy"]
    decided: DecisionState = DECIDED
    snapshots: tuple[PastState, ...] = ()
    """Snapshots, oldest first."""
    log: bytes = LOG
    asked: Counter[str] = field(default_factory=Counter)
    orders: list[object] = field(default_factory=list)
    failing: dict[str, str] = field(default_factory=dict)
    """The error message for each question that should fail."""
    gates: dict[str, threading.Event] = field(default_factory=dict)
    at_once: Counter[str] = field(default_factory=Counter)
    most_at_once: Counter[str] = field(default_factory=Counter)

    @contextmanager
    def hanging(self, question):
        """Have a question get no answer until the block is left; who asks meanwhile waits for the event."""
        gate = self.gates[question] = threading.Event()
        try:
            yield gate
        finally:
            self.gates.pop(question, None)
            gate.set()

    def _enter(self, question):
        self.asked[question] += 1
        self.at_once[question] += 1
        self.most_at_once[question] = max(self.most_at_once[question], self.at_once[question])
        try:
            if gate := self.gates.get(question):
                assert gate.wait(PATIENCE_SECONDS)
            if words := self.failing.get(question):
                raise ClientError("test.failed", words)
        finally:
            self.at_once[question] -= 1

    def space(self):
        self._enter("space")
        return self.state

    def peers(self):
        self._enter("peers")
        return scenes.PEERS["one-silent"]

    def machines_of(self, factory, ended=0):
        self._enter("machines")
        answer = self.machines.get(factory, Machines(factory=factory, time=NOW, machines=()))
        if ended:
            return answer
        left = tuple(one for one in answer.machines if one.ended is None)
        return msgspec.structs.replace(answer, machines=left)

    def events(self, after=0, limit=100):
        self._enter("events")
        fresh = [event for event in self.happened if event.serial > after]
        return Events(factory=HERE, time=NOW, events=tuple(fresh[:limit]))

    def why(self, target):
        self._enter("why")
        return WhyState(factory=HERE, time=NOW, why=msgspec.structs.replace(IDLE, target=target))

    def decision(self, at):
        self._enter("decision")
        if self.decided.made is not None and self.decided.made <= at:
            return self.decided
        return msgspec.structs.replace(self.decided, made=None, decision=None)

    def log_tail(self, machine, lines):
        self._enter("log")
        self.orders.append(("log", machine, lines))
        return self.log

    def past(self, at, step=0):
        self._enter("past")
        first = self.snapshots[0].made if self.snapshots else None
        until = [number for number, one in enumerate(self.snapshots) if (one.made or 0.0) <= at]
        if not until and step <= 0:
            return PastState(factory=HERE, time=NOW, first=first)
        place = (until[-1] if until else -1) + step
        found = self.snapshots[max(0, min(place, len(self.snapshots) - 1))]
        return msgspec.structs.replace(found, first=first)

    def drain(self, order):
        self._enter("drain")
        self.orders.append(order)
        return NO_DRAIN

    def undrain(self, who=""):
        self._enter("undrain")
        self.orders.append(("undrain", who))
        return msgspec.structs.replace(NO_DRAIN, draining=False, words="", before=NO_DRAIN.words)

    def stop(self, machine, order):
        self._enter("stop")
        self.orders.append((machine, order))
        return Stopped(
            factory=HERE, time=NOW, name="vac01-00", id=machine, state="running", grace_seconds=30.0
        )

    def restart(self, target, who=""):
        self._enter("restart")
        self.orders.append(("restart", target, who))
        return RestartState(
            factory=HERE, time=NOW, target=target, number=1, is_replaced=True, hold="", too_old=(), absent=()
        )

    def hold(self, target, order):
        self._enter("hold")
        self.orders.append((target, order))
        held = f"held on this host: {order.reason}" if order.held else ""
        return HoldState(factory=HERE, time=NOW, target=target, here=held, space="", before="", changed=True)


def snapshot(ago, state, machines=scenes.MACHINES["working"]):
    """Return the snapshot of a space as it was so many seconds before now."""
    then = NOW - ago
    return PastState(
        factory=HERE,
        time=NOW,
        first=then,
        made=then,
        space=msgspec.structs.replace(state, time=then),
        machines=machines.machines,
    )


SNAPSHOTS = (
    snapshot(7_200.0, scenes.BACK_OFF, scenes.MACHINES["empty"]),
    snapshot(1_200.0, scenes.ONE_SILENT),
    snapshot(610.0, scenes.DRAINING),
    snapshot(10.0, scenes.HEALTHY),
)
