"""Adds up how far all hosts are with a rollout, and lets outdated machines vacate their room if need be."""

from __future__ import annotations

import math
from collections.abc import Iterator

import msgspec

from vacnet.agent.capacity import Capacity, ScheduledTarget
from vacnet.agent.constraints import StartCheck
from vacnet.agent.long_running.census import NOBODY, Size, census_of_host
from vacnet.agent.long_running.own_part import rows_ahead
from vacnet.agent.long_running.plan import Plan
from vacnet.agent.long_running.vacating import groups_to_vacate, lacks_only_room
from vacnet.agent.own_machine import OwnMachine
from vacnet.agent.versions import review_trial
from vacnet.decide.demand import DemandKind
from vacnet.decide.rollout import Replacement

ROOM_SECONDS = 10.0
"""If no host has started a missing successor in this time, there is no room for one."""


class Replacing(msgspec.Struct):
    """One look at the replacement of a target's machines."""

    target: ScheduledTarget
    capacity: Capacity
    now: float
    due: float = math.inf
    """When the next look is needed."""

    def review(self) -> bool:
        """Add up the rows of all hosts; return whether the sums have changed.

        The sums are taken twice: the first decide the phase, whose steps may change this host's own row.
        """
        target = self.target
        own = self.target.rollout
        if target.demand.kind is DemandKind.UNANSWERED:  # workers most likely lack their broker too
            own.verdicts.forget_failures(since=target.space.status.answered_at)
        look = own.judge.look(
            target.space, self.now, is_judging=own.is_judging, is_readable=target.watch.is_readable
        )
        self.due = own.review(target.local, look)
        awaited = Replacement(is_awaited=review_trial(target, self.capacity.host.facts))
        others = awaited.plus([one.row.rollout for one in target.space.totals.rollouts.values()])
        own.follow_space(others.plus([own.row(target.local, self.now)]), self.now)
        before = target.space.replacement
        sums = others.plus([own.row(target.local, self.now)])
        target.space.replacement = sums
        own.verdicts.is_stopped = sums.is_stopped
        if sums.outdated_serving < before.outdated_serving:  # so no host goes out of its turn
            own.vacancies.waits_since = math.inf
        if sums.at_start < before.at_start:
            own.vacancies.hurries_at = self.now + ROOM_SECONDS
        self._review_room(target.space.plan().vacate if sums.is_active else NOBODY)
        return sums != before

    def _review_room(self, allowed: Size) -> None:
        """Note whether this host could make room for a missing successor, and whether any host can."""
        own = self.target.rollout
        now = self.now
        is_full = allowed.slots > 0 and lacks_only_room(StartCheck(self.target, self.capacity, now))
        is_full = is_full and self.capacity.left_by_cap(self.target, now) >= 0  # leavers may exceed the cap
        first = next(self._groups(), []) if is_full else []
        can_vacate = 0 < len(first) <= allowed.workers
        is_stalled = is_full and not can_vacate and not self._is_room_coming()
        own.vacancies.follow_room(now, can_vacate=can_vacate, is_stalled=is_stalled)
        if can_vacate:
            times = own.census_due, own.vacancies.hurries_at, own.vacancies.waits_since + ROOM_SECONDS
            self.due = min([self.due, *(at for at in times if at > now)])

    def _is_room_coming(self) -> bool:
        space = self.target.space
        sums = space.replacement
        status = space.status
        if sums.on_trial or sums.slots_vacated or sums.outdated > sums.outdated_serving:
            return True
        if status.candidates or status.processors_awaited or self.target.awaited.processors:
            return True
        return any(
            one.row.rollout.can_vacate or one.row.rollout.on_trial for one in space.totals.rollouts.values()
        )

    def _groups(self) -> Iterator[list[OwnMachine]]:
        target = self.target
        outdated = [one for one in target.local.unfinished() if one.jobs and target.rollout.is_outdated(one)]
        offered = [one for one in outdated if one.is_serving or (one.running and one.leave_by is None)]
        return groups_to_vacate(StartCheck(target, self.capacity, self.now), offered)

    def vacate(self, plan: Plan) -> list[OwnMachine]:
        """Return this host's part of the machines that make room. The caller must ask them to leave.

        If no host has room, those with outdated machines go in turn without delay. One that cannot make room
        is passed over after `ROOM_SECONDS`.
        """
        target = self.target
        own = self.target.rollout
        allowed = plan.vacate
        others_give_way = target.status.processors_awaited or target.awaited.processors
        has_waited = self.now >= own.vacancies.waits_since + ROOM_SECONDS
        is_sure = self.now >= max(own.census_due, own.vacancies.hurries_at) and not plan.leave
        if not (has_waited or (own.vacancies.can_vacate and is_sure and not target.status.candidates)):
            return []
        if target.demand.for_minimum and others_give_way:
            return []
        for row in rows_ahead(self.target):
            if row.rollout.can_vacate or not has_waited:
                allowed -= census_of_host(row, is_rolling_out=True).outdated
        chosen: list[OwnMachine] = []
        for group in self._groups() if allowed else ():
            # A replacement that needs the room of several may exceed the batch, but never the floor.
            if len(group) > allowed.workers or group[0].jobs > allowed.slots:
                break
            allowed -= Size(len(group), sum(one.jobs for one in group))
            own.vacate(group)
            chosen += group
        return chosen
