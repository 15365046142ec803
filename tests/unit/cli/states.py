"""What a factory answers in each state in which an admin may find a space, to every question of a command."""

from __future__ import annotations

import time
from collections.abc import Mapping

from msgspec.structs import replace

from tests.support import past, scenes
from tests.support.canned_factory import LOG
from tests.unit.console.test_console_why import GROWING, IDLE, NAMES, SCENES
from vacnet.api.answers import (
    DrainState,
    ErrorAnswer,
    Events,
    HoldState,
    Machines,
    Peers,
    Stopped,
    WakeState,
    WhyState,
)
from vacnet.api.rollouts import RestartState, SpaceRollout, TargetRollout
from vacnet.api.rules import Reason
from vacnet.api.why import Why

LATER_SECONDS = 60.0
"""So far ahead is the clock of a factory, so that no answer is old when it is shown."""
STATES = ("healthy", "one-silent", "draining", "back-off", "partitioned", "black-hole", "empty")
HERE = NAMES[0]
BEGUN = "draining since 11:40: new DIMMs (ops)"
ORDER = "draining since 12:03: firmware (ops); the drain ends with `vacnet undrain`"

NO_TARGET = ErrorAnswer(error="this factory has no target 'lhcb-prod'; `vacnet targets` lists all targets")
NO_MACHINE = ErrorAnswer(
    error="this factory has no machine 'vac01-00.example.org' (`vacnet machines --ended 100` names those it "
    "remembers"
)
DRAIN = DrainState(
    factory=HERE,
    time=scenes.NOW,
    draining=True,
    words=ORDER,
    reason="firmware",
    who="ops",
    since=scenes.NOW,
    by=None,
    now=False,
    until_reboot=False,
    in_settings="",
    before="",
    left=tuple(machine.id for machine in scenes.WORKING),
    last_deadline=scenes.NOW + 79_200,
    unknown="",
)
DRAINS: Mapping[str, DrainState] = {
    "one-silent": replace(DRAIN, unknown="docker: connection refused"),
    "draining": replace(
        DRAIN,
        before=f"{BEGUN}; the drain ends with `vacnet undrain`",
        before_summary=BEGUN,
        left=DRAIN.left[:2],
        last_deadline=scenes.NOW + 21_600,
    ),
    "back-off": replace(DRAIN, left=(), last_deadline=None),
    "black-hole": replace(DRAIN, left=(), last_deadline=None),
    "empty": replace(DRAIN, left=(), last_deadline=None, in_settings="drain = true", setting="drain = true"),
}
HELD = HoldState(
    factory=HERE,
    time=scenes.NOW,
    target="lhcb-prod",
    here="held on this host since 12:03: bad image (ops)",
    space="",
    before="",
    changed=True,
)
HOLDS: Mapping[str, HoldState] = {
    "one-silent": replace(HELD, space="held across the space since 11:58 by vac02.example.org: ticket 4711"),
    "draining": replace(HELD, here="", changed=False),
    "back-off": replace(HELD, here="", before=HELD.here),
    "partitioned": replace(HELD, before="held on this host since 11:40: image (ops)"),
}
WOKEN = WakeState(
    factory=HERE, time=scenes.NOW, target="lhcb-prod", result="nothing-to-end", here="", space=""
)
RESTARTED = RestartState(
    factory=HERE,
    time=scenes.NOW,
    target="lhcb-prod",
    number=1,
    is_replaced=True,
    hold="",
    too_old=(),
    absent=(),
)
RESTARTS: Mapping[str, RestartState] = {
    "one-silent": replace(
        RESTARTED,
        is_replaced=False,
        hold=HELD.here,
        too_old=("vac02.example.org",),
        absent=("vac03.example.org",),
    )
}
REPLACED = SpaceRollout(
    factory=HERE,
    time=scenes.NOW,
    is_over=True,
    targets=(TargetRollout(name="lhcb-prod", outdated=0, on_trial=0, has_run=False),),
    unconfirmed=(),
    too_old=(),
    absent=(),
)
WAKES: Mapping[str, WakeState] = {
    "one-silent": replace(WOKEN, result="probing", here=HELD.here, space=HOLDS["one-silent"].space),
    "back-off": replace(WOKEN, result="back-off-ended"),
    "partitioned": replace(WOKEN, result="queue-asked"),
    "black-hole": replace(WOKEN, result="pause-ended"),
}
STOPPED = Stopped(
    factory=HERE,
    time=scenes.NOW,
    name="vac01-00.example.org",
    id="1795520000_lhcb-prod_00",
    state="running",
    grace_seconds=60.0,
)
WHYS: Mapping[str, Why] = {
    "healthy": SCENES["open"],
    "one-silent": replace(GROWING, vetoes=()),
    "draining": replace(SCENES["open"], vetoes=(Reason("", "host.draining", BEGUN),)),
    "back-off": IDLE,
    "partitioned": replace(
        SCENES["open"], has=tuple(replace(has, live=has.factory == HERE) for has in GROWING.has), vetoes=()
    ),
    "black-hole": replace(
        SCENES["open"],
        vetoes=(),
        reason=Reason(
            "lhcb-prod", "local.suspect", "kept away: 1210 of 1212 failed here, 2% elsewhere; again in 12m00s"
        ),
    ),
}


def answers(state: str) -> dict[str, object]:
    """Return what each address answers."""
    empty = state == "empty"
    later = time.time() + LATER_SECONDS
    return {
        "/v1/space": replace(scenes.SPACES[state], time=later),
        "/v1/machines": _machines(state),
        "/v1/factories/vac02.example.org/machines": scenes.MACHINES["afar"],
        "/v1/peers": replace(_peers(state), time=later),
        "/v1/events": Events(factory=HERE, time=scenes.NOW, events=past.HAPPENED[state]),
        "/v1/health": past.HEALTHS[state],
        "/v1/space/history": past.SPACE_HISTORY,
        "/v1/history": past.HISTORIES[state],
        "/v1/targets/lhcb-prod/why": NO_TARGET if empty else _why(state),
        "/v1/targets/lhcb-prod/hold": NO_TARGET if empty else HOLDS.get(state, HELD),
        "/v1/targets/lhcb-prod/wake": NO_TARGET if empty else WAKES.get(state, WOKEN),
        "/v1/targets/lhcb-prod/restart": NO_TARGET if empty else RESTARTS.get(state, RESTARTED),
        "/v1/targets/lhcb-prod/rollout": REPLACED,
        "/v1/machines/vac01-00.example.org/stop": STOPPED if _machines(state).machines else NO_MACHINE,
        "/v1/machines/vac01-00.example.org/log": LOG if _machines(state).machines else NO_MACHINE,
        "/v1/drain": DRAINS.get(state, DRAIN),
        "/v1/undrain": _undrained(state),
    }


def _machines(state: str) -> Machines:
    none = {"back-off": "empty"}
    return scenes.MACHINES.get(none.get(state, state), scenes.MACHINES["working"])


def _peers(state: str) -> Peers:
    everybody_live = replace(
        scenes.PEERS["one-silent"],
        peers=tuple(p for p in scenes.PEERS["one-silent"].peers if p.state == "live"),
    )
    return scenes.PEERS.get(state, everybody_live)


def _why(state: str) -> WhyState:
    return WhyState(factory=HERE, time=scenes.NOW, why=replace(WHYS[state], target="lhcb-prod"))


def _undrained(state: str) -> DrainState:
    before = f"{BEGUN}; the drain ends with `vacnet undrain`" if state == "draining" else ""
    held = DRAINS.get(state, DRAIN)
    return replace(held, words="", reason="", since=None, before=before, draining=bool(held.in_settings))
