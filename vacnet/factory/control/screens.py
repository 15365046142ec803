"""Answers requests for the screens of virtual machines."""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncGenerator, Callable
from http import HTTPStatus
from pathlib import Path

import msgspec

from vacnet.agent.agent import Agent
from vacnet.api.answers import RefusedError
from vacnet.api.screen import Screen
from vacnet.config.site import Settings
from vacnet.factory.control.orders import unknown_machine
from vacnet.machines.driver import HasScreens, UnavailableError
from vacnet.machines.lifecycle import State
from vacnet.machines.manager import MachineManager
from vacnet.machines.spec import SCREEN
from vacnet.paths import exists
from vacnet.record.store import Record


class MachineScreens(msgspec.Struct, frozen=True, kw_only=True):
    """The screens of one factory's machines. A request that is refused raises `RefusedError`."""

    agent: Agent
    manager: MachineManager
    record: Record
    settings: Callable[[], Settings]

    async def describe(self, machine: str) -> Screen:
        settings = self.settings()
        row = await self.record.machine(machine)
        if row is None:
            raise unknown_machine(machine, self.agent, settings, f"logs {machine}")
        picture = Path(settings.state_directory, "machines", row.id, SCREEN)
        return Screen(
            factory=settings.factory.name,
            time=time.time(),
            id=row.id,
            kept=str(picture) if exists(picture) else "",
            live=self._driver_of_running(row.id) is not None,
        )

    async def picture(self, machine: str) -> AsyncGenerator[bytes]:
        """Yield the picture that was kept, or else a new one."""
        screen = await self.describe(machine)
        if screen.kept:
            yield await asyncio.to_thread(Path(screen.kept).read_bytes)
        else:
            yield await self._take_picture(screen.id)

    async def _take_picture(self, machine_id: str) -> bytes:
        driver = self._driver_of_running(machine_id)
        if driver is None:
            text = (
                f"there is no picture of {machine_id}'s screen: vacnet has one only while a virtual machine "
                "runs under libvirt, or after it was stopped for a fault"
            )
            raise RefusedError(HTTPStatus.NOT_FOUND, "screen.none", text)
        try:
            return await driver.screen(machine_id)
        except UnavailableError as error:
            raise RefusedError(HTTPStatus.CONFLICT, error.problem) from error

    def _driver_of_running(self, machine_id: str) -> HasScreens | None:
        """Return the driver of a machine, if the machine is running and has a screen."""
        for machine, driver in self.manager.with_drivers():
            if machine.spec.id == machine_id and machine.state in {State.RUNNING, State.STOPPING}:
                return driver if isinstance(driver, HasScreens) else None
        return None
