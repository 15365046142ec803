"""What an order to wake a target does. A hook of a queue may give it many times a second."""

from __future__ import annotations

from vacnet.agent.agent import Agent
from vacnet.decide.backoff import WindowState

BACK_OFF_ENDED = "back-off-ended"
LOG_SECONDS = 600.0
"""How often the end of one target's back-off is logged at most, unless another user ends it."""


def effect_of_waking(agent: Agent, name: str, now: float) -> str:
    """Return `WakeState.result` for a target that is about to be woken."""
    target = agent.scheduler.targets[name]
    local, status = target.local, target.status
    results = {
        BACK_OFF_ENDED: status.state is WindowState.BACK_OFF,
        "queue-asked": local.queue.since is not None,
        "pause-ended": now < max(local.back_off.until, local.not_made_until, local.drained_until),
        "probing": status.state is WindowState.PROBING,
    }
    return next((result for result, applies in results.items() if applies), "nothing-to-end")
