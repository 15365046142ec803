"""Why a target was or was not chosen: all inputs of the decision, so that it can be checked by hand.

Every number comes from the function that the decision itself uses.
`docs/development/decisions/by-hand.md` explains how to read them.
"""

from __future__ import annotations

import math
from collections.abc import Sequence

from vacnet.agent.agent import Agent
from vacnet.agent.capacity import ScheduledTarget
from vacnet.agent.own_rows import row_of
from vacnet.agent.scheduler import Scheduler
from vacnet.api.rules import Rule
from vacnet.api.why import (
    Candidate,
    FactoryCounts,
    GrowthFacts,
    HoldFacts,
    RoomFacts,
    RoomHolder,
    Why,
    WindowFacts,
)
from vacnet.decide.backoff import WindowState
from vacnet.decide.target_status import TargetReport, TargetStatus
from vacnet.decide.tickets import allowance, chance, free_tickets, looking, priority, proven, seems_empty
from vacnet.gossip.rows import NO_CLAIM, RESERVATION, TICKETS, Hold
from vacnet.view.evidence import evidence_facts
from vacnet.view.past_shares import past_share_of
from vacnet.view.queues import queue_of
from vacnet.view.reasons import explain_target, why_too_large
from vacnet.view.rollouts import rollout_of
from vacnet.view.shortage import Shortages, minimum_of
from vacnet.view.vetoes import explain_vetoes

QUOTA_RULES = frozenset({Rule.QUOTA_UNKNOWN, Rule.QUOTA_USED_UP})
"""A factory in a cloud then offers less than usual."""


def why_of(agent: Agent, name: str, now: float) -> Why | None:
    """Return why a target is or is not chosen here; None if this factory does not have the target."""
    scheduler = agent.scheduler
    if (target := scheduler.targets.get(name)) is None:
        return None
    status = target.status
    definition = target.definition
    settings = scheduler.settings
    own = TargetReport(
        settings.factory,
        live=True,
        keeps_tickets=True,
        row=row_of(scheduler, target, now),
        weight=settings.weight,
    )
    lacks_room = target.reason is not None and target.reason.rule == Rule.FIT_NONE
    is_size_unknown = target.reason is not None and target.reason.rule in QUOTA_RULES
    reports = (own, *target.space.others())
    counts = tuple(_counts(one, status, int(target.space.tier_of(one.factory)), now) for one in reports)
    likely = scheduler.capacity.room_likely_in(target, now) if lacks_room else math.inf
    order = _host_order(scheduler, target, now)
    return Why(
        target=name,
        factory=settings.factory,
        share=definition.target_share,
        group=definition.group or name,
        hold=_hold(target.local.hold, now),
        window=_window(target, now),
        has=counts,
        next_ticket=_next_ticket(status),
        candidates=() if order else _candidates(name, status, counts),
        host_order=order,
        growth=_growth(scheduler, target) if status.state is WindowState.OPEN else None,
        kept=_room(scheduler, target, now) if name in scheduler.large else None,
        reason=explain_target(scheduler, target, now),
        vetoes=explain_vetoes(agent.host),
        choice=scheduler.choice,
        choice_ago=None if scheduler.choice is None else now - scheduler.chosen_at,
        holders=_holders(scheduler, name, now) if lacks_room else (),
        room_in=scheduler.capacity.room_in(target, now) if lacks_room else None,
        room_likely_in=likely if math.isfinite(likely) else None,
        queue=queue_of(target, scheduler.members(now).rules, now),
        past=past_share_of(scheduler, target),
        rollout=rollout_of(target, now),
        minimum=minimum_of(target),
        shortage=Shortages(scheduler, now).of(target),
        evidence=evidence_facts(target, now),
        gain=definition.gain,
        too_large="" if is_size_unknown else why_too_large(definition, scheduler.capacity.whole()),
    )


def _counts(report: TargetReport, status: TargetStatus, delay: int, now: float) -> FactoryCounts:
    row = report.row
    in_window = report.keeps_tickets and row.window.identity == status.window.identity
    return FactoryCounts(
        factory=report.factory,
        live=report.live,
        weight=report.weight,
        machines_running=row.machines_running,
        machines_starting=row.machines_starting,
        processors=row.processors_running
        + row.processors_starting
        + (row.processors_claimed if report.live else 0),
        can=row.can_start,
        proven=row.proven_running,
        unproven=row.unproven,
        proofs=row.proofs if in_window else 0,
        noworks=row.noworks if in_window else 0,
        uncontradicted=row.uncontradicted if in_window else 0,
        tickets=tuple(bit for bit in range(TICKETS) if in_window and row.tickets >> bit & 1),
        claim=next((claim.ticket for claim in status.claims if claim.factory == report.factory), NO_CLAIM),
        kept=row.processors_claimed if report.live and row.claim == RESERVATION else 0,
        last_code=row.message_code,
        last_ago=_ago(row.message_at, now),
        error_code=row.error_code,
        error_ago=_ago(row.error_at, now),
        awaited=row.processors_awaited if report.live else 0,
        leaving=row.processors_leaving if report.live else 0,
        doubted=row.doubted and not delay,  # the rows of a factory in reserve always say so
        overflow_after_seconds=delay,
        machines_waiting=row.machines_waiting if report.live else 0,
        proven_earlier=row.proven_earlier if report.live else 0,
        possible=row.processors_possible,
    )


def _ago(at: float | None, now: float) -> float | None:
    return None if at is None else now - at


def _hold(hold: Hold, now: float) -> HoldFacts | None:
    if not hold.number:
        return None
    ago = max(0.0, now - hold.at)
    return HoldFacts(number=hold.number, author=hold.author, ago=ago, held=hold.held, reason=hold.reason)


def _window(target: ScheduledTarget, now: float) -> WindowFacts:
    status = target.status
    window = target.status.window
    return WindowFacts(
        number=window.number,
        opener=window.opener,
        opened_ago=now - window.opened_at,
        length=window.length_seconds,
        streak=window.streak,
        open=window.open,
        state=status.state.value,
        ends_in=window.ends_at() - now,
        gain=status.gain,
        proofs=status.proofs,
        noworks=status.noworks,
        uncontradicted=status.uncontradicted,
        unproven=status.unproven,
        tickets_out=status.available,
        machines_excusing=target.space.machines_excusing(status, now),
        machines_waiting=status.machines_waiting,
    )


def _next_ticket(status: TargetStatus) -> int:
    """Return the lowest free ticket; during back-off, the ticket of the coming probe."""
    return 0 if status.state is WindowState.BACK_OFF else next(free_tickets(status), -1)


def first_in_line(status: TargetStatus) -> str:
    """Return the factory whose turn it is to claim the next ticket; empty if there is none."""
    name = status.target.name
    ticket = _next_ticket(status)
    candidates = status.candidates if ticket >= 0 else ()
    return min(candidates, key=lambda factory: priority(name, status.window, factory, ticket), default="")


def _candidates(name: str, status: TargetStatus, counts: Sequence[FactoryCounts]) -> tuple[Candidate, ...]:
    """Return the factories that could start a machine, according to their last rows."""
    ticket = _next_ticket(status)
    if ticket < 0 or status.state is WindowState.OPEN:
        return ()
    able = (one.factory for one in counts if one.live and one.can > 0)
    lots = sorted((priority(name, status.window, factory, ticket), factory) for factory in able)
    return tuple(Candidate(factory, f"{lot:016x}", rank) for rank, (lot, factory) in enumerate(lots))


def _host_order(scheduler: Scheduler, target: ScheduledTarget, now: float) -> tuple[str, ...]:
    status = target.status
    is_counted = status.demand.is_dealt and status.state is WindowState.OPEN
    is_packed = scheduler.packs and status.state in {WindowState.GROWING, WindowState.OPEN}
    places = scheduler.turns(now).places(target) if is_counted or is_packed else {}
    return tuple(sorted(places.keys() & status.candidates, key=places.__getitem__))


def _growth(scheduler: Scheduler, target: ScheduledTarget) -> GrowthFacts:
    status = target.status
    processors = scheduler.space_processors
    return GrowthFacts(
        processors=processors,
        proven=proven(status),
        allowance=allowance(status, processors),
        unproven=looking(status),
        candidates=len(status.candidates),
        chance=chance(status, processors),
        seems_empty=seems_empty(status),
    )


def _room(scheduler: Scheduler, target: ScheduledTarget, now: float) -> RoomFacts:
    quota = scheduler.keep_room(now).quota(target)
    reservation = target.reservation
    return RoomFacts(
        quota=quota,
        lack=quota.deficit,
        allowed=quota.allowed,
        starved_for=_ago(reservation.starved_since, now),
        begins_in=None if math.isinf(reservation.due) else reservation.due - now,
        processors=reservation.processors,
        ends_in=None if math.isinf(reservation.until) else reservation.until - now,
    )


def _holders(scheduler: Scheduler, name: str, now: float) -> tuple[RoomHolder, ...]:
    """Return the other targets with machines on this host."""
    others = [(other, other.local.counts(now)) for other in scheduler.targets.values() if other.name != name]
    holders = [
        RoomHolder(
            target=other.name,
            machines=counts.unfinished,
            processors=counts.processors,
            max_wallclock_seconds=other.definition.max_wallclock_seconds,
            yield_seconds=other.definition.yield_seconds,
            stays=other.definition.is_long_running,
        )
        for other, counts in others
        if counts.unfinished
    ]
    return tuple(sorted(holders, key=lambda holder: (-holder.processors, holder.target)))
