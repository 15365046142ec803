"""Collects all that is wrong with this factory, for `vacnet health` and for its row."""

from __future__ import annotations

import os
import time
from collections.abc import Callable, Iterator
from contextlib import suppress
from pathlib import Path

import msgspec
from msgspec.structs import replace

from vacnet.agent.agent import Agent
from vacnet.agent.events import Notify
from vacnet.agent.readiness import Host
from vacnet.api.answers import Condition, ReportedCondition
from vacnet.api.conditions import (
    CONDITION_KINDS,
    DISK_FREE_PERCENT_CRITICAL,
    DISK_FREE_PERCENT_WARNING,
    SHUTTING_DOWN,
    TOPICS,
    HostCondition,
    Measure,
    TargetProblem,
    Topic,
    datagrams_dropped,
    disk_low,
    percent_free,
)
from vacnet.api.status import Status
from vacnet.api.vetoes import VETOES, Veto
from vacnet.factory.health.warnings import Warnings
from vacnet.factory.host import boot_seconds, tick
from vacnet.gossip.rows import RowCondition
from vacnet.problems import Problem
from vacnet.record.rows import RecordError
from vacnet.record.store import Record
from vacnet.view.notices import name_conflict_warnings, wrong_key_warnings
from vacnet.view.troubles import hosts_if_all_have
from vacnet.view.vetoes import isolation, problem_of
from vacnet.view.work import declines_model, target_conditions

CHECK_SECONDS = 2.0
DROPPED_SECONDS = 3600.0
"""Longer than the few minutes between two checks of a monitor, so that it misses no loss."""
DROPPED_CHECK_SECONDS = 60.0
_LOGGED = {veto.condition_name for veto, kind in VETOES.items() if kind.condition and kind.is_logged}


def conditions(agent: Agent, warnings: Warnings, now: float) -> Iterator[Condition]:
    """Yield the current problems of a factory; `now` is in seconds of CLOCK_BOOTTIME."""
    for name, problem in _problems(agent, warnings, now):
        yield Condition(name=name, words=str(problem), problem=problem, target=_target_of(problem))


def _problems(agent: Agent, warnings: Warnings, now: float) -> Iterator[tuple[str, Problem]]:
    yield from _vetoes(agent.host)
    if isolated := isolation(agent.host):
        yield HostCondition.ISOLATED, isolated
    for topic in TOPICS:
        for problem in warnings.about(topic):
            yield topic, _with_other_hosts(problem, agent, now) if topic is Topic.HEALTH else problem
    yield from (
        (HostCondition.WRONG_KEY, problem) for problem in wrong_key_warnings(agent.gossip, now).values()
    )
    yield from (
        (HostCondition.NAMESAKES, problem) for problem in name_conflict_warnings(agent.gossip.table, now)
    )
    for model, why in agent.host.facts.engines_away.items():
        if not declines_model(agent, model):
            yield HostCondition.ENGINE, Problem("engine.unavailable", f"{model}: {why.text}", why.remedy)
    told = set(map(_target_of, warnings.about(Topic.PROLOGS)))
    for name, problem in target_conditions(agent, now):
        if name is not HostCondition.NOT_MADE or _target_of(problem) not in told:
            yield name, problem


def _vetoes(host: Host) -> Iterator[tuple[str, Problem]]:
    """Yield the vetoes that have conditions of their own. The code of each problem is the veto's rule."""
    for veto in host.vetoes:
        if VETOES[veto].condition and not (veto is Veto.DRAINING and host.facts.draining == SHUTTING_DOWN):
            problem = problem_of(veto, host)
            remedy = "" if veto is Veto.DRAINING else VETOES[veto].remedy  # an order needs no remedy
            yield veto.condition_name, Problem(veto, problem.text, problem.remedy or remedy)


def _target_of(problem: Problem) -> str:
    return problem.target if isinstance(problem, TargetProblem) else ""


def _with_other_hosts(problem: Problem, agent: Agent, now: float) -> Problem:
    """Say so if a health check fails on all hosts, because the check itself is then the likely fault."""
    if (hosts := hosts_if_all_have(agent.gossip.table, Topic.HEALTH, _target_of(problem), now)) <= 1:
        return problem
    text = f"the check fails on all {hosts} hosts, so it may itself be at fault; {problem.text}"
    return replace(problem, text=text)


class ConditionWatch(msgspec.Struct):
    """Notes since when each condition holds, and keeps the factory's row up to date."""

    agent: Agent
    warnings: Warnings
    record: Record
    state_directory: Path
    report: Callable[[tuple[RowCondition, ...]], None]
    notify: Callable[[Notify], None]
    _since: dict[tuple[str, str], float] = msgspec.field(default_factory=dict)
    """By name and target."""
    _dropped: int = 0

    async def run(self) -> None:
        while True:
            with suppress(RecordError):  # reported by the record itself
                self._dropped = await self.record.dropped(time.time() - DROPPED_SECONDS)
            for _ in range(round(DROPPED_CHECK_SECONDS / CHECK_SECONDS)):
                self.check(boot_seconds())
                await tick(CHECK_SECONDS)

    def check(self, now: float) -> list[ReportedCondition]:
        """Return the conditions that are not OK by default, and put them into the row."""
        before = self._since
        self._since = {}
        found = []
        for name, status, problem in self._all(now):
            target = _target_of(problem)
            since = self._since[name, target] = before.get((name, target), now)
            found.append(ReportedCondition(name, target, status, now - since, problem))
            if name in _LOGGED and (name, target) not in before:
                self.notify(Notify("veto.began", {"condition": name, "why": str(problem)}, warning=True))
        for name, _ in before.keys() - self._since.keys():
            if name in _LOGGED:
                self.notify(Notify("veto.ended", {"condition": name}))
        self.report(self._for_row(found))
        return found

    def _all(self, now: float) -> Iterator[tuple[str, Status, Problem]]:
        agent = self.agent
        problems = list(_problems(agent, self.warnings, now))
        if restricted := agent.host.facts.vetoes.get(Veto.SETTINGS):
            problems.append((HostCondition.RESTRICTED, restricted))
        if self.record.problem:
            problems.append((HostCondition.RECORD, self.record.problem))
        for name, problem in problems:
            if status := CONDITION_KINDS[name].status:
                yield str(name), status, problem
        if self._dropped:
            yield Measure.DROPPED.value, Status.WARNING, datagrams_dropped(self._dropped)
        with suppress(OSError):  # the condition `disk` says so
            disk = os.statvfs(self.state_directory)
            free = disk.f_bavail * disk.f_frsize
            total = disk.f_blocks * disk.f_frsize
            if (percent := percent_free(free, total)) < DISK_FREE_PERCENT_WARNING:
                status = Status.CRITICAL if percent < DISK_FREE_PERCENT_CRITICAL else Status.WARNING
                yield Measure.DISK_FREE.value, status, disk_low(free, total)

    def _for_row(self, found: list[ReportedCondition]) -> tuple[RowCondition, ...]:
        """Return each condition once. A row may not hold all, so one of each name goes first, by status."""
        unique = {(one.name, one.target): one.status for one in found}
        firsts = dict(reversed(unique.keys()))
        order = sorted(unique, key=lambda key: (firsts[key[0]] != key[1], -unique[key]))
        return tuple(RowCondition(*key, unique[key], self._since[key]) for key in order)
