"""What keeps machines from starting or running on this host, besides the agent's own decisions."""

from __future__ import annotations

import math
import time

from vacnet.factory.control.orders import AdminOrders
from vacnet.factory.host import HostMonitor, boot_seconds
from vacnet.host.settings import NO_KEY
from vacnet.machines.manager import MachineManager
from vacnet.problems import Problem


class Restrictions:
    """Why no machine may start; each reason is empty if it does not hold."""

    def __init__(self) -> None:
        self.keys = str(NO_KEY)  # until the key file is read
        self.settings = ""

    def reason(self) -> str:
        return "; ".join(filter(None, (self.keys, self.settings)))

    def apply(self, orders: AdminOrders, manager: MachineManager, host: HostMonitor) -> None:
        """Apply these, and the drains, holds and deadlines, to the machines and the host's facts."""
        at = deadline_at(orders)
        manager.lower_deadline(math.inf if at is None else at)
        manager.end_all(orders.reason_to_stop_all())
        host.set_holds(orders.holds.summaries())
        reason = self.reason()
        host.set_limits(orders.draining(), at, Problem("settings.restricted", reason) if reason else None)


def deadline_at(orders: AdminOrders) -> float | None:
    """Return when all machines must have ended, in seconds of CLOCK_BOOTTIME, or None for no deadline."""
    deadline = orders.deadline()
    return None if deadline is None else boot_seconds() + deadline - time.time()
