"""`vacnet why` for the whole space: causes that outweigh the decision of one host, and whose decision counts.

A factory knows only its own reasons. So if this host cannot run a target, others are asked for theirs.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence

import msgspec

from vacnet.api.answers import SpaceState, WhyState
from vacnet.api.causes import OUTAGE
from vacnet.api.client import ClientError
from vacnet.api.conditions import Topic
from vacnet.api.rules import UNFIT, Reason, Rule, advice_for
from vacnet.api.space import FactoryState
from vacnet.api.vetoes import VETOES
from vacnet.api.why import FactoryCounts, Why
from vacnet.console import model
from vacnet.console.host_names import as_ranges
from vacnet.console.host_status import status_of
from vacnet.quantities import duration

ASKED_MAX = 8
FAILURES_MAX = 2
"""A host that has only just died takes seconds to fail."""
NO_ANSWER = "remote.no-answer"
NOT_HERE = frozenset({*UNFIT, Rule.FIT_NEVER}) - {Rule.SHARE_NONE}
"""These keep a target from one host for long, and say nothing about the others."""
NOWHERE = frozenset({Rule.SHARE_NONE, Rule.HOLD_SPACE})
"""The admin wants no machines, so nothing else is the cause."""
LASTING_VETOES = frozenset(veto for veto, kind in VETOES.items() if not kind.is_passing)
MAKE_IT_FIT = (
    "add a larger host, raise a host's limits in [factory], or lower the target's requirements "
    "(min_processors, memory_per_processor, disk_gb_per_processor or gpus)"
)


class Survey(msgspec.Struct, frozen=True, kw_only=True):
    """What the hosts say about a target that this host cannot run."""

    unable: tuple[Why, ...]
    """The answers of the hosts that cannot run it, this host's first."""
    able: Why | None = None
    """The answer of a host that can."""
    unanswered: tuple[str, ...] = ()
    """Hosts that count as live, but did not answer in time."""
    is_complete: bool = False
    """Whether every live host that has the target is `unable` or `unanswered`."""


class SpaceCause(msgspec.Struct, frozen=True, kw_only=True):
    """Why a target gets nothing done on any host."""

    head: str
    steps: Sequence[tuple[str, Sequence[str]]] = ()
    remedies: Sequence[str]


def survey_of(here: Why, why_of: Callable[[str, str], WhyState]) -> Survey | None:
    """Ask other hosts, the likeliest first, until one can run the target; None if this host can."""
    if _is_unwanted(here) or obstacle(here) is None:
        return None
    others = sorted((one for one in here.has if one.live and one.factory != here.factory), key=_rank)
    unable = [here]
    unanswered: list[str] = []
    failures = 0
    for other in others[:ASKED_MAX]:
        try:
            there = why_of(other.factory, here.target).why
        except ClientError as error:
            if error.problem.code == NO_ANSWER:
                unanswered.append(other.factory)
            if (failures := failures + 1) == FAILURES_MAX:
                break
            continue
        if obstacle(there) is None:
            return Survey(unable=tuple(unable), able=there)
        unable.append(there)
    is_complete = len(unable) + len(unanswered) > len(others)
    return Survey(unable=tuple(unable), unanswered=tuple(unanswered), is_complete=is_complete)


def _rank(host: FactoryCounts) -> tuple[bool, bool, bool, bool, str]:
    is_reserve = bool(host.overflow_after_seconds)
    return not _has_fitted(host), is_reserve, host.doubted, not host.can, host.factory


def _has_fitted(host: FactoryCounts) -> bool:
    """Return whether the last row of a host shows that it can run the target."""
    return bool(host.can or host.processors or host.possible)


def _is_unwanted(why: Why) -> bool:
    return why.reason is not None and why.reason.rule in NOWHERE


def obstacle(why: Why) -> Reason | None:
    """Return what keeps a target from a host for long; None if it can run there."""
    if why.too_large:
        return Reason(why.target, Rule.FIT_NEVER, why.too_large)
    if why.reason is not None and why.reason.rule in NOT_HERE:
        return why.reason
    return next((veto for veto in why.vetoes if veto.rule in LASTING_VETOES), None)


def obstacle_lines(answers: Iterable[Why]) -> list[str]:
    """Return why these hosts cannot run the target, each reason once."""
    return [f"{hosts}: {reason.words} ({reason.rule})" for hosts, reason in _grouped(answers)]


def obstacle_remedies(answers: Sequence[Why]) -> list[str]:
    """Return what would let these hosts run the target. It is no fault that a host is small."""
    return [
        f"on {hosts}: {advice.remedy.format(target=answers[0].target)}"
        for hosts, reason in _grouped(answers)
        if (advice := advice_for(reason.rule)).remedy and not advice.may_be_harmless
    ]


def _grouped(answers: Iterable[Why]) -> list[tuple[str, Reason]]:
    hosts: dict[tuple[str, str], list[str]] = {}
    for why in answers:
        if reason := obstacle(why):
            hosts.setdefault((reason.rule, reason.words), []).append(why.factory)
    return [(_names(names), Reason("", *reason)) for reason, names in hosts.items()]


def _names(hosts: Iterable[str]) -> str:
    return model.summarize_names(as_ranges(hosts))


def dead_queue(why: Why, space: SpaceState | None) -> SpaceCause | None:
    """Return the cause if no host can poll the target's queue."""
    queue = why.queue
    if queue is None or not queue.fails_on or queue.is_held or not queue.is_used or _is_unwanted(why):
        return None
    if queue.waiting is not None and any(one.live and one.factory not in queue.fails_on for one in why.has):
        return None
    troubles = (space.troubles or ()) if space else ()
    for one in troubles:
        if (one.name, one.target) == (Topic.QUEUES, why.target) and one.said_by:
            problem = one.problems[0]
            named = problem.about(why.target) if problem.code == OUTAGE else problem
            return SpaceCause(head=named.text, remedies=[problem.remedy or "run `vacnet config check`"])
    head = "its work_command fails" if queue.is_command else "its queue cannot be polled"
    return SpaceCause(
        head=f"{why.target}: {head}", remedies=[f"`vacnet config check` on {queue.fails_on[0]} shows why"]
    )


def no_host(survey: Survey, space: SpaceState) -> SpaceCause | None:
    """Return the cause if no live host can run the target, beginning with the absent ones that could."""
    fitted = {one.factory for one in survey.unable[0].has if _has_fitted(one)}
    absent = [one for one in space.factories if not one.is_live or one.name in survey.unanswered]
    missed = [one for one in absent if one.name in fitted]
    is_certain = survey.is_complete and fitted.issuperset(survey.unanswered)
    is_alone = len(survey.unable) == 1 and not absent
    if survey.able or is_alone or not (missed or is_certain):
        return None
    head = "no live host can run it" if absent else "no host can run it now"
    if missed:
        states = set(map(_state, missed))
        state = f"{'are' if missed[1:] else 'is'} {states.pop() if len(states) == 1 else 'absent'}"
        others = "no other host" if is_certain else "no other host that has answered"
        head = f"{_names(one.name for one in missed)} {state}, and {others} can run it"
    shown = missed or absent
    remedies = obstacle_remedies(survey.unable)
    if shown:
        doubt = "" if missed else ", which may be able to run the target"
        remedies.insert(0, f"bring back {_names(one.name for one in shown)}{doubt}")
    if all(reason.rule == Rule.FIT_NEVER for _, reason in _grouped(survey.unable)):
        remedies.append(f"or {MAKE_IT_FIT}" if shown else MAKE_IT_FIT)
    steps = [
        ("Absent", [model.summarize_names([_absence(one) for one in shown])]),
        ("Live", obstacle_lines(survey.unable)),
    ]
    return SpaceCause(head=f"{survey.unable[0].target}: {head}", steps=steps, remedies=remedies)


def _state(absent: FactoryState) -> str:
    return "not answering" if absent.is_live else status_of(absent).name


def _absence(host: FactoryState) -> str:
    since = "" if host.heard_seconds is None else f" for {duration(host.heard_seconds)}"
    return f"{host.name} ({_state(host)}{since})"
