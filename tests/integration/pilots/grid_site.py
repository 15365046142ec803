"""Real factories with the real pilots, as `vacnet config example` sets them up, and their servers."""

from __future__ import annotations

import json
import re
import shutil
import subprocess
import time
from collections.abc import Sequence
from pathlib import Path

import pytest

from tests.engines import pilots
from tests.integration.examples.site import Site
from tests.integration.pilots import dirac_server, panda_server
from tests.integration.pilots.experiment import ADDRESS, Authority
from tests.integration.pilots.grid_host import DIRAC_RELEASE, SMALL_DISK, DockerOnHost, grid_host
from tools.space import settings
from tools.space.space import COMMAND, Space
from vacnet.api.answers import DrainOrder
from vacnet.api.space import MachineState

VACNET = COMMAND[:-2]
CONTAINERS = [
    pytest.param(model, marks=[pytest.mark.engine(model), pytest.mark.engine("pilot-image")])
    for model in ("docker", "apptainer")
]
MACHINE_SECONDS = 300
"""How much longer than usual to wait for a pilot. PanDA's sleeps for up to three minutes at a time."""
PANDA_JOB_RUNS = "payload execution command"
_FEWER_DIRAC_COMMANDS = (
    "--commands CheckWorkerNode,InstallDIRAC,ConfigureBasics,ConfigureSite,LaunchAgent "
    "-o /LocalSite/CPUTimeLeft=400000"
)
"""The other five describe the host and benchmark it, which takes 20 s of CPU time."""

_JOB_AGENT = f"""#!/bin/sh
. {DIRAC_RELEASE}/diracosrc
export X509_CERT_DIR=/cvmfs/grid.cern.ch/etc/grid-security/certificates DIRACSYSCONFIG=$PWD/pilot.cfg
dirac-configure -DMH -O pilot.cfg -C "$1" -n {dirac_server.SITE} -o /LocalSite/CPUTimeLeft=400000 \\
    -o /LocalSite/PilotReference="$PILOT_UUID" || exit
PYTHONUNBUFFERED=yes exec dirac-agent WorkloadManagement/JobAgent -o LogLevel=INFO -o MaxCycles=10 \\
    -o PollingTime=1 -o StopAfterFailedMatches=0 -o /LocalSite/InstancePath="$PWD" \\
    -o /AgentJobRequirements/ExtraOptions=pilot.cfg --cfg pilot.cfg
"""
"""Starts DIRAC's job agent as the pilot would, where there is no checkout of the pilot."""
_OLD_PANDA_TRANSFORMATION = "http://pandaserver-doma.cern.ch:25080/trf/user/run"
_OLD_PANDA_VARIABLES = (
    "HARVESTER_WORKDIR=/opt/pilots/panda LOCAL_AGIS_SCHEDCONF=/opt/pilots/panda/queues.json"
)
"""The older pilot downloads these two files only from built-in addresses, so it gets copies."""


class GridSite(Site):
    """A test sets the servers and the targets up, and then calls `run`."""

    def __init__(self, factories: int = 1, processors: int = 1) -> None:
        super().__init__()
        self._size = (factories, processors)

    def __enter__(self):
        with self.cleanup:
            self._set_up(*self._size)
            self.cleanup = self.cleanup.pop_all()
        return self

    def _set_up(self, factories: int, processors: int) -> None:
        self.authority = Authority("Grid CA")
        self.host = self.cleanup.enter_context(grid_host(self.directory, self.authority.certificate))
        self.panda = self.cleanup.enter_context(panda_server.PandaServer(self.authority, self.directory))
        self.dirac = self.cleanup.enter_context(dirac_server.DiracServer(self.authority, self.directory))
        (self.directory / "docker").mkdir()
        self._docker = DockerOnHost(self.directory / "docker", self.host)
        self.cleanup.callback(self._docker.close)
        self.space = self.cleanup.enter_context(
            Space.make(
                self.directory / "s",
                factories,
                name=f"x{time.time_ns() // 1000}",
                processors=processors,
                fragment=f'[runtimes.docker]\nsocket = "{self._docker.address}"\n',
            )
        )
        self.factories = self.space.members
        self.use_certificate_of(self.authority)
        self._install_pilots()

    def _install_pilots(self) -> None:
        home = self.directory / "pilots"
        shutil.copytree(pilots.panda_pilot(), home / "panda", ignore=shutil.ignore_patterns(".git", "doc"))
        (home / "panda/run").write_bytes(panda_server.TRANSFORMATION)
        (home / "panda/queues.json").write_text(json.dumps({panda_server.QUEUE: {"state": "ACTIVE"}}))
        if checkout := pilots.dirac_pilot():
            shutil.copytree(checkout, home / "dirac")
            (home / "dirac/pilot.json").write_text(self.dirac.pilot_json())
        else:
            (home / "dirac").mkdir()
            (home / "dirac/job-agent").write_text(_JOB_AGENT)

    def use_certificate_of(self, authority: Authority) -> None:
        for factory in self.factories:
            files = factory.config / "files"
            files.mkdir(exist_ok=True)
            authority.issue("pilot", files / "x509cert.pem", files / "x509key.pem")

    def panda_example(self, factory: int = 1) -> Example:
        """Install the example with this site's addresses. The pilot asks for a job only once."""
        example = self._install("panda", factory)
        example.replace("panda.example.org", f"{ADDRESS}:{self.panda.port}")
        if _has_option(pilots.panda_pilot(), "--baseurls"):
            example.add_options("--getjobfailures 1")
            return example
        example.replace(f" --baseurls {self.panda.url}/trf", "")
        example.set_command(f"env {_OLD_PANDA_VARIABLES} {example.command}")
        self.panda.transformation = _OLD_PANDA_TRANSFORMATION
        # With the other option, the older pilot would not log the server's answer.
        example.add_options("--getjobrequests 1")
        return example

    def dirac_example(self, *, all_commands: bool = False) -> Example:
        """Install the example. The pilot exits when it first gets no job."""
        example = self._install("dirac")
        if not pilots.dirac_pilot():
            example.set_command(f"sh /opt/pilots/dirac/job-agent {self.dirac.configuration_url}")
            return example
        example.add_options("--PollingTime 1 --StopAfterFailedMatches 0")
        if not all_commands:
            example.add_options(_FEWER_DIRAC_COMMANDS)
        return example

    def _install(self, name: str, factory: int = 1) -> Example:
        config = self.space.member(factory).config
        command = [*VACNET, "config", "example", f"pilot/{name}", "--config", config]
        subprocess.run(command, check=True, stdout=subprocess.DEVNULL)
        return Example(self, config / f"conf.d/pilot-{name}.toml")

    def image_for(self, model: str) -> str:
        """Return the `root_image` for Docker, which is then started, or for Apptainer."""
        if model == "apptainer":
            return str(pilots.IMAGE)
        self._docker.start()
        docker = ["docker", "--host", self._docker.address]
        with subprocess.Popen(["tar", "-cC", pilots.IMAGE, "."], stdout=subprocess.PIPE) as tar:
            subprocess.run(
                [*docker, "import", "-", "worker:9"], stdin=tar.stdout, check=True, stdout=subprocess.DEVNULL
            )
        return "docker://worker:9"

    def run(self, command: Sequence[str] = COMMAND) -> None:
        for factory in self.factories:
            factory.start(self.host.inside(command))
        self.space.wait_whole()

    def wait_for_output(self, text: str) -> None:
        def has_printed() -> bool:
            return any(text in output_of(one) for one in self.machines())

        self.wait(has_printed, f"a pilot prints {text!r}")

    def drain(self, seconds: float) -> None:
        self.factories[0].client().drain(DrainOrder(reason="a test", by=time.time() + seconds))

    def shutdown_code(self) -> str:
        """Run the factory until its first pilot has ended, and return the code of its shutdown message."""
        self.run()
        message = self.first_ended().message
        assert "recognise" not in message  # that has the same codes as failed and returned jobs
        return message[:3]

    def job_totals(self) -> tuple[int, int]:
        """Return how many jobs have succeeded and failed, as the dashboard counts them."""
        (target,) = self.factories[0].client().space().targets
        return target.totals.succeeded, target.totals.failed

    def first_ended(self) -> MachineState:
        self.wait(
            lambda: any(one.outcome for one in self.machines()[:1]),
            "the first pilot ends",
            extra_seconds=MACHINE_SECONDS,
        )
        return self.machines()[0]


class Example:
    """The settings file of an example, which a test edits as an admin would."""

    def __init__(self, site: GridSite, path: Path) -> None:
        self._site = site
        self.path = path

    def replace(self, old: str, new: str) -> None:
        text = self.path.read_text()
        assert old in text
        settings.write_file(self.path, text.replace(old, new), mode=0o600)

    def uncomment(self, *options: str) -> None:
        for option in options:
            self.replace(f"\n# {option} = ", f"\n{option} = ")

    def add(self, line: str) -> None:
        self.replace("\nproof = ", f"\n{line}\nproof = ")

    def remove(self, *options: str) -> None:
        for option in options:
            self.replace(f"\n{option} = ", f"\n# {option} = ")

    def edit_wrapper(self, old: str, new: str) -> None:
        wrapper = Path(re.search('user_data = "(.*)"', self.path.read_text())[1])
        text = wrapper.read_text()
        assert old in text
        wrapper.write_text(text.replace(old, new))

    @property
    def command(self) -> str:
        return re.search('option_command = "(.*)"', self.path.read_text())[1]

    def set_command(self, command: str) -> None:
        self.replace(self.command, command)

    def add_options(self, options: str) -> None:
        self.set_command(f"{self.command} {options}")

    def use_model(self, model: str) -> None:
        if model != "process":
            self.replace('machine_model = "process"', f'machine_model = "{model}"')
            self.uncomment("root_image", "mounts")
            self.replace("docker://registry.example.org/worker:9", self._site.image_for(model))

    def use_small_disk(self) -> None:
        self.add(f'mounts = ["{SMALL_DISK}"]')
        self.set_command(f"env --chdir={SMALL_DISK} {self.command}")

    def use_token(self, token: str) -> None:
        self.uncomment("token_file")
        file = Path(re.search('token_file = "(.*)"', self.path.read_text())[1])
        file.touch(mode=0o600)
        file.write_text(f"{token}\n")


def output_of(machine: MachineState) -> str:
    log = Path(machine.directory, "console.log")
    return log.read_text(errors="replace") if log.exists() else ""


def _has_option(pilot: Path, option: str) -> bool:
    return any(option in file.read_text() for file in pilot.glob("*.py"))
