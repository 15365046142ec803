"""What a site can say about its servers reaches the cloud."""

import pytest

from tests.unit.drivers.openstack.samples import VM, machine
from vacnet.config.model import Target


async def test_a_server_gets_the_sites_metadata_networks_and_volume_type(cloud, make):
    (first,) = cloud.networks
    cloud.networks["second"] = {"id": "second", "name": "storage net"}
    metadata = {"cern-waitdns": "false", "machinetype": "other"}
    driver = make(
        server_metadata=metadata, extra_networks=("storage net",), volume_gb=9, volume_type="classic"
    )
    await driver.start(machine(driver))
    (server,) = cloud.created
    assert (server["metadata"]["cern-waitdns"], server["metadata"]["machinetype"]) == ("false", VM.name)
    assert server["networks"] == [{"uuid": first}, {"uuid": "second"}]
    assert server["block_device_mapping_v2"][0]["volume_type"] == "classic"


@pytest.mark.parametrize(
    ("target", "wanted", "is_shown"),
    [
        (VM, True, True),
        (VM, False, False),
        (Target(name="t", root_image="debian:12", user_data="script"), True, False),
    ],
    ids=["vm", "turned-off", "container"],
)
async def test_the_secret_is_in_the_metadata_only_for_virtual_machines_and_if_wanted(
    cloud, make, target, wanted, is_shown
):
    driver = make(urls_in_metadata=wanted, container_image="image:blank")
    await driver.start(machine(driver, 0, target))
    assert any("://" in value for value in cloud.created[0]["metadata"].values()) == is_shown
