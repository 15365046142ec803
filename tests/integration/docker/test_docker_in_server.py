"""The script that runs a container in a server, here on this host with real engines and metadata service.

Its PATH has only the programs listed here. So it cannot install anything, make a service or power off.
"""

from __future__ import annotations

import asyncio
import secrets
import shutil

import pytest
from msgspec.structs import replace

from tests.archives import unpack
from tests.guest.server import write_busybox
from tests.integration.docker.docker_site import socket_of_engine
from tests.support.toy_servers import PROGRAMS
from tests.unit.factory.test_metadata_remote import free_address
from tests.unit.machines.samples import HOST, spec
from vacnet.config.engines import Model
from vacnet.config.model import Target
from vacnet.config.sections import MetadataSettings
from vacnet.drivers.openstack.container import container_user_data, with_container_end
from vacnet.factory.metadata_server import MetadataServer
from vacnet.machines import directory
from vacnet.machines.driver import MachineStatus
from vacnet.outcomes import parse_message

pytestmark = [pytest.mark.engine("docker"), pytest.mark.slow]

TOKEN = {"token_file": "/token"}
WAITS = 'trap "echo 100 asked >$JOBOUTPUTS/shutdown_message; exit 7" TERM\n: >$JOBOUTPUTS/job_started\n'


class Server:
    """A machine, its factory's metadata service, and the script."""

    def __init__(self, root, image):
        self.root, self.image, self.address = root, image, free_address()
        self.service = self.new_service()
        self.script = None

    def new_service(self):
        return MetadataServer(settings=MetadataSettings(listen=self.address, url=f"http://{self.address}"))

    async def boot(self, payload, programs=("docker",), model=Model.DOCKER, apt_get="", **options):
        target = Target(
            name="t", machine_model=model, **{"root_image": self.image, "user_data": "script", **options}
        )
        self.spec = replace(
            spec(model),
            target=target,
            name=f"wn{secrets.token_hex(4)}-00.example.org",
            directory=self.root / "machines" / "1_t_00",
            memory_bytes=64 << 20,
        )
        token = b"first" if target.has_token else None
        directory.prepare(self.spec, HOST, f"#!/bin/sh\n{payload}\n".encode(), token)
        url = await self.service.add_remote(self.spec)
        (self.root / "script").write_bytes(container_user_data(self.spec, url, home=self.root / "in $(it)'s"))
        (path := self.root / "bin").mkdir()
        for name in (*PROGRAMS, *programs):
            (path / name).symlink_to(shutil.which(name))
        for name, text in (("poweroff", f": >{self.root}/off"), ("apt-get", apt_get)):
            if text:
                (path / name).write_text(f"#!/bin/sh\n{text}\n")
                (path / name).chmod(0o755)
        await self.run()

    async def run(self):
        variables = {"PATH": str(self.root / "bin"), "DOCKER_HOST": socket_of_engine()}
        self.script = await asyncio.create_subprocess_exec("/bin/sh", self.root / "script", env=variables)

    async def has(self, name):
        while not (file := self.spec.directory / "joboutputs" / name).exists():
            assert self.script.returncode is None, self.log
            await asyncio.sleep(0.05)
        return file.read_text()

    @property
    def log(self):
        return (self.spec.directory / "console.log").read_text()

    async def end(self):
        """Wait until the server is off; return the code of its message, and its status."""
        await self.script.wait()
        assert (self.root / "off").exists()
        message = parse_message(directory.read_message(self.spec.directory / "joboutputs"))
        status = with_container_end(
            MachineStatus(machine_id=self.spec.id, running=False), self.spec.directory
        )
        return message and message.code, status


@pytest.fixture
async def server(root, site, image):
    site.api.tag(image, "docker.io/vacnet-test/in-server", "1")
    made = Server(root, "vacnet-test/in-server:1")
    yield made
    if made.script.returncode is None:
        made.script.kill()
        await made.script.wait()
    for container in site.api.containers(all=True, filters={"name": made.spec.name}):
        site.api.remove_container(container, force=True)
    await made.service.close()


SEES = """cd $JOBOUTPUTS
echo $(cat $JOBFEATURES/job_id $BEARER_TOKEN_FILE) >sees
echo a >'/scratch/a' && echo b >.hidden && echo c >'no name' && echo said >&2
busybox ln -s /etc/passwd link
busybox seq 100000 >large
echo 200 done >shutdown_message
exit 3"""


async def check_what_it_sees(server):
    code, status = await server.end()
    assert (code, status.exit_code, status.out_of_memory) == (200, 3, False), server.log
    files = {file.name for file in (server.spec.directory / "joboutputs").iterdir()}
    assert files == {"sees", ".hidden", "large", "shutdown_message"}
    assert await server.has("sees") == f"{server.spec.uuid}first\n"
    assert (await server.has("large")).endswith("\n100000\n")
    assert "said" in server.log


async def test_a_container_gets_its_files_and_its_results_come_back(server):
    await server.boot(SEES, tmp_binds=("/scratch",), allow_containers=True, **TOKEN)
    await check_what_it_sees(server)


@pytest.mark.engine("apptainer")
@pytest.mark.parametrize("is_stopped", [False, True])
async def test_the_same_with_apptainer(server, root, is_stopped):
    root.chmod(0o755)
    write_busybox(root / "image.tar")
    (root / "image").mkdir()
    unpack(root / "image.tar", root / "image")
    for name in ("dev", "etc", "home", "proc", "sys", "tmp", "var/tmp"):
        (root / "image" / name).mkdir(parents=True)
    options = {"root_image": str(root / "image"), "tmp_binds": ("/scratch",), **TOKEN}
    payload = f"{WAITS}while :; do sleep 0.1; done" if is_stopped else SEES
    await server.boot(payload, ("apptainer",), Model.APPTAINER, **options)
    await (check_stop if is_stopped else check_what_it_sees)(server)


async def check_stop(server):
    await server.has("job_started")
    server.script.terminate()
    code, status = await server.end()
    assert (code, status.exit_code) == (100, 7)


async def test_a_request_to_stop_is_passed_on(server):
    await server.boot(f"{WAITS}while :; do sleep 0.1; done")
    await check_stop(server)


async def test_a_container_that_does_not_stop_is_killed(server):
    await server.boot(": >$JOBOUTPUTS/job_started; sleep 1000", grace_seconds=1)
    await server.has("job_started")
    server.script.terminate()
    assert (await server.end())[1].exit_code == 137


async def test_deadline_and_token_stay_fresh_across_a_restart_of_the_factory(server):
    seen = "$(cat $MACHINEFEATURES/shutdowntime $JOBFEATURES/shutdowntime_job $BEARER_TOKEN_FILE)"
    await server.boot(f'{WAITS}until [ "{seen}" = 55second ]; do sleep 0.1; done', **TOKEN)
    await server.has("job_started")
    await server.service.close()
    directory.write_deadline(replace(server.spec, deadline_wall=5), HOST)
    directory.write_token(server.spec, b"second")
    server.service = server.new_service()
    await server.service.listen_remote(server.spec.directory.parent)
    assert (await server.end())[1].exit_code == 0


async def test_a_heartbeat_arrives_each_time_that_it_is_touched(server):
    await server.boot(f"{WAITS}while :; do busybox touch $JOBOUTPUTS/beat; sleep 0.1; done")
    await server.has("beat")
    (server.spec.directory / "joboutputs" / "beat").unlink()
    await server.has("beat")
    await check_stop(server)


async def test_a_missing_engine_is_installed(server, root):
    installs = f"{shutil.which('ln')} -s {shutil.which('docker')} {root}/bin"
    apt_get = f'case "$*" in *update) ;; *docker.io) {installs} ;; *) exit 100 ;; esac'
    await server.boot("exit 5", programs=(), apt_get=apt_get)
    assert (await server.end())[1].exit_code == 5


async def test_a_container_that_exceeds_its_memory_says_so(server):
    await server.boot("exec busybox tail /dev/zero")
    _, status = await server.end()
    assert (status.out_of_memory, status.memory_limit_bytes) == (True, server.spec.memory_bytes)


@pytest.mark.parametrize(
    ("options", "code"),
    [
        ({"programs": ()}, 500),
        ({"container_command": "/missing"}, 500),
        ({"cvmfs_repositories": ("missing.example.org",)}, 500),
        ({"root_image": "/no/such/$(image)", "model": Model.APPTAINER}, 500),
        ({"root_image": "localhost/$(: >off); `x`"}, 700),
    ],
)
async def test_a_failure_is_reported_and_the_server_powers_off(server, options, code):
    await server.boot("echo 200 >$JOBOUTPUTS/shutdown_message", **options)
    found, status = await server.end()
    assert (found, status.exit_code) == (code, None)


async def test_a_server_that_was_restarted_ends(server):
    await server.boot(f"{WAITS}sleep 1000")
    await server.has("job_started")
    server.script.kill()
    await server.script.wait()
    await server.run()
    assert (await server.end())[0] == 700
