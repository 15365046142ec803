"""Which of a cloud's images a machine boots, what a pipe may boot, and uploads."""

import json

import pytest
from msgspec.structs import replace

from tests import wording
from tests.builders import make_settings
from tests.support.toy_cloud import PROJECT
from tests.unit.drivers.openstack.samples import VM, machine, refusal
from vacnet.config.pipe import read_pipe

pytestmark = pytest.mark.medium

UPLOADED = replace(VM, root_image="disk")


@pytest.fixture(autouse=True)
def _disk(tmp_path):
    (tmp_path / "disk").write_bytes(b"disk")


def booting(image):
    return replace(VM, root_image=f"image:{image}")


def images_booted(cloud):
    return [server["imageRef"] for server in cloud.created]


async def test_an_image_is_found_by_its_id_and_among_those_of_the_community(cloud, make):
    image, driver = cloud.add_image("theirs", "community", "stranger"), make()
    for number, name in enumerate((image, "theirs")):
        await driver.start(machine(driver, number, booting(name)))
    assert images_booted(cloud) == [image, image]


async def test_a_community_image_never_takes_the_place_of_another_of_its_name(cloud, make):
    (public,) = cloud.images
    cloud.add_image("blank", "community", "stranger", created_at="2999-01-01T00:00:00Z")
    await (driver := make()).start(machine(driver, 0))
    del cloud.images[public]
    wording.check(await refusal(driver := make(), machine(driver, 1)))
    assert images_booted(cloud) == [public]


async def test_a_name_that_several_have_published_is_refused(cloud, make):
    for owner in ("one", "another"):
        cloud.add_image("theirs", "community", owner)
    wording.check(await refusal(driver := make(), machine(driver, 0, booting("theirs"))))


async def test_glance_is_not_asked_again_for_each_machine(cloud, make):
    driver = make()
    for target in (VM, UPLOADED):
        await driver.start(machine(driver, len(cloud.created), target))
    asked = cloud.count("GET /image")
    for target in (VM, UPLOADED):
        await driver.start(machine(driver, len(cloud.created), target))
    assert cloud.count("GET /image") == asked


async def test_refused_uploads_use_one_image_until_they_are_allowed(cloud, make):
    cloud.fail("PUT /image", 403, "Not allowed to upload image data", times=3)
    for number in range(3):
        problem = await refusal(driver := make(), machine(driver, number, UPLOADED))
    wording.check(problem)
    await driver.start(machine(driver, 3, UPLOADED))
    assert (cloud.count("POST /image"), cloud.deleted_ids) == (1, set())


async def test_an_image_is_uploaded_with_its_properties_and_again_when_they_change(cloud, make):
    for number, firmware in enumerate(("", "uefi", "uefi", "bios", "")):
        driver = make(image_properties={"hw_firmware_type": firmware} if firmware else {})
        await driver.start(machine(driver, number, UPLOADED))
    booted = [cloud.images[image].get("hw_firmware_type") for image in images_booted(cloud)]
    assert (booted, cloud.count("PUT /image")) == ([None, "uefi", "uefi", "bios", None], 3)


# --- pipes ------------------------------------------------------------------------------------------


def from_pipe(driver, image, site="", prefix="vo"):
    """Give a driver the settings of a site with one pipe, and return that pipe's target."""
    settings = make_settings(f'[pipes.{prefix}]\nvacuum_pipe_url = "/pipe.json"\ntarget_share = 1\n{site}')
    driver.use(replace(settings, openstack=driver.project.settings))
    entry = {"suffix": "x", "target_share": 1, "machine_model": "vm", "root_image": image, "user_data": "u"}
    (target,) = read_pipe(settings.pipes[0], json.dumps({"machinetypes": [entry]}).encode(), settings).targets
    return target


@pytest.mark.parametrize("visibility", ["private", "shared", "community"])
@pytest.mark.parametrize("by_id", [False, True], ids=["by-name", "by-id"])
async def test_a_pipe_cannot_boot_an_image_that_is_not_public(cloud, make, visibility, by_id):
    image, driver = cloud.add_image("backup", visibility, PROJECT), make()
    target = from_pipe(driver, f"image:{image if by_id else 'backup'}", 'allow_private_images = ["other"]')
    problem = await refusal(driver, machine(driver, 0, target))
    offer = driver.offer([target])
    assert (cloud.created, offer.refused_images, list(offer.unfit)) == ([], (problem,), [target.name])
    wording.check(problem, hide=[image])


@pytest.mark.parametrize(
    "site",
    [
        'allow_private_images = ["backup"]',
        'allow_private_images = ["image:back*"]',
        'root_image = "image:backup"',
        '[targets.vo-x]\nroot_image = "image:backup"',
    ],
    ids=["name", "pattern", "set-for-the-pipe", "set-for-the-target"],
)
async def test_a_pipe_boots_a_private_image_if_the_site_says_so(cloud, make, site):
    image, driver = cloud.add_image("backup", "private", PROJECT), make()
    await driver.start(machine(driver, 0, from_pipe(driver, "image:backup", site)))
    assert images_booted(cloud) == [image]


async def test_a_pipe_gets_the_public_image_and_the_site_its_own_of_the_same_name(cloud, make):
    (public,) = cloud.images
    private, driver = cloud.add_image("blank", "private", PROJECT), make()
    for number, target in enumerate((from_pipe(driver, "image:blank"), VM)):
        await driver.start(machine(driver, number, target))
    assert images_booted(cloud) == [public, private]


async def test_what_was_uploaded_for_a_pipe_is_open_to_that_pipe_alone(cloud, make):
    driver = make()
    await driver.start(machine(driver, 0, from_pipe(driver, "disk")))
    named = f"image:{cloud.images[images_booted(cloud)[0]]['name']}"
    await driver.start(machine(driver, 1, from_pipe(driver, named)))
    problem = await refusal(driver, machine(driver, 2, from_pipe(driver, named, prefix="other")))
    assert problem.code == "pipe.image-private"
