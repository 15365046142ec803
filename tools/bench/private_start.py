"""How much later a process machine begins with its own network, and with its own Docker engine.

The three kinds start by turns, in a sandbox. The time runs from the call to the payload's first act: a file,
whose time the kernel notes. With Docker, that is the engine's answer to a ping.
"""

from __future__ import annotations

import asyncio
import json
import os
import signal
import sys
import tempfile
import time
import uuid
from collections.abc import Iterator
from pathlib import Path
from statistics import median
from typing import NamedTuple

import structlog
from msgspec.structs import replace

from tools.bench.figure import Figure, pss_mib
from tools.bench.machines import FACTORY, Script, machine_manager, start_order, wait_for
from tools.bench.programs import why_missing
from vacnet.config.engines import Model
from vacnet.config.model import Target
from vacnet.config.network import Network
from vacnet.config.sections import ProcessSettings
from vacnet.drivers.process import processes, status
from vacnet.drivers.process.driver import ProcessDriver
from vacnet.machines.manager import MachineManager
from vacnet.machines.spec import Template

ROUNDS = 15
PLAIN = Target(name="bench", machine_model=Model.PROCESS, user_data="x", fizzle_seconds=1)
KINDS = {
    "plain": PLAIN,
    "network": replace(PLAIN, network=Network.PRIVATE),
    "Docker": replace(PLAIN, private_docker=True),
}
MORE_MILLISECONDS_MAX = {"network": 100.0, "Docker": 2000.0}
_PING = "curl -fs --unix-socket /var/run/docker.sock http://docker/_ping"


class Start(NamedTuple):
    """What a machine has taken when its payload begins."""

    milliseconds: float
    cpu_milliseconds: float
    memory_mib: float


class Begins(Script):
    """A payload that says when it began, and waits to be killed."""

    async def template(self, target: Target) -> Template:
        """Return the payload."""
        first = _PING if target.private_docker else ":"
        script = f'#!/bin/sh -e\ncd "$JOBOUTPUTS"; {first}; : >began; exec sleep 600\n'
        return Template(script.encode(), "")


def measure(_seconds: float) -> Iterator[Figure]:
    """Measure each kind; without root and the programs there is nothing to measure."""
    if why := why_missing("private-docker"):
        sys.stderr.write(f"private-start is left out: {why}\n")
        return
    structlog.configure(wrapper_class=structlog.make_filtering_bound_logger(40))
    with tempfile.TemporaryDirectory(prefix="vn") as name:
        Path(name).chmod(0o755)
        found = asyncio.run(_rounds(Path(name)))
    medians = {kind: Start(*map(median, zip(*starts, strict=True))) for kind, starts in found.items()}
    plain, how = medians["plain"], f"median of {ROUNDS}, by turns with a plain process machine"
    for kind, limit in MORE_MILLISECONDS_MAX.items():
        name, own = f"a process with its own {kind}", medians[kind]
        yield Figure(f"{name}: a start", own.milliseconds, "ms", None, how, plain.milliseconds)
        yield Figure(
            f"{name}: later than a plain one", own.milliseconds - plain.milliseconds, "ms", limit, how
        )
        yield Figure(
            f"{name}: CPU time until then", own.cpu_milliseconds, "ms", None, how, plain.cpu_milliseconds
        )
        yield Figure(
            f"{name}: memory with its supervisor", own.memory_mib, "MiB", None, how, plain.memory_mib
        )


async def _rounds(state: Path) -> dict[str, list[Start]]:
    driver = ProcessDriver(ProcessSettings(process_user="nobody", sandbox="bwrap"), state, FACTORY)
    found: dict[str, list[Start]] = {kind: [] for kind in KINDS}
    async with machine_manager(state, driver, Begins()) as manager:
        for _ in range(ROUNDS):
            for kind, target in KINDS.items():
                found[kind].append(await _run_machine(manager, state, target))
    return found


async def _run_machine(manager: MachineManager, state: Path, target: Target) -> Start:
    called = time.time()
    manager.start(start_order(str(uuid.uuid4()), target))
    await wait_for(lambda: bool(manager.live()), "it is known")
    home = state / "machines" / manager.live()[0].id
    began = home / "joboutputs" / "began"
    await wait_for(began.exists, "it has begun")
    saved = json.loads((home / processes.FOLDER / processes.SUPERVISOR).read_bytes())
    below = processes.descendants(saved["pid"], processes.table())
    figures = Start(
        (began.stat().st_mtime - called) * 1e3,
        (status.Measurement().usage_in(home).cpu_seconds or 0.0) * 1e3,
        pss_mib(saved["pid"], *(one.pid for one in below)),
    )
    os.kill(saved["payload_pid"], signal.SIGKILL)
    await wait_for(lambda: not manager.live(), "it has ended and is forgotten")
    return figures
