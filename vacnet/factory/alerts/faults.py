"""Finds what the admin should be told in the state of the space.

A fault has names only. The texts of problems are left out, because they may quote jobs and commands.
"""

from __future__ import annotations

from collections.abc import Iterator

import msgspec

from vacnet.api.answers import SpaceState
from vacnet.api.causes import causes_of
from vacnet.api.conditions import HostCondition, Measure
from vacnet.api.space import Trouble
from vacnet.api.vetoes import Veto
from vacnet.gossip.liveness import Liveness

UNTOLD = (Veto.DRAINING.condition_name, HostCondition.ISOLATED)
"""A drain is intended, and an isolated factory tells which hosts it misses."""
OUTAGE_CHARACTERS_MAX = 200


class Fault(msgspec.Struct, frozen=True, order=True, array_like=True):
    """One thing that is wrong. It is equal on all factories that see it."""

    condition: str
    target: str = ""
    """A target's fault is the same whichever hosts report it."""
    host: str = ""
    outage: str = ""
    """That a queue's server does not answer, in words."""


class Sighting(msgspec.Struct, frozen=True):
    """What one look at the space shows."""

    faults: dict[Fault, float]
    """With the seconds that each has lasted."""
    consequences: frozenset[Fault] = frozenset()
    absent: frozenset[str] = frozenset()
    """Hosts that cannot say whether their faults are over."""


def sighting_of(state: SpaceState) -> Sighting:
    faults: dict[Fault, float] = {}
    consequences: set[Fault] = set()
    for cause in causes_of(one for one in state.troubles or () if one.name not in UNTOLD):
        trouble = cause.trouble
        if cause.is_outage:
            faults[Fault(trouble.name, outage=trouble.problems[0].text[:OUTAGE_CHARACTERS_MAX])] = (
                trouble.seconds
            )
        else:
            faults |= {fault: one.seconds for one in cause.alike for fault in _faults_in(one)}
        consequences.update(fault for one in cause.consequences for fault in _faults_in(one))
    for host in state.factories:
        if not host.may_be_away and (host.is_silent or host.is_overdue or host.state == Liveness.UNKNOWN):
            faults[Fault(Measure.SILENT.value, host=host.name)] = host.heard_seconds or 0.0
    absent = {host.name for host in state.factories if not host.is_live} | set(state.unreported)
    return Sighting(faults, frozenset(consequences), frozenset(absent))


def _faults_in(trouble: Trouble) -> Iterator[Fault]:
    if trouble.target:
        yield Fault(trouble.name, trouble.target)
    else:
        yield from (Fault(trouble.name, host=name) for name in trouble.factories)
