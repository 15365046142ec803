"""Builds the view of a whole space, as a factory or an observer sees it.

The explanations for people are written here, so that all tables and answers show the same text.

An observer knows only the gossip rows. It takes a target's share from the factory that it asked, or else the
highest of all factories, and leaves `model`, `origin` and `here` empty.
"""

from __future__ import annotations

import functools
import math
from collections.abc import Iterable, Iterator, Sequence
from functools import cached_property
from random import Random

import msgspec
from msgspec.structs import replace

from vacnet import __version__
from vacnet.agent.agent import Agent
from vacnet.agent.capacity import ScheduledTarget
from vacnet.agent.events import AgentSettings
from vacnet.agent.members import members_of
from vacnet.agent.own_machine import OwnMachine
from vacnet.agent.readiness import Host
from vacnet.agent.scheduler import Scheduler
from vacnet.agent.space_totals import SpaceTotals
from vacnet.api.conditions import START_OR_REMOVE, Topic
from vacnet.api.processors import count_processors
from vacnet.api.shortage import Shortage
from vacnet.api.space import (
    AWAY,
    FactoryFlag,
    FactoryState,
    MachineState,
    OutcomeState,
    SpaceView,
    TargetState,
    Unscheduled,
)
from vacnet.api.why import describe_queue
from vacnet.config.model import DAY_SECONDS, Target
from vacnet.config.text import format_address
from vacnet.decide.backoff import WindowState
from vacnet.decide.target_status import TargetReport, TargetTotals, status_of
from vacnet.gossip.activity import RecentActivity
from vacnet.gossip.constants import DEPARTED_COUNTED_SECONDS
from vacnet.gossip.core import RowsChanged
from vacnet.gossip.liveness import Liveness
from vacnet.gossip.observer import Observer
from vacnet.gossip.rows import NO_HOLD, Asking, Flags, TargetRow, initial_window, merge_holds, merge_windows
from vacnet.gossip.table import Member
from vacnet.outcomes import Kind, means
from vacnet.view.evidence import evidence_of
from vacnet.view.failing import fails_everywhere
from vacnet.view.figures import with_figures
from vacnet.view.notices import differences, name_conflict
from vacnet.view.past_shares import factor_for_due, past_share_of
from vacnet.view.queues import as_observed, jobs_waiting, queue_of, waiting_seconds
from vacnet.view.reasons import describe_hold, explain_target, why_no_share
from vacnet.view.reserve import NO_OWN_HOST
from vacnet.view.rollouts import is_outdated, rollout_of
from vacnet.view.rule_versions import NONE_ANNOUNCED, AnnouncedVersions, announced_versions, rule_version_note
from vacnet.view.shortage import Shortages, minimum_of
from vacnet.view.target_words import explain_shortage, explain_taking_back, explain_window, nobody_can_probe
from vacnet.view.vetoes import worst_problem

TOO_OLD = "its vacnet is too old to report why; run `vacnet space` there"
WHY_THERE = "run `vacnet space` there to see why"
"""For a factory of this release whose row was passed on by an older one, which leaves out the note."""
NOT_BACK = f"it has not come back; {START_OR_REMOVE}"
_EXPLAINED_THERE = Flags.DRAINING | Flags.CONFLICT | Flags.VETO | Flags.SUSPECT | Flags.TROUBLE


def view_of(agent: Agent, now: float) -> SpaceView:
    """Return the space as this factory sees it now."""
    return ViewBuilder(agent.scheduler, agent.activity, agent.totals, now).view()


def with_marks(machines: Iterable[MachineState], agent: Agent, now: float) -> list[MachineState]:
    """Add what only a factory's agent knows about its machines."""
    targets = agent.scheduler.targets.values()
    own = {one.uuid: (one, target) for target in targets for one in target.local.unfinished()}
    return [_marked(one, *own[one.uuid], now) if one.uuid in own else one for one in machines]


def _marked(shown: MachineState, machine: OwnMachine, target: ScheduledTarget, now: float) -> MachineState:
    activity = machine.activity
    report = machine.activity.report
    return replace(
        shown,
        proven=shown.proven or machine.proved_at is not None,
        evidence=None if shown.proven else evidence_of(machine, target, now),
        outdated=is_outdated(machine, target),
        worker_state=activity.state.value if activity.state else "",
        jobs_running=activity.running,
        jobs_done=report.done if report else None,
        jobs_failed=report.failed_for_good if report else None,
    )


class ViewBuilder(msgspec.Struct, frozen=True, dict=True):
    """Builds the view of one moment."""

    scheduler: Scheduler
    activity: RecentActivity
    totals: dict[str, SpaceTotals]
    """By target. Each view brings them up to date."""
    now: float

    def view(self) -> SpaceView:
        members = sorted(self.scheduler.table.expected(self.now), key=lambda member: member.name)
        factories = tuple(
            self._factory(one) if one.is_counted(self.now) else _overdue(one, self.now) for one in members
        )
        counts = count_processors(factories)
        usable = counts.in_use + counts.idle
        targets = (one for _, one in sorted(self.scheduler.targets.items()))
        for name in self.totals.keys() - self.scheduler.targets.keys():
            del self.totals[name]
        for name in self.scheduler.targets.keys() - self.totals.keys():
            self.totals[name] = SpaceTotals()
        return SpaceView(
            factories=factories,
            targets=tuple(
                with_figures(self._target(one, usable), one, self.totals[one.name], self.now)
                for one in targets
            ),
            processors=counts,
            starts_last_minute=self.activity.starts_last_minute(self.now),
            rule_version=self._announced.lowest,
        )

    @cached_property
    def _members(self) -> list[Member]:
        return self.scheduler.table.counted(self.now)

    @cached_property
    def _announced(self) -> AnnouncedVersions:
        return announced_versions(self.scheduler.table.live(self.now))

    @cached_property
    def _has_own_host(self) -> bool:
        live = self.scheduler.table.live(self.now)
        return any(one.name and one.row_version and not one.row.overflow_after_seconds for one in live)

    # --- factories ------------------------------------------------------------------------------------------

    def _factory(self, member: Member) -> FactoryState:
        row = member.row
        me = self.scheduler.table.me
        itself = member is me
        state = Liveness.LIVE if itself else member.liveness(self.now)
        measured = self.scheduler.host.facts if itself else row
        digests = {row.settings_digest, me.row.settings_digest}  # empty: not known
        differ = state is Liveness.LIVE and len(digests) > 1 and all(digests)
        absence = _explain_absence(member, state)
        return FactoryState(
            name=member.name,
            itself=itself,
            state=state.value,
            heard_seconds=0.0 if itself or member.heard_at is None else max(0.0, self.now - member.heard_at),
            address=_address(member),
            flags=_flag_names(row.flags),
            processors_total=row.processors_total + row.processors_in_reserve,
            processors_free=row.processors_free + row.processors_in_reserve,
            machines_running=sum(target.machines_running for target in member.targets.values()),
            machines_starting=sum(target.machines_starting for target in member.targets.values()),
            load=measured.load,
            memory_free_bytes=measured.memory_free_bytes,
            disk_free_bytes=measured.disk_free_bytes,
            deadline_seconds=None if row.deadline_at is None else row.deadline_at - self.now,
            version=row.software_version,
            settings_differ=differ,
            note=f"{state.value}: {absence}" if absence else self._note(member, differ=differ),
            detail=absence,
            rule_version=row.rule_version if member.row_version else NONE_ANNOUNCED,
            processors_by_target={
                name: processors
                for name, target in member.targets.items()
                if (processors := target.processors_running + target.processors_starting)
            },
            overflow_after_seconds=row.overflow_after_seconds,
            may_be_away=member.may_be_away,
            is_blocked=row.is_blocked,
        )

    def _note(self, member: Member, *, differ: bool) -> str:
        """Return what needs attention on a live factory."""
        me = self.scheduler.table.me
        if member.row.overflow_after_seconds and not (self._has_own_host or member.row.flags & Flags.VETO):
            return NO_OWN_HOST
        if member is me and (problem := worst_problem(self.scheduler.host)):
            return str(problem)
        notes = [self._flags_note(member)] if member is not me else []
        notes += list(self._failing(member))[:2]
        if member.row_version:
            notes.append(rule_version_note(member.row.rule_version, self._announced))
        if differ:
            notes.append(f"settings differ from ours ({differences(member.targets, me.targets)})")
        return "; ".join(filter(None, notes))

    def _flags_note(self, member: Member) -> str:
        if conflict := name_conflict(member, self.now):
            return str(conflict)
        row = member.row
        if row.note or not row.flags & _EXPLAINED_THERE or row.flags & Flags.SETTLING:
            return row.note
        unknown = WHY_THERE if row.software_version == __version__ else TOO_OLD
        return f"draining, {unknown}" if row.flags & Flags.DRAINING else unknown  # a drain's note names it

    def _failing(self, member: Member) -> Iterator[str]:
        """Yield the targets that fail on a factory, starting with those that seem to fail only here."""
        targets = self.scheduler.targets if member is self.scheduler.table.me else {}
        checks = [(name, targets[name].local.self_check.suspicion) for name in sorted(targets)]
        suspected = {name: suspicion for name, suspicion in checks if suspicion.count}
        for name, suspicion in suspected.items():
            how = "finds work elsewhere but not here" if suspicion.no_work else "fails here but not elsewhere"
            yield f"{name} {how}"
        if member.row.overflow_after_seconds:  # it offers no room also when all is well
            return
        told = {*suspected, *(one.target for one in member.row.conditions or ())}
        failing = sorted(row.target for row in member.targets.values() if _fails(row))
        where = "here" if member is self.scheduler.table.me else "there"
        yield from (f"{name} fails {where}" for name in failing if name not in told)

    # --- targets --------------------------------------------------------------------------------------------

    def _target(self, target: ScheduledTarget, usable: int) -> TargetState:
        name = target.name
        definition = target.definition
        status = target.status
        window = target.status.window
        back_off = max(0.0, window.ends_at() - self.now) if status.state is WindowState.BACK_OFF else 0.0
        outcomes = self._outcomes(name)
        last = outcomes[-1] if outcomes else None
        shortage = self._shortages.in_space(target)
        state, words = self._state(target, outcomes, shortage)
        reason = explain_target(self.scheduler, target, self.now)
        here = f"; here: {reason.words}" if reason and nobody_can_probe(target, state) else ""
        share = _fraction(self._shares[name], self._shares.values())
        return TargetState(
            name=name,
            model=definition.machine_model.value,
            origin=definition.origin,
            share=share,
            due=round(_fraction(self._shares_now[name], self._shares_now.values()) * usable),
            got=_fraction(self._processors[name], self._processors.values()),
            machines_running=status.machines_running,
            machines_starting=status.machines_starting,
            processors=self._processors[name],
            state=state,
            words=words + here,
            detail=words if here else "",
            window_number=window.number,
            window_opener=window.opener,
            window_length_seconds=window.length_seconds,
            back_off_left_seconds=back_off,
            streak=window.streak,
            proofs=status.proofs,
            noworks=status.noworks,
            tickets_available=status.available,
            tickets_taken=status.taken.bit_count(),
            here=reason.words if reason else "",
            here_rule=reason.rule if reason else "",
            held_here=name in self.scheduler.host.facts.holds,
            last_code=last.code if last else 0,
            last_ago_seconds=last.ago_seconds if last else None,
            last_factory=last.factory if last else "",
            outcomes=outcomes,
            failing=state == status.state and self._is_failing(target, last),
            waiting=jobs_waiting(status),
            waiting_seconds=waiting_seconds(target, self.now),
            set_aside=min(status.jobs_set_aside, status.demand.waiting),
            spare=status.demand.spare,
            past=past_share_of(self.scheduler, target),
            rollout=rollout_of(target, self.now),
            stays=definition.is_long_running,
            minimum=minimum_of(target),
            shortage=shortage,
            probe_in=self._shortages.probe_in(target),
            version=max(target.space.totals.maxima.version, target.row.version if target.row else 0),
            restarts=target.local.restarts,
            revision=definition.revision.hex(),
        )

    @cached_property
    def _shortages(self) -> Shortages:
        return Shortages(self.scheduler, self.now)

    def _is_failing(self, target: ScheduledTarget, last: OutcomeState | None) -> bool:
        """Return whether it backs off for errors, or all hosts that run its machines say that they fail."""
        if fails_everywhere(target, self.activity.ends.get(target.name, ())):
            return True
        hosts = self._failing_hosts.get(target.name)
        if not hosts or last is None or last.kind != Kind.ERROR:
            return False
        return all(
            one.factory in hosts for one in target.space.totals.reports.values() if one.row.proven_running
        )

    @cached_property
    def _failing_hosts(self) -> dict[str, set[str]]:
        hosts: dict[str, set[str]] = {}
        for member in self._members:
            for one in member.row.conditions or ():
                if one.name == Topic.MACHINES:
                    hosts.setdefault(one.target, set()).add(member.name)
        return hosts

    def _outcomes(self, target: str) -> tuple[OutcomeState, ...]:
        return tuple(
            OutcomeState(
                kind=next((kind for kind in Kind if means(end.code, kind)), Kind.NEUTRAL).value,
                code=end.code,
                factory=end.factory,
                ago_seconds=max(0.0, self.now - end.at),
            )
            for end in self.activity.ends.get(target, ())
        )

    @cached_property
    def _processors(self) -> dict[str, int]:
        """Return how many processors each target's machines have; claims do not count."""
        processors = dict.fromkeys(self.scheduler.targets, 0)
        for member in self._members:
            for name, row in member.targets.items():
                if name in processors:
                    processors[name] += row.processors_running + row.processors_starting
        return processors

    @cached_property
    def _shares(self) -> dict[str, float]:
        return {name: self._share(one) for name, one in self.scheduler.targets.items()}

    @cached_property
    def _shares_now(self) -> dict[str, float]:
        return {name: self._share(one) * factor_for_due(one) for name, one in self.scheduler.targets.items()}

    def _share(self, target: ScheduledTarget) -> float:
        """Return a target's `target_share`, or 0 while it is held or no factory can run its machines."""
        nothing = target.local.hold.held or self._has_no_engine(target)
        return 0.0 if nothing else max(0.0, target.definition.target_share)

    def _has_no_engine(self, target: ScheduledTarget) -> bool:
        """Return whether neither this host nor, as far as we know, any other has an engine for a target.

        A factory with an engine would be a candidate, would have tried the target, or is in reserve.
        """
        status = target.status
        tried = status.window.number or status.machines_running or status.machines_starting
        known = bool(status.candidates or tried or status.proof_at is not None)
        engines_away = self.scheduler.host.facts.engines_away
        if known or not engines_away.get(target.definition.machine_model):
            return False
        return not any(one.live and target.space.tier_of(one.factory) for one in target.space.others())

    def _state(
        self, target: ScheduledTarget, outcomes: Sequence[OutcomeState], shortage: Shortage | None
    ) -> tuple[str, str]:
        """Return a target's state and what it means now."""
        model = target.definition.machine_model
        if no_share := why_no_share(target):
            return Unscheduled.NO_SHARE, no_share
        if held := describe_hold(target.local.hold, self.now):
            return Unscheduled.HELD, held
        if self._has_no_engine(target):
            away = f"no live factory has a working engine for machine_model {model}"
            return Unscheduled.NO_SHARE, f"{away}, so other targets get this target's share"
        queue = queue_of(target, self.scheduler.members(self.now).rules, self.now)
        parts = (
            explain_shortage(shortage),  # first, because a narrow terminal cuts off the end
            describe_queue(queue) if queue else "",
            explain_window(target, outcomes, self.now),
            str(minimum_of(target) or ""),
            explain_taking_back(target),
        )
        state = target.status.state.value
        words = "; ".join(filter(None, parts))
        held = self.scheduler.host.facts.holds.get(target.name, "")
        return state, f"{held}; state in the space: {state}, {words}" if held else words


def _fails(row: TargetRow) -> bool:
    """Return whether a factory starts no machines of a target because its last ones failed there."""
    return row.can_start == 0 and row.error_at is not None and row.error_at > (row.verdict_at or -math.inf)


def _fraction(value: float, values: Iterable[float]) -> float:
    total = sum(values)
    return value / total if total else 0.0


def _overdue(member: Member, now: float) -> FactoryState:
    """Return a factory that was stopped so long ago that its machines and processors no longer count."""
    detail = AWAY if member.may_be_away else NOT_BACK
    return FactoryState(
        name=member.name,
        state=Liveness.DEPARTED.value,
        heard_seconds=max(member.silence(now), DEPARTED_COUNTED_SECONDS),
        address=_address(member),
        version=member.row.software_version,
        note=f"{Liveness.DEPARTED}: {detail}",
        detail=detail,
        processors_by_target={},
        may_be_away=member.may_be_away,
    )


def _address(member: Member) -> str:
    return member.row.advertise or (format_address(*member.address) if member.address else "")


def _explain_absence(member: Member, state: Liveness) -> str:
    """Return how the machines of a silent or departed factory are counted; empty for other factories."""
    if member.may_be_away and state is not Liveness.LIVE:
        return AWAY
    if state is Liveness.SILENT:
        return (
            "its machines count for a day, long-running workers for a minute; check its host and the network"
        )
    if state is not Liveness.DEPARTED:
        return ""
    if any(row.machines_running + row.machines_starting for row in member.targets.values()):
        return "its machines count as running until ten minutes after it stopped"
    return "it had no machines left"


class ObserverView(msgspec.Struct):
    """The space as an observer sees it: a command that listens to gossip without being a factory."""

    observer: Observer
    space: str
    activity: RecentActivity = msgspec.field(default_factory=RecentActivity)
    totals: dict[str, SpaceTotals] = msgspec.field(default_factory=dict)

    def take_events(self, now: float) -> None:
        """Process the events that the observer has received since the last call."""
        for event in self.observer.events():
            if isinstance(event, RowsChanged):
                for change in event.rows.values():
                    self.activity.row_changed(event.factory, change.before, change.after, now)
        self.activity.sort()

    def view(self, now: float) -> SpaceView:
        table = self.observer.table
        asked = self._asked()
        if asked in table.factories:  # compare settings with those of the factory that was asked
            digest = table.factories[asked].row.settings_digest
            table.me.row = replace(table.me.row, settings_digest=digest)
        rows = self._rows(now)
        definitions = tuple(self._definition(name, rows[name]) for name in sorted(rows))
        settings = AgentSettings(space=self.space, factory="", processors=0, targets=definitions)
        scheduler = Scheduler(Host(settings, now), table, Random(0))
        scheduler.set_settings(settings, now)
        for name, reports in rows.items():
            target = scheduler.targets[name]
            target.local.hold = functools.reduce(
                lambda hold, report: merge_holds(report.row.target, hold, report.row.hold), reports, NO_HOLD
            )
            window = merge_windows(name, [initial_window(now), *(report.row.window for report in reports)])
            status = status_of(target.definition, window, reports, now)
            target.space.totals = TargetTotals(window.identity, reports)
            target.space.status = as_observed(status, reports, scheduler.members(now).rules)
        scheduler.memory.review(scheduler.members(now), scheduler.members(now).capacity(), now)
        view = ViewBuilder(scheduler, self.activity, self.totals, now).view()
        factories = tuple(factory for factory in view.factories if not factory.itself)
        targets = tuple(
            replace(target, model="", origin="", here="", here_rule="") for target in view.targets
        )
        return replace(view, factories=factories, targets=targets)

    def _rows(self, now: float) -> dict[str, list[TargetReport]]:
        """Return the rows of all factories by target."""
        members = members_of(self.observer.table, now)
        names = {
            name
            for one in members.by_name.values()
            for name, row in one.member.targets.items()
            if not row.gone
        }
        return {name: members.reports(name) for name in names}

    def _asked(self) -> str:
        return self.observer.responder.name if self.observer.responder else ""

    def _definition(self, name: str, reports: list[TargetReport]) -> Target:
        """Return what rows say about a target's options. Of a command, they only say whether it has one."""
        asked = [report.row.share for report in reports if report.factory == self._asked()]
        has_command = any(one.live and one.row.asking is not Asking.NO_COMMAND for one in reports)
        share = max(asked or [report.row.share for report in reports])
        half_lives = [use.half_life_seconds for one in reports if (use := one.row.use) and use.has_factor]
        return Target(
            name=name,
            target_share=share,
            share_half_life_days=max(half_lives, default=0.0) / DAY_SECONDS,
            work_command="unknown" if has_command else "",
        )


@functools.lru_cache  # thousands of factories have the same few flags, and enums are slow
def _flag_names(flags: int) -> tuple[str, ...]:
    return tuple(flag.value for flag in FactoryFlag if Flags[flag.name] & flags)
