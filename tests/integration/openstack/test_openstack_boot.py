"""Servers that really boot a cloud image, and report to the metadata service over the cloud's network."""

from __future__ import annotations

import asyncio
import base64
import socket
import time

import pytest
from msgspec.structs import replace

from tests.engines.openstack.configuration import FACTORY_ADDRESS, NETWORK, QEMU
from tests.guest.server import CONTAINER, cached_image
from tests.integration.faults.scene import directory as short_directory
from tests.integration.faults.truth import record_of
from tests.unit.machines.samples import HOST, spec
from tools.space import Space
from vacnet.config.engines import Model
from vacnet.config.model import Target
from vacnet.config.sections import MetadataSettings
from vacnet.drivers.openstack.container import container_user_data, with_container_end
from vacnet.factory.metadata_server import MetadataServer
from vacnet.machines import directory
from vacnet.machines.driver import MachineStatus

pytestmark = [pytest.mark.engine("openstack"), pytest.mark.slow, pytest.mark.timeout(2400)]

PAYLOAD = b"""#!/bin/sh
trap 'echo 200 stopped >$JOBOUTPUTS/shutdown_message; exit 7' TERM
echo hello
cat $JOBFEATURES/job_id >$JOBOUTPUTS/job_started
while :; do sleep 1; done
"""
SETTINGS = """
[metadata]
listen = "{listen}"

[runtimes.openstack]
cloud = "{project.cloud}"
clouds_file = "{project.clouds_file}"
network = "{network}"
availability_zones = ["{zone}"]
container_image = "image:debian"

[targets.work]
target_share = 1
machine_model = "{model}"
root_image = "{image}"
{program}
max_machines_per_factory = 1
memory_per_processor = "400 MiB"
disk_gb_per_processor = 1
"""
VIRTUAL_MACHINE = """#!/bin/sh
curl -f ##user_data_jobfeatures_url##/job_id | curl -fT - ##user_data_joboutputs_url##/result
echo 200 all done | curl -fT - ##user_data_joboutputs_url##/shutdown_message
poweroff
"""
IN_CONTAINER = """#!/bin/sh
cat ##user_data_jobfeatures_url##/job_id >##user_data_joboutputs_url##/result
echo 200 all done >##user_data_joboutputs_url##/shutdown_message
"""
FROM_FILE = 'user_data = "{file}"'
UNCHANGED = """environment_file = "{file}"
command = ["/bin/sh", "-c", '''
cat "$JOBFEATURES/$SECRET" >"$JOBOUTPUTS/result"
echo 200 all done >"$JOBOUTPUTS/shutdown_message"
''']"""


@pytest.fixture
def image(project):
    """Nova cuts the power 60 s after a stop, which is too soon for an emulated server on a busy host."""
    content = cached_image().read_bytes()
    return project.member.add_image("debian", content, disk_format="qcow2", os_shutdown_timeout="600")


@pytest.fixture
def listen():
    with socket.create_server((FACTORY_ADDRESS, 0)) as found:
        return f"{FACTORY_ADDRESS}:{found.getsockname()[1]}"


@pytest.mark.usefixtures("image")
@pytest.mark.parametrize(
    ("model", "program", "text"),
    [
        ("vm", FROM_FILE, VIRTUAL_MACHINE),
        ("docker", FROM_FILE, IN_CONTAINER),
        ("docker", UNCHANGED, "SECRET=job_id\n"),
    ],
    ids=["vm", "docker", "command-and-variables"],
)
def test_a_factory_gets_the_message_and_files_of_a_server(project, listen, model, program, text):
    root_image = "image:debian" if model == "vm" else CONTAINER
    with short_directory() as home:
        (home / "file").write_text(text)
        (home / "file").chmod(0o600)
        values = {"listen": listen, "project": project, "network": NETWORK, "zone": QEMU, "model": model}
        fragment = SETTINGS.format(image=root_image, program=program.format(file=home / "file"), **values)
        space = Space.make(home / "s", 1, name=f"t{project.id[:8]}", fragment=fragment)
        (member,) = space.members
        space.start()
        try:
            while not project.servers():
                time.sleep(1)  # the cloud announces nothing; the test's timeout bounds both waits
            space.settings("quiet", "[factory]\ndraining = true\n")
            while project.servers():
                time.sleep(5)  # each question takes processor time from the emulated server
        finally:
            space.stop()
        (row,) = record_of(member).rows.values()
        assert row.message == "200 all done", member.last_words()
        (result,) = member.state.glob("machines/*/joboutputs/result")
        assert result.read_text() == row.uuid


async def test_a_container_is_asked_to_stop_when_its_server_is(project, image, listen, tmp_path):
    service = MetadataServer(settings=MetadataSettings(listen=listen))
    machine = replace(
        spec(),
        target=Target(name="t", machine_model=Model.DOCKER, root_image=CONTAINER, user_data="script"),
        directory=tmp_path / "1_t_00",
    )
    directory.prepare(machine, HOST, PAYLOAD)
    outputs = machine.directory / "joboutputs"
    user_data = container_user_data(machine, await service.add_remote(machine))
    (network,) = project.member.ask("GET", f"network/v2.0/networks?name={NETWORK}")["networks"]
    server = {
        "name": "container",
        "imageRef": image,
        "flavorRef": "small",
        "networks": [{"uuid": network["id"]}],
        "availability_zone": QEMU,
        "config_drive": True,
        "user_data": base64.b64encode(user_data).decode(),
    }
    path = (
        f"compute/servers/{project.member.ask('POST', 'compute/servers', {'server': server})['server']['id']}"
    )

    async def is_off():
        await asyncio.sleep(5)
        status = (await asyncio.to_thread(project.member.ask, "GET", path))["server"]["status"]
        return status in {"SHUTOFF", "ERROR"}

    try:
        while not (outputs / "job_started").exists():
            assert not await is_off(), directory.read_message(outputs)
        project.member.ask("POST", f"{path}/action", {"os-stop": None})
        while not await is_off():
            pass
    finally:
        await service.close()
    assert (outputs / "job_started").read_text() == machine.uuid
    assert directory.read_message(outputs) == b"200 stopped\n"
    assert with_container_end(MachineStatus(machine_id="", running=False), machine.directory).exit_code == 7
    assert "hello" in (machine.directory / "console.log").read_text()
