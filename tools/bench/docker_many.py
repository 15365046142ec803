"""How fast containers start that are ordered at once, beside a plain loop of `docker run`.

Rounds by turns on one engine: as many containers by `docker run`, with the parallelism of the driver; and by
a machine manager from `StartMachine` on, with record, user data, features and directory.

In some rounds containers run on, so the processor time of all that the engine has begun for them can still be
read. In the others each ends after two seconds: then looks, ends and removals come between the starts, and a
round is over when nothing is left of them.
"""

from __future__ import annotations

import asyncio
import os
import resource
import subprocess
import time
import uuid
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import psutil
import structlog

from tools.bench.docker_start import Engine
from tools.bench.figure import Figure, quantile
from tools.bench.machines import FACTORY, Script, docker_engine, machine_manager, start_order, wait_for
from tools.engine import import_tiny_image
from vacnet.config.engines import Model
from vacnet.config.model import Target
from vacnet.config.sections import DockerSettings
from vacnet.drivers.docker.client import THREADS
from vacnet.drivers.docker.driver import DockerDriver
from vacnet.machines.manager import MachineManager
from vacnet.machines.spec import Template

ROUNDS = 5
AT_ONCE = 30
RATIO_MAX = 1.1
LONG, SHORT = 1000, 2
"""Seconds that a container lives."""


class Sleep(Script):
    """User data of a payload that sleeps for as many seconds as its target is called."""

    async def template(self, target: Target) -> Template:
        """Return the payload."""
        return Template(f"#!/bin/sh\nexec sleep {target.name}\n".encode(), "")


class Bench:
    """One engine, and two ways to start many containers on it."""

    def __init__(self, engine: Engine, manager: MachineManager) -> None:
        """Put the image there."""
        self._engine = engine
        self._manager = manager
        self._image = import_tiny_image(engine.api)

    def run_by_hand(self, keys: Sequence[str], seconds: int) -> None:
        """Start containers by `docker run`; blocks."""

        def run(key: str) -> None:
            options = ["--detach", f"--label=vacnet.uuid={key}", *(["--rm"] if seconds == SHORT else [])]
            command = ["docker", "run", *options, self._image, "sleep", str(seconds)]
            environment = {**os.environ, "DOCKER_HOST": self._engine.address}
            subprocess.run(command, env=environment, stdout=subprocess.DEVNULL, check=True)

        with ThreadPoolExecutor(THREADS) as pool:
            list(pool.map(run, keys))

    def order(self, keys: Sequence[str], seconds: int) -> None:
        """Order machines."""
        target = Target(name=str(seconds), machine_model=Model.DOCKER, root_image=self._image, user_data="x")
        for key in keys:
            self._manager.start(start_order(key, target))

    async def round(self, seconds: int, *, by_hand: bool) -> tuple[float, float]:
        """Return the milliseconds, and those of processor time, that each of many containers takes."""
        keys = [str(uuid.uuid4()) for _ in range(AT_ONCE)]
        used, began = self._processor_seconds(by_hand=by_hand), time.time()
        if by_hand:
            await asyncio.to_thread(self.run_by_hand, keys, seconds)
        else:
            self.order(keys, seconds)
        await wait_for(lambda: self._engine.started.keys() >= set(keys), "all have started")
        if seconds == SHORT:
            await wait_for(self._is_empty, "all are gone")
            took = time.time() - began
        else:
            took = max(self._engine.started[key] for key in keys) - began
        used = self._processor_seconds(by_hand=by_hand) - used
        await asyncio.to_thread(self._remove_all)
        await wait_for(lambda: not self._manager.live(), "the manager has seen that")
        return 1e3 * took / AT_ONCE, 1e3 * used / AT_ONCE

    def _processor_seconds(self, *, by_hand: bool) -> float:
        """Return what the engine has used, and whoever asks it: this process or those of `docker run`."""
        asking = resource.getrusage(resource.RUSAGE_CHILDREN if by_hand else resource.RUSAGE_SELF)
        engine = [
            sum(process.info["cpu_times"][:4])  # with those that have ended under it
            for process in psutil.process_iter(["name", "cpu_times"])
            if process.info["name"].startswith(("dockerd", "containerd"))
        ]
        return asking.ru_utime + asking.ru_stime + sum(engine)

    def _is_empty(self) -> bool:
        return not self._engine.api.containers(all=True)

    def _remove_all(self) -> None:
        for row in self._engine.api.containers(all=True):
            self._engine.api.remove_container(row["Id"], force=True)


def measure(_seconds: float) -> Iterator[Figure]:
    """Measure rounds; without an engine there is nothing to measure."""
    with docker_engine("docker-many") as (directory, address):
        if address:
            structlog.configure(wrapper_class=structlog.make_filtering_bound_logger(40))
            yield from asyncio.run(_measure(directory / "state", Engine(address)))


async def _measure(state: Path, engine: Engine) -> list[Figure]:
    await asyncio.to_thread(state.mkdir)
    driver = DockerDriver(DockerSettings(socket=engine.address), state, FACTORY)
    async with machine_manager(state, driver, Sleep()) as manager:
        bench = Bench(engine, manager)
        rounds = {
            (seconds, by_hand): [await bench.round(seconds, by_hand=by_hand)]
            for seconds in (LONG, SHORT)
            for by_hand in (True, False)
        }
        for _ in range(ROUNDS - 1):
            for (seconds, by_hand), samples in rounds.items():
                samples.append(await bench.round(seconds, by_hand=by_hand))

    def figure(name: str, seconds: int, part: int) -> Figure:
        floor, value = (
            quantile([sample[part] for sample in rounds[seconds, by_hand]], 0.5) for by_hand in (True, False)
        )
        how = f"{AT_ONCE} ordered at once, median of {ROUNDS} rounds by turns with `docker run --detach`"
        return Figure(name, value, "ms", RATIO_MAX, how, floor)

    return [
        figure("one of many containers: start", LONG, 0),
        figure("one of many containers: processor time", LONG, 1),
        figure("one of many containers: start, end and removal", SHORT, 0),
    ]
