"""Whether it is this host's turn to start a target's machines; `decide.host_order` has the line of hosts."""

from __future__ import annotations

from collections.abc import Mapping

import msgspec
from msgspec.structs import replace

from vacnet.agent.capacity import Capacity, ScheduledTarget
from vacnet.api.rules import Reason, Rule
from vacnet.decide import host_order, placement, tickets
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
        space, factory = target.space, target.claim.factory
        row = self.announced.get(target.name) or target.local.row(self.now)
        row = replace(row, doubted=row.doubted or target.local.fitness is not host_order.Fitness.FIT)
        own = TargetReport(factory, live=True, keeps_tickets=True, row=row)
        tier, candidates = space.tier_of(factory), space.status.candidates
        reports = (own, *(space.totals.reports[name] for name in candidates if space.tier_of(name) == tier))
        is_counted = space.status.demand.is_dealt
        return {
            one.factory: host_order.place_of(one, has_started=is_counted and space.has_started(one.factory))
            for one in reports
        }

    def for_counted_jobs(self, target: ScheduledTarget) -> bool:
        """Update this host's turn for an open target whose jobs are counted; return whether it has come."""
        status, turn = target.space.status, target.turn
        wanted = min(tickets.jobs_left(status, status.claims), tickets.machines_left(status))
        if not wanted:
            turn.reset()
            served = Reason(target.name, Rule.QUEUE_SERVED, numbers={"waiting": status.demand.waiting})
            target.reason = served if status.demand.has_count else Reason(target.name, Rule.QUEUE_UNANSWERED)
            return False
        if overflow := target.space.overflow:
            wanted = min(wanted, overflow.machines)
            # Others of its tier come out of reserve at the same moment, and have yet to be heard.
            if self.now < (heard_at := overflow.offered_at + target.definition.claim_wait_seconds):
                turn.reset()
                turn.due, target.reason = heard_at, Reason(target.name, Rule.CAP_CLAIMED)
                return False
        places = self.places(target)
        own, room = places[target.claim.factory], self.capacity.can_start(target, self.now)
        if not (own.is_full or own.has_started):  # the others count on no more room than they know of
            room = min(room, own.room)
        most = wanted if self.packs else host_order.even_part(wanted, places.values())
        line = host_order.line_of(own, places.values(), wanted, most)
        return self._review(target, line, room, target.definition.claim_wait_seconds)

    def for_open_target(self, target: ScheduledTarget) -> bool:
        """Do the same for an open target without a count. Any host may go unless room is to spare."""
        status, turn, factory = target.space.status, target.turn, target.claim.factory
        allowed = placement.startable(status, self.space_processors, factory)
        wanted, places = min(allowed, tickets.machines_left(status), target.machines_due), self.places(target)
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
        """Return the ticket of a growing target that this host should claim; None if none is free."""
        status, factory = target.space.status, target.claim.factory
        if not (free := list(tickets.free_tickets(status, except_factory=factory))[: target.machines_due]):
            return None
        places, busy = self.places(target), {claim.factory for claim in status.claims}
        line = host_order.line_of(places[factory], places.values(), len(free), TICKETS_PER_HOST)
        ahead = sum(place < places[factory] for name, place in places.items() if name not in busy)
        return Turn(free[ahead % len(free)], line.rank)

    def _review(self, target: ScheduledTarget, line: Line, room: int, turn_seconds: float) -> bool:
        target.turn.review(line, room, turn_seconds, self.now)
        target.reason = Reason(target.name, Rule.ORDER_OTHER_HOST, numbers={"rank": line.rank})
        return target.turn.machines > 0
