"""How far the space is with replacing outdated machines, for `--wait`.

The rows of gossip show the progress. They cannot show that a factory has yet to notice a change, so before
the replacing counts as over or as stopped, the factories are asked.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable, Sequence

import msgspec
from msgspec.structs import replace

from vacnet.agent.agent import Agent
from vacnet.agent.capacity import ScheduledTarget
from vacnet.agent.versions import has_run
from vacnet.api.conditions import Topic
from vacnet.api.rollouts import NOT_LEAVING, HostRollout, SpaceRollout, TargetRollout
from vacnet.config.libraries.recognise import lacks_task_events
from vacnet.factory.host import boot_seconds
from vacnet.factory.queries.ask_all import ASKED_AT_ONCE, ask_all
from vacnet.factory.queries.remote import RemoteFactories
from vacnet.factory.revisions.trial_orders import TrialOrders
from vacnet.gossip import messages
from vacnet.gossip.table import Member
from vacnet.view.rollouts import is_too_old, names_of, out_of_reach, rollout_rows, waits_for

NOTICE_SECONDS = 3.5
"""A factory reads edited settings within two seconds, and may repeat an answer for one."""
RECENT_SECONDS = 60.0
"""A target that changed at most so long before the wait began is taken to be a part of that change."""


class RolloutQuery(msgspec.Struct):
    """One look at a target, or at all if `target` is empty, `waited` seconds after a change."""

    agent: Agent
    remote: RemoteFactories
    own: Callable[[], Sequence[HostRollout]]
    target: str
    waited: float
    trials: TrialOrders | None = None
    """None if it only looks."""
    is_host_away: bool = False
    _answers: dict[str, dict[str, HostRollout]] = {}
    """By target and factory. Only of factories that have read their files since the change."""
    _unconfirmed: set[str] = set()

    async def answer(self) -> SpaceRollout:
        is_busy = self._is_busy()
        await self._ask(is_busy=is_busy)
        now = boot_seconds()
        targets = self.agent.scheduler.targets
        too_old, absent = out_of_reach(self.agent.gossip.table, now)
        absent = [one for one in absent if not one.may_be_away]
        names = [self.target] if self.target else sorted({*targets, *self._answers})
        shown = [
            self._sum_up(name, targets.get(name), [*too_old, *absent], now)
            for name in names
            if self.target or self._is_involved(name, targets.get(name), now)
        ]
        if self.trials is not None:
            shown = self._with_trials(self.trials, shown, now, has_asked_all=not is_busy)
            is_busy |= any(one.awaits_trial for one in shown)
        shown = _with_verdicts_first(shown)
        answers = (one for by_factory in self._answers.values() for one in by_factory.values())
        is_busy |= any(one.outdated or one.on_trial or one.is_vacated or one.awaits_jobs for one in answers)
        return SpaceRollout(
            factory=self.agent.settings.factory,
            time=time.time(),
            is_over=not (is_busy or self._unconfirmed or any(one.problem for one in shown)),
            targets=tuple(shown),
            unconfirmed=tuple(sorted(self._unconfirmed)),
            too_old=names_of(too_old, self.target),
            absent=names_of(absent, self.target),
        )

    def _is_busy(self) -> bool:
        now = boot_seconds()
        targets = self.agent.scheduler.targets.values()
        return any(_is_under_way(one, now) for one in targets if self.target in {"", one.name})

    async def _ask(self, *, is_busy: bool) -> None:
        """Ask all factories, or only a few with a problem while the rows show that it is not over."""
        live = {name: one for name, one in self.remote.others()[0].items() if not is_too_old(one)}
        asked = [name for name, one in live.items() if self._has_problem(one)][:ASKED_AT_ONCE]
        self._take(self.agent.settings.factory, self.own())
        if self.waited < NOTICE_SECONDS:
            self._unconfirmed.update(live)
            return
        missing = await ask_all(
            asked if is_busy else live,
            lambda name: self.remote.document(live[name], messages.Topic.ROLLOUTS, "", list[HostRollout]),
            self._take,
        )
        self._unconfirmed.update(missing)

    def _has_problem(self, member: Member) -> bool:
        conditions = (
            one for one in member.row.conditions or () if one.name in {Topic.ROLLOUT, Topic.LEAVING}
        )
        stopped = (name for name, row in member.targets.items() if row.rollout.stopped)
        return any(self.target in {"", name} for name in (*(one.target for one in conditions), *stopped))

    def _take(self, factory: str, answers: Iterable[HostRollout]) -> bool:
        if self.waited < NOTICE_SECONDS:
            self._unconfirmed.add(factory)
        for one in answers:
            if self.target not in {"", one.target}:
                continue
            known = self.agent.scheduler.targets.get(one.target)
            has_looked = one.checked_ago is not None and one.checked_ago + NOTICE_SECONDS <= self.waited
            has_heard = has_looked and one.restarts >= (known.local.restarts if known else 0)
            if has_heard:
                self._answers.setdefault(one.target, {})[factory] = one
            if not (has_heard and one.is_settled):
                self._unconfirmed.add(factory)
        return True

    def _with_trials(
        self, trials: TrialOrders, shown: Sequence[TargetRollout], now: float, *, has_asked_all: bool
    ) -> list[TargetRollout]:
        """Order trials of the targets whose new version would not run otherwise."""
        targets = self.agent.scheduler.targets
        due = []
        awaited = set()
        for one in (one for one in shown if one.name in targets and not one.has_run):
            is_ordered = one.name in trials.ordered and (not has_asked_all or bool(self._unconfirmed))
            if not (is_ordered or any(map(self._may_try, self._answers.get(one.name, {}).values()))):
                continue
            if has_run(targets[one.name]):
                if has_asked_all:  # the answers are about to say so too, or else the rows are old
                    awaited.add(one.name)
            elif not one.outdated:
                due.append(targets[one.name])
        awaited.update(one.name for one in due)
        over = {one.name for one in shown}.difference(one.name for one in due)
        given_up = trials.follow(due, over, self.agent.scheduler.space_free, now)
        here = self.agent.settings.factory
        return [
            replace(one, problem=given_up[one.name], problem_on=here)
            if one.name in given_up and not one.problem
            else replace(one, awaits_trial=one.name in awaited)
            for one in shown
        ]

    def _may_try(self, answer: HostRollout) -> bool:
        """A target that fits no present host may be meant for one that is away, and stays untested."""
        return answer.may_try and not (answer.is_too_large and self.is_host_away)

    def _is_involved(self, name: str, target: ScheduledTarget | None, now: float) -> bool:
        answers = self._answers.get(name, {}).values()
        if self.trials is not None:
            is_latest = any(one.is_latest for one in answers)
            has_workers = target.definition.is_long_running if target else any(one.may_try for one in answers)
            if name in self.trials.ordered or (is_latest and has_workers):
                return True
        return (target is not None and _is_under_way(target, now)) or any(
            one.problem or one.outdated or one.on_trial or self._is_recent(one) for one in answers
        )

    def _is_recent(self, answer: HostRollout, seconds: float = RECENT_SECONDS) -> bool:
        return answer.revised_ago is not None and answer.revised_ago <= self.waited + seconds

    def _sum_up(
        self, name: str, target: ScheduledTarget | None, unreached: Sequence[Member], now: float
    ) -> TargetRollout:
        answers = self._answers.get(name, {})
        counts = (rollout_rows(target, now) if target else []), answers.values()
        ranked = ((one.problem.code == NOT_LEAVING, host) for host, one in answers.items() if one.problem)
        _, troubled = min(ranked, default=(False, ""))
        is_replaced = target is not None and target.definition.is_replaced
        rows = ((one, one.targets.get(name)) for one in unreached if is_replaced)
        return TargetRollout(
            name=name,
            outdated=max(sum(one.outdated for one in rows) for rows in counts),
            on_trial=max(sum(one.on_trial for one in rows) for rows in counts),
            has_run=any(one.has_run for one in answers.values()),
            has_changed=any(self._is_recent(one, 2 * NOTICE_SECONDS) for one in answers.values()),
            is_latest=any(one.is_latest for one in answers.values()),
            problem=answers[troubled].problem if troubled else None,
            problem_on=troubled,
            problem_machine=answers[troubled].machine if troubled else "",
            waits_for=waits_for(counts[0]),
            lacks_task_events=target is not None and lacks_task_events(target.definition),
            left_on=names_of(
                one for one, row in rows if row and row.machines_running + row.machines_starting
            ),
        )


def _with_verdicts_first(shown: list[TargetRollout]) -> list[TargetRollout]:
    """Keep a worker that does not leave from ending the wait while a new version may still fail."""
    staying = {one.name for one in shown if one.problem and one.problem.code == NOT_LEAVING}
    if not any(one.on_trial or (one.problem and one.name not in staying) for one in shown):
        return shown
    return [replace(one, problem=None, problem_on="") if one.name in staying else one for one in shown]


def _is_under_way(target: ScheduledTarget, now: float) -> bool:
    rows = rollout_rows(target, now)
    return any(row.outdated or row.on_trial or row.slots_vacated or row.awaits_jobs for row in rows)
