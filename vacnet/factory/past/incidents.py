"""Finds in the snapshots of a space when deployments, absences, warnings and backlogs began and ended."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from itertools import islice

from msgspec.structs import replace

from vacnet.api.answers import SpaceState
from vacnet.api.causes import Cause, causes_of
from vacnet.api.incidents import Incident, IncidentKind
from vacnet.api.space import FactoryState, TargetState
from vacnet.api.status import Status
from vacnet.gossip.liveness import Liveness

OPEN_MAX = 500
NAMES_MAX = 16
TEXT_CHARACTERS_MAX = 300
WAIT_SECONDS = 60.0
"""Jobs that wait for less than this are no backlog."""
SHORTEST_SECONDS: dict[str, float] = {IncidentKind.ABSENCE: 20.0, IncidentKind.BACKLOG: WAIT_SECONDS}
"""Shorter ones are not kept. A factory that has just started has yet to hear of the others."""
SAME_SECONDS = 120.0
"""An incident that returns within this time counts as one."""

Open = dict[str, Incident]
"""The incidents that last, by a key that stays the same."""


def follow(lasting: Open, before: SpaceState, after: SpaceState) -> tuple[Open, list[Incident]]:
    """Return the incidents that last in the second snapshot, and those that have ended."""
    present = dict(islice(_present(before, after), OPEN_MAX))
    ended = (replace(one, ended=after.time) for key, one in lasting.items() if key not in present)
    continued = {key: _continued(lasting.get(key), one) for key, one in present.items()}
    return continued, [one for one in ended if is_long_enough(one, after.time)]


def is_long_enough(incident: Incident, now: float) -> bool:
    return now - incident.began >= SHORTEST_SECONDS.get(incident.kind, 0.0)


def gap(begin: float, end: float, factory: str) -> Incident:
    text = "this factory was off, so it has no figures; another host may have them"
    return Incident(kind=IncidentKind.GAP, began=begin, ended=end, text=text, factories=(factory,))


def joined(incidents: Iterable[Incident]) -> list[Incident]:
    """Return incidents in the order in which they began, with those that soon returned as one."""
    found: list[Incident] = []
    last: dict[object, int] = {}
    for one in sorted(incidents, key=lambda one: one.began):
        key = one.kind, one.text, one.targets, one.kind != IncidentKind.WARNING and one.factories
        before = found[last[key]] if key in last else None
        if before and before.ended is not None and one.began <= before.ended + SAME_SECONDS:
            ended = one.ended and max(one.ended, before.ended)
            found[last[key]] = replace(_continued(before, one), ended=ended)
        else:
            last[key] = len(found)
            found.append(one)
    return found


def _continued(before: Incident | None, now: Incident) -> Incident:
    """The first text stays, unless a later one adds to it, such as what the jobs waited for."""
    if before is None:
        return now
    return replace(
        now,
        began=min(before.began, now.began),
        text=now.text if now.text.startswith(before.text) else before.text,
        factories=tuple(sorted({*before.factories, *now.factories}))[:NAMES_MAX],
        targets=tuple(sorted({*before.targets, *now.targets}))[:NAMES_MAX],
        jobs=max(before.jobs, now.jobs),
    )


def _present(before: SpaceState, after: SpaceState) -> Iterator[tuple[str, Incident]]:
    now = after.time
    earlier = {one.name: one for one in before.targets}
    for target in after.targets:
        if deployment := _deployment(earlier.get(target.name), target, now):
            yield f"deployment {target.name} {target.version} {target.restarts}", deployment
        if backlog := _backlog(target, now):
            yield f"backlog {target.name}", backlog
    for cause in causes_of(one for one in after.troubles or () if one.status != Status.OK.name):
        about = cause.trouble.problems[0].text if cause.is_outage else cause.trouble.target
        yield f"warning {cause.trouble.name} {about}", _warning(cause, now)
    for host in after.factories:
        if not host.is_live:
            yield f"absence {host.name}", _absence(host, now)


def _deployment(before: TargetState | None, target: TargetState, now: float) -> Incident | None:
    is_new = before is None and target.version > 0
    before = before or target
    # A factory that has just started may not know its revision yet, nor the version on other hosts.
    is_revised = all((before.revision, target.revision)) and before.revision != target.revision
    has_new_version = is_new or (before.version < target.version and (before.version > 0 or is_revised))
    is_restarted = target.restarts > before.restarts
    if not (has_new_version or is_revised or is_restarted or target.rollout):
        return None
    push, is_edited = divmod(target.version, 2)
    if is_restarted and not has_new_version:
        text = "restarted"
    elif target.pipe:
        text = "changed by its pipe"
    elif is_edited or not push or (is_revised and not has_new_version):
        text = "changed on a host"
    else:
        text = f"deployed by push {push}"
    if target.rollout and target.rollout.is_stopped:
        text += "; the rollout stopped"
    return Incident(kind=IncidentKind.DEPLOYMENT, began=now, text=text, targets=(target.name,))


def _backlog(target: TargetState, now: float) -> Incident | None:
    oldest = target.jobs.oldest_seconds if target.jobs else None
    waited = (target.waiting_seconds if oldest is None else oldest) or 0.0
    if not (target.waiting and (target.shortage or waited >= WAIT_SECONDS)):
        return None
    return Incident(
        kind=IncidentKind.BACKLOG,
        began=now - waited,
        text=f"jobs waited for {target.shortage.noun}" if target.shortage else "jobs waited",
        targets=(target.name,),
        jobs=target.waiting,
    )


def _warning(cause: Cause, now: float) -> Incident:
    trouble = cause.trouble
    return Incident(
        kind=IncidentKind.WARNING,
        began=now - trouble.seconds,
        text=trouble.problems[0].text[:TEXT_CHARACTERS_MAX],
        factories=trouble.factories[:NAMES_MAX],
        targets=cause.targets[:NAMES_MAX],
    )


def _absence(host: FactoryState, now: float) -> Incident:
    text = "stopped" if host.state == Liveness.DEPARTED else "unreachable"
    return Incident(
        kind=IncidentKind.ABSENCE,
        began=now - (host.heard_seconds or 0.0),
        text="away" if host.may_be_away else text,
        factories=(host.name,),
    )
