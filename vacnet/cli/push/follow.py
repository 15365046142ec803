"""`--wait` and `--undo-on-failure`: follows the rollout of a push, and returns from a bad version."""

from __future__ import annotations

import sys
from contextlib import closing

from msgspec.structs import replace

from vacnet.cli import output
from vacnet.cli.push import report
from vacnet.cli.push.run import Choices, Done, push_to_site
from vacnet.cli.rollout import RolloutError, wait_for_rollout
from vacnet.command_errors import CommandError
from vacnet.console.rollouts import finished
from vacnet.exits import Exit
from vacnet.site.push.plan import Goal, last_good
from vacnet.site.push.verdicts import Verdicts

BAD_VERSION = frozenset({"rollout.stopped", "rollout.no-room"})
"""The failures that other settings can cure. The rest are about hosts, time, or other pushes."""


class Follower:
    """What a command does after its push."""

    def __init__(self, done: Done, choices: Choices) -> None:
        self._done, self._choices = done, choices
        self.rolled_back_to: int | None = None

    def follow(self) -> None:
        """Wait for the end of the rollout; raise CommandError if it fails, also after a rollback."""
        try:
            self._wait()
        except RolloutError as failure:
            if failure.problem.code not in BAD_VERSION:
                raise
            if not self._choices.undo_on_failure:
                raise self._with_advice(failure) from failure
            number = self._done.plan.push.generation
            self._roll_back(failure)
            text = (
                f"push {number} failed, and was rolled back to {report.settings_of(self.rolled_back_to or 0)}"
            )
            raise CommandError("push.rolled-back", text, "fix the problem, and push again") from failure

    def _wait(self) -> None:
        done = self._done
        sys.stdout.flush()
        with closing(done.hosts):
            verdicts = Verdicts(done.plan)
            try:
                state = wait_for_rollout(
                    done.site.client, timeout=self._choices.timeout, check=verdicts.check_in_force
                )
            except RolloutError as failure:
                if failure.problem.code in BAD_VERSION:
                    verdicts.record(has_failed=True)
                raise
            if done.plan.history.versions[0].has_failed and all(one.has_run for one in state.targets):
                verdicts.record(has_failed=False)
        print(finished(state), file=sys.stderr if self._choices.json else sys.stdout, flush=True)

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

    def _roll_back(self, failure: RolloutError) -> None:
        """Go back until the workers run. Nobody may have waited for a push, so its failure can be unknown."""
        while True:
            output.print_message(f"vacnet: {failure.problem.text}")
            self._undo()
            try:
                self._wait()
            except RolloutError as error:
                if not _needs_older_version(failure := error):
                    raise self._about_rollback(error) from error
            except CommandError as error:
                raise self._about_rollback(error) from error
            else:
                return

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
        told = self._with_advice(error) if isinstance(error, RolloutError) else error
        return CommandError(told.problem.about(f"after the rollback to {restored}"), exit_code=Exit.FAILED)


def _needs_older_version(failure: RolloutError) -> bool:
    """Return whether a rollback has brought a version that cannot replace the workers that still run.

    Otherwise the cause is probably not in the settings, and going further back would not help.
    """
    target = failure.target
    return failure.problem.code in BAD_VERSION and bool(target and target.outdated and target.has_changed)
