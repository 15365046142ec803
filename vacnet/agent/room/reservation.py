"""Decides whether this host keeps room for a large target, which smaller machines would otherwise starve.

`claims.OwnReservation` has the steps of a reservation; this module works out what the space needs.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from functools import cached_property, partial
from random import Random

import msgspec
from msgspec.structs import replace

from vacnet.agent.capacity import Capacity, ScheduledTarget
from vacnet.agent.claims import RoomDemand
from vacnet.agent.constraints import StartCheck
from vacnet.agent.long_running.minimum import fits_beside_minimums
from vacnet.agent.members import CountedMembers
from vacnet.agent.room.standing import DIGITS, ROUNDING, Standings
from vacnet.agent.room.staying_back import stays_back
from vacnet.api.rules import LACKS_ROOM, Rule
from vacnet.decide import placement
from vacnet.decide.backoff import PROBES_PART, WindowState
from vacnet.decide.resources import Resource
from vacnet.decide.share_factors import rounds_down
from vacnet.decide.shares import Quota
from vacnet.decide.tickets import NO_CAP

GAP_SECONDS_MAX = 4 * 3600.0
"""A target that has found no work for so long is no longer expected back soon."""


class KeepRoom(msgspec.Struct, frozen=True, dict=True):
    """One look at the large targets of a host."""

    capacity: Capacity
    large: Sequence[str]
    space_processors: int
    space_capacity: float
    """Processors x weight of live factories."""
    members: CountedMembers
    rng: Random
    now: float

    def review(self, target: ScheduledTarget) -> None:
        """Move the room that this host keeps for a target one step on, before others claim what is left."""
        if target.space.is_dormant:
            target.reservation.withdraw()
            return
        check = StartCheck(target, self.capacity, self.now)
        unmet = check.first_unmet()
        if unmet is None or (unmet in LACKS_ROOM and unmet is not Rule.FIT_NEVER):
            demand = self._demand(check, able_here=unmet is None)
            target.reservation.review(demand, partial(self._room_in, target), self.now, self.rng)
            if target.reservation.processors:
                self.capacity.admit(target)
        else:
            target.reservation.withdraw()

    @cached_property
    def _standings(self) -> Standings:
        weight = self.capacity.host.settings.weight
        return Standings(self.capacity.targets, self.space_capacity, weight, self.members.rules)

    def quota(self, target: ScheduledTarget) -> Quota:
        """Return how many machines of a target the whole space may keep room for.

        Kept room stands idle, so that is the least of three numbers: what the target lacks of its share,
        what its window would start, and what its caps and other targets allow. Pilots go by their share among
        all that may have work. Counted jobs are certain, so they also get what others have no work for.
        """
        status = target.space.status
        settings = self.capacity.host.settings
        startable = placement.startable(status, self.space_processors, settings.factory)
        quota = Quota(
            target=target.name,
            contenders=tuple(
                one.contender(one.space.status.processors_awaited * settings.weight)
                for one in self.capacity.targets.values()
                if _counts_as_rival(one) or (one is target and one.has_share)
            ),
            capacity=self.space_capacity,
            size=target.definition.min_processors * settings.weight,
            startable=startable or int(self._keeps_place(target)),
            left=min(placement.allowed_by_limits(status), self._allowed_by_others(target)),
            rounds_down=self._workers_round_down(target)
            or rounds_down(target.share_factor, self.now - (status.proof_started_at or -math.inf)),
        )
        if not status.has_known_jobs:
            return quota
        standing = self._standings.of(Resource.PROCESSORS)[target.name]
        lack = -standing.surplus - status.processors_awaited * settings.weight
        return replace(quota, unused=max(0.0, round(lack - quota.deficit, DIGITS)))

    def _workers_round_down(self, target: ScheduledTarget) -> bool:
        """Return whether a further machine is a long-running worker, or needs the room of one.

        Beyond the share, the one would be asked to leave again, and the other would never be asked.
        """
        status = target.space.status
        machines = list(self.capacity.machines())
        workers = [one for one in machines if one.target.is_long_running]
        if status.workers or not (workers and status.machines_running):
            return status.workers > 0
        others = (one for one in machines if not one.target.is_long_running)
        room = placement.without(self.capacity.whole(), workers)
        return not placement.frees_gradually(target.definition, room, others)

    def _allowed_by_others(self, target: ScheduledTarget) -> int:
        """Return for how many machines its turn, the minimums and its share of other resources allow room."""
        if self.now < target.starvation.rest_until or not fits_beside_minimums(target, self.capacity):
            return 0
        if stays_back(target, self.capacity, self._standings, self.now):
            return 0
        resource = self._standings.scarcest(target, self.capacity.free(self.now, except_target=target.name))
        if resource is Resource.PROCESSORS:
            return NO_CAP
        standing = self._standings.of(resource)[target.name]
        return max(math.ceil(-standing.surplus / standing.size - ROUNDING), int(standing.has <= ROUNDING))

    def _keeps_place(self, target: ScheduledTarget) -> bool:
        """Return whether a target keeps the room for its probe through back-offs, if that is small enough."""
        if not self._is_expected_back(target):
            return False
        expected = filter(self._is_expected_back, (self.capacity.targets[name] for name in self.large))
        return sum(one.definition.min_processors for one in expected) <= PROBES_PART * self.space_processors

    def _is_expected_back(self, target: ScheduledTarget) -> bool:
        status = target.space.status
        had_work = status.proof_at is not None and self.now < status.proof_at + GAP_SECONDS_MAX
        return target.is_behind and status.needs_probe and not status.demand.is_known and had_work

    def _room_in(self, target: ScheduledTarget) -> float | None:
        """Return the seconds until there is room if this factory keeps it; None if keeping it is no use."""
        if not placement.frees_gradually(target.definition, self.capacity.whole(), self.capacity.machines()):
            return None
        return self.capacity.room_in(target, self.now)

    def _others_fill(self, target: ScheduledTarget) -> bool:
        """Return whether the other targets could use at least half of this host's processors.

        If not, waiting for them leaves more processors idle than keeping room does.
        """
        others = (one for one in self.capacity.targets.values() if one.has_share and one is not target)
        return sum(map(self.capacity.processors_possible, others)) >= self.capacity.whole().processors / 2

    def _demand(self, check: StartCheck, *, able_here: bool) -> RoomDemand:
        target = check.target
        status = check.target.space.status
        others = [self.capacity.targets[name] for name in self.large if name != target.name]
        others_first = any(other.reservation.processors for other in others)
        if status.state is WindowState.PROBING:
            kept = (reservation for other in others for reservation in other.space.status.reservations)
            others_first |= any(placement.can_reuse(target.definition, one, self.now) for one in kept)
        is_idle = not able_here and check.free.processors > 0
        is_filling = is_idle and self._others_fill(target)
        return RoomDemand(
            target=target.definition,
            window=status.window,
            allowed=self.quota(target).allowed,
            patience_seconds=placement.patience_seconds(status, is_filling=is_filling),
            haste=placement.haste(status),
            expected_in=partial(self.capacity.room_likely_in, target, self.now)
            if status.has_known_jobs
            else None,
            holders=tuple(reservation.factory for reservation in status.reservations),
            able=able_here or bool(status.candidates),
            able_here=able_here,
            idle_here=is_idle,
            others_first=others_first,
            factories=self.members.live + 1,
        )


def _counts_as_rival(target: ScheduledTarget) -> bool:
    """Return whether a target lessens what others are due. One that fell behind for lack of work does not."""
    return target.may_have_work and not (target.is_behind and target.space.status.needs_probe)
