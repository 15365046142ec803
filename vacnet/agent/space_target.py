"""One target across the space: what all rows say about it, and how that changes its window.

In `SpaceTarget.update`, a machine that ended on one host stops new starts on the others. It opens the next
window if a threshold is passed and a machine of this factory is among the causes, or adopts a window that
another factory opened. Apart from a restart, nothing else changes a window.

A factory that hears no other does not wait for the tickets of silent ones, because it may be the last left.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterator, Sequence

import msgspec
from msgspec.structs import replace

from vacnet.agent.demand_source import DemandSource, Situation
from vacnet.agent.events import AgentSettings, AskQueue, PersistHold, PersistRestart, PersistWindow
from vacnet.agent.local_target import LocalTarget
from vacnet.agent.long_running.demand import LongRunningDemand
from vacnet.agent.long_running.plan import Plan
from vacnet.agent.members import CountedMembers
from vacnet.agent.overflow import Overflow
from vacnet.agent.queues.answers import CountedQueue
from vacnet.agent.queues.backlog import Backlog
from vacnet.agent.queues.spare_count import with_spares_as_demand
from vacnet.agent.waking import WakeOrders
from vacnet.decide import backoff
from vacnet.decide.backoff import Scale, Strays, WindowState
from vacnet.decide.host_failures import fails_on_most_hosts
from vacnet.decide.rollout import Replacement
from vacnet.decide.rule_version import Rules
from vacnet.decide.shares import Turnover
from vacnet.decide.target_status import (
    RESERVATION_SECONDS_MAX,
    TargetReport,
    TargetStatus,
    TargetTotals,
    status_from_totals,
)
from vacnet.decide.tickets import Growth
from vacnet.gossip.rows import BackoffWindow, TargetRow, merge_holds, merge_windows

REST_PERIODS = 2
"""A dormant target learns nothing more from its empty queue after so many times `work_seconds`."""


def own_report(local: LocalTarget, settings: AgentSettings, now: float) -> TargetReport:
    """Return this factory's own report about a target, without it being a candidate."""
    return TargetReport(
        settings.factory, live=True, keeps_tickets=True, row=local.row(now), weight=settings.weight
    )


class SpaceTarget(msgspec.Struct):
    """One target across all factories. Only rows that have changed are read again."""

    local: LocalTarget
    factory: str
    """The name of this factory."""
    source: DemandSource
    totals: TargetTotals
    status: TargetStatus
    """The status without this factory among the candidates."""
    status_with_us: TargetStatus
    """The status with it. Both stay the same objects until something changes."""
    changed: set[str] = msgspec.field(default_factory=set)
    """Factories whose rows have changed since they were read."""
    turnover: Turnover = msgspec.field(default_factory=Turnover)
    growth: Growth = msgspec.field(default_factory=Growth)
    backlog: Backlog = msgspec.field(default_factory=Backlog)
    overflow: Overflow | None = None
    """None unless this factory is in reserve."""
    spares_allowed: int = 0
    """For how many more spare machines this host sees room and share in the space."""
    replacement: Replacement = Replacement()
    """How far the space is with replacing outdated machines."""
    expires_at: float = math.inf
    """When the answer that keeps it dormant expires."""
    _valid_until: float | None = None
    """When the time alone outdates the status; None if a change already has."""
    _changes_at: float = math.inf
    """The same, if the queue keeps answering."""
    _dormant_since: float = math.inf
    _members: CountedMembers | None = None
    _scale: Scale = backoff.ANY_SCALE
    _own: TargetReport | None = None
    """This factory's row, as it was last recorded during this update."""
    _sum: TargetStatus | None = None
    """The sum of all rows with that one; None if it has to be worked out again."""
    _orders: WakeOrders = msgspec.field(default_factory=WakeOrders)
    _strays: Strays = msgspec.field(default_factory=Strays)
    _new_windows: list[BackoffWindow] = msgspec.field(default_factory=list)

    def next_update(self, now: float) -> float:
        """Return when the next update is needed."""
        return now if self._valid_until is None else self._valid_until

    def next_decision(self, now: float) -> float:
        """Return when it needs a decision. That a dormant target's answer expires needs only an update."""
        is_dormant = self.expires_at < math.inf and self._valid_until is not None
        return self._changes_at if is_dormant else self.next_update(now)

    def mark_changed(self) -> None:
        """Update the target at the next decision."""
        self._valid_until = None

    def row_changed(self, factory: str) -> None:
        """Read another factory's row again at the next decision."""
        self.changed.add(factory)
        self.mark_changed()

    def wake(self, now: float) -> None:
        """End the back-off and this host's pauses at the next update, and ask the queue."""
        self._orders.ordered_at = now
        self.mark_changed()
        self.local.queue.ask_soon(now)
        self.source.woken()

    def edited(self, now: float) -> None:
        """End the back-off after an edit of the target, on the first and on the last host that gets it."""
        self.local.end_pauses(now)
        self.local.queue.restart(now)
        self.source.edited()
        has_it = {report.row.digest == self.local.digest for report in self.others() if report.live}
        if self.status.state is WindowState.BACK_OFF and len(has_it) <= 1:
            self.wake(now)

    def choose_source(self, rules: Rules, *, is_offered: bool) -> bool:
        """Follow the settings and the version of the rules; return whether that is a change."""
        target = self.local.target
        kind = DemandSource
        if target.is_long_running:
            kind = LongRunningDemand
        elif is_offered and target.has_count and rules.knows_demand:
            kind = CountedQueue
        if type(self.source) is kind:
            return False
        self.source = kind(self.local, self.factory)
        self.local.count_unjudged()
        return True

    def plan(self, *, slots_to_move: int = 0, can_start: bool = True) -> Plan:
        """Return which workers or spare machines leave the space."""
        is_in_reserve = self.overflow is not None
        situation = Situation(is_in_reserve=is_in_reserve, slots_to_move=slots_to_move, can_start=can_start)
        return self.source.plan(self.status, self.replacement, situation)

    def has_started(self, factory: str) -> bool:
        """Return whether a factory has started or claimed machines for the newest answer of the queue."""
        return factory in self.totals.claims or self.source.has_started(factory)

    def others(self) -> list[TargetReport]:
        """Return the rows of other factories that the last update counted."""
        return [report for factory, report in self.totals.reports.items() if factory != self.factory]

    def tier_of(self, factory: str) -> float:
        """Return a factory's `overflow_after_seconds`; 0 unless it is in reserve."""
        own = self.overflow.after_seconds if self.overflow else 0
        return self._members.delay_of(factory, own) if self._members else own

    def machines_excusing(self, status: TargetStatus, now: float) -> int:
        """Return how many machines excuse noworks: all where strays are usual, else those without a proof."""
        are_usual = self._strays.are_known(now) or status.demand.is_known  # workers race for counted jobs
        return (
            status.machines_running + status.machines_starting - (0 if are_usual else status.proven_running)
        )

    def update(
        self,
        settings: AgentSettings,
        members: CountedMembers,
        scale: Scale,
        find_contention: Callable[[], Scale],
        now: float,
    ) -> Iterator[PersistWindow | PersistHold | PersistRestart | AskQueue]:
        """Update the window and the status, and yield what to do about them.

        `find_contention` completes the `scale`. It looks at all targets, and only a back-off needs that.
        """
        self._scale = scale
        self._own = None
        local = self.local
        window = self.local.window
        hold = self.local.hold
        restarts = self.local.restarts
        self._read_rows(members, now)
        status = self._update_window(settings, now)
        status = self._back_off_if_due(status, settings, find_contention, now)
        local.self_check.review(local.target, local.counts(now).unfinished, self.others, now)
        if not members.live:
            status = replace(status, taken=self.totals.tickets_taken(except_factories=members.silent))
        self.status = status = with_spares_as_demand(status, self.spares_allowed)
        self.backlog.note(status)
        self.growth.note(status, now)
        self.status_with_us = replace(status, candidates=(*status.candidates, settings.factory))
        yield from self.ask_if_due(now)
        ends = [claim.expires_at for claim in status.claims]
        ends += [kept.kept_at + RESERVATION_SECONDS_MAX for kept in status.reservations]
        ends += [at for at in (self._orders.due(status, now),) if at > now]
        ends.append(self.source.next_change(now))
        ends.append(self._review_overflow(settings.overflow_after_seconds, members, now))
        self._changes_at = min((members.changes_at, local.next_change(now), *ends))
        self._set_validity(now)
        is_calm = self.is_dormant and not self._awaits_later_answers
        self._dormant_since = min(self._dormant_since, now) if is_calm else math.inf
        if _has_changed(window, local.window):
            yield PersistWindow(local.target.name, local.window)
        if hold.identity != local.hold.identity:
            yield PersistHold(local.target.name, local.hold)
        if restarts != local.restarts:
            yield PersistRestart(local.target.name, local.restarts)

    def _set_validity(self, now: float) -> None:
        expires_at = self.local.queue.expires_at(self.status)
        expires_at = expires_at if expires_at > now else math.inf
        self._valid_until = min(self._changes_at, expires_at)
        self.expires_at = expires_at if self.is_dormant else math.inf

    @property
    def _awaits_later_answers(self) -> bool:
        """Whether an empty queue has yet to end a back-off, release jobs or excuse machines."""
        local = self.local
        own = self.local.jobs
        is_set_aside = self.status.jobs_set_aside or own.set_aside.stayed
        return bool(local.window.streak or is_set_aside or own.unjudged or local.nowork_ends)

    def is_at_rest(self, now: float) -> bool:
        """Return whether the same answer again would change nothing but its time."""
        has_settled = now >= self._dormant_since + REST_PERIODS * self.local.target.work_seconds
        return has_settled and now < self.next_update(now) and not self.source.needs_every_answer

    def repeat_answer(self, factory: str, row: TargetRow, now: float) -> None:
        """Take the times of an answer that `is_at_rest` allows, without the cost of an update."""
        report = self.totals.reports[factory]
        repeated = replace(report.row, waiting_at=row.waiting_at, asking_seconds=row.asking_seconds)
        self.totals.put(replace(report, row=repeated))
        answer = self.totals.maxima.answer
        answered_at = self.totals.maxima.answered_at
        self.status = replace(self.status, answer=answer, answered_at=answered_at)
        self.status_with_us = replace(self.status_with_us, answer=answer, answered_at=answered_at)
        self._set_validity(now)

    def ask_if_due(self, now: float) -> Iterator[AskQueue]:
        local = self.local
        status = self.status
        if now < local.queue.due:
            return
        if local.queue.should_ask(local.target, self.factory, self.totals.reports.values(), now):
            yield AskQueue(local.target, has_workers=status.machines_running + status.machines_starting > 0)
        elif self.is_dormant and not local.queue.failures:
            local.queue.fall_in_step(local.target, now)

    @property
    def is_dormant(self) -> bool:
        """Whether it had neither jobs nor machines at the last update."""
        status = self.status
        return status.state is WindowState.EMPTY and status.demand.is_empty and not status.processors

    def effect_of_answers(self, now: float) -> tuple[object, ...]:
        """Return all that an answer of the queue may change for a decision."""
        status = self.status
        is_doubted = now < self.local.self_check.doubted_until
        overflow = self.overflow and self.overflow.machines
        return (
            status.state,
            status.demand,
            status.jobs_set_aside,
            is_doubted,
            overflow,
            self.local.queue.is_cut_off,
        )

    def _review_overflow(self, after_seconds: int, members: CountedMembers, now: float) -> float:
        """Work out what this factory may start if it is in reserve; return when that changes by itself."""
        if not after_seconds:
            self.overflow = None
            return math.inf
        self.overflow = self.overflow or Overflow(after_seconds)
        self.overflow.after_seconds = after_seconds
        self.overflow.review(self.status, self.source, self.totals.reports.values(), members, now)
        return self.overflow.next_change(now)

    # --- rows of others -----------------------------------------------------------------------------------

    def _read_rows(self, members: CountedMembers, now: float) -> None:
        if members is not self._members:
            self._members = members
            self._read_all(members, now)
        for factory in sorted(self.changed):
            one = members.by_name.get(factory)
            before = self.totals.reports.get(factory)
            after = one.report(self.local.target.name) if one else None
            if before and after and (freed := _processors_freed(before.row, after.row)):
                self.turnover.add(freed * after.weight, now)
            self._read(factory, after, now)
        self.changed.clear()

    def _read_all(self, members: CountedMembers, now: float) -> None:
        """Read the rows of all factories that have changed; the first time, read all rows in one go."""
        self.changed.clear()
        name = self.local.target.name
        if not self.totals.reports:
            reports = members.reports(name)
            # A call for each row would cost a tenth.
            for report in [one for one in reports if one.row.hold.number or one.row.rollout.restarts]:
                self._merge_orders(report)
            if reports:
                self._new_windows = [merge_windows(name, [report.row.window for report in reports])]
                self.totals = TargetTotals(self._new_windows[0].identity, reports)
            return
        for factory in self.totals.reports.keys() - members.by_name.keys() - {self.factory}:
            self.totals.drop(factory)
        for factory, one in members.by_name.items():
            before = self.totals.reports.get(factory)
            if before is None or not one.is_unchanged(before):
                self._read(factory, one.report(name), now)

    def _read(self, factory: str, report: TargetReport | None, now: float) -> None:
        if report is None:
            self.totals.drop(factory)
            return
        self._put(report, now)
        self._new_windows.append(report.row.window)
        self._merge_orders(report)

    def _put(self, report: TargetReport, now: float) -> None:
        self.source.read_row(self.totals.reports.get(report.factory), report, now)
        self.totals.put(report)

    def _merge_orders(self, report: TargetReport) -> None:
        self.local.restarts = max(self.local.restarts, report.row.rollout.restarts)
        if report.row.hold.number:
            self.local.hold = merge_holds(self.local.target.name, self.local.hold, report.row.hold)

    # --- the window ---------------------------------------------------------------------------------------

    def _update_window(self, settings: AgentSettings, now: float) -> TargetStatus:
        """Update the window from rows, own machines and the time, in this order; return the new status."""
        local = self.local
        if self._new_windows:
            local.adopt(merge_windows(local.target.name, self._new_windows))
            self._new_windows = []
        self.source.read_status(lambda: self._recount(settings, now), self.replacement, now)
        status = self._count(settings, now)
        if local.forget_nowork_life(_news_at(status)):
            status = self._count(settings, now)
        if self._learn(status, now):
            status = self._count(settings, now)
        if woken := self._orders.carry_out(status, self.factory, now):
            self._open(woken, status.jobs_set_aside, now)
            local.end_pauses(now)
            status = self._count(settings, now)
        if not status.demand.is_known:
            status = self._open_if_due(status, now)
        return status

    def _back_off_if_due(
        self, status: TargetStatus, settings: AgentSettings, find_contention: Callable[[], Scale], now: float
    ) -> TargetStatus:
        """Pause the target here or everywhere, if own machines call for that; return the new status.

        All factories see the same thresholds passed, but only one whose own machines are among the causes
        acts. So a bad row alone closes no target. Errors on most hosts always open the next window. Noworks
        do so unless this host may be the cause: because another has yet to try the counted jobs, or because
        machines have work elsewhere and fail to find any only here.

        The back-off begins again at its shortest if the window has seen work. Jobs that are set aside
        overrule that, because work on other jobs says nothing about them.
        """
        local = self.local
        if status.is_paused:
            return status
        own = own_report(local, settings, now)
        fails = self._fails_on_most_hosts(own, now)
        excusing = self.machines_excusing(status, now)
        if not (fails or _finds_no_work(status, own.row, local.nowork_ends, excusing)):
            return status
        if not fails and self._another_host_tries(status, own.row):
            return status
        if not fails and _only_here(status, own.row):
            local.pause_here(now)
        else:
            started_at = status.proof_started_at
            proved = status.proofs > 0 or (started_at is not None and started_at > local.window.opened_at)
            proved &= not status.jobs_set_aside
            longest = backoff.longest_back_off(local.target, status.nowork_life_seconds, find_contention())
            window = backoff.next_window(
                local.target, local.window, self.factory, proved=proved, longest=longest, now=now
            )
            stayed = max(status.jobs_set_aside, local.jobs.set_aside.stayed)
            self._open(window, 0 if fails or local.jobs.has_target_error else stayed, now)
        return self._count(settings, now)

    def _open(self, window: BackoffWindow, jobs_set_aside: int, now: float) -> None:
        is_new = window.identity != self.local.window.identity
        self.local.adopt(window)
        if is_new:
            self.source.window_opened(jobs_set_aside, now)

    def _another_host_tries(self, status: TargetStatus, own: TargetRow) -> bool:
        """Return whether only this host has missed counted jobs, and another one is ahead of it in line."""
        if not status.demand.is_dealt or status.state is not WindowState.OPEN:
            return False
        others = (self.totals.reports[factory].row for factory in status.candidates)
        return status.uncontradicted == own.uncontradicted and not all(row.doubted for row in others)

    def _open_if_due(self, status: TargetStatus, now: float) -> TargetStatus:
        """Mark the window as open if there are enough tickets, or if its first strays closed the target.

        The mark is part of the window, so the target stays open when the factories with the proofs are gone.

        Until a target has had a stray, its proven machines excuse no nowork, and two noworks can close it. If
        a machine that started after them then finds work, the queue was not empty, and the back-off was a
        mistake. That is forgiven once: afterwards strays are known, and `machines_excusing` raises the
        threshold. So is a growing target's nowork, where growth is gentle and so takes long to repeat.
        """
        local = self.local
        number = status.window.number
        started_at = status.proof_started_at
        if local.window.open and now < local.window.ends_at():  # another factory has seen a first stray
            self._strays.remember(now)
        is_first_stray = started_at is not None and self._strays.note_proof(number, started_at, now)
        if status.state is WindowState.GROWING and status.noworks and self._scale.weighs_evidence:
            self._strays.note_nowork(number, now)
        if status.state is not WindowState.OPEN and not is_first_stray:
            return status
        if status.uncontradicted:
            self._strays.note_nowork(number, now)
        if local.window.open:
            return status
        local.window = replace(local.window, open=True)
        return replace(status, window=local.window, state=WindowState.OPEN)

    def _count(self, settings: AgentSettings, now: float) -> TargetStatus:
        """Return the status, with this factory's own machines counted again and with what the queue says."""
        return self.source.apply(self._recount(settings, now), self.replacement, now)

    def _recount(self, settings: AgentSettings, now: float) -> TargetStatus:
        self._record_own_row(settings, now)
        return self._sum_of_rows(now)

    def _record_own_row(self, settings: AgentSettings, now: float) -> None:
        """Pass this factory's row to the totals and to the source of demand, which learns from it."""
        self.totals.set_window(self.local.window.identity)
        own = own_report(self.local, settings, now)
        self._put(own, now)
        if own != self._own:
            self._own = own
            self._sum = None

    def _sum_of_rows(self, now: float) -> TargetStatus:
        if self._sum is None:
            local = self.local
            self._sum = status_from_totals(local.target, local.window, self.totals, now, self._scale)
        return self._sum

    def _learn(self, status: TargetStatus, now: float) -> bool:
        """Learn from machines elsewhere and from the time; return whether that changes the status."""
        local = self.local
        window = self.local.window
        learned = local.learn(
            status.proof_age_seconds, status.nowork_life_seconds, status.proof_started_at, now
        )
        learned |= local.compare_with(status, weighs_evidence=self._scale.weighs_evidence)
        passed = local.pass_time(now)
        if not status.jobs_set_aside:  # jobs above those say nothing about them
            local.window = backoff.shortened_after_split(window, local.target, status.proof_started_at)
        if status.demand.waiting and status.answer.at > local.emptied_until - local.target.work_seconds:
            local.emptied_until = 0.0  # the queue has filled again
        is_empty = status.demand.is_empty and not (
            status.jobs_set_aside or status.demand.wanted or status.demand.unserved
        )
        excused = is_empty and local.excuse_noworks(status.answer.at)
        return learned or passed or excused or local.window is not window

    def _fails_on_most_hosts(self, own: TargetReport, now: float) -> bool:
        """Return whether machines fail on most hosts, and one has failed here in this window."""
        local = self.local
        failed_here = local.error_at is not None and local.error_at > local.window.opened_at
        return failed_here and fails_on_most_hosts(local.target, (own, *self.others()), now)


def _news_at(status: TargetStatus) -> float:
    """Return when machines last closed the target, or its queue answered while no probe was needed."""
    closed_at = -math.inf if status.window.is_woken else status.window.opened_at
    return closed_at if status.needs_probe else max(closed_at, status.answered_at)


def _processors_freed(old: TargetRow, new: TargetRow) -> float:
    """Return about how many processors the machines had that ended between two rows of a factory.

    Rows give only totals. Each machine that ran or has started since is either still running or has ended,
    and those that ended are taken to be of the old row's average size. A restart resets `starts`, which can
    only hide ends.
    """
    ended = min(old.machines_running, new.starts - old.starts + old.machines_running - new.machines_running)
    return ended * old.processors_running / old.machines_running if ended > 0 else 0.0


def _finds_no_work(status: TargetStatus, own: TargetRow, nowork_ends: Sequence[float], excusing: int) -> bool:
    """Return whether too many machines have found no work, and one of this factory is among them.

    Before a target is open, its tickets are a sample of the queue, and their noworks are compared with their
    proofs. An open target has no such sample. There, a nowork counts until a machine that started later finds
    work, so the count grows only while the queue may really be empty.
    """
    if status.state is WindowState.OPEN:
        limit = backoff.uncontradicted_limit(status.unproven, excusing)
        # Running workers may have taken the jobs that were counted. Only a later answer shows a real fault.
        counts_until = status.answer.at if status.demand.is_known else math.inf
        return bool(nowork_ends) and nowork_ends[0] < counts_until and status.uncontradicted >= limit
    return (
        not status.is_paused and own.noworks > 0 and backoff.too_many_noworks(status.proofs, status.noworks)
    )


def _only_here(status: TargetStatus, own: TargetRow) -> bool:
    """Return whether only this factory finds no work, while machines on other hosts have some."""
    waits_only_here = status.one_host_waits and own.machines_waiting > 0  # so tickets are only withheld
    are_all_answered = status.proofs + status.noworks >= status.available and not waits_only_here
    if status.state is not WindowState.OPEN and are_all_answered:
        return False  # the answer of the last ticket counts, whoever has it, and so does the probe's
    others_work = status.proven_running > own.proven_running
    if status.demand.is_dealt:  # machines that took counted jobs need no proof to show it
        others_work = status.machines_running > own.machines_running
    return others_work and (status.noworks, status.uncontradicted) == (own.noworks, own.uncontradicted)


def new_space_target(local: LocalTarget, factory: str, now: float) -> SpaceTarget:
    """Return a target before any row has been read."""
    totals = TargetTotals(local.window.identity)
    status = status_from_totals(local.target, local.window, totals, now)
    return SpaceTarget(local, factory, DemandSource(local, factory), totals, status, status)


def _has_changed(before: BackoffWindow, after: BackoffWindow) -> bool:
    """Return whether a window has changed by more than a better estimate of its age."""
    same = replace(after, opened_at=before.opened_at) == before
    return not same or before.opened_at - after.opened_at > 1.0
