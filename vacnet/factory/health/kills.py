"""Shows the kills that `machines.kills` has noted as warnings."""

from __future__ import annotations

from vacnet.agent.agent import Agent
from vacnet.api.conditions import Topic
from vacnet.factory.health.warnings import Warnings
from vacnet.factory.host import tick
from vacnet.machines.kills import Kills

CHECK_SECONDS = 2.0


async def watch_kills(agent: Agent, kills: Kills, warnings: Warnings) -> None:
    while True:
        targets = {name: target.definition for name, target in agent.scheduler.targets.items()}
        warnings.replace(Topic.STOP_SIGNAL, kills.signal_problems(targets))
        warnings.replace(Topic.OOM_KILLS, kills.memory_problems(targets))
        await tick(CHECK_SECONDS)
