"""Which images are removed from a real Docker or Podman, and which stay."""

from contextlib import ExitStack, closing

import pytest
from docker import APIClient

from tests.engines.containerd_store import ContainerdStoreDaemon
from tests.engines.dockerd import Daemon
from tests.engines.podman import private_podman
from tests.integration.as_is.engines import CONTAINERD_STORE, DOCKER, PODMAN
from tests.integration.docker.test_docker_images import IMAGE, serve  # noqa: F401 (a fixture)
from tests.integration.docker.test_docker_restart import SETTINGS
from tests.integration.factory.test_restart import PATIENCE_SECONDS, WORKER
from tools.space import Space
from tools.waiting import until
from vacnet.config.sections import DockerSettings
from vacnet.drivers.docker.client import DockerClient, DockerTimeouts
from vacnet.drivers.docker.pull import ImagePulls
from vacnet.drivers.docker.pulled import PulledImages

pytestmark = pytest.mark.engine("docker")

ONE, TWO = f"{IMAGE}:1", f"{IMAGE}:2"


class Host:
    """An engine and a registry. No object of vacnet outlives a step, as if the factory were killed."""

    def __init__(self, address, api, publish):
        self.address, self.api, self.publish = address, api, publish
        self.digest = publish()

    async def pull(self, name):
        with closing(DockerClient(self.address, DockerTimeouts(pull_seconds=PATIENCE_SECONDS))) as client:
            pulls = ImagePulls(client, DockerSettings(), "f1")
            await pulls.ensure(name)
            await pulls.close()
        return self.api.inspect_image(name)["Id"]

    async def keep_only(self, *names, factory="f1"):
        """Return the ids of the images that are left."""
        with closing(DockerClient(self.address)) as client:
            await PulledImages(client, factory).keep_only(names)
        return set(self.api.images(quiet=True))

    def tags(self):
        return {tag for image in self.api.images() for tag in image["RepoTags"] or ()}


@pytest.fixture(params=[DOCKER, CONTAINERD_STORE, PODMAN])
def store(request):
    return request.param


@pytest.fixture
def engine(store, make_engine):
    return make_engine(kind=ContainerdStoreDaemon if store == "containerd-store" else Daemon)


@pytest.fixture
def host(store, root, engine, serve):  # noqa: F811
    with ExitStack() as stack:
        address = engine.address
        if store == "podman":
            address = stack.enter_context(private_podman(root, engine.inside([])))
        yield Host(address, stack.enter_context(APIClient(address, version="auto")), serve)


async def test_old_images_are_removed_whether_pulled_by_digest_by_tags_or_by_a_tag_that_has_moved(host):
    await host.pull(f"{IMAGE}@{host.digest}")
    for names in ([ONE, TWO], [IMAGE]):
        host.publish()
        for name in names:
            await host.pull(name)
    host.publish()
    newest = await host.pull(IMAGE)
    assert await host.keep_only(IMAGE) == {newest}
    assert await host.keep_only() == set()


async def test_an_image_stays_while_any_of_its_names_is_needed(host):
    image = await host.pull(f"{IMAGE}@{host.digest}")
    await host.pull(ONE)
    assert await host.keep_only(f"{IMAGE}@{host.digest}") == {image}
    assert await host.keep_only("Not/A:Name") == set()


async def test_an_image_that_was_there_before_the_pull_is_not_touched(host):
    host.api.pull(ONE)
    await host.pull(ONE)
    await host.pull(TWO)
    await host.keep_only()
    assert host.tags() == {ONE, TWO}


async def test_an_image_stays_as_long_as_it_has_somebody_elses_tag_or_container(host):
    image = await host.pull(ONE)
    host.api.tag(ONE, IMAGE, "2")
    await host.pull(TWO)
    await host.keep_only()
    assert host.tags() >= {ONE, TWO}
    host.api.remove_image(TWO)
    container = host.api.create_container(ONE, "/bin/true")
    assert await host.keep_only() == {image}
    host.api.remove_container(container)
    assert await host.keep_only() == set()


async def test_an_image_is_removed_by_the_last_factory_that_needs_it(host):
    image = await host.pull(ONE)
    assert await host.keep_only(factory="f2") == {image}
    await host.keep_only(ONE, factory="f2")
    await host.keep_only()
    assert ONE in host.tags()
    assert await host.keep_only(factory="f2") == set()


@pytest.mark.slow
def test_a_factory_keeps_the_last_three_versions_although_it_is_killed(host, root):
    def deploy(version):
        image = f"{IMAGE}:{version}"
        host.publish()
        space.settings("shop", SETTINGS.format(socket=host.address, image=image, worker=WORKER))
        if not space.member(1).running():
            space.start()
        until(lambda: [one["Image"] for one in host.api.containers()] == [image], PATIENCE_SECONDS, image)

    with Space.make(root / "s", 1) as space:
        for version in (1, 2, 3):
            deploy(version)
        space.member(1).kill()
        deploy(4)
        until(lambda: ONE not in host.tags(), PATIENCE_SECONDS, "the first version is removed")
        assert host.tags() >= {f"{IMAGE}:{version}" for version in (2, 3, 4)}
