"""Which images a factory keeps, with a real record and the real caches of Apptainer and virtual machines."""

import os
from types import SimpleNamespace

import pytest

from tests.builders import make_settings
from tests.unit.machines.conftest import harness  # noqa: F401 (a fixture)
from vacnet.drivers.apptainer.images import pulled_file
from vacnet.factory.drivers import Drivers
from vacnet.factory.revisions.old_images import GONE_SECONDS, OldImages
from vacnet.factory.targets import TargetCatalog
from vacnet.fetch.http import Validators, parse_url
from vacnet.fetch.image_cache import CachedImage, ImageCache
from vacnet.problems import Problem

URL = "https://images.example.org/{}"


class Host:
    def __init__(self, record, state, model):
        self.record, self.state, self.model = record, state, model
        self.tables, self.files, self.machines = {}, {}, []
        self.pipes = SimpleNamespace(pipes={}, problems={})
        self.drivers = Drivers(self.settings, "f1", None, [].append)

    def settings(self):
        return make_settings(f'state_directory = "{self.state}"\n' + "".join(self.tables.values()))

    def fetch(self, version, url):
        if self.model == "apptainer":
            file = pulled_file(self.state / "apptainer", url)
            file.parent.mkdir(exist_ok=True)
        else:
            cache, sha256 = ImageCache(self.state / "images"), f"{version:064}"
            cache.directory.mkdir(exist_ok=True)
            cache.remember(parse_url(url), CachedImage(sha256, Validators(), 0, 0))
            file = cache.path(sha256)
        file.touch()
        os.utime(file, (0, 0))
        self.files[version] = file

    async def deploy(self, *versions, name="shop", arrives=True, more=""):
        for version in versions:
            self.tables[name] = (
                f'[targets.{name}]\nmachine_model = "{self.model}"\nuser_data = "run"\n'
                f'root_image = "{URL.format(version)}"\n{more}\n'
            )
            if arrives:
                self.fetch(version, URL.format(version))
            await self.kept()

    async def kept(self, now=0.0):
        """Return the versions that are left by a factory that has just started."""
        settings, manager = self.settings(), SimpleNamespace(unfinished=lambda: self.machines)
        catalog = TargetCatalog(lambda: settings, self.pipes, None)
        old_images = OldImages(self.record, catalog, manager, self.drivers)
        await old_images.load()
        await old_images.remove(now)
        return {version for version, file in self.files.items() if file.exists()}


@pytest.fixture(params=["apptainer", "vm"])
async def host(request, harness, tmp_path):  # noqa: F811
    async with harness.running():
        made = Host(harness.record, tmp_path, request.param)
        yield made
        await made.drivers.close()


only_vm = pytest.mark.parametrize("host", ["vm"], indirect=True)


async def test_each_target_keeps_its_image_and_the_two_before_even_without_machines(host):
    await host.deploy(1, name="other")
    await host.deploy(1, 2, 3, 4, 5)
    assert await host.kept(100 * GONE_SECONDS) == {1, 3, 4, 5}


async def test_an_image_that_was_rolled_back_to_is_recent_again(host):
    await host.deploy(1, 2, 3, 1, 4)
    assert await host.kept() == {3, 1, 4}


async def test_images_that_never_arrived_do_not_displace_those_that_did(host):
    await host.deploy(1, 2)
    await host.deploy(3, 4, 5, arrives=False)
    assert await host.kept() == {1, 2}


async def test_an_old_image_stays_until_its_last_machine_ends(host):
    await host.deploy(1)
    host.machines.append(SimpleNamespace(spec=SimpleNamespace(target=host.settings().targets[0])))
    await host.deploy(2, 3, 4)
    assert 1 in await host.kept()
    host.machines.clear()
    assert 1 not in await host.kept()


async def test_the_images_of_a_removed_target_stay_for_a_day(host):
    await host.deploy(1, 2)
    host.tables.clear()
    await host.kept()
    assert await host.kept(GONE_SECONDS - 1) == {1, 2}
    assert await host.kept(GONE_SECONDS) == set()


async def test_the_images_of_a_pipe_stay_as_long_as_it_cannot_be_read(host):
    await host.deploy(1, name="atlas-a")
    await host.deploy(2)
    host.tables.clear()
    host.pipes.problems["atlas"] = Problem("http.timeout", "no answer")
    await host.kept()
    assert await host.kept(100 * GONE_SECONDS) == {1}


@only_vm
async def test_an_image_is_removed_when_its_address_has_returned_a_newer_one(host):
    await host.deploy(1)
    host.fetch(2, URL.format(1))
    assert await host.kept() == {2}


@only_vm
async def test_a_pinned_image_stays_whichever_address_it_came_from(host):
    host.fetch(1, URL.format(1))
    await host.deploy(2, arrives=False, more=f'image_sha256 = "{1:064}"')
    assert await host.kept() == {1}


@only_vm
async def test_models_that_share_a_cache_keep_each_others_images(host):
    await host.deploy(1)
    host.model = "vm-raw"
    await host.deploy(2, name="other")
    assert await host.kept() == {1, 2}
