"""A site that ran Vac switches: its files, as they are, make a factory that runs its machines."""

from __future__ import annotations

import json
import subprocess
from pathlib import Path

import pytest

from tests.integration.factory.conftest import MakeSpace
from tools.space.space import CHECKOUT, COMMAND, Member
from tools.waiting import until

PATIENCE_SECONDS = 120.0

ENTRY = {"target_share": "1", "max_wallclock_seconds": 90000, "fizzle_seconds": "600", "backoff_seconds": 5}
VM = {"root_image": "ucernvm.iso", "user_data": "user_data"}
DOCKER = {"machine_model": "docker", "root_image": "docker://vacproject/vcbusybox", "user_data": "work"}
PIPES = {
    "atlas": [{**VM, "suffix": "prod", "accounting_fqan": "/atlas/Role=production"}],
    "lhcb": [{**DOCKER, "suffix": "dc"}, {**DOCKER, "suffix": "sc", "machine_model": "singularity"}],
    "gridpp": [{**DOCKER, "suffix": "pilot", "tmp_binds": "/scratch", "heartbeat_seconds": "600"}],
}
MAIN = b"""\
[settings]
vac_space = vac01.example.org
factories = .
total_processors = 4
mb_per_cpu = 512
singularity_user = nobody
version_logger = 1
"""
LOCAL = """\
[machinetype test-vm]\r
root_image = ucernvm.iso\r
user_data = user_data\r
\r
[vmtype test-dc]\r
vm_model = docker\r
root_image = docker://debian:12\r
user_data = work\r
min_processors = 2\r
"""
TRIAL = """\
[pipes.gridpp]
allow_machine_models = ["process"]
files_directory = "{directory}"

[targets.gridpp-pilot]
machine_model = "process"
root_image = ""
"""
"""What the admin adds to try it without an engine."""


def _write_site(directory: Path) -> None:
    (directory / "vac.d").mkdir()
    (directory / "vac.conf").write_bytes(MAIN)
    (directory / "vac.d" / "local.conf").write_text("\ufeff" + LOCAL, encoding="utf-8", newline="")
    for share, (name, entries) in enumerate(PIPES.items(), 1):
        pipe = directory / f"{name}.pipe"
        document = {"cache_seconds": 3600, "machinetypes": [{**ENTRY, **entry} for entry in entries]}
        pipe.write_text(json.dumps(document))
        text = f"[vacuum_pipe {name}]\nvacuum_pipe_url = {pipe}\ntarget_share = {share}\n"
        (directory / "vac.d" / f"{name}.conf").write_text(text)


def _running(factory: Member) -> set[str]:
    space = factory.space()
    machines = factory.client().machines().machines if space else ()
    return {machine.target for machine in machines if machine.state == "running"}


@pytest.mark.medium
@pytest.mark.parametrize("fragment", [""])
def test_the_files_of_a_site_make_a_factory_with_its_targets(make_space: MakeSpace, directory: Path) -> None:
    _write_site(directory)
    (factory,) = make_space(1).members
    # What only this test needs, such as a free port, stands above what Vac's files say.
    (factory.config / "vacnet.toml").rename(factory.config / "conf.d" / "here.toml")
    (factory.config / "conf.d" / "trial.toml").write_text(TRIAL.format(directory=directory))
    command = [*COMMAND[:-2], "config", "import", directory / "vac.conf", "--to", factory.config, "--force"]
    done = subprocess.run(command, cwd=CHECKOUT, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    factory.start()
    until(lambda: _running(factory) == {"gridpp-pilot"}, PATIENCE_SECONDS, "machines of the pipe run")
    space = factory.client().space()
    assert {target.name for target in space.targets} == {
        "atlas-prod",
        "lhcb-dc",
        "lhcb-sc",
        "gridpp-pilot",
        "test-vm",
        "test-dc",
    }
