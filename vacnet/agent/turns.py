"""Whether it is this host's turn to start a target's machines; `decide.host_order` has the line of hosts."""

from __future__ import annotations

import math
from collections.abc import Mapping

import msgspec
from msgspec.structs import replace

from vacnet.agent.capacity import Capacity, ScheduledTarget
from vacnet.api.rules import Reason, Rule
from vacnet.decide import host_order, placement, tickets
from vacnet.decide.demand import DemandKind
from vacnet.decide.host_order import Line, Place
from vacnet.decide.shares import KNOWN_SECONDS
from vacnet.decide.target_status import TargetReport
from vacnet.decide.tickets import Turn
from vacnet.gossip.rows import TargetRow

TICKETS_PER_HOST = 4
"""A host claims one ticket at a time, so it is dealt no more than it can claim in a few seconds."""


class Turns(msgspec.Struct, frozen=True):
    """One look at this host's place in the line of each target."""

    capacity: Capacity
    announced: Mapping[str, TargetRow]
    """This factory's rows as the others know them. The line is made from these, so that all agree on it."""
    packs: bool
    """Whether some target needs larger machines than another."""
    space_processors: int
    now: float

    def places(self, target: ScheduledTarget) -> dict[str, Place]:
        """Return the places of all candidates in this factory's tier, and its own."""
        space = target.space
        factory = target.claim.factory
        row = self.announced.get(target.name) or target.local.row(self.now)
        row = replace(row, doubted=row.doubted or target.local.fitness is not host_order.Fitness.FIT)
        own = TargetReport(factory, live=True, keeps_tickets=True, row=row)
        tier = space.tier_of(factory)
        candidates = space.status.candidates
        reports = (own, *(space.totals.reports[name] for name in candidates if space.tier_of(name) == tier))
        is_counted = space.status.demand.is_dealt
        spreads = _spreads(target)
        return {
            one.factory: host_order.place_of(
                one, has_started=is_counted and space.has_started(one.factory), spreads=spreads
            )
            for one in reports
        }

    def for_counted_jobs(self, target: ScheduledTarget) -> bool:
        """Update this host's turn for an open target whose jobs are counted; return whether it has come.

        The wanted machines are dealt out along the line, and each host takes what the hosts ahead have no
        room for. That needs no claim as long as all use the same numbers, so a host takes no more than it has
        announced. A host that gets none waits for a few turns, and then takes the machines that are still
        wanted: the hosts ahead may be dead.
        """
        status = target.space.status
        turn = target.turn
        wanted = min(tickets.jobs_left(status, status.claims), tickets.machines_left(status))
        if not wanted:
            turn.reset()
            target.reason = _why_none_is_wanted(target)
            return False
        if overflow := target.space.overflow:
            wanted = min(wanted, overflow.machines)
        if self.now < (heard_at := self._others_heard_at(target)):
            turn.reset()
            turn.due = heard_at
            target.reason = Reason(target.name, Rule.CAP_CLAIMED)
            return False
        places = self.places(target)
        own = places[target.claim.factory]
        room = self.capacity.can_start(target, self.now)
        if not (own.is_full or own.has_started):  # the others count on no more room than they know of
            room = min(room, own.room)
        most = wanted if self.packs else host_order.even_part(wanted, places.values())
        if _spreads(target):
            most = host_order.even_part(wanted, places.values(), batch=1)
        line = host_order.line_of(own, places.values(), wanted, most)
        return self._review(target, line, room, target.definition.claim_wait_seconds)

    def _others_heard_at(self, target: ScheduledTarget) -> float:
        """Return until when other hosts may have become candidates at the same moment, and be unheard."""
        if overflow := target.space.overflow:  # others of its tier come out of reserve
            return overflow.offered_at + target.definition.claim_wait_seconds
        if target.demand.for_minimum:  # all start up, or get the setting, and wait for no queue
            return target.able_since + 2 * KNOWN_SECONDS
        return -math.inf

    def for_open_target(self, target: ScheduledTarget) -> bool:
        """Do the same for an open target without a count. Any host may go unless room is to spare.

        The line serves only to keep whole hosts free for larger machines. If the allowance could fill all
        candidates, there is nothing to keep free. A successor, and a machine for which room is kept, have
        their host already.
        """
        status = target.space.status
        turn = target.turn
        factory = target.claim.factory
        allowed = placement.startable(status, self.space_processors, factory)
        wanted = min(allowed, tickets.machines_left(status), target.machines_due)
        places = self.places(target)
        has_spare_room = 0 < wanted < sum(min(host_order.BATCH, place.room) for place in places.values())
        if not has_spare_room or target.local.open_vacancies(self.now) or target.processors_kept:
            turn.reset()
            return True
        if turn.launched != status.launched:  # the hosts ahead are at work
            turn.reset()
            turn.launched = status.launched
        line = host_order.line_of(places[factory], places.values(), wanted, host_order.BATCH)
        return self._review(target, line, self.capacity.can_start(target, self.now), 2 * KNOWN_SECONDS)

    def for_tickets(self, target: ScheduledTarget) -> Turn | None:
        """Return the ticket of a growing target that this host should claim; None if none is free.

        The hosts that have no claim get the free tickets in the order of the line, round and round, so that
        neighbours claim different ones. The rank, and with it the wait, says how often the hosts ahead could
        use them all. Those hosts come back for the next ticket when their claim is done, so the machines
        gather at the front of the line.
        """
        status = target.space.status
        factory = target.claim.factory
        if not (free := list(tickets.free_tickets(status, except_factory=factory))[: target.machines_due]):
            return None
        places = self.places(target)
        busy = {claim.factory for claim in status.claims}
        line = host_order.line_of(places[factory], places.values(), len(free), TICKETS_PER_HOST)
        ahead = sum(place < places[factory] for name, place in places.items() if name not in busy)
        return Turn(free[ahead % len(free)], line.rank)

    def _review(self, target: ScheduledTarget, line: Line, room: int, turn_seconds: float) -> bool:
        target.turn.review(line, room, turn_seconds, self.now)
        target.reason = Reason(target.name, Rule.ORDER_OTHER_HOST, numbers={"rank": line.rank})
        return target.turn.machines > 0


def _spreads(target: ScheduledTarget) -> bool:
    """Return whether the next machines belong to a minimum, and so go to the hosts that have the fewest."""
    return target.demand.for_minimum > 0 or target.space.source.takes_over is not None


def _why_none_is_wanted(target: ScheduledTarget) -> Reason:
    demand = target.demand
    if demand.has_count:
        return Reason(target.name, Rule.QUEUE_SERVED, numbers={"waiting": demand.waiting})
    return Reason(target.name, Rule.MINIMUM_MET if demand.kind is DemandKind.FIXED else Rule.QUEUE_UNANSWERED)
