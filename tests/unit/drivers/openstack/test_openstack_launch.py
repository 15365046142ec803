"""What the driver does for a container that runs a program as it is."""

import ast
import asyncio
import base64
import json

import pytest
from msgspec.structs import replace

from tests.integration.faults.interrupted_removal import remove_until_deleted
from tests.unit.drivers.openstack.samples import finish, machine, refusal
from tests.unit.machines.samples import killed_before_renaming
from tools.space.space import CHECKOUT
from vacnet.config.engines import Model
from vacnet.config.model import Proof, Target
from vacnet.drivers.openstack.launch import PACKED
from vacnet.machines import directory
from vacnet.machines.server_pages import LAUNCH, offer_launch, remove_launch

WORKER = Target(
    name="t",
    machine_model=Model.DOCKER,
    root_image="shop:1",
    command=("work", "--as", "made-up-user"),
    environment={"PASSWORD": "made-up-password"},
    proof=Proof.FIZZLE,
)
STOP = "os-stop"


@pytest.fixture
async def driver(make):
    return make(container_image="image:blank")


def actions(cloud):
    return [next(iter(asked.body)) for asked in cloud.asked if asked.what.endswith("/action")]


async def test_the_cloud_gets_neither_command_nor_variables_and_an_unused_launch_is_removed(cloud, driver):
    await driver.start(spec := machine(driver, target=WORKER))
    (server,) = cloud.created
    assert "made-up" not in json.dumps(server) + base64.b64decode(server["user_data"]).decode()
    assert (spec.directory / LAUNCH).stat().st_mode & 0o777 == 0o600
    await finish(driver, spec)
    assert not (spec.directory / LAUNCH).exists()


async def test_a_factory_that_is_killed_while_it_removes_a_machine_leaves_no_launch(cloud, driver):
    server_id = await driver.start(spec := machine(driver, target=WORKER))
    cloud.set_status(server_id, "SHUTOFF")
    assert (spec.directory / LAUNCH).exists()
    await remove_until_deleted(driver, spec.id)
    assert not (spec.directory / LAUNCH).exists()


def test_a_launch_that_a_killed_factory_was_writing_is_removed_too(tmp_path):
    with killed_before_renaming():
        offer_launch(tmp_path, b"secret")
    assert len(list(tmp_path.iterdir())) == 1
    remove_launch(tmp_path)
    assert list(tmp_path.iterdir()) == []


async def test_a_missing_file_of_variables_costs_no_server(cloud, driver, tmp_path):
    target = replace(WORKER, environment_file=str(tmp_path / "missing.env"))
    assert (await refusal(driver, machine(driver, target=target))).code == "variable.no-file"
    assert not cloud.created


async def test_the_age_of_a_server_does_not_prove_its_worker(driver):
    await driver.start(spec := machine(driver, target=WORKER))
    assert directory.is_silent(spec.directory, spec.target)


async def test_a_server_that_has_no_container_yet_is_stopped_by_the_cloud(cloud, driver):
    await driver.start(spec := machine(driver, target=WORKER))
    await driver.stop(spec.id, 3600)
    assert STOP in actions(cloud)


@pytest.mark.parametrize("has_launch", [False, True], ids=["never boots", "has its launch"])
async def test_a_request_to_leave_ends_only_a_server_that_has_no_container_yet(driver, has_launch):
    await driver.start(spec := machine(driver, target=WORKER))
    if has_launch:
        (spec.directory / LAUNCH).unlink()
    await driver.ask_to_leave(spec.id)
    status = (await driver.list_machines())[spec.id]
    assert (status.running, bool(status.lost)) == (has_launch, not has_launch)


async def test_a_worker_is_stopped_without_the_cloud_which_would_cut_its_grace_short(cloud, driver):
    server_id = await driver.start(spec := machine(driver, target=WORKER))
    (spec.directory / LAUNCH).unlink()
    driver.ask_again_seconds = 0.01
    stop = asyncio.create_task(driver.stop(spec.id, 3600))
    while not (spec.directory / "asked-to-stop").exists():
        await driver.list_machines()
    cloud.set_status(server_id, "SHUTOFF")
    await stop
    assert STOP not in actions(cloud)


async def test_a_server_that_does_not_hear_the_factory_is_stopped_by_the_cloud_later(cloud, driver):
    await driver.start(spec := machine(driver, target=WORKER))
    (spec.directory / LAUNCH).unlink()
    driver.report_seconds = 0.0
    await driver.stop(spec.id, 0.2)
    assert STOP in actions(cloud)


@pytest.mark.parametrize("name", [*PACKED, "vacnet/drivers/openstack/in_server.py"])
def test_what_servers_run_has_the_syntax_of_python_3_9(name):
    ast.parse((CHECKOUT / name).read_text(), feature_version=(3, 9))
