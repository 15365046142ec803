"""Gives machines their stop signal and their grace period when the host shuts down.

Machines outlive the factory's unit, so systemd would leave them running until the network is down, and then
kill them. Therefore a factory that gets SIGTERM asks systemd whether the host is shutting down, and if so,
stops its machines before it exits.

`vacnet-shutdown.service` sends that signal while all other services are still up. If machines are left
afterwards, because the factory was stopped, hung or crashed, it runs a factory itself.
"""

from __future__ import annotations

import asyncio
import signal

from vacnet.agent.events import Notify
from vacnet.drivers.process import processes
from vacnet.factory.control.orders import AdminOrders
from vacnet.factory.host import boot_seconds
from vacnet.factory.systemd import ask_systemctl, notify_systemd, unit_property

POLL_SECONDS = 0.5
CLEAN_UP_SECONDS = 60
"""Time beyond the longest grace period, for kills and epilogs."""
ENGINE_AWAY_SECONDS = 30
"""How long to wait for machines whose engine does not respond; it has probably been stopped."""
EXTEND_SECONDS = 60
"""How much more time is asked of systemd at each poll. It kills a factory that hangs for this long."""


def is_host_shutting_down() -> bool:
    return ask_systemctl("is-system-running") == "stopping"


async def end_running_factory() -> None:
    """Tell the factory of `vacnet.service` to stop, and wait. If it hangs, systemd's watchdog kills it."""
    pid = unit_property("vacnet.service", "MainPID")
    factory = processes.find_process(int(pid)) if pid.isdecimal() else None
    if factory is None:
        return
    processes.send(factory, signal.SIGTERM)
    while (found := processes.find_process(factory.pid)) and found.start == factory.start:  # noqa: ASYNC110 (not our child)
        await asyncio.sleep(POLL_SECONDS)


class HostShutdown:
    """What a factory does when its host shuts down."""

    def __init__(self, orders: AdminOrders) -> None:
        self._orders = orders
        self._manager = orders.manager

    def forbid_starts(self) -> None:
        """Keep a factory that has not started yet from starting machines."""
        self._orders.is_shutting_down = True

    async def stop_machines(self) -> None:
        """Stop all machines and wait for them and their epilogs. The servers of a cloud run on."""
        orders = self._orders
        if orders.settings().in_cloud:
            return
        orders.is_shutting_down = True
        orders.changed()
        machines = self._manager.live()
        grace = max((machine.grace_seconds for machine in machines), default=0)
        orders.notify(Notify("factory.host-shutdown", {"machines": len(machines), "grace_seconds": grace}))
        await self._wait(boot_seconds() + grace + CLEAN_UP_SECONDS)
        if left := self._manager.live():
            names = " ".join(machine.name for machine in left)
            orders.notify(Notify("factory.host-shutdown-incomplete", {"left": names}, warning=True))

    async def _wait(self, deadline_at: float) -> None:
        reached_at = boot_seconds()
        while boot_seconds() < min(deadline_at, reached_at + ENGINE_AWAY_SECONDS):
            notify_systemd(EXTEND_TIMEOUT_USEC=EXTEND_SECONDS * 1_000_000)
            models = self._manager.models()
            epilogs, _failed = self._manager.epilogs_left()
            if not models and not epilogs:
                return
            remaining = await self._manager.find_remaining()
            if epilogs or models - remaining.unreachable.keys():
                reached_at = boot_seconds()
            await asyncio.sleep(POLL_SECONDS)
