"""What a push makes of a changed image, with each engine and a registry."""

import base64
import json
import threading
from contextlib import ExitStack

import pytest

from tests.engines.containerd_store import ContainerdStoreDaemon
from tests.engines.dockerd import Daemon
from tests.engines.loopback import only_loopback
from tests.engines.network_of import network_of
from tests.engines.podman import private_podman
from tests.integration.as_is.engines import APPTAINER, CONTAINERD_STORE, DOCKER, PODMAN, only_on
from tests.integration.docker.conftest import put_image
from tests.integration.docker.tiny_registry import NAME, Registry
from tests.unit.cli.conftest import vacnet  # noqa: F401 (a fixture)
from tests.unit.cli.push_site import PushSite, write

PORT = 5000
IMAGE = f"127.0.0.1:{PORT}/{NAME}"
TARGET = '[targets.shop]\ntarget_share = 1\nmachine_model = "{}"\nroot_image = "docker://{}"\n'
REFUSED = dict.fromkeys(("wn1", "wn2"), "push.cannot-start")


class ImageSite(PushSite):
    """The first host has no Docker engine, and the second has the one at `socket`."""

    def use(self, model, socket, registry):
        self.model, self.socket, self.registry = model, socket, registry
        for host, address in zip(self.hosts, (f"unix://{self.directory}/none", socket), strict=True):
            write(host / "auth.json", "{}")
            auth = f'auth_file = "{host}/auth.json"\n'
            engine = f'socket = "{address}"\n' if socket else ""
            write(host / "conf.d/engine.local.toml", f"[runtimes.{model}]\n{auth}{engine}")

    def push_image(self, image):
        write(
            self.hosts[0] / "conf.d/shop.toml", TARGET.format(self.model, image) + 'command = "/bin/true"\n'
        )
        return self.push()

    def warnings(self):
        return len(self.result["hosts"][1]["warnings"])


@pytest.fixture(params=[APPTAINER, DOCKER, CONTAINERD_STORE, PODMAN])
def site(request, root, vacnet, monkeypatch):  # noqa: F811 (the fixture)
    with ExitStack() as stack:
        if kind := {"docker": Daemon, "containerd-store": ContainerdStoreDaemon}.get(request.param):
            engine = request.getfixturevalue("make_engine")(kind=kind)
            stack.enter_context(network_of(engine.pid))
            socket = engine.address
        else:
            stack.enter_context(only_loopback())
            is_podman = request.param == "podman"
            socket = stack.enter_context(private_podman(root, ("unshare", "--mount"))) if is_podman else ""
        registry = stack.enter_context(Registry(PORT, "", 0.0))
        threading.Thread(target=registry.serve_forever, daemon=True).start()
        stack.callback(registry.shutdown)
        made = ImageSite(root, vacnet, monkeypatch, 2, checks_starts=True)
        made.use("docker" if socket else "apptainer", socket, registry)
        assert made.push() == {}
        yield made


def test_a_missing_tag_is_refused_and_an_unreachable_registry_is_a_warning(site):
    assert site.push_image(f"{IMAGE}:typo") == REFUSED, str(site.result)
    assert (site.push_image(f"{IMAGE}:1"), site.warnings()) == ({}, 0)
    assert (site.push_image(f"127.0.0.1:{PORT + 1}/{NAME}:1"), site.warnings()) == ({}, 1)


def test_a_private_registry_is_asked_with_the_credentials_of_each_host(site, request):
    login = base64.b64encode(b"shop:secret").decode()
    site.registry.expected = f"Basic {login}"
    if request.node.callspec.params["site"] != "podman":  # its refusal says nothing about the credentials
        assert site.push_image(f"{IMAGE}:1") == REFUSED
    write(site.hosts[1] / "auth.json", json.dumps({"auths": {f"127.0.0.1:{PORT}": {"auth": login}}}))
    assert (site.push_image(f"{IMAGE}:1"), site.warnings()) == ({}, 0)


@only_on(DOCKER, CONTAINERD_STORE, PODMAN)
def test_an_image_that_was_built_on_the_host_needs_no_registry(site):
    assert (site.push_image(put_image(site.socket)), site.warnings()) == ({}, 0)
