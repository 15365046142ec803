"""How much later a machine's container starts than one made by the `docker` library directly.

Alternating pairs on one engine, of the very same container: once created and started by the library alone,
once by a machine manager from `StartMachine` on, with record, user data, features and directory. Both are
timed from the call to the engine's start event, by the engine's clock, which is this host's.
"""

from __future__ import annotations

import asyncio
import threading
import time
import uuid
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any

import msgspec
import structlog
from docker import APIClient

from tools.bench.figure import Figure, quantiles
from tools.bench.machines import (
    FACTORY,
    Script,
    StartTimes,
    docker_engine,
    machine_manager,
    start_order,
    wait_for,
)
from tools.engine import import_tiny_image
from vacnet.config.engines import Model
from vacnet.config.model import Target
from vacnet.config.sections import DockerSettings
from vacnet.drivers.docker.driver import DockerDriver
from vacnet.machines.manager import MachineManager

PAIRS = 50
RATIO_MAX = 1.25


def measure(_seconds: float) -> Iterator[Figure]:
    """Measure pairs; without an engine there is nothing to measure."""
    with docker_engine("docker-start") as (directory, address):
        if address:
            structlog.configure(wrapper_class=structlog.make_filtering_bound_logger(40))
            direct, own = asyncio.run(_pairs(directory, Engine(address)))
            how = f"{PAIRS} pairs by turns with the library, call to the engine's start event"
            limits = dict.fromkeys(("median", "p95"), RATIO_MAX)
            yield from quantiles("a start by Docker: ", own, direct, "ms", how, limits)


class Engine(StartTimes):
    """An engine that tells of its starts."""

    def __init__(self, address: str) -> None:
        """Connect, and follow the starts in a thread."""
        super().__init__()
        self.address = address
        self.api = APIClient(base_url=address, version="auto")
        threading.Thread(target=self._follow, daemon=True).start()

    def _follow(self) -> None:
        events = APIClient(base_url=self.address, version="auto")
        with suppress(Exception):  # the engine ends with the benchmark
            for event in events.events(decode=True, filters={"event": ["start"], "label": ["vacnet.uuid"]}):
                self.started[event["Actor"]["Attributes"]["vacnet.uuid"]] = event["timeNano"] / 1e9

    def machines(self) -> list[str]:
        """Return the containers of the machine manager."""
        rows = self.api.containers(all=True, filters={"label": [f"vacnet.factory={FACTORY}"]})
        return [str(row["Id"]) for row in rows]


async def _pairs(directory: Path, engine: Engine) -> tuple[list[float], list[float]]:
    """Return the milliseconds of both kinds."""
    state = directory / "state"
    await asyncio.to_thread(state.mkdir)
    image = import_tiny_image(engine.api)
    target = Target(
        name="bench", machine_model=Model.DOCKER, root_image=image, user_data="x", fizzle_seconds=1
    )
    driver = DockerDriver(DockerSettings(socket=engine.address), state, FACTORY)
    direct, own = [], []
    async with machine_manager(state, driver, Script()) as manager:
        config = await _config(manager, engine, target)
        for _ in range(PAIRS):
            direct.append(await start_directly(engine, config))
            own.append(await _start_machine(manager, engine, target))
    return direct, own


async def _config(manager: MachineManager, engine: Engine, target: Target) -> dict[str, Any]:
    """Make one machine, untimed, and return how to create a container like it."""
    longer = msgspec.structs.replace(target, container_command="/bin/top")
    started = asyncio.create_task(_start_machine(manager, engine, longer))
    await wait_for(lambda: any(view.state == "running" for view in manager.live()), "the first machine runs")
    found: dict[str, Any] = engine.api.inspect_container(engine.machines()[0])
    manager.stop(manager.live()[0].uuid, "measured")
    await started
    command = {"Entrypoint": [target.container_command], "Cmd": []}
    return {**found["Config"], **command, "HostConfig": found["HostConfig"]}


async def start_directly(engine: Engine, config: dict[str, Any]) -> float:
    """Start a new container by the library alone, and remove it; return the milliseconds of the start."""
    key = str(uuid.uuid4())

    def start() -> str:
        body = {**config, "Labels": {"vacnet.uuid": key}}
        made = engine.api.create_container_from_config(body, f"direct-{key}")  # type: ignore[no-untyped-call] # stubs
        engine.api.start(made["Id"])
        return str(made["Id"])

    began = time.time()
    container = await asyncio.to_thread(start)
    took = await engine.milliseconds(key, began)
    await asyncio.to_thread(engine.api.remove_container, container, force=True)
    return took


async def _start_machine(manager: MachineManager, engine: Engine, target: Target) -> float:
    """Start a machine, and wait until it has ended and is forgotten."""
    key, began = str(uuid.uuid4()), time.time()
    manager.start(start_order(key, target))
    took = await engine.milliseconds(key, began)
    await wait_for(lambda: not manager.live() and not engine.machines(), "it has ended and is forgotten")
    return took
