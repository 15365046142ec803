"""What benchmarks of starts share: a Docker engine, and a machine manager without a factory around it."""

from __future__ import annotations

import asyncio
import os
import sys
import tempfile
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, contextmanager
from functools import partial
from pathlib import Path

from tests.engines.dockerd import private_docker
from tools.bench.programs import why_missing
from tools.waiting import eventually
from vacnet.agent.events import StartMachine, Ticket
from vacnet.config.model import Target
from vacnet.factory.drivers import AnyDriver
from vacnet.factory.host import HostClock, boot_seconds
from vacnet.machines.manager import MachineManager
from vacnet.machines.spec import HostIdentity, Template
from vacnet.record.store import Record

FACTORY = "bench.example.org"
PATIENCE_SECONDS = 60.0
PAUSE_SECONDS = 0.005
_LIFETIME_SECONDS = 3600

wait_for = partial(eventually, seconds=PATIENCE_SECONDS, poll_seconds=PAUSE_SECONDS, in_thread=True)
"""Waits for a condition that may ask an engine."""


@contextmanager
def docker_engine(bench: str) -> Iterator[tuple[Path, str]]:
    """Yield a directory and the address of a private engine: benchmarks remove all its containers.

    The address is empty, with a word on stderr, where there is none for this benchmark.
    """
    with tempfile.TemporaryDirectory(prefix="vn") as name:
        directory = Path(name)
        if problem := why_missing("docker"):
            sys.stderr.write(f"{bench} is left out: {problem}\n")
            yield directory, ""
        else:
            with private_docker(directory) as environment:
                yield directory, environment["DOCKER_HOST"]


class Script:
    """User data from memory: a payload that ends at once."""

    async def template(self, _target: Target) -> Template:
        """Return the payload."""
        return Template(b"#!/bin/sh\n# ##user_data_uuid##\nexit 0\n", "")

    async def file(self, _target: Target, _name: str) -> bytes:
        """Return nothing: no target names a file."""
        return b""


@asynccontextmanager
async def machine_manager(state: Path, driver: AnyDriver, sources: Script) -> AsyncIterator[MachineManager]:
    """Run a machine manager with its record in `state`, and close the driver in the end."""
    clock = HostClock()
    name = f"bench{os.getpid()}"
    host = HostIdentity(factory=FACTORY, space="bench", boot_id="bench", host=name)
    record = await Record.open(
        state / "vacnet.db", factory=FACTORY, wall=clock.wall, boottime=clock.boottime, boot_id="bench"
    )
    manager = MachineManager(
        record=record,
        drivers=[driver],
        state_directory=state,
        host=host,
        sources=sources,
        send_to_agent=lambda _event: None,
        notify=lambda _notify: None,
        clock=clock,
    )
    await manager.adopt()
    running = asyncio.create_task(manager.run())
    try:
        yield manager
    finally:
        running.cancel()
        await asyncio.gather(running, return_exceptions=True)
        await record.close()
        await driver.close()


def start_order(uuid: str, target: Target) -> StartMachine:
    """Return the order to start a machine of one processor now."""
    deadline = boot_seconds() + _LIFETIME_SECONDS
    return StartMachine(
        uuid=uuid, target=target, processors=1, deadline_at=deadline, ticket=Ticket(1, FACTORY, 0)
    )


class StartTimes:
    """When an engine started which machine, by the machine's UUID, in seconds of one clock."""

    def __init__(self) -> None:
        """Begin without any."""
        self.started: dict[str, float] = {}

    async def milliseconds(self, key: str, began: float) -> float:
        """Wait until a machine was started and return how long that took."""
        await wait_for(lambda: key in self.started, "the engine has told of the start")
        return (self.started[key] - began) * 1e3
