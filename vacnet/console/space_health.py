"""The health of a whole space, for `vacnet health --space`."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from msgspec.structs import replace

from vacnet.api.answers import SpaceState
from vacnet.api.causes import OUTAGE, Cause
from vacnet.api.conditions import (
    CHECK_OR_REMOVE,
    SET_UP_OR_CHECK,
    START_OR_REMOVE,
    Measure,
    SpaceCondition,
    Topic,
)
from vacnet.api.processors import processors_of
from vacnet.api.space import Trouble
from vacnet.api.status import Status
from vacnet.api.vetoes import Veto
from vacnet.console import model
from vacnet.console.health import Assessment, Finding, Thresholds, rated_causes
from vacnet.console.host_names import as_ranges, common_domain, short_name
from vacnet.console.needs import why_unreported
from vacnet.gossip.liveness import Liveness
from vacnet.problems import Problem
from vacnet.quantities import plural

WORST_FIRST = (Status.CRITICAL, Status.WARNING, Status.UNKNOWN, Status.OK)
"""What is known to be wrong goes before what is not known, as in Nagios."""


UNDETERMINED = "U"
"""What monitoring plugins print in place of a value that they do not know."""


def judge_space(state: SpaceState, thresholds: Thresholds) -> Assessment:
    """Return the result for the space that a factory sees."""
    domain = common_domain(one.name for one in state.factories)
    troubles = [_rated(one, thresholds) for one in state.troubles or ()]
    others = list(_absent(state, domain, thresholds))
    if state.unreported:
        status = thresholds.severities.get(SpaceCondition.UNREPORTED, Status.UNKNOWN)
        problem = why_unreported(state).about(_hosts(state.unreported, domain))
        others.append(Finding(status, SpaceCondition.UNREPORTED, problem, state.unreported))
    findings = _worst_first(*(_finding(one, state.time, domain) for one in troubles), *others)
    live = sum(one.is_live for one in state.factories)
    counts = processors_of(state)
    waiting = sum(one.waiting or 0 for one in state.targets)
    unpolled = {one.target for one in troubles if one.name == Topic.QUEUES}
    is_partial = any(one.waiting is None and one.name in unpolled for one in state.targets)
    jobs = f"{waiting}+ jobs" if waiting else "an unknown number of jobs"
    is_counted = is_partial or any(one.waiting is not None for one in state.targets)  # pilots have no count
    troubled = {name for one in findings if one.status for name in one.factories}
    reserve = f", {counts.reserve} more in reserve" if counts.reserve else ""
    away = sum(one.is_away for one in state.factories)
    return Assessment(
        status=findings[0].status if findings else Status.OK,
        findings=findings,
        messages=_worst_first(
            *(_message(one, state.time, domain) for one in rated_causes(troubles)), *others
        ),
        summary=(
            f"{state.space}: {live} of {plural(len(state.factories), 'host')} live, "
            + (f"{away} away, " if away else "")
            + f"{counts.in_use} of {plural(counts.total, 'processor')} in use{reserve}"
            + (f", {jobs if is_partial else plural(waiting, 'job')} waiting" if is_counted else "")
        ),
        performance=(
            f"hosts_live={live};;;0;{len(state.factories)} hosts_in_trouble={len(troubled)};;;0 "
            f"processors_in_use={counts.in_use};;;0;{counts.total} "
            f"jobs_waiting={UNDETERMINED if is_partial else waiting};;;0"
        ),
    )


def _worst_first(*findings: Finding) -> tuple[Finding, ...]:
    return tuple(sorted(findings, key=lambda one: WORST_FIRST.index(one.status)))


def _rated(trouble: Trouble, thresholds: Thresholds) -> Trouble:
    default = Status.CRITICAL if trouble.status == Status.CRITICAL.name else Status.WARNING
    return replace(trouble, status=thresholds.severities.get(trouble.name, default).name)


def _finding(trouble: Trouble, now: float, domain: str) -> Finding:
    problem = trouble.problems[0]
    if problem.code == OUTAGE:
        problem = problem.about(trouble.target)
    problem = problem.about(_where(trouble, now, domain))
    return Finding(Status[trouble.status], trouble.name, problem, trouble.factories, trouble.target)


def _message(cause: Cause, now: float, domain: str) -> Finding:
    trouble = cause.trouble
    finding = _finding(trouble, now, domain)
    if not cause.is_told_first:
        return finding
    text = f"{cause.text}, on {_where(trouble, now, domain)}"
    return replace(finding, problem=replace(trouble.problems[0], text=text))


def _where(trouble: Trouble, now: float, domain: str) -> str:
    where = _hosts(trouble.factories, domain)
    if trouble.name != Veto.DRAINING.condition_name:  # its own words say since when
        where += f" {model.since(now - trouble.seconds, now)}"
    return where


def _absent(state: SpaceState, domain: str, thresholds: Thresholds) -> Iterator[Finding]:
    """Yield the factories that cannot report anything: silent ones, and those that were stopped."""
    expected = [one for one in state.factories if not one.may_be_away]
    silent = tuple(one.name for one in expected if one.is_silent or one.state == Liveness.UNKNOWN)
    overdue = tuple(one.name for one in expected if one.is_overdue)
    status = thresholds.silent.status(len(silent) + len(overdue))
    if status and silent:
        remedy = CHECK_OR_REMOVE if any(one.is_silent for one in expected) else SET_UP_OR_CHECK
        problem = Problem("peers.silent", f"{_hosts(silent, domain)} unreachable", remedy)
        yield Finding(status, Measure.SILENT, problem, silent)
    if status and overdue:
        problem = Problem("peers.not-back", "its factory was stopped and has not come back", START_OR_REMOVE)
        yield Finding(status, Measure.SILENT, problem.about(_hosts(overdue, domain)), overdue)
    departed = (one for one in expected if one.state == Liveness.DEPARTED)
    if stopped := tuple(one.name for one in departed if not one.is_overdue):
        remedy = "unless the host is rebooting, switch it on or run `systemctl start vacnet` there"
        problem = Problem("peers.stopped", "its factory was stopped", remedy)
        status = thresholds.severities.get(SpaceCondition.STOPPED, Status.OK)
        yield Finding(status, SpaceCondition.STOPPED, problem.about(_hosts(stopped, domain)), stopped)


def _hosts(names: Sequence[str], domain: str) -> str:
    return model.summarize_names(as_ranges(short_name(name, domain) for name in names))
