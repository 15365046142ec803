"""Gives the health checks of machines the present targets, and warns of failed checks, kills and logs."""

from __future__ import annotations

from vacnet.agent.agent import Agent
from vacnet.api.conditions import Topic
from vacnet.factory.health.warnings import Warnings
from vacnet.factory.host import tick
from vacnet.machines.manager import MachineManager

CHECK_SECONDS = 2.0


async def watch_machines(agent: Agent, manager: MachineManager, warnings: Warnings) -> None:
    while True:
        targets = {name: target.definition for name, target in agent.scheduler.targets.items()}
        manager.health.follow(targets)
        for target in agent.scheduler.targets.values():
            for machine in target.local.unfinished():
                if machine.activity.has_reported:
                    manager.kills.note_report(machine.uuid, machine.definition)
        warnings.replace(Topic.IMAGE_CHECK, manager.health.image_problems())
        warnings.replace(Topic.LOG_DRIVER, manager.log_problems())
        warnings.replace(Topic.STOP_SIGNAL, manager.kills.signal_problems(targets))
        warnings.replace(Topic.OOM_KILLS, manager.kills.memory_problems(targets))
        await tick(CHECK_SECONDS)
