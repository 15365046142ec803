"""Puts prologs, epilogs and health checks together for the factory."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from pathlib import Path

from vacnet.agent.events import Notify
from vacnet.config.model import Target
from vacnet.config.site import Settings
from vacnet.factory.health.warnings import Warnings
from vacnet.factory.host import HostMonitor, tick
from vacnet.factory.site_commands.epilogs import Epilogs
from vacnet.factory.site_commands.health import HealthCommands
from vacnet.factory.site_commands.pending import PendingEpilogs
from vacnet.factory.site_commands.prologs import Prologs

REVIEW_SECONDS = 60.0


class SiteCommands:
    """The site's commands on one factory."""

    def __init__(
        self,
        settings: Callable[[], Settings],
        targets: Callable[[], tuple[Target, ...]],
        host: HostMonitor,
        warnings: Warnings,
        notify: Callable[[Notify], None],
    ) -> None:
        pending = PendingEpilogs(Path(settings().state_directory))
        self.prologs = Prologs(pending, warnings, targets)
        self.epilogs = Epilogs(pending, warnings, targets, notify)
        self._health = HealthCommands(settings, targets, host, warnings)

    def note_settings(self) -> None:
        """Follow new settings or targets; call this before the agent gets them."""
        self._health.note_settings()
        self.prologs.review()

    async def run(self) -> None:
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self.epilogs.run())
            tasks.create_task(self._health.run())
            while True:
                await tick(REVIEW_SECONDS)
                self.prologs.review()
