"""Who needs an admin: hosts, targets and settings alike, each with a sentence, the worst first."""

from __future__ import annotations

import enum
from collections.abc import Iterator, Sequence

import msgspec

from vacnet import quantities
from vacnet.api.answers import SpaceState
from vacnet.api.space import FactoryFlag, FactoryState, TargetState
from vacnet.console import factories, model
from vacnet.console.host_names import natural_key, short_name
from vacnet.gossip.liveness import Liveness


class Urgency(enum.IntEnum):
    """How soon somebody has to act; the lowest is the worst."""

    BROKEN = 0
    WARNING = 1
    INTENDED = 2
    """Somebody ordered it, or it passes by itself."""


SIGNS = {
    Urgency.BROKEN: model.Span(model.ERROR, model.Tone.ALARM),
    Urgency.WARNING: model.Span("!", model.Tone.CAUTION),
    Urgency.INTENDED: model.Span(model.DRAINING),
}
URGENCIES = {
    Liveness.SILENT: Urgency.BROKEN,
    FactoryFlag.CONFLICT: Urgency.BROKEN,
    FactoryFlag.DRAINING: Urgency.INTENDED,
    FactoryFlag.SETTLING: Urgency.INTENDED,
    Liveness.DEPARTED: Urgency.INTENDED,
}
"""By the status of a factory; any other status is a warning."""
VERBS = {
    FactoryFlag.VETO: "starts nothing",
    Liveness.LIVE: "",
    FactoryFlag.SUSPECT: "",
    FactoryFlag.TROUBLE: "",
}
"""What is said in place of a status; empty: the note says it all."""
ALIKE_MAX = 2
"""More hosts than this with the same status share one line."""


class Need(msgspec.Struct, frozen=True):
    """One line: who, and what is wrong."""

    urgency: Urgency
    who: str
    text: str


def host_urgency(factory: FactoryState) -> Urgency | None:
    """Return how soon a host needs somebody; None: all is well."""
    if factory.is_live and not factory.flags:
        return Urgency.WARNING if factory.note else None
    return URGENCIES.get(factories.status_of(factory).flag, Urgency.WARNING)


def needs_of(state: SpaceState, domain: str, *, folded: bool = True) -> list[Need]:
    """Return all needs, the worst first. Names lose `domain`; with `folded`, many alike share a line."""
    here = short_name(state.factory, domain)
    has_drain_line = folded and any(one.itself and one.is_draining for one in state.factories)
    found = [
        *_host_needs(state.factories, domain, folded=folded),
        *filter(None, map(_target_need, state.targets)),
        *(Need(Urgency.WARNING, here, text) for text in state.warnings if text != state.drain),
        *([Need(Urgency.INTENDED, here, state.drain)] if state.drain and not has_drain_line else []),
    ]
    return sorted(found, key=lambda need: need.urgency)


def _host_needs(hosts: Sequence[FactoryState], domain: str, *, folded: bool) -> Iterator[Need]:
    alike: dict[tuple[int, str], list[FactoryState]] = {}
    for host in hosts:
        if host.note or host.flags or not host.is_live:
            alike.setdefault((factories.status_rank(host), "" if host.flags else host.note), []).append(host)
    for key in sorted(alike):
        group = sorted(alike[key], key=lambda host: natural_key(host.name))
        urgency = host_urgency(group[0]) or Urgency.BROKEN
        if folded and len(group) > ALIKE_MAX:
            names = model.summarize_names([short_name(host.name, domain) for host in group])
            yield Need(urgency, f"{len(group)} hosts", f"{_in_common(group)}: {names}")
        else:
            yield from (Need(urgency, short_name(one.name, domain), _sentence(one)) for one in group)


def _in_common(hosts: Sequence[FactoryState]) -> str:
    status = factories.status_of(hosts[0])
    if hosts[0].is_live and len({host.note for host in hosts}) == 1:
        return _sentence(hosts[0], count_machines=False)
    return VERBS.get(status.flag) or status.name


def _sentence(host: FactoryState, *, count_machines: bool = True) -> str:
    status, machines = factories.status_of(host), quantities.plural(host.machines_running, "machine")
    if host.is_silent:
        running = f" with {machines}" if host.machines_running else ""
        since = quantities.duration(host.heard_seconds or 0)
        return f"silent for {since}{running}; check the host and its network"
    verb, note = VERBS.get(status.flag, status.name), host.detail or host.note or status.meaning
    is_drain = status.flag is FactoryFlag.DRAINING
    names_drain = is_drain and host.processors_by_target is not None  # not older releases
    is_said = bool(host.note) and (names_drain or (host.itself and status.flag is not FactoryFlag.VETO))
    left = f"; {machines} left" if is_drain and count_machines else ""
    return (": ".join(filter(None, ("" if is_said else verb, note))) or status.name) + left


def _target_need(target: TargetState) -> Need | None:
    """Return what a target needs. Lack of work needs nobody: the table of targets shows it."""
    if target.failing:
        text = f"its machines fail on every host, last with code {target.last_code}; w shows why"
        return Need(Urgency.BROKEN, target.name, text)
    if target.is_held_in_space or target.held_here:
        return Need(Urgency.INTENDED, target.name, target.words)
    return None
