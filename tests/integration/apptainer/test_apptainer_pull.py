"""Images of registries: pulled once for all machines, with credentials, and kept within a bound."""

import asyncio
import base64
import json
import os
import threading

import pytest

from tests import codes
from tests.integration.docker.tiny_registry import NAME, Registry
from vacnet.machines.driver import UnavailableError

pytestmark = pytest.mark.engine("apptainer")


@pytest.fixture
def serve():
    """Start registries of this test."""
    running = []

    def start(credentials=""):
        registry = Registry(0, credentials, 0.0)
        threading.Thread(target=registry.serve_forever, daemon=True).start()
        running.append(registry)
        return registry, f"docker://127.0.0.1:{registry.server_port}/{NAME}:latest"

    yield start
    for registry in running:
        registry.shutdown()
        registry.server_close()


async def test_one_pull_serves_all_machines_of_a_burst_and_those_after_it(site, serve):
    registry, image = serve()
    driver = site.driver()
    specs = [site.spec("exit 3", root_image=image) for _ in range(3)]
    await asyncio.gather(*(driver.start(spec) for spec in specs))
    assert [(await site.ended(driver, spec.id)).exit_code for spec in specs] == [3, 3, 3]
    assert (await site.run(site.spec("exit 4", root_image=image))).exit_code == 4
    assert registry.layers_fetched == 1
    assert [path.suffix for path in (site.root / "apptainer").iterdir()] == [".sif"]


async def test_a_tag_is_pulled_again_for_a_restart_and_the_copy_stays_if_that_fails(site, serve):
    registry, image = serve()
    driver, spec = site.driver(), site.spec("exit 3", root_image=image)
    await driver.images.fetch_again(spec.target)
    assert registry.layers_fetched == 0
    assert (await site.run(spec, driver)).exit_code == 3
    await driver.images.fetch_again(spec.target)
    assert registry.layers_fetched == 2
    registry.expected = "nobody may"
    with codes.raises(UnavailableError, "image.pull-failed"):
        await driver.images.fetch_again(spec.target)
    assert (await site.run(site.spec("exit 4", root_image=image), driver)).exit_code == 4


@pytest.mark.parametrize("part", [0.0, 0.5])
async def test_an_image_that_a_power_cut_left_in_part_is_pulled_again(site, serve, part):
    registry, image = serve()
    driver = site.driver()
    assert (await site.run(site.spec("exit 3", root_image=image), driver)).exit_code == 3
    (kept,) = (site.root / "apptainer").glob("*.sif")
    os.truncate(kept, int(kept.stat().st_size * part))
    assert (await site.run(site.spec("exit 4", root_image=image), driver)).exit_code == 4
    assert registry.layers_fetched == 2


@pytest.mark.parametrize(
    "entry",
    [{"auth": base64.b64encode(b"reader:secret").decode()}, {"username": "reader", "password": "secret"}],
    ids=["auth", "password"],
)
async def test_credentials_are_those_of_the_file_and_without_them_it_says_where(site, serve, entry):
    registry, image = serve("reader:secret")
    driver = site.driver()
    with codes.raises(UnavailableError, "image.pull-failed", "auth_file", "[runtimes.apptainer]"):
        await driver.start(site.spec("exit 0", root_image=image))
    file = site.root / "auth.json"
    file.write_text(json.dumps({"auths": {f"127.0.0.1:{registry.server_port}": entry}}))
    driver.images.settings = type(driver.images.settings)(auth_file=str(file))
    assert (await site.run(site.spec("exit 5", root_image=image), driver)).exit_code == 5


async def test_the_image_used_longest_ago_makes_room(site, serve):
    images = [serve()[1] for _ in range(2)]
    driver = site.driver()
    driver.images.settings = type(driver.images.settings)(images_bytes_max=1)
    for image in images:
        assert (await site.run(site.spec("exit 6", root_image=image), driver)).exit_code == 6
    assert len(list((site.root / "apptainer").iterdir())) == 1


async def test_only_pulled_images_that_are_not_needed_are_removed(site, serve):
    driver = site.driver()
    old, new = (site.spec("exit 0", root_image=serve()[1]) for _ in range(2))
    for spec in (old, new):
        await site.run(spec, driver)
    (site.root / "apptainer" / "mine.sif").touch()
    await driver.images.keep_only({key := driver.images.key(new.target)})
    assert {path.name for path in (site.root / "apptainer").iterdir()} == {key, "mine.sif"}
