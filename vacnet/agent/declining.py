"""Asks machines that take job after job to leave a host whose `health_command` says "not here, not now".

Long-running workers and spare machines have rules of their own. A check that merely fails asks nobody here:
it may fail on all hosts at once, and would then end every pilot of the site.
"""

from __future__ import annotations

from collections.abc import Iterator

from vacnet.agent.capacity import ScheduledTarget
from vacnet.agent.events import AskToLeave
from vacnet.agent.host_facts import HostFacts
from vacnet.api.rules import Rule

DECLINED = "health_command says so"


def ask_declined(target: ScheduledTarget, facts: HostFacts, now: float) -> Iterator[AskToLeave]:
    """Give each machine that can be asked its `yield_seconds`."""
    if not facts.why_blocked(Rule.HEALTH_NOT_HERE, target.name):
        return
    for machine in target.local.unfinished():
        seconds = machine.definition.yield_seconds
        if seconds and machine.leave_by is None and not (machine.is_serving or machine.is_idle):
            leave_by = min(machine.deadline_at, now + seconds)
            target.local.ask_to_leave(machine, leave_by)
            target.space.mark_changed()
            yield AskToLeave(machine.uuid, leave_by, "", DECLINED)
