"""From when machines leave for the probe of a target without a count: after its back-off, if that is cheap.

Probes are *cheap* while those of all such targets together cost at most `PROBES_PART` of the space. Costs
are in seconds of the whole space: a quarter of its processors for a minute is 15 s.
"""

from __future__ import annotations

import math
from functools import cached_property

import msgspec

from vacnet.agent.capacity import Capacity, ScheduledTarget
from vacnet.agent.room.next_probe import ProbeDelay
from vacnet.agent.room.standing import ROUNDING, Standings
from vacnet.decide import placement, resources
from vacnet.decide.backoff import DOUBLINGS_ENOUGH, PROBES_PART
from vacnet.decide.resources import Resource

LEAST_WAIT_SECONDS = placement.PATIENCE_SECONDS
"""However cheap a probe is, a request to leave disturbs its receiver."""
WAIT_SECONDS_MAX = 4 * 3600.0
"""However much a probe costs, new work may have arrived."""


class ProbeCosts(msgspec.Struct, frozen=True, dict=True):
    """One look at what probes would cost the targets that have machines on this host."""

    capacity: Capacity
    standings: Standings
    now: float

    def review(self, target: ScheduledTarget) -> float:
        """Set from when machines leave for a target's next probe; return when the next look is needed."""
        probe = target.next_probe
        probe.follow(target.space.status, target.awaited.processors, self.now)
        if not probe.is_early:
            return math.inf
        givers = [one for one in self._yielding if one is not target]
        wait = max((self._wait_seconds(target, giver) for giver in givers), default=math.inf)
        times = {
            ProbeDelay.BACK_OFF: target.space.status.window.ends_at(),
            ProbeDelay.LEAST_WAIT: probe.since + LEAST_WAIT_SECONDS,
            ProbeDelay.COST: probe.since + wait,
        }
        probe.delay = max(times, key=times.__getitem__)
        probe.due_at = times[probe.delay]
        probe.is_due = self.now >= probe.due_at
        return math.inf if probe.is_due else probe.due_at

    def _wait_seconds(self, target: ScheduledTarget, giver: ScheduledTarget) -> float:
        """Return the time between a target's probes that makes them cheap, if they get the room of `giver`.

        A probe has its own room, or that of a larger machine that leaves, for its life and until such a
        machine has started up again. Like a back-off, the wait for that doubles with each probe in vain: work
        often comes back soon. If smaller machines leave one by one, half of the rest is idle meanwhile.
        """
        status = target.space.status
        own = self._part(target, target)
        given = self._part(giver, target)
        busy = max(own, given) * (status.nowork_life_seconds + _start_seconds(giver))
        idle = max(0.0, own - given) / 2 * target.next_probe.room_seconds
        allowed = PROBES_PART / self._probing_targets
        doubled = LEAST_WAIT_SECONDS * 2.0 ** min(status.window.streak - 1, DOUBLINGS_ENOUGH)
        return min(WAIT_SECONDS_MAX, min(doubled, busy / allowed) + idle / allowed)

    def _part(self, user: ScheduledTarget, taker: ScheduledTarget) -> float:
        """Return the largest part that a machine of `user` has of any resource that `taker` lacks here."""
        free = self.capacity.free(self.now, except_target=taker.name)
        lacked = resources.lacking(taker.definition, free) or [Resource.PROCESSORS]
        definition = user.definition
        return max(
            one.used_by(definition, definition.min_processors)
            * self.standings.weight
            / max(self.standings.whole(one), ROUNDING)
            for one in lacked
        )

    @cached_property
    def _yielding(self) -> list[ScheduledTarget]:
        return [one for one in self.capacity.occupants() if one.definition.yields and one.local.unfinished()]

    @cached_property
    def _probing_targets(self) -> int:
        """How many targets without a count found no work when they were last probed; at least one."""
        others = (one for one in self.capacity.targets.values() if one.has_share and not one.local.hold.held)
        return max(1, sum(one.space.status.needs_probe and not one.demand.is_known for one in others))


def _start_seconds(giver: ScheduledTarget) -> float:
    """Return how long a new machine takes until its first job. Where that is not timed, a proof limits it."""
    machines = giver.local.unfinished()
    proofs = (one.proved_at - one.created_at for one in machines if one.proved_at is not None)
    return giver.space.source.start_seconds or min(proofs, default=giver.definition.fizzle_seconds)
