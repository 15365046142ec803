"""Since when a target has had jobs and no machine, and whose turn it is."""

from __future__ import annotations

import math

import msgspec

from vacnet.decide.target_status import TargetStatus
from vacnet.decide.time_slices import OVERDUE_SECONDS, WAIT_SECONDS


class Starvation(msgspec.Struct):
    """What this factory has seen of one target in the whole space. `decide.time_slices` has the terms."""

    since: float = math.inf
    """Infinity while it has a machine, or no job."""
    waits_from: float = math.inf
    """Since when it waits for its turn: a little later, if its last worker had a job to finish."""
    rest_until: float = -math.inf
    """Until when no other target's slice is ended for it."""
    explained_until: float = -math.inf
    """Until when it may have to wait because targets take turns; `since` if they do not."""
    slice_until: float = -math.inf
    """Until when it keeps the room that it has got on this host, although its machines end."""
    next_slice_seconds: float = 0.0
    """The length of the slice for which this host is making room."""
    _had_machine: bool = False
    _had_leavers: bool = False
    _has_lost_machine: bool = False

    @property
    def is_starved(self) -> bool:
        return self.since < math.inf

    def keeps_room(self, now: float) -> bool:
        """Return whether its only machine has ended during its slice, so that the next one comes first."""
        return self.is_starved and now < self.slice_until

    def is_overdue(self, now: float) -> bool:
        """Return whether it has waited for longer than any turn should take."""
        return now >= max(self.waits_from + WAIT_SECONDS, self.explained_until) + OVERDUE_SECONDS

    def follow(self, status: TargetStatus, now: float, *, may_have_work: bool) -> None:
        """Follow the target's status. Workers that were asked to leave take no jobs, and do not count."""
        demand = status.demand
        machines = status.machines_running + status.machines_starting
        has_machine = (status.workers if status.target.is_long_running else machines) > 0
        set_aside = max(status.jobs_set_aside, demand.set_aside)
        has_jobs = demand.waiting > set_aside if demand.is_known else may_have_work
        if has_machine or not has_jobs:
            self.since = math.inf
            self.waits_from = math.inf
            self.rest_until = -math.inf
        elif not self.is_starved:
            self.since = self.waits_from = self.explained_until = now
            self._has_lost_machine = self._had_machine
        elif self._had_leavers:
            self.waits_from = min(now, self.since + WAIT_SECONDS)
        if has_machine and self.next_slice_seconds:
            self.slice_until = now + self.next_slice_seconds
            self.next_slice_seconds = 0.0
        self._had_machine = has_machine
        self._had_leavers = machines > status.machines_silent + status.machines_lost

    def set_times(self, rest_seconds: float, explained_seconds: float) -> None:
        """Take the times of the present round. Only a target that has had its turn rests."""
        self.rest_until = self.waits_from + rest_seconds if self._has_lost_machine else -math.inf
        self.explained_until = self.waits_from + explained_seconds if explained_seconds else self.since
