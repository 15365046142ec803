"""What a target has had lately beside what it was promised, and what follows from that."""

from __future__ import annotations

from vacnet.agent.capacity import ScheduledTarget
from vacnet.agent.scheduler import Scheduler
from vacnet.api.past_share import PastShare
from vacnet.config.model import DAY_SECONDS
from vacnet.decide.backoff import WindowState
from vacnet.decide.placement import allowed_by_limits


def past_share_of(scheduler: Scheduler, target: ScheduledTarget) -> PastShare | None:
    """Return None if the settings give shares no memory, or the target no share."""
    memory = scheduler.memory
    if not (memory.half_life_seconds and target.has_share):
        return None
    had = sum(one.had for one in memory.balances.values())
    promised = sum(one.promised for one in memory.balances.values())
    own = memory.balances.get(target.name) if had and promised else None
    return PastShare(
        half_life_days=memory.half_life_seconds / DAY_SECONDS,
        is_used=bool(memory.balances),
        had=own.had / had if own else None,
        promised=own.promised / promised if own else None,
        factor=target.share_factor if target.definition.share_half_life_days else None,
    )


def factor_for_due(target: ScheduledTarget) -> float:
    """Return a target's factor, but at most 1 while it can take no more: that costs the others nothing."""
    status = target.status
    each = target.definition.max_machines_per_factory
    has_work = status.state in {WindowState.OPEN, WindowState.GROWING}
    fills_hosts = 0 < each * len(target.space.totals.reports) <= status.machines_running
    takes_more = has_work and allowed_by_limits(status) > 0 and not fills_hosts
    return target.share_factor if takes_more else min(1.0, target.share_factor)
