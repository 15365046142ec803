"""A rollout's phases as one table: for each phase and event, the steps to carry out and the next phase.

Each factory follows the sums of all hosts, so all go through the same phases, a few seconds apart. The steps
say for how long this host's verdicts count:

- Each rollout begins without verdicts, and the workers that passed in the last one are its old workers.
- Failures that have not stopped the rollout end with its last outdated machine.
- A successor may still crash in its first `LASTING_SECONDS`. So the rollout is watched for that long after
  the last trial, and a crash is weighed against its passes.

*Stopped* is no phase but a verdict (`Verdicts.is_stopped`), which may stand in any of them: a version can
fail after the last outdated machine has gone, and a stop ends when enough successors pass.

Events that the table does not list for a phase have no effect.
"""

from __future__ import annotations

import enum
import math
from collections.abc import Mapping

import msgspec

from vacnet.decide.rollout import LASTING_SECONDS, Replacement

NEWS_SECONDS = 5.0
"""How long it takes to hear what the other hosts have."""
COUNTED_SECONDS = LASTING_SECONDS + 2 * NEWS_SECONDS
"""After a rollout, passes count a little longer than failures, which they may outweigh on other hosts."""


class Phase(enum.Enum):
    """How far the space is with a target's rollout."""

    IDLE = enum.auto()
    REPLACING = enum.auto()
    """The rollout is *active*: new machines are successors."""
    TRYING = enum.auto()
    """Nothing is left to replace, but successors are on trial, or their version has run too few jobs."""
    WATCHING = enum.auto()
    """The trials are over, but young successors may yet crash."""


class Event(enum.Enum):
    """What a look at the sums and the clock finds: the first of these that holds."""

    OUTDATED = enum.auto()
    """A host has outdated machines or vacated room, or a command waits for a successor."""
    ON_TRIAL = enum.auto()
    """A host has a successor on trial, or awaits more jobs."""
    COUNTED = enum.auto()
    """Neither has been so for `COUNTED_SECONDS`."""
    LASTED = enum.auto()
    """Neither has been so for `LASTING_SECONDS`."""
    QUIET = enum.auto()


class Step(enum.Enum):
    """One step of a transition. `OwnRollout` carries it out."""

    BEGIN_COUNT = enum.auto()
    """Forget all failures, and count the passes of machines that are created from now on."""
    END_COUNT = enum.auto()
    FORGET_PASSES = enum.auto()
    """Those that have passed become old workers."""
    EXPIRE_FAILURES = enum.auto()
    """Forget them, unless they have stopped the rollout."""


class Transition(msgspec.Struct, frozen=True):
    """One row of the table."""

    phase: Phase
    event: Event
    next: Phase
    steps: tuple[Step, ...] = ()


_BEGIN = (Step.BEGIN_COUNT, Step.FORGET_PASSES)
_END = (Step.EXPIRE_FAILURES, Step.END_COUNT, Step.FORGET_PASSES)

TABLE: tuple[Transition, ...] = (
    Transition(Phase.IDLE, Event.OUTDATED, Phase.REPLACING, _BEGIN),
    # After a restart of the factory, or while a stop stands, workers are tried without a rollout.
    Transition(Phase.IDLE, Event.ON_TRIAL, Phase.TRYING),
    Transition(Phase.REPLACING, Event.ON_TRIAL, Phase.TRYING, (Step.EXPIRE_FAILURES,)),
    Transition(Phase.REPLACING, Event.QUIET, Phase.WATCHING, (Step.EXPIRE_FAILURES,)),
    Transition(Phase.TRYING, Event.OUTDATED, Phase.REPLACING, _BEGIN),
    Transition(Phase.TRYING, Event.QUIET, Phase.WATCHING),
    Transition(Phase.WATCHING, Event.OUTDATED, Phase.REPLACING, _BEGIN),
    Transition(Phase.WATCHING, Event.ON_TRIAL, Phase.TRYING),
    Transition(Phase.WATCHING, Event.LASTED, Phase.WATCHING, (Step.EXPIRE_FAILURES,)),
    Transition(Phase.WATCHING, Event.COUNTED, Phase.IDLE, _END),
)

_BY_PAIR: Mapping[tuple[Phase, Event], Transition] = {(row.phase, row.event): row for row in TABLE}


class Progress(msgspec.Struct):
    """The phase of one target's rollout, as this host sees it."""

    phase: Phase = Phase.IDLE
    since: float = -math.inf

    def follow(self, sums: Replacement, now: float) -> tuple[Step, ...]:
        """Go on to the phase that the sums show; return the steps to carry out."""
        if (row := _BY_PAIR.get((self.phase, self._event(sums, now)))) is None:
            return ()
        if row.next is not self.phase:
            self.phase = row.next
            self.since = now
        return row.steps

    def _event(self, sums: Replacement, now: float) -> Event:
        if sums.is_active:
            return Event.OUTDATED
        if sums.on_trial or sums.awaits_jobs:
            return Event.ON_TRIAL
        return next((event for event, at in self.timers().items() if now >= at), Event.QUIET)

    def timers(self) -> dict[Event, float]:
        """Return the events that time alone brings in this phase, and when; the latest first."""
        if self.phase is not Phase.WATCHING:
            return {}
        return {Event.COUNTED: self.since + COUNTED_SECONDS, Event.LASTED: self.since + LASTING_SECONDS}
