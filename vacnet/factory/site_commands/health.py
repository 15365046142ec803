"""Runs the `health_command` of the host and of each target, and keeps machines from starting while one fails.

A check has to fail twice in a row, so that one bad moment stops nothing. If it fails again soon after it has
passed, its warning stays for a while, so that it does not come and go.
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

QUIET_SECONDS = 600.0
"""How long a warning keeps its words, and how long a check that failed again soon must pass to end it."""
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
    passes_since: float = -math.inf
    is_flapping: bool = False

    @property
    def fails(self) -> bool:
        return self.failures > 1

    def note_pass(self, not_here: Problem | None, now: float) -> None:
        if self.fails:
            self.passes_since = now
        self.failures = 0
        self.not_here = not_here
        self.has_result = True

    def note_failure(self, problem: Problem, now: float) -> None:
        was_failing = self.fails
        was_shown = self.warning(now) is not None
        self.failures += 1
        self.has_result |= self.fails
        if self.fails and not was_failing:
            self.not_here = None
            self.is_flapping = now < self.passes_since + QUIET_SECONDS
        if self.fails and (not was_shown or now >= self.worded_at + QUIET_SECONDS):
            self.failure = problem
            self.worded_at = now

    def warning(self, now: float) -> Problem | None:
        is_shown = self.fails or (self.is_flapping and now < self.passes_since + QUIET_SECONDS)
        return self.failure if is_shown else None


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
        found = {name: check.warning(now) for name, check in checks.items()}
        self.warnings.replace(
            Topic.HEALTH, [_warning(name, one, checks[name]) for name, one in found.items() if one]
        )


def _warning(name: str, problem: Problem, check: _Check) -> Problem:
    what = f"no {name} machines will start" if name else "no machines will start"
    text = f"{what} here{' every now and then' if check.is_flapping else ''}: {problem.text}"
    return TargetProblem(problem.code, text, problem.remedy, target=name)
