"""No volume is left, even if Cinder takes longer than Nova or the factory waits."""

import asyncio

import pytest
from structlog.testing import capture_logs

from tests import wording
from tests.unit.drivers.openstack.samples import finish, list_until, machine, refusal
from tools.waiting import eventually
from vacnet.drivers.openstack import sweep

pytestmark = pytest.mark.medium

DELETE = "DELETE /volume"


async def delete_once_it_is_copied(cloud, driver, volume):
    await list_until(driver, lambda: cloud.count(DELETE) > 1)
    assert (cloud.servers, len(driver.undeleted)) == ({}, 1)
    volume["status"] = "available"
    await list_until(driver, lambda: not driver.undeleted)
    assert cloud.volumes == {}


async def test_the_volume_that_nova_has_given_up_is_deleted_and_counts_as_left_until_then(cloud, make):
    cloud.copies_slowly, driver = True, make(volume_gb=10)
    start = asyncio.create_task(refusal(driver, machine(driver)))
    await eventually(lambda: cloud.volumes)
    (server,) = cloud.servers
    volume = cloud.give_up_volume(server)
    wording.check(await start, hide=[server, volume["id"]])
    await delete_once_it_is_copied(cloud, driver, volume)


@pytest.mark.parametrize("restarts", [False, True], ids=["running", "restarted"])
async def test_a_server_that_is_given_up_stays_until_nova_names_its_volume(cloud, make, restarts):
    cloud.copies_slowly, driver = True, make(volume_gb=10, build_seconds=0)
    assert (await refusal(driver, machine(driver))).code == "openstack.build-slow"
    if restarts:
        await driver.close()
        driver = make(volume_gb=10)
    await driver.list_machines()
    assert driver.offer([]).given_up == 1
    (server,) = cloud.servers
    await delete_once_it_is_copied(cloud, driver, cloud.give_up_volume(server))


async def test_a_server_that_never_gets_its_volume_is_deleted_in_the_end_with_a_warning(
    cloud, make, monkeypatch
):
    cloud.copies_slowly, driver = True, make(volume_gb=10, build_seconds=0)
    await refusal(driver, machine(driver))
    monkeypatch.setattr(sweep, "COPY_SECONDS", 0.0)
    with capture_logs() as logs:
        await list_until(driver, lambda: not driver.undeleted)
    assert "openstack.volume-unknown" in {line["event"] for line in logs}
    assert cloud.servers == {}


async def test_a_volume_counts_as_left_while_cinder_is_deleting_it(cloud, make):
    cloud.leaves_behind, driver = True, make(volume_gb=10)
    await driver.start(spec := machine(driver))
    (volume,) = cloud.volumes.values()
    volume |= {"status": "deleting", "server": ""}
    ending = asyncio.create_task(finish(driver, spec))
    await eventually(lambda: cloud.count("GET /volume") > 2)
    assert (ending.done(), cloud.count(DELETE)) == (False, 0)
    cloud.volumes.clear()
    await ending
