"""Who needs an admin: hosts, targets and settings alike, each with a sentence, the worst first."""

from __future__ import annotations

import enum
import functools
from collections.abc import Iterator, Sequence

import msgspec

from vacnet import quantities
from vacnet.api.answers import SpaceState
from vacnet.api.causes import Cause, causes_of
from vacnet.api.conditions import Topic, general_meaning
from vacnet.api.space import FactoryFlag, FactoryState, TargetState, Trouble
from vacnet.api.status import Status
from vacnet.api.vetoes import Veto
from vacnet.console import model
from vacnet.console.host_names import as_ranges, natural_key, short_name
from vacnet.console.host_status import status_of, status_rank
from vacnet.gossip.liveness import Liveness
from vacnet.problems import Problem


class Urgency(enum.IntEnum):
    """How soon somebody has to act; the lowest is the worst."""

    BROKEN = 0
    WARNING = 1
    UNKNOWN = 2
    INTENDED = 3
    """Somebody ordered it, or it passes by itself."""


SIGNS = {
    Urgency.BROKEN: model.Span(model.ERROR, model.Tone.ALARM),
    Urgency.WARNING: model.Span("!", model.Tone.CAUTION),
    Urgency.UNKNOWN: model.Span("?", model.Tone.STRONG),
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
EXPLAINED = frozenset(FactoryFlag) - {FactoryFlag.DRAINING, FactoryFlag.SETTLING}
"""Flags for which a host also reports a condition, which says more."""
OF_TARGETS = (Topic.UNTAKEN, Topic.WAITING, Topic.STARVED, Topic.STANDSTILL, Topic.MINIMUM)
"""Conditions that are about a target's queue or workers, whichever hosts report them."""
WHO_WIDTH_MAX = 20


class Need(msgspec.Struct, frozen=True):
    """One line: who, and what is wrong."""

    urgency: Urgency
    who: str
    text: str

    def as_cell(self) -> model.Cell:
        who = model.Span(f" {model.clean(self.who)}", model.Tone.STRONG)
        text = model.clean(self.text)
        return model.Cell((SIGNS[self.urgency], who, model.Span(f"  {text}")))


def host_troubles(state: SpaceState) -> dict[str, str]:
    """Return the worst trouble of each host that has one, without what to do."""
    own = (one for one in reversed(_shown(state)) if not _is_of_target(one.trouble, state))
    return {name: _text_for(name, one) for one in own for name in one.trouble.factories}


def _text_for(host: str, cause: Cause) -> str:
    """Return the details only for the host that gave them: another may lack a different engine."""
    trouble = cause.trouble
    if trouble.said_by in {"", host} or cause.is_outage:
        return cause.text
    general = Problem(trouble.name, general_meaning(trouble.name))
    return (general.about(trouble.target) if trouble.target else general).text


def host_urgencies(state: SpaceState) -> dict[str, Urgency]:
    """Return how soon each host needs somebody, for those that do."""
    found = dict.fromkeys(state.unreported, Urgency.UNKNOWN)
    marks: list[tuple[Sequence[str], Urgency]] = [
        ((host.name,), _host_urgency(host, state)) for host in _noted(state)
    ]
    shown = (one.trouble for one in _shown(state))
    marks += [(one.factories, _urgency(one)) for one in shown if not _is_of_target(one, state)]
    marks += [((state.factory,), Urgency.WARNING)] if state.warnings and state.troubles is None else []
    for names, urgency in marks:
        found.update({name: min(urgency, found.get(name, urgency)) for name in names})
    return found


def needs_of(state: SpaceState, domain: str, *, folded: bool = True, here: str = "") -> list[Need]:
    """Return all needs, the worst first.

    Names lose `domain`. With `folded`, many alike share a line, and a trouble has only its first problem.
    `here` is whom the notices are about, if not the factory that answers.
    """
    here = here or short_name(state.factory, domain)
    has_drain_line = folded and any(one.itself and one.is_draining for one in state.factories)
    notices = state.warnings if state.troubles is None else state.notices
    told = {one.target for one in state.troubles or () if one.name == Topic.MACHINES}
    found = [
        *_host_needs(state, domain, folded=folded),
        *(need for one in _shown(state) for need in _cause_needs(one, state, domain, folded=folded)),
        *filter(None, (_target_need(one, is_told=one.name in told) for one in state.targets)),
        *(Need(Urgency.WARNING, here, text) for text in notices if text != state.drain),
        *([Need(Urgency.INTENDED, here, state.drain)] if state.drain and not has_drain_line else []),
    ]
    if state.unreported:
        who = _who(state.unreported, domain, folded=folded)
        found.append(Need(Urgency.UNKNOWN, who, str(why_unreported(state))))
    return sorted(found, key=lambda need: need.urgency)


def why_unreported(state: SpaceState) -> Problem:
    """Return why the conditions of some hosts are not known."""
    names = set(state.unreported)
    versions = sorted({one.version for one in state.factories if one.name in names} - {state.version})
    why = f"vacnet {', '.join(versions)} does not report it" if versions else "its report has not arrived"
    return Problem("health.unreported", f"health unknown: {why}", "run `vacnet health` there")


# --- troubles ----------------------------------------------------------------------------------------------


def _shown(state: SpaceState) -> tuple[Cause, ...]:
    """Return the causes that need a line. A drain has the host's own."""
    return causes_of(one for one in state.troubles or () if one.name != Veto.DRAINING.condition_name)


def _is_of_target(trouble: Trouble, state: SpaceState) -> bool:
    if trouble.name == Topic.MACHINES:
        return len(trouble.factories) > 1 or any(
            one.failing for one in state.targets if one.name == trouble.target
        )
    return trouble.name in OF_TARGETS


def _urgency(trouble: Trouble) -> Urgency:
    is_broken = trouble.status == Status.CRITICAL.name or trouble.name in {*OF_TARGETS, Topic.MACHINES}
    return Urgency.BROKEN if is_broken else Urgency.WARNING


def _cause_needs(cause: Cause, state: SpaceState, domain: str, *, folded: bool) -> Iterator[Need]:
    trouble = cause.trouble
    if not cause.is_told_first:
        yield from _trouble_needs(trouble, state, domain, folded=folded)
        return
    problem = trouble.problems[0]
    when = model.since(state.time - trouble.seconds, state.time)
    who = trouble.target if len(cause.targets) == 1 else f"{len(cause.targets)} targets"
    text = problem.text if len(cause.targets) == 1 else cause.text
    text += f", on {_who(trouble.factories, domain, folded=folded)} {when}"
    urgency = Urgency.BROKEN if cause.is_outage else _urgency(trouble)
    yield Need(urgency, who, str(Problem(problem.code, text, problem.remedy)))


def _trouble_needs(trouble: Trouble, state: SpaceState, domain: str, *, folded: bool) -> Iterator[Need]:
    is_of_target = _is_of_target(trouble, state)
    who = trouble.target if is_of_target else _who(trouble.factories, domain, folded=folded)
    when = model.since(state.time - trouble.seconds, state.time)
    if trouble.said_by and len(trouble.factories) > 1 and not is_of_target and not folded:
        when += f", as reported by {short_name(trouble.said_by, domain)}"
    for problem in trouble.problems[: 1 if folded else None]:
        yield Need(_urgency(trouble), who, f"{when}: {problem}")


@functools.lru_cache(maxsize=64)  # each key of the dashboard asks again, and 5,000 names take 50 ms
def _who(names: tuple[str, ...], domain: str, *, folded: bool) -> str:
    ranges = ",".join(as_ranges(short_name(name, domain) for name in names))
    return f"{len(names)} hosts" if folded and len(names) > 1 and len(ranges) > WHO_WIDTH_MAX else ranges


# --- hosts -------------------------------------------------------------------------------------------------


def _noted(state: SpaceState) -> Iterator[FactoryState]:
    """Yield the hosts whose state, flags or note say something that no trouble says."""
    troubled = {name for one in state.troubles or () for name in one.factories}
    for host in state.factories:
        if (host.note or host.flags or not host.is_live) and not host.is_away:
            is_told = host.name in troubled and status_of(host).flag in EXPLAINED
            if not is_told:
                yield host


def _host_urgency(host: FactoryState, state: SpaceState) -> Urgency:
    if host.is_live and not host.flags:  # a hold, an edit or one failure; what lasts gets a line of its own
        return Urgency.WARNING if state.troubles is None else Urgency.INTENDED
    if host.is_overdue:
        return Urgency.WARNING
    return URGENCIES.get(status_of(host).flag, Urgency.WARNING)


def _host_needs(state: SpaceState, domain: str, *, folded: bool) -> Iterator[Need]:
    alike: dict[tuple[int, str], list[FactoryState]] = {}
    for host in _noted(state):
        alike.setdefault((status_rank(host), "" if host.flags else host.note), []).append(host)
    for key in sorted(alike):
        group = sorted(alike[key], key=lambda host: natural_key(host.name))
        urgency = _host_urgency(group[0], state)
        if folded and len(group) > ALIKE_MAX:
            names = model.summarize_names(as_ranges(short_name(host.name, domain) for host in group))
            yield Need(urgency, f"{len(group)} hosts", f"{_in_common(group)}: {names}")
        else:
            yield from (Need(urgency, short_name(one.name, domain), _sentence(one)) for one in group)


def _in_common(hosts: Sequence[FactoryState]) -> str:
    status = status_of(hosts[0])
    if hosts[0].is_live and len({host.note for host in hosts}) == 1:
        return _sentence(hosts[0], count_machines=False)
    return VERBS.get(status.flag) or status.name


def _sentence(host: FactoryState, *, count_machines: bool = True) -> str:
    status = status_of(host)
    machines = quantities.plural(host.machines_running, "machine")
    if host.is_silent:
        running = f" (it ran {machines})" if host.machines_running else ""
        since = quantities.duration(host.heard_seconds or 0)
        return f"silent for {since}{running}; check the host and its network"
    if host.is_overdue:
        return f"stopped {quantities.duration(host.heard_seconds or 0)} ago: {host.detail}"
    verb = VERBS.get(status.flag, status.name)
    note = host.detail or host.note or status.meaning
    is_drain = status.flag is FactoryFlag.DRAINING
    names_drain = is_drain and host.processors_by_target is not None  # not older releases
    is_said = bool(host.note) and (names_drain or (host.itself and status.flag is not FactoryFlag.VETO))
    left = f"; {machines} left" if is_drain and count_machines else ""
    return (": ".join(filter(None, ("" if is_said else verb, note))) or status.name) + left


def _target_need(target: TargetState, *, is_told: bool) -> Need | None:
    """Return what a target needs. Lack of work needs nobody: the table of targets shows it."""
    if target.failing and not is_told:
        code = "" if target.stays else f", most recently with code {target.last_code}"
        text = f"its machines fail on every host{code}; run `vacnet why`"
        return Need(Urgency.BROKEN, target.name, text)
    if target.is_held_in_space or target.held_here:
        return Need(Urgency.INTENDED, target.name, target.detail or target.words)
    return None
