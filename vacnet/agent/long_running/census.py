"""Counts a target's workers by group, for the whole space or for one host."""

from __future__ import annotations

import enum
import math

import msgspec

from vacnet.decide.rollout import Replacement
from vacnet.decide.target_status import TargetStatus, workers_of
from vacnet.gossip.rows import TargetRow


class Size(msgspec.Struct, frozen=True):
    """Some workers, and their slots together."""

    workers: int = 0
    slots: int = 0

    def __bool__(self) -> bool:
        return self.workers > 0 and self.slots > 0

    def __sub__(self, other: Size) -> Size:
        return Size(max(0, self.workers - other.workers), max(0, self.slots - other.slots))


NOBODY = Size()


class Group(enum.Enum):
    """Of the workers that were not asked to leave. Outside a rollout, all are current."""

    CURRENT = enum.auto()
    ON_TRIAL = enum.auto()
    OUTDATED = enum.auto()


class Census(msgspec.Struct, frozen=True, kw_only=True):
    """The workers of one target."""

    current: Size = NOBODY
    on_trial: Size = NOBODY
    outdated: Size = NOBODY
    processors: int = 0
    """Of those three groups."""
    leaving: int = 0
    """Workers that are finishing their jobs, or whose host has fallen silent."""

    def of(self, group: Group) -> Size:
        sizes = {Group.CURRENT: self.current, Group.ON_TRIAL: self.on_trial, Group.OUTDATED: self.outdated}
        return sizes[group]

    @property
    def proven(self) -> int:
        return self.current.workers + self.outdated.workers

    @property
    def workers(self) -> int:
        return self.proven + self.on_trial.workers

    @property
    def slots(self) -> int:
        return self.current.slots + self.on_trial.slots + self.outdated.slots

    def workers_for(self, slots: int) -> int:
        """Return how many workers of the present average size have so many slots."""
        return math.ceil(slots * self.workers / self.slots) if self.slots else 0


def leaving_of(status: TargetStatus) -> int:
    return max(0, status.machines_running + status.machines_starting - status.workers)


def census_of_space(status: TargetStatus, rollout: Replacement) -> Census:
    serving = Size(status.workers, status.jobs_unproven)
    sums = rollout if rollout.is_active else Replacement()
    return _census(serving, status.worker_processors, leaving_of(status), sums)


def census_of_host(row: TargetRow, *, is_rolling_out: bool) -> Census:
    workers = workers_of(row)
    leaving = max(0, row.machines_running + row.machines_starting - workers.count)
    rollout = Replacement().plus([row.rollout] if is_rolling_out else [])
    return _census(Size(workers.count, row.jobs_unproven), workers.processors, leaving, rollout)


def _census(serving: Size, processors: int, leaving: int, rollout: Replacement) -> Census:
    on_trial = Size(rollout.on_trial, rollout.slots_on_trial)
    outdated = Size(rollout.outdated_serving, rollout.slots_outdated)
    return Census(
        current=serving - on_trial - outdated,
        on_trial=on_trial,
        outdated=outdated,
        processors=processors,
        leaving=leaving,
    )
