"""What the daemon needs to know about the targets of its agent: whether they work, and what is asked."""

from __future__ import annotations

from vacnet.agent.agent import Agent
from vacnet.api.answers import WakeResult
from vacnet.decide.backoff import WindowState


def effect_of_waking(agent: Agent, name: str, now: float) -> WakeResult:
    """Return what waking a target would do now."""
    target = agent.scheduler.targets[name]
    local, status = target.local, target.status
    results = {
        WakeResult.BACK_OFF_ENDED: status.state is WindowState.BACK_OFF,
        WakeResult.QUEUE_ASKED: local.queue.since is not None,
        WakeResult.PAUSE_ENDED: now < max(local.back_off.until, local.not_made_until, local.drained_until),
        WakeResult.PROBING: status.state is WindowState.PROBING,
    }
    return next((result for result, applies in results.items() if applies), WakeResult.NOTHING_TO_END)
