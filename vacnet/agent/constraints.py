"""Why this factory cannot start a machine of a target now: the first of `CONSTRAINTS` that is not met.

While a constraint is not met, this factory is no candidate for the target, and other factories go first.
`view/reasons.py` explains each constraint to people. A constraint is about one target. What stops all targets
is a veto (`api/vetoes.py`), and `Rule.HOST_VETO` stands for all of those here.

The admin's orders and the faults come first, then the caps, and room last. So if the first unmet constraint
is one of `LACKS_ROOM`, the host is sound and allowed to start the target, and it is worth making room.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from functools import cached_property

import msgspec

from vacnet.agent.capacity import Capacity, ScheduledTarget
from vacnet.agent.local_target import LocalTarget
from vacnet.agent.readiness import Host
from vacnet.agent.versions import leaves_successors_to_others
from vacnet.api.rules import Rule
from vacnet.config.model import Target
from vacnet.decide import placement, tickets
from vacnet.decide.host_failures import TRIAL_SECONDS
from vacnet.decide.placement import Resources
from vacnet.decide.target_status import Claim
from vacnet.problems import Problem


class StartCheck(msgspec.Struct, frozen=True, dict=True):
    """What the constraints look at: a target on this host at one moment."""

    target: ScheduledTarget
    capacity: Capacity
    now: float

    def first_unmet(self) -> Rule | None:
        """Return the constraint that keeps the target from starting a machine here, or None if it can."""
        return next((rule for rule, blocks in CONSTRAINTS.items() if blocks(self)), None)

    @property
    def host(self) -> Host:
        return self.capacity.host

    @property
    def local(self) -> LocalTarget:
        return self.target.local

    @property
    def definition(self) -> Target:
        return self.target.local.target

    @cached_property
    def free(self) -> Resources:
        """Return what is free for the target in all superslots together."""
        return self.capacity.free(self.now, except_target=self.target.name)

    @cached_property
    def room(self) -> Resources:
        """Return what is free in the place that a machine would get."""
        return self.capacity.place(self.target, self.now, self.free).free

    @cached_property
    def fits(self) -> bool:
        """Return whether a machine fits into that place."""
        return placement.fits(self.definition, self.room) > 0

    @property
    def claims_before(self) -> tuple[Claim, ...]:
        """Return the claims of other factories that go first."""
        return tickets.claims_before(
            self.target.space.status, self.host.settings.factory, self.target.claim.ticket
        )

    @property
    def paused_until(self) -> float:
        """Return until when failures pause the target on this host."""
        return max(self.local.back_off.until, self.local.self_check.paused_until(self.definition))

    @property
    def kept_for(self) -> list[str]:
        """Return the other targets for which this host keeps room."""
        others = (target for target in self.capacity.occupants() if target is not self.target)
        return [target.name for target in others if target.processors_kept]

    @property
    def unreadable_repository(self) -> str:
        """Return a CernVM-FS repository that the target needs, and that failed or has not answered yet."""
        if (checked := self.host.facts.repositories) is None:
            return ""
        needed = self.definition.host_repositories
        return next((name for name in needed if name not in checked or checked[name]), "")


class Blocked(msgspec.Struct, frozen=True):
    """The test for a constraint that the daemon checks. It is its own explanation."""

    rule: Rule

    def __call__(self, check: StartCheck) -> Problem | None:
        """Return why the target is blocked; None if it is not."""
        return check.host.facts.why_blocked(self.rule, check.target.name)


def _is_suspect(check: StartCheck) -> bool:
    suspicion = check.local.self_check.suspicion
    return suspicion.count > 0 and (check.now < suspicion.until or check.local.on_trial(check.now))


def _is_paused_here(check: StartCheck) -> bool:
    local = check.local
    until = check.paused_until
    if check.now < until:
        return True
    if local.failed_last() or local.self_check.is_singled_out:
        return local.on_trial(check.now, until + TRIAL_SECONDS)
    return local.back_off.no_work and local.on_trial(check.now, until + TRIAL_SECONDS, accepts_evidence=True)


def _is_at_host_cap(check: StartCheck) -> bool:
    return 0 < check.definition.max_machines_per_factory <= check.local.counts(check.now).under_cap


def _is_at_space_cap(check: StartCheck) -> bool:
    if not tickets.is_capped(check.definition):
        return False
    status = check.target.space.status
    claims = check.claims_before
    too_few = tickets.processors_left(status, claims) < max(
        check.definition.min_processors, check.target.claim.size
    )
    return too_few or not tickets.machines_left(status, claims)


def _lacks_files(check: StartCheck) -> bool:
    """Return False during a rollout, which stops and says why only when its successors have failed."""
    is_missing = bool(check.host.facts.why_blocked(Rule.FILES_AWAY, check.target.name))
    return is_missing and not check.target.rollout.is_active


def _awaits_epilog(check: StartCheck) -> bool:
    capacity = check.capacity
    if check.now < check.target.others_first_until:
        return True
    if not capacity.epilogs:
        return False
    if check.fits:
        return capacity.left_by_cap(check.target, check.now) <= 0
    return placement.fits(check.definition, placement.freed(check.room, capacity.epilogs.values())) > 0


def _room_is_kept(check: StartCheck) -> bool:
    is_blocked = not check.fits and bool(check.kept_for)
    return is_blocked and placement.fits(check.definition, check.capacity.unclaimed(check.now)) > 0


CONSTRAINTS: Mapping[Rule, Callable[[StartCheck], object]] = {
    Rule.TARGET_BUG: lambda check: check.target.has_bug,
    Rule.SHARE_NONE: lambda check: not check.target.has_share,
    Rule.HOLD_SPACE: lambda check: check.local.hold.held,
    Rule.HOLD_HERE: lambda check: check.host.facts.holds.get(check.target.name),
    Rule.HOST_VETO: lambda check: check.host.vetoes,
    Rule.HEALTH_FAILED: Blocked(Rule.HEALTH_FAILED),
    Rule.HEALTH_NOT_HERE: Blocked(Rule.HEALTH_NOT_HERE),
    Rule.HEALTH_UNCHECKED: Blocked(Rule.HEALTH_UNCHECKED),
    Rule.VERSION_MISSED: lambda check: check.target.missed_push,
    Rule.ENGINE_AWAY: lambda check: check.host.facts.engines_away.get(check.definition.machine_model),
    Rule.CLOUD_UNFIT: Blocked(Rule.CLOUD_UNFIT),
    Rule.CVMFS_AWAY: lambda check: check.unreadable_repository,
    Rule.CREDENTIALS_AWAY: Blocked(Rule.CREDENTIALS_AWAY),
    Rule.QUEUE_AWAY: lambda check: check.local.queue.is_cut_off,
    Rule.TARGET_NOT_MADE: lambda check: check.local.not_made and check.now < check.local.not_made_until,
    Rule.LOCAL_SUSPECT: _is_suspect,
    Rule.LOCAL_BACK_OFF: _is_paused_here,
    Rule.LOCAL_DRAINED: lambda check: check.now < check.local.emptied_until,
    Rule.VERSION_OLD: lambda check: leaves_successors_to_others(check.target, check.now),
    Rule.CAP_FACTORY: _is_at_host_cap,
    Rule.CAP_SPACE: _is_at_space_cap,
    Rule.QUOTA_UNKNOWN: Blocked(Rule.QUOTA_UNKNOWN),
    Rule.QUOTA_USED_UP: Blocked(Rule.QUOTA_USED_UP),
    Rule.FIT_NEVER: lambda check: not placement.fits(check.definition, check.capacity.whole()),
    Rule.FILES_AWAY: _lacks_files,
    Rule.OVERFLOW_RESERVE: lambda check: (overflow := check.target.space.overflow) and overflow.held_back,
    Rule.TIME_SHORT: lambda check: not placement.has_time(check.definition, check.room, check.now),
    Rule.ROOM_EPILOG: _awaits_epilog,
    Rule.ROOM_AWAITED: lambda check: check.target.awaited.processors and not check.fits,
    Rule.ROOM_FILLING: lambda check: check.target.reservation.processors and not check.fits,
    Rule.ROOM_SUPERSLOT: lambda check: not check.fits and placement.fits(check.definition, check.free),
    Rule.ROOM_KEPT: _room_is_kept,
    Rule.FIT_NONE: lambda check: not check.fits,
    Rule.CLOUD_BUILDING: lambda check: not check.capacity.starts_left(check.now),
}
"""For each constraint, a test that is true if it blocks a start."""
