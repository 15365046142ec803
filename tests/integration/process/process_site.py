"""A site for tests of process machines: a state directory that any user may reach, specs, and patience."""

import asyncio
import itertools
import os
import shutil
import subprocess
import sys
import uuid
from contextlib import suppress
from functools import partial
from pathlib import Path

import pytest

from tools.waiting import eventually
from vacnet.config.engines import Model
from vacnet.config.model import Target
from vacnet.config.sections import ApptainerSettings, ProcessSettings
from vacnet.drivers.apptainer.driver import ApptainerDriver
from vacnet.drivers.process import limits, processes
from vacnet.drivers.process.driver import ProcessDriver
from vacnet.fetch.user_data import local_path
from vacnet.machines.spec import Spec

PROCESSES = ("none", pytest.param("bwrap", marks=pytest.mark.engine("bwrap")))
PROCESSES_ALONE = pytest.mark.parametrize("sandbox", PROCESSES, indirect=True)
"""For a promise that containers keep in another way: `tests/integration/apptainer` has theirs."""
PATIENCE_SECONDS = 120.0
MIB = 1 << 20
NOBODY = 65534
_NUMBERS = itertools.count(os.getpid() * 1000)


def token():
    """Return a number of seconds that no other `sleep` of this host sleeps."""
    return f"{1_000_000 + next(_NUMBERS)}"


def with_argument(word):
    """Return the living processes that have `word` among their arguments."""
    found = []
    for one in processes.table().values():
        arguments = (processes.read(f"/proc/{one.pid}/cmdline") or b"").split(b"\0")
        if one.alive and word.encode() in arguments:
            found.append(one.pid)
    return found


def of_machines(prefix):
    """Return the ids, beginning with `prefix`, of machines that have a living process."""
    marker, found = f"VACNET_MACHINE={prefix}".encode(), set()
    for one in processes.table().values():
        for entry in (processes.read(f"/proc/{one.pid}/environ") or b"").split(b"\0"):
            if one.alive and entry.startswith(marker):
                found.add(entry.partition(b"=")[2].decode())
    return found


def cgroups_of(pattern):
    """Return the cgroups of machines of factory f1 whose id matches a pattern, as `glob` has them."""
    while True:
        with suppress(FileNotFoundError):  # another site's folder went meanwhile: look again
            return [
                path
                for tree in limits.cgroup_trees()
                for path in Path(tree.base, "vacnet").glob(f"f1-*/{pattern}")
            ]


def is_there(path):
    """Return True if anything has that name, a dead link too."""
    return os.path.lexists(path)


def leads_to(path):
    """Return what a symbolic link says."""
    return str(Path(path).readlink())


def busybox_image(root):
    """Make an image, a directory, with the programs of busybox; return its path."""
    image = root / "busybox"
    if image.exists():
        return str(image)
    for name in ("bin", "tmp", "proc", "sys", "dev", "etc", "home", "root", "var/tmp"):
        (image / name).mkdir(parents=True)
    busybox = shutil.which("busybox")
    for name in subprocess.run(
        [busybox, "--list"], capture_output=True, text=True, check=True
    ).stdout.split():
        (image / "bin" / name).symlink_to("busybox")
    (image / "bin" / "busybox").unlink()
    shutil.copy(busybox, image / "bin" / "busybox")
    (image / "etc" / "passwd").write_text("root:x:0:0:root:/root:/bin/sh\n")
    (image / "etc" / "group").write_text("root:x:0:\n")
    return str(image)


def interpreter_for_nobody(root):
    """Return an interpreter that an ordinary user may run here, and that finds what the tests import."""
    packages = next(path for path in sys.path if path.endswith("site-packages"))
    of_system = shutil.which(f"python3.{sys.version_info.minor}", path="/usr/bin")
    # The environment's link may lead through a closed directory to a program in an open one.
    for python in (sys.executable, os.path.realpath(sys.executable), of_system):
        words = ["env", f"PYTHONPATH={packages}", f"HOME={root}", "PYTHONDONTWRITEBYTECODE=1", str(python)]
        tried = subprocess.run(
            [*words, "-c", f"import pytest, structlog, msgspec; open({__file__!r}).close()"],
            user=NOBODY,
            group=NOBODY,
            capture_output=True,
            check=False,
        )
        if tried.returncode == 0:
            return words
    # The checkout is closed to others, or every Python is, or lacks what the tests import.
    pytest.skip("no interpreter that an ordinary user may run here")


until = partial(eventually, seconds=PATIENCE_SECONDS, poll_seconds=0.01)


class Site:
    """One state directory with its drivers."""

    def __init__(self, root, sandbox):
        self.root = root
        self.sandbox = sandbox
        self.prefix = f"{next(_NUMBERS)}"
        user = "nobody" if os.geteuid() == 0 else ""
        self.model = Model.APPTAINER if sandbox == "apptainer" else Model.PROCESS
        self.image = busybox_image(root) if self.model is Model.APPTAINER else ""
        self.settings = ProcessSettings(
            process_user=user, sandbox=sandbox if self.model is Model.PROCESS else "none"
        )
        self.drivers = []

    def driver(self, factory="f1", *, guard_seconds=30.0):
        """Return a new driver, as a factory that has just been started has it."""
        if self.model is Model.APPTAINER:
            settings = ApptainerSettings()
            made = ApptainerDriver(settings, self.settings, self.root, factory, local_path)
        else:
            made = ProcessDriver(self.settings, self.root, factory)
        made.guard_seconds = guard_seconds
        self.drivers.append(made)
        return made

    def spec(
        self, script, *, factory="f1", memory_bytes=256 * MIB, disk_bytes=0, command="/user_data", **options
    ):
        """Return a machine whose user_data is `script`, with its directory as the factory prepares it."""
        number = next(_NUMBERS)
        directory = self.root / "machines" / f"{self.prefix}_{number}"
        for folder in ("machinefeatures", "jobfeatures", "joboutputs"):
            (directory / folder).mkdir(parents=True)
        user_data = directory / "user_data"
        user_data.write_bytes(script if isinstance(script, bytes) else f"#!/bin/sh\n{script}\n".encode())
        user_data.chmod(0o700)
        directory.chmod(0o711)
        (directory / "machinefeatures" / "total_cpu").write_text("1")
        return Spec(
            id=directory.name,
            uuid=str(uuid.uuid4()),
            name="host-00.example.org",
            number=0,
            factory=factory,
            space="test",
            target=Target(
                name="t",
                machine_model=self.model,
                container_command=command,
                **{"root_image": self.image, "user_data": "script", **options},
            ),
            processors=1,
            memory_bytes=memory_bytes,
            disk_bytes=disk_bytes,
            directory=directory,
            created_wall=1,
            deadline_at=1e9,
            deadline_wall=2,
            ticket_number=0,
            window_number=0,
            window_opener="",
        )

    def console(self, spec):
        """Return what the machine has said so far."""
        path = spec.directory / "console.log"
        return path.read_text(errors="replace") if path.exists() else ""

    async def run(self, spec, driver=None):
        """Start a machine, wait until it has ended, and return how."""
        driver = driver or self.driver()
        await driver.start(spec)
        return await self.ended(driver, spec.id)

    async def ended(self, driver, machine_id):
        """Wait for the end of a machine and return it."""
        async with asyncio.timeout(PATIENCE_SECONDS):
            events = driver.events()
            while (status := (await driver.list_machines())[machine_id]).running:
                await anext(events)
        return status

    async def close(self):
        """End and forget everything, whichever factory it belongs to."""
        for driver in (*self.drivers, self.driver("f1"), self.driver("f2")):
            for machine_id in await driver.list_machines():
                await driver.stop(machine_id, 0.0)
                await driver.remove(machine_id)
            await driver.close()
