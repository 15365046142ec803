"""A restart updates an image from Docker Hub, but never one that was built here, in each store of images.

A real registry on the engine's own loopback interface stands in for Docker Hub.
"""

import io
import shutil
import subprocess
from contextlib import ExitStack, closing

import pytest
from docker import APIClient

from tests.engines.containerd_store import ContainerdStoreDaemon
from tests.engines.dockerd import Daemon
from tests.engines.podman import private_podman
from tests.engines.ready import wait_until_it_answers
from tests.integration.as_is.engines import CONTAINERD_STORE, DOCKER, PODMAN
from tests.integration.docker.conftest import put_image
from vacnet.config.sections import DockerSettings
from vacnet.drivers.docker.client import DockerClient
from vacnet.drivers.docker.pull import ImagePulls

pytestmark = [pytest.mark.slow, pytest.mark.engine("docker"), pytest.mark.engine("registry")]

HUB = "127.0.0.1:5000"
NAME = "acme/worker"
READY_SECONDS = 60


class Host:
    """An engine whose images have a variable that says where they come from."""

    def __init__(self, address, api):
        self.address = address
        self.api = api
        self._base = put_image(address)

    def build(self, name, origin):
        recipe = io.BytesIO(f"FROM {self._base}\nENV ORIGIN={origin}\n".encode())
        _succeed(self.api.build(fileobj=recipe, tag=name, rm=True, decode=True))

    def publish(self, origin):
        self.build(f"{HUB}/{NAME}", origin)
        _succeed(self.api.push(f"{HUB}/{NAME}", "latest", stream=True, decode=True))
        self.api.remove_image(f"{HUB}/{NAME}")

    async def run(self, step):
        with closing(DockerClient(self.address)) as client:
            pulls = ImagePulls(client, DockerSettings(), "f1")
            try:
                return await step(pulls, NAME)
            finally:
                await pulls.close()

    async def origin_after_restart(self):
        await self.run(ImagePulls.pull_again)
        variables = dict(line.split("=", 1) for line in self.api.inspect_image(NAME)["Config"]["Env"])
        return variables["ORIGIN"]


def _succeed(lines):
    assert [line for line in lines if "error" in line] == []


@pytest.fixture(params=[DOCKER, CONTAINERD_STORE, PODMAN])
def host(request, root, make_engine):
    kind = ContainerdStoreDaemon if request.param == "containerd-store" else Daemon
    engine = make_engine(f"--registry-mirror=http://{HUB}", kind=kind)
    settings = root / "registry.yml"
    settings.write_text(
        f"version: 0.1\nstorage: {{filesystem: {{rootdirectory: {root}/hub}}}}\nhttp: {{addr: '{HUB}'}}\n"
    )
    with ExitStack() as stack:
        log = stack.enter_context((root / "registry.log").open("wb"))
        serve = engine.inside(["docker-registry", "serve", str(settings)])
        registry = stack.enter_context(subprocess.Popen(serve, stdout=log, stderr=log))
        stack.callback(registry.kill)
        ask = engine.inside(["busybox", "wget", "-qO-", f"http://{HUB}/v2/"])
        wait_until_it_answers(ask, registry, root / "registry.log", READY_SECONDS)
        address = engine.address
        if request.param == "podman":
            address = stack.enter_context(private_podman(root, engine.inside([]), hub=HUB))
        made = Host(address, stack.enter_context(APIClient(address, version="auto")))
        made.publish("hub")
        yield made


async def test_an_image_that_was_built_here_stays(host):
    host.build(NAME, "here")
    assert await host.origin_after_restart() == "here"


async def test_a_build_that_replaced_a_pulled_image_stays(host):
    await host.run(ImagePulls.ensure)
    host.build(NAME, "here")
    assert await host.origin_after_restart() == "here"


async def test_a_build_that_was_pushed_under_another_name_stays(host):
    host.build(NAME, "here")
    host.api.tag(NAME, f"{HUB}/own/worker")
    _succeed(host.api.push(f"{HUB}/own/worker", "latest", stream=True, decode=True))
    assert await host.origin_after_restart() == "here"


async def test_an_image_that_vacnet_pulled_is_updated_although_the_registry_has_dropped_it(host, root):
    await host.run(ImagePulls.ensure)
    shutil.rmtree(root / "hub/docker/registry/v2/repositories" / NAME / "_manifests")
    host.publish("newer")
    assert await host.origin_after_restart() == "newer"


async def test_an_image_that_was_pulled_by_hand_is_updated(host):
    host.api.pull(NAME, "latest")
    host.publish("newer")
    assert await host.origin_after_restart() == "newer"


async def test_hosts_with_different_stores_agree_on_what_an_image_is(host, make_engine):
    other = make_engine().address
    with APIClient(other, version="auto") as api:
        classic = Host(other, api)
        classic.build(NAME, "here")
        host.build(NAME, "here")
        assert await host.run(ImagePulls.identify) == await classic.run(ImagePulls.identify)
        host.build(NAME, "changed")
        assert await host.run(ImagePulls.identify) != await classic.run(ImagePulls.identify)
