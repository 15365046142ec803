"""The driver of a project against the toy cloud: images, flavors, quota and the life of a server."""

import asyncio
import base64

import pytest
from msgspec.structs import replace

from tests import wording
from tests.support.toy_cloud import LOST
from tests.unit.drivers.openstack.samples import VM, list_until, machine, refusal
from tools.waiting import eventually
from vacnet.config.engines import Model
from vacnet.config.model import Target
from vacnet.config.network import Network
from vacnet.config.sections import GIB
from vacnet.drivers.openstack.cloud import without_secrets
from vacnet.machines.spec import CONSOLE, JOBOUTPUTS


async def test_a_server_is_started_listed_stopped_and_removed_with_all_that_it_had(cloud, make):
    cloud.leaves_behind = True
    driver = make(volume_gb=10)
    spec = machine(driver)
    server = await driver.start(spec)
    assert await driver.start(spec) == server
    status = (await driver.list_machines())[spec.id]
    assert (status.running, status.reference, status.labels) == (True, server, spec.labels())
    await driver.stop(spec.id, 30)
    status = (await driver.list_machines())[spec.id]
    assert (status.running, status.lost, status.failed) == (False, "", "")
    assert (spec.directory / CONSOLE).read_text() == "TOY CONSOLE OUTPUT\n"
    assert (len(cloud.servers), len(cloud.ports), len(cloud.volumes)) == (1, 1, 1)
    await driver.remove(spec.id)
    assert await driver.list_machines() == {}
    await list_until(driver, lambda: not driver._ledger.entries)
    assert (cloud.servers, cloud.ports, cloud.volumes) == ({}, {}, {})


async def test_servers_of_other_factories_and_spaces_are_not_listed(make):
    drivers = [make(), make(factory="other"), make(space="other")]
    servers = [await driver.start(machine(driver)) for driver in drivers]
    assert [[one.reference for one in (await d.list_machines()).values()] for d in drivers] == [
        [server] for server in servers
    ]


async def test_a_server_that_a_list_leaves_out_is_not_gone(cloud, make):
    driver = make()
    spec = machine(driver)
    cloud.servers[await driver.start(spec)]["tags"] = []
    assert (await driver.list_machines())[spec.id].running


@pytest.mark.parametrize("message", ["", "300 no work"])
async def test_a_deleted_server_is_lost_unless_it_has_left_a_message(cloud, make, message):
    spec = machine(make())
    cloud.vanish(await make().start(spec))
    if message:
        (spec.directory / JOBOUTPUTS / "shutdown_message").write_text(message)
    status = (await make().list_machines())[spec.id]
    assert (status.running, bool(status.lost)) == (False, not message)


async def test_a_server_whose_answer_was_lost_is_found(cloud, make):
    cloud.fail("POST /compute/servers", LOST)
    driver = make()
    assert [await driver.start(machine(driver))] == list(cloud.servers)


async def test_a_server_that_appears_after_it_was_given_up_is_deleted_even_after_a_restart(cloud, make):
    cloud.fail("POST /compute/servers", 504)
    driver = make()
    driver.lost_seconds = 0.0
    spec = machine(driver)
    wording.check(await refusal(driver, spec))
    await driver.close()
    cloud.add_server(spec.name, metadata=spec.labels(), tags=["vacnet"])
    driver = make()
    assert await driver.list_machines() == {}
    await list_until(driver, lambda: not cloud.servers)


@pytest.mark.parametrize(
    ("processors", "memory_bytes", "flavors", "chosen"),
    [(1, 1 << 20, (), "tiny"), (1, GIB, (), "small"), (3, GIB, (), "large"), (1, GIB, ("medium",), "medium")],
)
async def test_a_machine_gets_the_smallest_flavor_that_fits(
    cloud, make, processors, memory_bytes, flavors, chosen
):
    driver = make(flavors=flavors)
    server = await driver.start(machine(driver, processors=processors, memory_bytes=memory_bytes))
    assert cloud.servers[server]["flavor"]["name"] == chosen


async def test_a_flavor_of_few_cores_and_much_memory_does_not_use_up_the_quota(cloud, make):
    next(one for one in cloud.flavors.values() if one["name"] == "small")["ram"] = 32768
    driver = make()
    await driver.probe()
    assert driver.offer([VM]).processors == 10
    server = await driver.start(machine(driver, memory_bytes=2 * GIB))
    assert cloud.servers[server]["flavor"]["name"] == "medium"


async def test_a_machine_of_any_size_gets_one_that_fills_its_flavor(make):
    driver = make()
    await driver.probe()
    assert driver.offer([replace(VM, max_processors=4)]).processors_max == {"t": 2}


async def test_a_volume_that_somebody_has_detached_is_kept(cloud, make):
    driver = make(volume_gb=10)
    await driver.start(spec := machine(driver))
    (volume,) = cloud.volumes.values()
    cloud.servers[volume["server"]]["os-extended-volumes:volumes_attached"] = []
    volume |= {"server": "", "status": "available"}
    await driver.stop(spec.id, 0)
    await driver.remove(spec.id)
    await list_until(driver, lambda: not driver._ledger.entries)
    assert (cloud.servers, list(cloud.volumes)) == ({}, [volume["id"]])


async def test_a_start_ends_if_the_cloud_never_says_what_became_of_the_server(cloud, make):
    cloud.new_status = "UNKNOWN"
    driver = make(build_seconds=0)
    assert (await refusal(driver, machine(driver))).code == "openstack.build-slow"
    await list_until(driver, lambda: not cloud.servers)


async def test_large_flavors_lower_the_offer_and_the_quota_is_never_tried(cloud, make):
    cloud.add_server("of somebody else", "medium")
    driver = make(flavors=("large",))
    assert await driver.probe() is None
    assert driver.offer([VM]).processors == 2
    cloud.quota_is_late = True
    starts = (driver.start(machine(driver, number)) for number in range(4))
    results = await asyncio.gather(*starts, return_exceptions=True)
    assert [one.problem.code for one in results if not isinstance(one, str)] == ["openstack.quota"] * 2
    assert cloud.count("POST /compute/servers") == 2
    offer = driver.offer([VM])
    assert offer.processors == 2
    wording.check(offer.no_room["t"])


@pytest.mark.medium
@pytest.mark.parametrize(
    ("quota", "processors"),
    [({"cores": 1}, 9), ({"instances": 1}, 9), ({"ram": 2048}, 9), ({"cores": -1}, 1)],
)
async def test_the_offer_names_the_limit_that_is_used_up_until_the_server_is_gone(
    cloud, make, quota, processors
):
    cloud.quota |= quota
    driver = make(processors=processors)
    await driver.start(spec := machine(driver))
    wording.check(driver.offer([VM]).no_room["t"])
    await driver.stop(spec.id, 0)
    await driver.remove(spec.id)
    await driver.list_machines()
    assert (driver.offer([VM]).processors, driver.offer([VM]).no_room) == (1, {})


async def test_a_start_waits_a_while_for_the_quota_of_a_server_that_is_being_deleted(cloud, make):
    cloud.quota["cores"], cloud.deletes, driver = 1, False, make()
    old = await driver.start(spec := machine(driver, 0))
    await driver.stop(spec.id, 0)
    start, lists = asyncio.create_task(driver.start(machine(driver, 1))), cloud.count("GET /compute/servers")
    await eventually(lambda: cloud.count("GET /compute/servers") > lists + 3 or start.done())
    driver.deletion_seconds = 0.0
    assert (await refusal(driver, machine(driver, 2))).code == "openstack.quota"
    cloud.vanish(old)
    assert [await start] == list(cloud.servers)


async def test_the_offer_says_which_targets_fit_and_how_large(make):
    driver = make()
    await driver.probe()
    offer = driver.offer(
        [
            replace(VM, max_processors=64),
            replace(VM, name="huge", min_processors=9, max_processors=9),
            replace(VM, name="mounts", mounts=("/srv",)),
            Target(name="container"),
            Target(name="process", machine_model=Model.PROCESS),
        ]
    )
    assert offer.processors_max == {"t": 8}
    wording.check("\n".join(f"{name}: {why}" for name, why in sorted(offer.unfit.items())))


async def test_a_container_without_a_network_is_left_to_other_factories(make):
    driver = make(container_image="image:blank")
    wording.check(await refusal(driver, machine(driver, target=Target(name="t", network=Network.NONE))))


async def test_two_factories_upload_an_image_once(cloud, make, tmp_path):
    (tmp_path / "disk").write_bytes(b"disk")
    target = replace(VM, root_image="disk")
    drivers = make(), make(factory="other")
    await asyncio.gather(*(one.start(machine(one, number, target)) for one in drivers for number in (0, 1)))
    assert cloud.count("PUT /image") == 1
    assert len({server["imageRef"] for server in cloud.created}) == 1


async def test_an_upload_that_broke_off_is_replaced(cloud, make, tmp_path):
    (tmp_path / "disk").write_bytes(b"disk")
    target = replace(VM, root_image="disk")
    cloud.fail("PUT /image", 500)
    await refusal(driver := make(), machine(driver, 0, target))
    await (driver := make()).start(machine(driver, 1, target))
    assert [(image["status"], image["size"]) for image in cloud.images.values()][1:] == [("active", 4)]


async def test_large_user_data_is_included_by_cloud_init_and_refused_otherwise(cloud, make):
    driver, large = make(), b"#!/bin/sh\n" + b"#" * 50_000
    await driver.start(machine(driver, 0, VM, large))
    assert base64.b64decode(cloud.created[0]["user_data"]).startswith(b"#include\nhttp://")
    wording.check(await refusal(driver, machine(driver, 1, replace(VM, machine_model=Model.VM_RAW), large)))


def test_messages_of_the_cloud_lose_user_data_and_secret_paths():
    message = f"'{'QUJD' * 30}', 'http://192.0.2.1:8995/uuid/secret/joboutputs'"
    assert without_secrets(message) == "'...', 'http://192.0.2.1:8995...'"
