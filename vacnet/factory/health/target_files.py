"""Notices when this host lacks a target's mounts, variables, program or user_data, and when they are back."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from itertools import islice
from pathlib import Path

from vacnet.agent.agent import Agent
from vacnet.agent.events import WakeOrdered
from vacnet.api.rules import Rule
from vacnet.config.model import Target
from vacnet.drivers.base import HangSafeReader
from vacnet.drivers.host import check_host_mounts
from vacnet.drivers.process.program import MachineView
from vacnet.factory.host import HostMonitor, tick
from vacnet.fetch.user_data import is_local
from vacnet.machines.driver import UnavailableError
from vacnet.machines.environment import has_launch, read_launch
from vacnet.machines.spec import Sources
from vacnet.problems import Problem, ProblemError

CHECK_SECONDS = 5.0
RECHECKED_MAX = 10
"""Targets that had all their files take turns, so many in each round. A start checks them anyway."""


async def watch_target_files(
    agent: Agent, sources: Sources, host: HostMonitor, tell_agent: Callable[[WakeOrdered], Awaitable[None]]
) -> None:
    """Watch the files of all targets, for ever."""
    async with asyncio.TaskGroup() as tasks:
        tasks.create_task(_report_missing(agent, sources, host))
        tasks.create_task(_wake_after_repair(agent, sources, tell_agent))


async def _report_missing(agent: Agent, sources: Sources, host: HostMonitor) -> None:
    """Check the targets with a count. The others start machines to look for work, and so find out anyway."""
    files = HangSafeReader()
    complete: dict[str, Target] = {}  # the one that was checked longest ago comes first
    while True:
        targets = (one.definition for one in agent.scheduler.targets.values() if one.offered)
        # A prolog may create what is missing.
        counted = {one.name: one for one in targets if one.has_count and not one.prolog_command}
        not_due = islice(complete.items(), RECHECKED_MAX, None)
        complete = {name: target for name, target in not_due if counted.get(name) == target}
        checked = [target for name, target in counted.items() if name not in complete]
        found = await asyncio.gather(*(_find_missing(target, sources, files) for target in checked))
        missing = {target.name: problem for target, problem in zip(checked, found, strict=True) if problem}
        complete |= {target.name: target for target in checked if target.name not in missing}
        host.set_blocked({Rule.FILES_AWAY: missing})
        await tick(CHECK_SECONDS)


async def _find_missing(target: Target, sources: Sources, files: HangSafeReader) -> Problem | None:
    try:
        with suppress(OSError):  # only a start can tell whether that matters
            await check_host_mounts(target, files)
            if has_launch(target):
                await files.run(f"{target.name}'s program or environment_file", lambda: _check_launch(target))
        if target.user_data and is_local(target.user_data):
            await sources.template(target)
    except ProblemError as error:
        return error.problem
    return None


def _check_launch(target: Target) -> None:
    """Raise `ProblemError` for what would fail for any user, with or without a sandbox. May block."""
    launch = read_launch(target)
    # With a variable in it, a path may be different for each machine.
    is_fixed = not any("$" in path for path in (*target.command_line[:1], target.working_directory))
    if not target.traits.has_image and is_fixed:
        MachineView(target, user=None, state_directory=Path(), sandboxed=False).find_command(launch)


async def _wake_after_repair(
    agent: Agent, sources: Sources, tell_agent: Callable[[WakeOrdered], Awaitable[None]]
) -> None:
    """Wake each target whose machines could not be created, once its `user_data` can be read again.

    A full host may not try the target again for a long time, so the warning would outlive the repair.
    """
    missing: set[str] = set()
    while True:
        before = missing
        missing = set()
        failing = (one.definition for one in agent.scheduler.targets.values() if one.local.not_made_seconds)
        for target in [one for one in failing if one.user_data and is_local(one.user_data)]:
            try:
                await sources.template(target)
            except UnavailableError:
                missing.add(target.name)
            else:
                if target.name in before:
                    await tell_agent(WakeOrdered(target.name))
        await tick(CHECK_SECONDS)
