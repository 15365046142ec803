"""How far the space is with replacing a target's outdated machines, and whether that has stopped.

Only long-running workers and spare machines are replaced. `agent/long_running/plan.py` sets the pace.

No host leads a rollout, and a stop is not stored: each host adds up the rows of all live ones, and comes to
the same verdict. A stop therefore ends when its failures are withdrawn, or outweighed by passes.
"""

from __future__ import annotations

from collections.abc import Collection

import msgspec

from vacnet.gossip.evidence_rows import Concern
from vacnet.gossip.rows import NO_ROLLOUT, Rollout

LASTING_SECONDS = 120.0
"""A worker of this age is sound. Many give up after a minute of retries."""
PASSES_PER_FAILURE = 4
"""Replacing goes on while so many successors work for each that failed: any worker may crash now and then."""


class RolloutStart(msgspec.Struct, frozen=True):
    """What a factory saves of a rollout, so that a restart does not lower its floor."""

    revision: bytes
    began_at: float
    replaced: int
    """Machines of this host from before that time, which the rollout has sent away."""


class Replacement(msgspec.Struct, frozen=True):
    """The sums of `Rollout` over all live factories."""

    outdated: int = 0
    outdated_serving: int = 0
    on_trial: int = 0
    """Without those that wait for their image, and so have no slots yet."""
    at_start: int = 0
    passed: int = 0
    failed: int = 0
    slots_outdated: int = 0
    slots_on_trial: int = 0
    slots_vacated: int = 0
    slots_largest: int = 0
    has_lasted: bool = False
    is_awaited: bool = False
    """Whether a command waits for a successor, even if there is nothing to replace."""
    succeeded: int = 0
    fault: Concern = Concern.NONE
    awaits_jobs: bool = False

    def plus(self, rows: Collection[Rollout]) -> Replacement:
        if all(row == NO_ROLLOUT for row in rows):  # each decision adds up those of all targets
            return self
        return Replacement(
            outdated=self.outdated + sum([row.outdated for row in rows]),
            outdated_serving=self.outdated_serving + sum(map(_outdated_serving, rows)),
            on_trial=self.on_trial + sum([min(row.on_trial, row.slots_on_trial) for row in rows]),
            at_start=self.at_start + sum([row.at_start for row in rows]),
            passed=self.passed + sum([row.passed for row in rows]),
            failed=self.failed + sum([row.failed for row in rows]),
            slots_outdated=self.slots_outdated + sum([row.slots_outdated for row in rows]),
            slots_on_trial=self.slots_on_trial + sum([row.slots_on_trial for row in rows]),
            slots_vacated=self.slots_vacated + sum([row.slots_vacated for row in rows]),
            slots_largest=max([self.slots_largest, *(row.slots_largest for row in rows)]),
            is_awaited=self.is_awaited,
            has_lasted=self.has_lasted or any(row.has_lasted for row in rows),
            succeeded=self.succeeded + sum([row.succeeded for row in rows]),
            fault=max([self.fault, *(row.fault for row in rows)]),
            awaits_jobs=self.awaits_jobs or any(row.awaits_jobs for row in rows),
        )

    @property
    def is_active(self) -> bool:
        return bool(self.outdated or self.slots_vacated or self.is_awaited)

    @property
    def lacks_trial(self) -> bool:
        return self.is_awaited and not (self.on_trial or self.is_stopped)

    @property
    def is_trusted(self) -> bool:
        return self.has_lasted or self.succeeded > 0

    @property
    def is_stopped(self) -> bool:
        return PASSES_PER_FAILURE * self.failed > self.passed


def _outdated_serving(row: Rollout) -> int:
    return row.outdated_serving or min(row.outdated, row.slots_outdated)  # releases before 0.34 do not say


def is_under_way(row: Rollout) -> bool:
    """Return whether a factory's row adds anything to the sums."""
    counts = row.outdated, row.on_trial, row.passed, row.failed, row.slots_vacated, row.at_start
    return any(counts) or row.evidence is not None
