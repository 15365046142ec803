"""How much later a machine's Apptainer container begins than one started by hand.

Alternating pairs of the same image and command line, from the call to the payload's first act: a file, whose
time the kernel notes.
"""

from __future__ import annotations

import asyncio
import os
import shutil
import subprocess
import sys
import tempfile
import time
import uuid
from collections.abc import Iterator
from pathlib import Path

import structlog

from tools.bench.figure import Figure, quantiles
from tools.bench.machines import FACTORY, Script, machine_manager, start_order, wait_for
from vacnet.config.engines import Model
from vacnet.config.model import Target
from vacnet.config.sections import ApptainerSettings, ProcessSettings
from vacnet.drivers.apptainer.driver import ApptainerDriver
from vacnet.fetch.user_data import local_path
from vacnet.machines.manager import MachineManager
from vacnet.machines.spec import Template

PAIRS = 50
RATIO_MAX = 1.25
PAUSE_SECONDS = 0.3
"""The payload has begun by then: looking for it all the time would slow it down."""
BEGAN = "began"


class Begins(Script):
    """A payload that says when it began."""

    async def template(self, _target: Target) -> Template:
        """Return the payload."""
        return Template(f'#!/bin/sh\n: >"$JOBOUTPUTS/{BEGAN}"; sleep 0.5\n'.encode(), "")


def measure(_seconds: float) -> Iterator[Figure]:
    """Measure pairs; without Apptainer there is nothing to measure."""
    if not shutil.which("apptainer") or not shutil.which("busybox"):
        sys.stderr.write("apptainer-start is left out: it takes apptainer and busybox-static\n")
        return
    structlog.configure(wrapper_class=structlog.make_filtering_bound_logger(40))
    with tempfile.TemporaryDirectory(prefix="vn") as name:
        directory = Path(name)
        directory.chmod(0o755)
        by_hand, own = asyncio.run(_pairs(directory))
    how = f"{PAIRS} pairs by turns with `apptainer exec`, call to the payload's first act"
    limits = {"median": RATIO_MAX, "p95": None}
    yield from quantiles("a start by Apptainer: ", own, by_hand, "ms", how, limits)


async def _pairs(directory: Path) -> tuple[list[float], list[float]]:
    """Return the milliseconds of both kinds."""
    target = Target(
        name="bench",
        machine_model=Model.APPTAINER,
        root_image=str(_image(directory)),
        user_data="x",
        fizzle_seconds=1,
    )
    process = ProcessSettings(process_user="nobody" if os.geteuid() == 0 else "")
    driver = ApptainerDriver(ApptainerSettings(), process, directory, FACTORY, local_path)
    by_hand, own = [], []
    async with machine_manager(directory, driver, Begins()) as manager:
        for _ in range(PAIRS):
            milliseconds, command = await _start_machine(manager, directory, target)
            own.append(milliseconds)
            by_hand.append(await asyncio.to_thread(_start_by_hand, command))
    return by_hand, own


def _image(directory: Path) -> Path:
    """Make an image, a directory, with a shell."""
    image = directory / "image"
    for name in ("bin", "dev", "etc", "home", "proc", "root", "sys", "tmp", "var/tmp"):
        (image / name).mkdir(parents=True)
    shutil.copy(shutil.which("busybox") or "busybox", image / "bin" / "sh")
    (image / "etc" / "passwd").write_text("root:x:0:0:root:/root:/bin/sh\n", encoding="utf-8")
    (image / "etc" / "group").write_text("root:x:0:\n", encoding="utf-8")
    return image


async def _start_machine(manager: MachineManager, state: Path, target: Target) -> tuple[float, Path]:
    """Start a machine; return its milliseconds, and its directory when it has ended."""
    began = time.time()
    manager.start(start_order(str(uuid.uuid4()), target))
    await asyncio.sleep(PAUSE_SECONDS)
    await wait_for(lambda: bool(manager.live()), "it is known")
    home = state / "machines" / manager.live()[0].id
    await wait_for(lambda: not manager.live(), "it has ended and is forgotten")
    return ((home / "joboutputs" / BEGAN).stat().st_mtime - began) * 1e3, home


def _start_by_hand(home: Path) -> float:
    """Run the same payload in the same image with the same places, as a person would."""
    shown = [f"--bind={home / name}:/tmp/{name}" for name in ("joboutputs", "machinefeatures", "jobfeatures")]
    words = ["apptainer", "--quiet", "exec", "--userns", "--containall", "--env=JOBOUTPUTS=/tmp/joboutputs"]
    words += [*shown, f"--bind={home}/user_data:/user_data", str(home.parents[1] / "image"), "/user_data"]
    # Only the machine's own group may enter its directory.
    user, groups = ("nobody", [home.stat().st_gid]) if os.geteuid() == 0 else (None, None)
    began = time.time()
    subprocess.run(words, check=True, user=user, extra_groups=groups, cwd="/", env={"PATH": os.defpath})
    return ((home / "joboutputs" / BEGAN).stat().st_mtime - began) * 1e3
