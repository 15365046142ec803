"""What an order to wake a target does. A hook of a queue may give it many times a second."""

from __future__ import annotations

from vacnet.agent.agent import Agent
from vacnet.api.answers import WakeResult
from vacnet.decide.backoff import WindowState

LOG_SECONDS = 600.0
"""How often the end of one target's back-off is logged at most, unless another user ends it."""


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
