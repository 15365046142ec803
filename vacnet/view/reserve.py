"""Why a factory in reserve starts no machines."""

from __future__ import annotations

from vacnet.agent.constraints import StartCheck
from vacnet.agent.overflow import HeldBack
from vacnet.decide.demand import DemandKind
from vacnet.quantities import duration

NO_OWN_HOST = "it starts nothing until it reaches a factory without overflow_after_seconds"
FIND_OWN_HOST = (
    "run `vacnet peers check` there; if all factories have that setting, remove it on your own hosts"
)


def explain_reserve(check: StartCheck) -> str:
    overflow = check.target.space.overflow
    if overflow is None or overflow.held_back is None:
        return "in reserve"
    delay = duration(overflow.after_seconds)
    left = duration(max(0.0, min(overflow.after_seconds, overflow.overdue_at - check.now)))
    no_count = (
        "its queue reports no count" if check.definition.has_count else "it has no queue or work_command"
    )
    if check.target.demand.kind is DemandKind.VERSION_3:
        no_count = "a factory in the space is too old to support that"
    words = {
        HeldBack.NO_COUNT: f"it starts a target's machines only for counted jobs, and {no_count}",
        HeldBack.CUT_OFF: f"{NO_OWN_HOST}; {FIND_OWN_HOST}",
        HeldBack.NO_JOBS: f"it starts machines for jobs that have found no room for {delay}; there are none",
        HeldBack.TOO_EARLY: f"it starts machines in {left}, when jobs will have found no room for {delay}",
        HeldBack.BOOTING: "the machines for the waiting jobs may still be starting",
        HeldBack.ROOM_ELSEWHERE: "factories with a shorter delay or no delay have room for the waiting jobs",
    }
    return f"in reserve: {words[overflow.held_back]}"
