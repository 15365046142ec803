"""A program that runs as it is in a server of the toy cloud: the real driver, script and engine."""

import asyncio
import base64
import os
import re
from contextlib import AsyncExitStack

import pytest
from docker import APIClient
from msgspec.structs import replace

from tests.engines.network_of import network_of
from tests.engines.podman import private_podman
from tests.integration.as_is.test_one_signal import WORKER
from tests.integration.docker.conftest import put_image
from tests.support.toy_servers import cloud_with_servers
from tests.unit.factory.test_metadata_launch import THEIRS, curl
from tests.unit.factory.test_metadata_remote import free_address
from tests.unit.machines.samples import HOST, spec
from tools.waiting import eventually
from vacnet.config.engines import Model
from vacnet.config.model import Proof, Target
from vacnet.config.sections import MetadataSettings, OpenStackSettings
from vacnet.drivers.openstack.driver import OpenStackDriver
from vacnet.factory.metadata_server import MetadataServer
from vacnet.machines import directory
from vacnet.machines.driver import WayBack
from vacnet.outcomes import parse_message

pytestmark = [pytest.mark.engine("docker"), pytest.mark.engine("curl"), pytest.mark.slow]

IMAGE = "docker.io/vacnet-test/worker"
SECRET = "made-up-s3cret"  # noqa: S105
ONCE = ["ready", "TERM", "finished"]
SCRIPT = {"SCRIPT": WORKER.replace("$", "$$")}
HIDDEN = ("sh", "-c", 'sh -c "$$SCRIPT"; true')
"""A worker behind a shell that would not pass a signal on."""


class Worker:
    """One machine. `outputs` is its joboutputs in the server, where a change shows at once."""

    def __init__(self, root, cloud):
        self.root, self.cloud, address = root, cloud, free_address()
        self.metadata = MetadataSettings(listen=address, url=f"http://{address}")
        self.service = MetadataServer(settings=self.metadata)
        settings = OpenStackSettings(
            cloud="toy", clouds_file=cloud.clouds_file, network="vm-net", container_image="image:blank"
        )
        sample = spec(Model.DOCKER)
        self.driver = OpenStackDriver(settings, root, sample.owner, sample.space, None, self.service)

    async def start(self, **options):
        usual = {"root_image": IMAGE, "command": HIDDEN, "environment": SCRIPT, "idle_seconds": 60}
        target = Target(name="t", machine_model=Model.DOCKER, **usual | options)
        sample = spec(Model.DOCKER)
        home = self.root / "machines" / sample.id
        self.spec = replace(sample, target=target, directory=home, memory_bytes=64 << 20, disk_bytes=0)
        directory.prepare(self.spec, HOST, None)
        self.server = self.cloud.home / await self.driver.start(self.spec)
        self.outputs = self.server / "home" / "joboutputs"

    @property
    def said(self):
        return (self.outputs / "said").read_text().split() if (self.outputs / "said").exists() else []

    async def until(self, condition):
        await eventually(condition, seconds=120, poll_seconds=0.05)

    async def end(self):
        """Wait until the server is off; return the code of its message, or else its exit code."""
        await self.until(lambda: self.cloud.servers[self.server.name]["status"] == "SHUTOFF")
        message = parse_message(directory.read_message(self.spec.directory / "joboutputs"))
        return message.code if message else (await self.driver.list_machines())[self.spec.id].exit_code

    async def leave(self, signal="TERM"):
        await self.until(lambda: "ready" in self.said)
        await self.driver.ask_to_leave(self.spec.id)
        await self.until(lambda: signal in self.said)

    async def finish(self):
        (self.outputs / "finish").touch()
        return await self.end()

    def files_with(self, text):
        folders = (self.root / "machines", self.root / "openstack", self.server)
        files = (file for folder in folders for file in folder.rglob("*") if file.is_file())
        return {file.name for file in files if text.encode() in file.read_bytes()}


@pytest.fixture
async def worker(request, root, engine):
    async with AsyncExitStack() as stack:
        stack.enter_context(network_of(engine.pid))
        is_podman = getattr(request, "param", "") == "podman"
        address = stack.enter_context(private_podman(root)) if is_podman else engine.address
        api = stack.enter_context(APIClient(address))
        api.tag(put_image(address), IMAGE)
        if not is_podman:
            own = {"Cmd": ["sh", "-c", 'sh -c "$SCRIPT"; true'], "StopSignal": "SIGUSR1"}
            api.commit(api.create_container(IMAGE, "true"), IMAGE, "own", conf=own)
        cloud = stack.enter_context(cloud_with_servers(root, address))
        if is_podman:
            (program := cloud.home / "bin" / "docker").unlink()
            line = f'PATH={os.environ["PATH"]} exec podman --url {address} "$@"'
            program.with_name("podman").write_text(f"#!/bin/sh\n{line}\n")
            program.with_name("podman").chmod(0o755)
        made = Worker(root, cloud)
        stack.push_async_callback(made.service.close)
        stack.push_async_callback(made.driver.close)
        yield made


ENGINES = pytest.mark.parametrize(
    "worker", ["docker", pytest.param("podman", marks=pytest.mark.engine("podman"))], indirect=True
)
VALUES = {
    "PLAIN": SECRET,
    "ODD": " 'a' \"b\" `c` $(d) \\n # é ",
    "LINES": f"{SECRET}\r\nsecond\n",
    "LONG": "x" * 90_000,
    "EMPTY": "",
    "image": "a\nb",
    "DOCKER_HOST": "unix:///nowhere",
}


@ENGINES
async def test_command_variables_and_directory_arrive_exactly_and_are_left_nowhere(worker):
    saves = "".join(f'printf %s "$${name}" >$$JOBOUTPUTS/{name}; ' for name in VALUES)
    await worker.start(
        command=(
            "sh",
            "-c",
            f'{saves}echo "$$PWD $$0 $$1" >$$JOBOUTPUTS/said',
            "two words",
            "${VACNET_MEMORY_MB}",
        ),
        environment={name: value.replace("$", "$$") for name, value in VALUES.items()} | {"JOBOUTPUTS": "\n"},
        working_directory="/bin",
    )
    assert await worker.end() == 0
    outputs = worker.spec.directory / "joboutputs"
    assert {name: (outputs / name).read_bytes().decode() for name in VALUES} == VALUES
    assert worker.said == ["/bin", "two", "words", "64"]
    assert {name for name in worker.files_with(SECRET) if not name.endswith(".copy")} == {"PLAIN", "LINES"}


@ENGINES
async def test_entrypoint_user_and_init_apply_in_a_server_too(worker):
    says = 'echo "$$0 $$1 $(id -u) $$PPID" >$$JOBOUTPUTS/said'
    options = {"entrypoint": ("${SHELL}", "-c", says, "a"), "container_user": "1234", "init": True}
    await worker.start(command=("b",), environment={"SHELL": "sh"}, **options)
    assert (await worker.end(), worker.said) == (0, ["a", "b", "1234", "1"])


async def test_no_program_of_the_server_gets_a_value_as_an_argument(worker):
    for program in (worker.cloud.home / "bin").iterdir():
        real = program.readlink()
        program.unlink()
        program.write_text(f'#!/bin/sh\necho "$0 $*" >>{worker.root}/arguments\nexec {real} "$@"\n')
        program.chmod(0o755)
    await worker.start(command=("true",), environment=VALUES)
    assert await worker.end() == 0
    arguments = (worker.root / "arguments").read_text()
    assert ("docker create" in arguments, SECRET in arguments, "http:" in arguments) == (True, False, False)


@ENGINES
async def test_a_worker_behind_a_shell_gets_one_signal_and_finishes_its_job(worker):
    await worker.start(grace_seconds=0)
    await worker.leave()
    assert (await worker.finish(), worker.said) == (0, ONCE)


async def test_a_stop_after_the_request_to_leave_sends_no_second_signal_and_kills_later(worker):
    await worker.start(grace_seconds=2)
    await worker.leave()
    await worker.driver.stop(worker.spec.id, 2)
    assert (await worker.end(), worker.said) == (137, ["ready", "TERM"])


async def test_a_worker_that_has_found_a_job_while_it_was_stopped_is_not_killed(worker):
    await worker.start(grace_seconds=4)
    await worker.until(lambda: "ready" in worker.said)
    stop = asyncio.create_task(worker.driver.stop(worker.spec.id, 4))
    await worker.until(lambda: "TERM" in worker.said)
    stop.cancel()
    await worker.driver.cancel_stop(worker.spec.id)
    await asyncio.sleep(12)  # for a kill that must not come
    assert (await worker.finish(), worker.said) == (0, ONCE)


async def test_a_server_that_somebody_shuts_down_asks_its_worker_first(worker):
    await worker.start()
    await worker.until(lambda: worker.said)
    await worker.driver.cloud.send(
        "compute", f"/servers/{worker.server.name}/action", {"os-stop": None}, object
    )
    await worker.until(lambda: "TERM" in worker.said)
    assert (await worker.finish(), worker.said) == (0, ONCE)


@pytest.mark.parametrize(
    "options",
    [{"root_image": f"{IMAGE}:own", "command": ()}, {"stop_signal": "SIGUSR1"}],
    ids=["image", "target"],
)
async def test_the_signal_is_that_of_the_image_or_the_target(worker, options):
    await worker.start(**options)
    await worker.leave("USR1")
    assert (await worker.finish(), worker.said) == (0, ["ready", "USR1", "finished"])


async def test_a_server_without_python_signals_the_first_process(worker):
    (worker.cloud.home / "bin" / "python3").unlink()
    await worker.start(command=("sh", "-c", 'exec sh -c "$$SCRIPT"'))
    await worker.leave()
    assert (await worker.finish(), worker.said) == (0, ONCE)


async def test_a_worker_that_is_asked_while_its_server_boots_is_never_started(worker):
    worker.cloud.may_boot.clear()
    await worker.start()
    await worker.driver.ask_to_leave(worker.spec.id)
    worker.cloud.may_boot.set()
    assert (await worker.end(), worker.said) == (100, [])


async def test_a_server_whose_variables_somebody_else_has_fetched_says_so(worker):
    worker.cloud.may_boot.clear()
    await worker.start()
    script = base64.b64decode(worker.cloud.created[0]["user_data"]).decode()
    way_back = WayBack(*(re.search(f"^{name}=(.*)", script, re.MULTILINE)[1] for name in ("base", "pin")))
    assert (await curl(way_back, "launch", claim=THEIRS))[0] == 200
    worker.cloud.may_boot.set()
    assert (await worker.end(), worker.said) == (500, [])


@ENGINES
async def test_an_error_of_the_engine_does_not_quote_a_variable(worker):
    await worker.start(command=("${PROGRAM}",), environment={"PROGRAM": SECRET})
    assert await worker.end() == 500
    assert worker.files_with(SECRET) <= {"state"}  # the engine's own answer, which stays in the server


@pytest.mark.parametrize(
    ("command", "is_proved"), [(HIDDEN, True), (("false",), False)], ids=["sound", "broken"]
)
async def test_only_the_age_of_the_container_proves_a_worker(worker, command, is_proved):
    await worker.start(command=command, proof=Proof.FIZZLE, fizzle_seconds=8)
    if is_proved:
        await worker.until(lambda: not directory.is_silent(worker.spec.directory, worker.spec.target))
    else:
        assert (await worker.end(), directory.is_silent(worker.spec.directory, worker.spec.target)) == (
            1,
            True,
        )


async def test_a_worker_that_came_of_age_and_ended_while_the_factory_was_away_is_proved(worker):
    await worker.start(proof=Proof.FIZZLE, fizzle_seconds=5)
    await worker.until(lambda: "ready" in worker.said)
    await worker.service.close()
    await asyncio.sleep(10)  # to outlive fizzle_seconds, which the server cannot report meanwhile
    (worker.outputs / "finish").touch()
    await worker.until((worker.server / "home" / "exit").exists)
    async with AsyncExitStack() as stack:
        stack.push_async_callback((restarted := MetadataServer(settings=worker.metadata)).close)
        await restarted.listen_remote(worker.root / "machines")
        assert (await worker.end(), directory.is_silent(worker.spec.directory, worker.spec.target)) == (
            0,
            False,
        )


async def test_at_the_end_of_its_life_a_worker_is_asked_and_not_killed(worker, monkeypatch):
    monkeypatch.setattr("vacnet.drivers.openstack.container.OVERTIME_SECONDS", 0)
    await worker.start(max_wallclock_seconds=1, grace_seconds=0, outlives_deadline=True)
    await worker.until(lambda: "TERM" in worker.said)
    assert (await worker.finish(), worker.said) == (0, ONCE)
