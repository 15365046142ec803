"""A factory's stand-in that is killed while it starts a machine, for the killing programs of two drivers.

It is forked (imports are done, so that the fork is at once where it matters), says that it begins, starts
the machine and waits; after a given time it is killed.
"""

from __future__ import annotations

import asyncio
import os
import signal
import time
from typing import Protocol

from vacnet.machines.driver import Driver
from vacnet.machines.spec import Spec


class Starts(Protocol):
    """What of a site is needed."""

    def driver(self) -> Driver:
        """Return a driver that knows nothing of the one before."""
        ...


def kill_one(site: Starts, spec: Spec, delay_seconds: float) -> None:
    """Start a machine in a child and kill the child so long after it has begun."""
    ready, begun = os.pipe()
    child = os.fork()
    if child == 0:
        os.dup2(2, 1)  # its log: a line that the kill cuts off must not join the ids on stdout
        asyncio.run(_start(site, spec, begun))
    os.close(begun)
    if not os.read(ready, 1):
        raise OSError("the child ended before its start began")
    time.sleep(delay_seconds)  # the kill must come at a random moment, which a condition would choose
    os.kill(child, signal.SIGKILL)
    os.waitpid(child, 0)
    os.close(ready)


async def _start(site: Starts, spec: Spec, ready: int) -> None:
    driver = site.driver()
    await driver.probe()
    os.write(ready, b"r")
    await driver.start(spec)
    await asyncio.sleep(1000)
