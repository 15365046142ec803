"""How many machines of a target a factory *in reserve* may start: one that has `overflow_after_seconds`.

    machines = those for jobs that have lacked one for so long - those that earlier tiers have room for

A *tier* is all factories with the same delay; those without the setting are the first. A queue gives only
counts, so jobs are taken to get their machines in the order in which they came.
"""

from __future__ import annotations

import enum
import math
from collections import deque
from collections.abc import Collection

import msgspec

from vacnet.agent.demand_source import DemandSource
from vacnet.agent.members import CountedMembers
from vacnet.agent.queues.set_aside import has_found_work
from vacnet.config.model import Proof
from vacnet.decide import tickets
from vacnet.decide.backoff import WindowState
from vacnet.decide.target_status import TargetReport, TargetStatus
from vacnet.gossip.rows import TargetRow

BOOT_SECONDS = 600.0
"""A machine in reserve gets so long to take its job, or `fizzle_seconds` if that is more."""
MOVE_SECONDS = 60.0
"""Long-running workers move to the own hosts once those have had room for so long."""


class HeldBack(enum.Enum):
    """Why a factory in reserve starts no machine of a target."""

    NO_COUNT = enum.auto()
    CUT_OFF = enum.auto()
    NO_JOBS = enum.auto()
    TOO_EARLY = enum.auto()
    BOOTING = enum.auto()
    ROOM_ELSEWHERE = enum.auto()


class _Waiting(msgspec.Struct):
    """For how long machines have been missing.

    The missing machines are a line, first in and first out, of which only the length is seen. A rise joins
    the back with its time, and a fall is taken from the front. Those that have waited for the whole delay
    need no time any more, so `overdue` and `recent` always add up to the last number.
    """

    overdue: int = 0
    recent: deque[tuple[float, int]] = msgspec.field(default_factory=deque)
    """When how many of the others went missing, oldest first."""
    _missing: int = 0

    def note(self, missing: int, overdue_before: float, now: float) -> None:
        more = missing - self._missing
        self._missing = missing
        if more > 0:
            self.recent.append((now, more))
        self.overdue += min(0, more)  # below zero, the rest comes off the oldest of `recent`
        while self.recent and (self.overdue < 0 or self.recent[0][0] <= overdue_before):
            at, machines = self.recent.popleft()
            self.overdue += machines
            if self.overdue > 0 and at > overdue_before:
                self.recent.appendleft((at, self.overdue))
                self.overdue = 0


class _Booting(msgspec.Struct):
    """The counted jobs that machines in reserve were started for, and that have not left the count since.

    Demand goes by the boot time of the own hosts, so it takes a slow cloud server for lost. Here, each start
    in reserve adds its jobs, and each fall of the count is taken to be theirs. There are never more than wait
    or than those machines could take, and all are forgotten if no machine has started for `BOOT_SECONDS`.
    """

    jobs: int = 0
    until: float = -math.inf
    _launched: int = 0
    _waiting: int = 0

    def note(self, status: TargetStatus, rows: Collection[TargetRow], now: float) -> None:
        """Follow the count, and the rows of all factories in reserve."""
        target = status.target
        waiting = status.demand.waiting
        each = status.target.slots_each
        launched = sum(row.starts + row.machines_starting for row in rows)
        started = max(0, launched - self._launched) if self._waiting else 0
        left = max(0, self.jobs - max(0, self._waiting - waiting)) if now < self.until else 0
        machines = sum(row.machines_running + row.machines_starting for row in rows)
        if target.proof is Proof.JOB_STARTED and not has_found_work(status, status.answer.asked_at):
            machines -= sum(row.proven_running for row in rows)
        self.jobs = min(left + started * each, machines * each, waiting)
        self._launched = launched
        self._waiting = waiting
        if started:
            self.until = now + max(BOOT_SECONDS, target.fizzle_seconds)


class Overflow(msgspec.Struct):
    """One target on a factory in reserve."""

    after_seconds: int
    machines: int = 0
    """How many this factory's tier may start now."""
    held_back: HeldBack | None = HeldBack.NO_COUNT
    """Why that is none."""
    offered_at: float = math.inf
    """Since when there have been some."""
    _waiting: _Waiting = msgspec.field(default_factory=_Waiting)
    _booting: _Booting = msgspec.field(default_factory=_Booting)
    _slots_at_home: int = 0
    _room_since: float = math.inf

    @property
    def overdue_at(self) -> float:
        """When more jobs will have waited long enough; infinity if no others wait."""
        return self._waiting.recent[0][0] + self.after_seconds if self._waiting.recent else math.inf

    def next_change(self, now: float) -> float:
        times = self.overdue_at, self._booting.until, self._room_since + MOVE_SECONDS
        return min((at for at in times if at > now), default=math.inf)

    def review(
        self,
        status: TargetStatus,
        source: DemandSource,
        reports: Collection[TargetReport],
        members: CountedMembers,
        now: float,
    ) -> None:
        """Follow the target's status; `reports` has this factory's own too."""
        is_in_use = status.demand.waiting or status.jobs_unproven  # otherwise the rows do not matter
        tiers = [(members.delay_of(one.factory, self.after_seconds), one) for one in reports if is_in_use]
        live = [(delay, one) for delay, one in tiers if one.live]
        self._booting.note(status, [one.row for delay, one in live if delay], now)
        room = sum(one.row.can_start for delay, one in live if delay < self.after_seconds)
        at_home = [one.row for delay, one in live if not delay]
        booting = self._booting.jobs + source.slots_starting(status, at_home)  # a guess spends no money
        self.machines, self.held_back = self._allowed(status, members, room, booting, now)
        self.offered_at = min(self.offered_at, now) if self.machines else math.inf
        fit = [one for delay, one in live if not (delay or one.row.doubted)]
        may_move = source.can_move and status.demand.has_count and not status.demand.is_for_spares
        self._slots_at_home = (
            _room_at_home(status, fit, members) * status.target.slots_each if may_move else 0
        )
        self._room_since = min(self._room_since, now) if self._slots_at_home else math.inf

    def _allowed(
        self, status: TargetStatus, members: CountedMembers, room: int, booting: int, now: float
    ) -> tuple[int, HeldBack | None]:
        demand = status.demand
        each = status.target.slots_each
        has_count = demand.has_count and demand.is_dealt
        is_in_touch = members.has_own_host()
        missing = _machines_missing(status) if has_count and is_in_touch else 0
        if missing or not demand.stands_still:  # such jobs are tried too briefly for the delay to pass
            self._waiting.note(missing, now - self.after_seconds, now)
        not_booting = math.ceil((demand.waiting - booting) / each)
        machines = min(self._waiting.overdue, missing, not_booting) - room
        reasons = {
            HeldBack.NO_COUNT: not has_count,
            HeldBack.CUT_OFF: not is_in_touch,
            HeldBack.NO_JOBS: not missing,
            HeldBack.TOO_EARLY: not self._waiting.overdue,
            HeldBack.BOOTING: not_booting <= 0,
            HeldBack.ROOM_ELSEWHERE: machines <= 0,
        }
        return max(0, machines), next((reason for reason, holds in reasons.items() if holds), None)

    def take_slots_to_move(self, now: float) -> int:
        """Return how many slots of long-running workers should move to the own hosts now, and wait anew."""
        if now < self._room_since + MOVE_SECONDS:
            return 0
        self._room_since = now
        return self._slots_at_home


def _machines_missing(status: TargetStatus) -> int:
    """Return how many machines the counted jobs lack for want of room, and not for a cap or a back-off."""
    demand = status.demand
    if status.state is WindowState.OPEN:
        missing = 0 if demand.is_for_spares else demand.wanted
    else:  # a target that only the reserve has room for would otherwise never recover from a back-off
        missing = int(status.available > 0 and not status.taken)
    for_jobs = math.ceil(demand.waiting / status.target.slots_each)
    return min(missing, for_jobs, tickets.machines_left(status, ()))


def _room_at_home(status: TargetStatus, fit: Collection[TargetReport], members: CountedMembers) -> int:
    """Return for how many long-running workers the fit own hosts have room."""
    if tickets.machines_left(status):
        return sum(one.row.can_start for one in fit)
    # At its cap no host offers room for a target, so one worker tries.
    for one in fit:
        free = members.by_name[one.factory].member.row.processors_free
        possible = one.row.processors_possible - one.row.processors_running - one.row.processors_starting
        if min(free, possible) >= status.target.min_processors:
            return 1
    return 0
