"""Notices when a missing `user_data` file is back, so that its warning does not outlive the repair.

A full host may not try to start the target again for a long time.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable

from vacnet.agent.agent import Agent
from vacnet.agent.events import WakeOrdered
from vacnet.factory.host import tick
from vacnet.fetch.user_data import UserDataSource, is_local
from vacnet.machines.driver import UnavailableError

CHECK_SECONDS = 5.0


async def watch_user_data(
    agent: Agent, sources: UserDataSource, tell_agent: Callable[[WakeOrdered], Awaitable[None]]
) -> None:
    """Wake each target whose machines could not be created, once its file can be read again."""
    missing: set[str] = set()
    while True:
        before, missing = missing, set()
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
