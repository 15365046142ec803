"""`--wait` and `--undo-on-failure`: follows the rollout of a push, and returns from a bad version."""

from __future__ import annotations

import sys
from collections.abc import Callable
from contextlib import closing
from functools import partial

from msgspec.structs import replace

from vacnet.api.client import ClientError, poll
from vacnet.api.rollouts import NOT_LEAVING
from vacnet.cli import output
from vacnet.cli.push import report
from vacnet.cli.push.run import Choices, Done, no_factory, push_to_site
from vacnet.cli.rollout import RolloutError, wait_for_rollout
from vacnet.command_errors import CommandError
from vacnet.console.rollouts import finished
from vacnet.gossip.liveness import Liveness
from vacnet.site.push.plan import Goal, last_good
from vacnet.site.push.verdicts import Verdicts
from vacnet.site.via import client_in

BAD_VERSION = frozenset({"rollout.stopped", "rollout.no-room"})
"""The failures that other settings can cure. The rest are about hosts, time, or other pushes."""
START_SECONDS = 45.0
"""How long a factory that did not run before the push may take to start."""


class Follower:
    """What a command does after its push."""

    def __init__(self, done: Done, choices: Choices) -> None:
        self._done = done
        self._choices = choices
        self.rolled_back_to: int | None = None

    def follow(self) -> None:
        """Wait for the end of the rollout; raise CommandError if it fails, also after a rollback."""
        try:
            self._wait(is_bad=_is_bad_version)
        except RolloutError as failure:
            if not _is_bad_version(failure):
                raise
            if not self._choices.undo_on_failure:
                raise self._with_advice(failure) from failure
            number = self._done.plan.push.generation
            self._roll_back(failure)
            text = (
                f"push {number} failed, and was rolled back to {report.settings_of(self.rolled_back_to or 0)}"
            )
            raise CommandError("push.rolled-back", text, "fix the problem, and push again") from failure

    def _wait(self, is_bad: Callable[[RolloutError], bool]) -> None:
        done = self._done
        sys.stdout.flush()
        with closing(done.hosts):
            verdicts = Verdicts(done.plan)
            if done.site.own.state != Liveness.LIVE:
                self._await_factory(verdicts)
            reach = partial(client_in, done.site) if done.site.is_remote else None
            try:
                state = wait_for_rollout(
                    done.site.client,
                    timeout=self._choices.timeout,
                    check=verdicts.check_in_force,
                    reach=reach,
                )
            except RolloutError as failure:
                if is_bad(failure):
                    verdicts.record(has_failed=True)
                raise
            if done.plan.history.versions[0].has_failed and all(one.has_run for one in state.targets):
                verdicts.record(has_failed=False)
        print(finished(state), file=sys.stderr if self._choices.json else sys.stdout, flush=True)

    def _await_factory(self, verdicts: Verdicts) -> None:
        site = self._done.site
        timeout = self._choices.timeout
        for answer in poll(
            site.client.peers, START_SECONDS if timeout is None else min(timeout, START_SECONDS)
        ):
            verdicts.check_in_force()
            if not isinstance(answer, ClientError):
                return
        raise no_factory(site, "the settings were pushed, but their rollout is unknown")

    def _with_advice(self, failure: RolloutError) -> CommandError:
        """Correct the advice of the factory, which does not know that `--undo` restores a failed push."""
        versions = self._done.plan.history.versions
        good = last_good(versions[1:])
        if good is None or (good == versions[1] and self._done.plan.goal is Goal.PUSH):
            return failure
        remedy = (
            f"the last push that did not fail is restored by `vacnet config push --undo --to {good.number}`"
        )
        return CommandError(replace(failure.problem, remedy=remedy))

    def _roll_back(self, failure: RolloutError, *, may_go_further: bool = True) -> None:
        """Restore the last good push. If nobody has waited for it, it may turn out to be broken too."""
        output.print_message(f"vacnet: {failure.problem.text}")
        self._undo()
        try:
            self._wait(is_bad=_has_never_run)
        except CommandError as error:
            if not (may_go_further and isinstance(error, RolloutError) and _has_never_run(error)):
                raise self._about_rollback(error) from error
            self._roll_back(error, may_go_further=False)

    def _undo(self) -> None:
        plan = self._done.plan
        if (good := last_good(plan.history.versions[1:])) is None:
            text = "the settings stay in place, because the hosts have no earlier push that did not fail"
            raise CommandError("push.no-undo", text, "fix the problem, and push again")
        choices = replace(self._choices, yes=True, undo=True, to=good.number, force=False, package=None)
        self._done = push_to_site(self._done.site, choices, replaces=plan.push)
        if not self._done.has_switched:
            raise CommandError("push.undo-failed", "the rollback failed, so the settings stay in place")
        self.rolled_back_to = good.number

    def _about_rollback(self, error: CommandError) -> CommandError:
        restored = report.settings_of(self.rolled_back_to or 0)
        problem = error.problem
        if isinstance(error, RolloutError) and _has_never_run(error):
            problem = self._with_advice(error).problem
        elif isinstance(error, RolloutError) and problem.code != NOT_LEAVING:
            problem = replace(problem, remedy="look for a cause outside the settings, such as an outage")
        return CommandError(problem.about(f"after the rollback to {restored}"))


def _is_bad_version(failure: RolloutError) -> bool:
    is_ours = failure.target is not None and (failure.target.has_changed or failure.target.is_latest)
    return is_ours and failure.problem.code in BAD_VERSION


def _has_never_run(failure: RolloutError) -> bool:
    """Return whether a rollback has failed with a version that none of the running workers has.

    Otherwise the cause is probably an outage, and going further back would do harm.
    """
    target = failure.target
    is_new = target is not None and target.has_changed and target.outdated > 0 and not target.has_run
    return is_new and _is_bad_version(failure)
