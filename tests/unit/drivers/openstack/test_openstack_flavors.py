"""Which flavor and zone a machine gets, and what the factory does when the cloud has no room for it."""

import pytest
from msgspec.structs import replace

from tests import wording
from tests.unit.drivers.openstack.samples import VM, flavor_names, list_until, machine, refusal
from vacnet.config.sections import GIB, MIB
from vacnet.drivers.openstack.flavors import count_gpus

pytestmark = pytest.mark.medium

CREATE = "POST /compute/servers$"
WITH_GPU = replace(VM, name="gpu", gpus=1)


@pytest.mark.parametrize(
    ("extra_specs", "gpus"),
    [
        ({"hw:cpu_policy": "dedicated", "resources:PCPU": "4"}, 0),
        ({"resources:VGPU": "1"}, 1),
        ({"resources:VGPU": "0"}, 0),
        ({"resources1:VGPU": "1", "resources_b:CUSTOM_GPU_A100": "2"}, 3),
        ({"pci_passthrough:alias": "a100:4, nvme:1,mlx5-vf:1"}, 4),
        ({"pci_passthrough:alias": "t4"}, 1),
        ({"pci_passthrough:alias": "t4:many"}, 0),
        ({"resources:CUSTOM_PCI_10DE_20B0": "1", "resources:CUSTOM_PCI_15B3_101C": "1"}, 1),
        ({"accel:device_profile": "v100"}, 1),
    ],
)
def test_gpus_are_counted_in_all_the_forms_of_extra_specs(extra_specs, gpus):
    assert count_gpus(extra_specs) == gpus


@pytest.mark.parametrize("flavors", [(), ("a-gpu", "a-two-gpus", "small")])
async def test_only_targets_with_gpus_get_them_and_no_more_than_they_need(cloud, make, flavors):
    cloud.add_flavor("a-two-gpus", 1, 1024, extra_specs={"resources:VGPU": "2"})
    cloud.add_flavor("a-gpu", 1, 2048, extra_specs={"resources:VGPU": "1"})
    driver = make(flavors=flavors)
    for number, target in enumerate((VM, WITH_GPU)):
        await driver.start(machine(driver, number, target, memory_bytes=GIB))
    assert flavor_names(cloud) == ["small", "a-gpu"]


async def test_a_target_is_unfit_if_its_size_comes_only_with_or_without_gpus(cloud, make):
    cloud.add_flavor("gpu", 16, 32768, extra_specs={"resources:VGPU": "1"})
    driver = make()
    await driver.probe()
    large, two = replace(VM, min_processors=16, max_processors=16), replace(WITH_GPU, name="two", gpus=2)
    unfit = driver.offer([large, WITH_GPU, two]).unfit
    assert unfit.keys() == {"t", "two"}
    wording.check(list(unfit.values()))


async def test_a_site_that_names_only_flavors_with_gpus_gets_them_for_any_target(cloud, make):
    cloud.add_flavor("gpu", 1, 2048, extra_specs={"resources:VGPU": "1"})
    driver = make(flavors=("gpu",))
    await driver.start(machine(driver))
    assert flavor_names(cloud) == ["gpu"]


async def test_a_cloud_too_old_to_list_extra_specs_still_gets_servers(cloud, make):
    cloud.newest_microversion = 53
    driver = make()
    assert await driver.start(machine(driver)) in cloud.servers


async def test_a_disabled_flavor_is_not_used(cloud, make):
    next(one for one in cloud.flavors.values() if one["name"] == "small")["OS-FLV-DISABLED:disabled"] = True
    driver = make()
    await driver.start(machine(driver, memory_bytes=GIB))
    assert flavor_names(cloud) == ["medium"]


async def test_flavors_with_a_little_too_little_memory_are_warned_of_until_the_remedy_is_followed(
    cloud, make
):
    cloud.flavors.clear()
    for cores in (1, 2, 4):
        cloud.add_flavor(f"c{cores}", cores, 2000 * cores)
    driver, target = make(), replace(VM, target_share=1)
    await driver.probe()
    offer = driver.offer([target])
    wording.check(offer.idle_cores)
    mended = driver.offer([replace(target, memory_bytes_per_processor=2000 * MIB)])
    assert (len(offer.idle_cores), mended.idle_cores) == (1, ())
    assert driver.offer([replace(target, memory_bytes_per_processor=3 * GIB)]).idle_cores == ()


async def test_after_no_valid_host_the_next_flavor_is_used_and_later_the_first_again(
    cloud, make, monkeypatch
):
    monkeypatch.setattr("vacnet.drivers.openstack.shortages.AVOID_SECONDS", 0.0)
    cloud.without_hosts = {("small", "")}
    forgetful = make(factory="other")
    for number in range(2):
        await refusal(forgetful, machine(forgetful, number, memory_bytes=GIB))
    monkeypatch.undo()
    driver = make()
    wording.check(await refusal(driver, machine(driver, 0, memory_bytes=GIB)))
    for number in (1, 2):
        await driver.start(machine(driver, number, memory_bytes=GIB))
    assert flavor_names(cloud) == ["small", "small", "small", "medium", "medium"]


async def test_after_no_valid_host_the_other_zone_comes_before_a_larger_flavor(cloud, make):
    cloud.quota["instances"] = -1
    driver = make(availability_zones=("north", "south"))
    cloud.new_status = "ERROR"
    await refusal(driver, machine(driver, 0, memory_bytes=GIB))
    cloud.new_status = "ACTIVE"
    for number in range(1, 9):
        await driver.start(machine(driver, number, memory_bytes=GIB))
    refused, *zones = (server["availability_zone"] for server in cloud.created)
    assert (set(flavor_names(cloud)), set(zones)) == ({"small"}, {"north", "south"} - {refused})


async def test_a_full_cloud_is_asked_in_turn_for_similar_flavors_but_not_for_far_larger_ones(cloud, make):
    cloud.new_status = "ERROR"
    cloud.add_flavor("a-gpu", 1, 2048, extra_specs={"resources:VGPU": "1"})
    driver = make()
    problems = [await refusal(driver, machine(driver, number, memory_bytes=GIB)) for number in range(4)]
    assert flavor_names(cloud) == ["small", "medium", "small", "medium"]
    wording.check(problems[1])


async def test_when_a_full_cloud_has_room_again_the_best_flavor_is_used(cloud, make):
    cloud.new_status, driver = "ERROR", make()
    for number in range(3):
        await refusal(driver, machine(driver, number, memory_bytes=GIB))
    cloud.new_status = "ACTIVE"
    for number in range(3, 6):
        await driver.start(machine(driver, number, memory_bytes=GIB))
    assert flavor_names(cloud)[3:] == ["medium", "small", "small"]


async def test_a_flavor_for_which_no_quota_is_left_is_no_reason_to_try_again_soon(cloud, make):
    cloud.quota["cores"], cloud.without_hosts, driver = 3, {("small", "")}, make()
    await refusal(driver, machine(driver, 0, memory_bytes=GIB))
    await list_until(driver, lambda: not driver.undeleted)
    await driver.start(machine(driver, 1, memory_bytes=GIB))
    assert (await refusal(driver, machine(driver, 2, memory_bytes=GIB))).code == "engine.cannot-start"


async def test_a_zone_that_is_not_available_is_avoided_for_all_flavors(cloud, make):
    driver = make(availability_zones=("north", "south"))
    cloud.fail(CREATE, 400, "The requested availability zone is not available")
    await refusal(driver, machine(driver, 0))
    for number in range(1, 7):
        await driver.start(machine(driver, number, processors=2))
    refused = next(one.body["server"] for one in cloud.asked if one.what == "POST /compute/servers")
    assert refused["availability_zone"] not in {server["availability_zone"] for server in cloud.created}


async def test_a_unified_limit_on_dedicated_processors_leads_to_another_flavor(cloud, make):
    driver = make()
    cloud.fail(CREATE, 403, "Project p is over a limit for [Resource class:PCPU is over limit of 0]")
    await refusal(driver, machine(driver, 0, memory_bytes=GIB))
    await driver.start(machine(driver, 1, memory_bytes=GIB))
    assert flavor_names(cloud) == ["medium"]


async def test_a_limit_of_zero_is_no_limit_until_the_cloud_refuses_for_it(cloud, make):
    cloud.quota["ram"], cloud.zero_is_no_limit = 0, True
    driver = make()
    await driver.start(machine(driver, 0))
    cloud.fail(CREATE, 403, "Project p is over a limit for [Resource class:DISK_GB is over limit of 100]")
    await refusal(driver, machine(driver, 1))
    assert driver.offer([VM]).no_room == {}
    cloud.zero_is_no_limit = False
    await refusal(driver, machine(driver, 2))
    wording.check(driver.offer([VM]).no_room["t"])
