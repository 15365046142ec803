"""Runs the `health_command` of the host and of each target, and keeps machines from starting while one fails.

A check has to fail twice in a row, so that one bad moment stops nothing. If it keeps failing now and then,
its warning says so and stays for a while, so that it does not come and go.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Callable, Mapping

import msgspec

from vacnet.agent.host_facts import EVERY_TARGET
from vacnet.api.conditions import NOT_HERE_EXIT, TargetProblem, Topic
from vacnet.api.rules import Rule
from vacnet.config.model import Target
from vacnet.config.site import Settings
from vacnet.factory.health.warnings import Warnings
from vacnet.factory.host import HostMonitor, boot_seconds
from vacnet.fetch.commands import CommandFailedError, CommandRunner, Output, program_of
from vacnet.machines.driver import UnavailableError
from vacnet.problems import Problem
from vacnet.view.recurrence import REMEDY, Recurrence

QUIET_SECONDS = 600.0
"""How long a warning keeps its words."""
UNCHECKED = Problem("health.unchecked", "health_command has not returned its first result yet")


class Pace(msgspec.Struct, frozen=True):
    """How often checks run, in seconds."""

    timeout: float = 30.0
    confirm: float = 1.0
    """The pause after a first failure."""
    least: float = 10.0
    most: float = 60.0

    def after(self, seconds: float) -> float:
        """Return the pause after a run. A slow check runs less often, to leave the host to its machines."""
        return min(self.most, max(self.least, 20 * seconds))


class _Check(msgspec.Struct):
    """What one command has said."""

    command: str
    task: asyncio.Task[None] | None = None
    has_result: bool = False
    not_here: Problem | None = None
    failure: Problem | None = None
    """Why it fails, or last failed."""
    failures: int = 0
    """In a row."""
    worded_at: float = -math.inf
    course: Recurrence = msgspec.field(default_factory=Recurrence)

    @property
    def fails(self) -> bool:
        return self.failures > 1

    def note_pass(self, not_here: Problem | None, now: float) -> None:
        self.course.note(now, fails=False)
        self.failures = 0
        self.not_here = not_here
        self.has_result = True

    def note_failure(self, problem: Problem, now: float) -> None:
        was_failing = self.fails
        self.failures += 1
        self.has_result |= self.fails
        if self.fails and not was_failing:
            self.not_here = None
            self.course.note(now, fails=True)
        if self.fails and (not was_failing or now >= self.worded_at + QUIET_SECONDS):
            self.failure = problem
            self.worded_at = now

    def warning(self, name: str, now: float) -> Problem | None:
        machines = f"{name} machines" if name else "machines"
        if self.course.keeps_returning(now):
            text = f"health_command keeps failing now and then, and no {machines} start here while it does"
            return TargetProblem("health.keeps-failing", text, REMEDY, target=name)
        if not (self.fails and self.failure):
            return None
        text = f"no {machines} will start here: {self.failure.text}"
        return TargetProblem(self.failure.code, text, self.failure.remedy, target=name)


class HealthCommands(msgspec.Struct):
    """The checks of one factory. One that hangs delays no other."""

    settings: Callable[[], Settings]
    targets: Callable[[], tuple[Target, ...]]
    host: HostMonitor
    warnings: Warnings
    pace: Pace = Pace()
    _checks: dict[str, _Check] = msgspec.field(default_factory=dict)
    _edited: asyncio.Event = msgspec.field(default_factory=asyncio.Event)

    def note_settings(self) -> None:
        """Follow the present commands. One that is new or edited lets nothing start until it has passed."""
        commands = {EVERY_TARGET: self.settings().factory.health_command}
        commands |= {target.name: target.health_command for target in self.targets()}
        for name, check in list(self._checks.items()):
            if commands.get(name) != check.command:
                del self._checks[name]
                if check.task:
                    check.task.cancel()
        for name, command in commands.items():
            if command:
                self._checks.setdefault(name, _Check(command))
        self._edited.set()
        self._report()

    async def run(self) -> None:
        """Run the checks, for ever."""
        async with asyncio.TaskGroup() as tasks:
            while await self._edited.wait():
                self._edited.clear()
                for name, check in self._checks.items():
                    check.task = check.task or tasks.create_task(self._repeat(name, check))

    async def _repeat(self, name: str, check: _Check) -> None:
        runner = CommandRunner("health", Output.REMARKS)
        variables = {"VACNET_FACTORY": self.settings().factory.name, "VACNET_TARGET": name}
        subject = f"health_command {program_of(check.command)}"
        while True:
            began = boot_seconds()
            try:
                await runner.run(check.command, self.pace.timeout, variables)
                check.note_pass(None, boot_seconds())
            except UnavailableError as error:
                if isinstance(error, CommandFailedError) and error.exit_code == NOT_HERE_EXIT:
                    text = f"{subject} declines new machines on this host for now"
                    check.note_pass(Problem("health.not-here", text), boot_seconds())
                else:
                    check.note_failure(error.problem.about(subject), boot_seconds())
            self._report()
            pause = self.pace.after(boot_seconds() - began)
            await asyncio.sleep(self.pace.confirm if check.failures == 1 else pause)

    def _report(self) -> None:
        checks = self._checks
        now = boot_seconds()
        blocked: Mapping[Rule, Mapping[str, Problem | None]] = {
            Rule.HEALTH_FAILED: {name: check.failure for name, check in checks.items() if check.fails},
            Rule.HEALTH_UNCHECKED: {
                name: UNCHECKED for name, check in checks.items() if not check.has_result
            },
            Rule.HEALTH_NOT_HERE: {name: check.not_here for name, check in checks.items()},
        }
        self.host.set_blocked(blocked)  # all at once, or a machine could start in between
        found = (check.warning(name, now) for name, check in checks.items())
        self.warnings.replace(Topic.HEALTH, filter(None, found))
