"""Has the space try one worker of each changed target while a `--wait` on this host asks for that."""

from __future__ import annotations

import math
from collections.abc import Callable, Collection, Mapping, Sequence

import msgspec

from vacnet.agent.capacity import ScheduledTarget
from vacnet.agent.constraints import CONSTRAINTS, StartCheck
from vacnet.api.conditions import TargetProblem
from vacnet.api.rules import Rule
from vacnet.problems import Problem
from vacnet.quantities import duration
from vacnet.view.rollouts import rollout_rows

ORDER_SECONDS = 60.0
"""An order ends so long after the command last asked, because it may have been interrupted."""
PATIENCE_SECONDS = 300.0
"""The trials are given up after so much time without a worker on trial, counted since the last one passed."""
AT_ONCE_MAX = 50
FREE_PART = 1 / 2
"""Trials take this part of the free processors, so that jobs which arrive meanwhile find room."""
NOT_WANTED = (Rule.SHARE_NONE, Rule.HOLD_SPACE, Rule.HOLD_HERE, Rule.HEALTH_NOT_HERE)


def may_try(check: StartCheck) -> bool:
    """Return whether this host has the newest version of long-running workers, and is meant to run them."""
    host = check.host
    if host.facts.draining or host.settings.overflow_after_seconds or check.target.rollout.is_behind:
        return False
    return check.definition.is_long_running and not any(CONSTRAINTS[rule](check) for rule in NOT_WANTED)


class TrialOrders(msgspec.Struct):
    """The trials that this factory has ordered. The agents of all hosts carry them out."""

    tell_agent: Callable[[frozenset[str]], None]
    _asked_at: dict[str, float] = {}
    """By target."""
    _followed_at: float = math.inf
    _idle_seconds: float = 0.0

    @property
    def ordered(self) -> Collection[str]:
        return self._asked_at.keys()

    def follow(
        self, due: Sequence[ScheduledTarget], over: Collection[str], free: int, now: float
    ) -> Mapping[str, Problem]:
        """Order as many of the trials that are `due` as `free` processors allow; return those given up."""
        ordered = [one for one in due if one.name in self._asked_at]
        begun = [one for one in ordered if any(row.on_trial for row in rollout_rows(one, now))]
        if not self._asked_at or any(name in self._asked_at for name in over):
            self._idle_seconds = 0.0
        elif ordered and not begun:
            self._idle_seconds += max(0.0, now - self._followed_at)
        self._followed_at = now
        if self._idle_seconds >= PATIENCE_SECONDS:
            self._keep({})
            return {one.name: _untried(one.name) for one in ordered}
        left = FREE_PART * (free + _processors(begun)) - _processors(ordered)
        for target in (one for one in due if one.name not in self._asked_at):
            left -= target.definition.min_processors
            if ordered and (left < 0 or len(ordered) >= AT_ONCE_MAX):
                break
            ordered.append(target)
        others = {name: at for name, at in self._asked_at.items() if name not in over}
        self._keep(others | {one.name: now for one in ordered})
        return {}

    def expire(self, now: float) -> None:
        self._keep({name: at for name, at in self._asked_at.items() if now < at + ORDER_SECONDS})

    def _keep(self, asked_at: dict[str, float]) -> None:
        self._asked_at = asked_at
        self.tell_agent(frozenset(asked_at))


def _processors(targets: Sequence[ScheduledTarget]) -> int:
    return sum(one.definition.min_processors for one in targets)


def _untried(name: str) -> Problem:
    text = (
        f"the new version of {name} is untested, because none of its workers could run within "
        f"{duration(PATIENCE_SECONDS)}"
    )
    remedy = f"`vacnet why {name}` shows the reason, such as full hosts or a queue that does not respond"
    return TargetProblem("rollout.untried", text, remedy, target=name)
