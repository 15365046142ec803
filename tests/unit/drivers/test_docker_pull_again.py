"""Which images a restart pulls again, by what each kind of engine and the registry say."""

import asyncio
import json
import threading
from contextlib import closing

import pytest
from structlog.testing import capture_logs

from tests import wording
from tests.unit.drivers.toy_docker import toy_docker
from vacnet.config.sections import DockerSettings
from vacnet.drivers.docker import pull
from vacnet.drivers.docker.client import THREADS, DockerClient
from vacnet.drivers.docker.pull import ImagePulls
from vacnet.machines.driver import UnavailableError

CONFIG = "sha256:" + "c" * 64
MANIFEST = "sha256:" + "d" * 64
NAME = "acme/worker"

HAS_IT = (200, {})
UNKNOWN = (404, {"message": "manifest unknown: manifest unknown"})
DENIED = (403, {"message": "denied: requested access to the resource is denied"})
WRONG_LOGIN = (401, {"message": "unauthorized: incorrect username or password"})
AWAY = (500, {"message": "dial tcp: lookup registry-1.docker.io: no such host"})
NO_LIST = (404, {"message": "Treating single images as manifest lists is not implemented"})


def classic(*repositories):
    return {"Id": CONFIG, "RepoDigests": [f"{one}@{MANIFEST}" for one in repositories]}


def containerd(*repositories):
    return classic(*repositories) | {"Id": MANIFEST}


@pytest.fixture
def is_pulled(tmp_path):
    async def restart(image, hub, *, name=NAME, podman=False, login=False):
        auth_file = tmp_path / "auth.json"
        auth_file.write_text(json.dumps({"auths": {"docker.io": {"auth": "bWU6cHc="}} if login else {}}))
        answers = {f"GET /images/{name}/json": (200, image), "POST /images/create": (200, "{}")}
        for held in image["RepoDigests"]:
            path = f"libpod/manifests/{held}" if podman else f"distribution/{held.replace('@', '%40')}"
            answers[f"GET /{path}/json"] = hub
        with toy_docker(answers) as engine, closing(DockerClient(engine.socket_address)) as client:
            if podman:
                engine.components = [{"Name": "Podman Engine", "Version": "4.3.1"}]
                engine.versions = ("1.24", "4.1")
            pulls = ImagePulls(client, DockerSettings(auth_file=str(auth_file)), "f1")
            try:
                await pulls.pull_again(name)
            finally:
                await pulls.close()
        return any(asked.what == "POST /images/create" for asked in engine.asked)

    return restart


@pytest.mark.parametrize(
    ("image", "hub", "expected"),
    [
        pytest.param(classic(), AWAY, False, id="classic store, built"),
        pytest.param(classic(NAME), AWAY, True, id="classic store, pulled"),
        pytest.param(classic("r.example.org/acme/worker"), HAS_IT, False, id="classic store, from elsewhere"),
        pytest.param(containerd(NAME), HAS_IT, True, id="containerd, pulled"),
        pytest.param(containerd(NAME), UNKNOWN, False, id="containerd, built, and a stranger has the name"),
        pytest.param(containerd(NAME), DENIED, False, id="containerd, built, and nobody has the name"),
    ],
)
async def test_docker_pulls_only_what_came_from_docker_hub(is_pulled, image, hub, expected):
    assert await is_pulled(image, hub) is expected


@pytest.mark.parametrize(
    ("repository", "hub", "login", "expected"),
    [
        pytest.param(f"localhost/{NAME}", HAS_IT, False, False, id="podman build"),
        pytest.param(f"docker.io/{NAME}", UNKNOWN, True, False, id="built through Docker's API"),
        pytest.param(f"docker.io/{NAME}", DENIED, False, False, id="nobody has the name"),
        pytest.param(f"docker.io/{NAME}", DENIED, True, True, id="private, so only a pull has the login"),
        pytest.param(f"docker.io/{NAME}", HAS_IT, False, True, id="pulled"),
        pytest.param(f"docker.io/{NAME}", NO_LIST, False, True, id="pulled, for one architecture"),
    ],
)
async def test_podman_pulls_only_what_came_from_docker_hub(is_pulled, repository, hub, login, expected):
    assert await is_pulled(classic(repository), hub, podman=True, login=login) is expected


@pytest.mark.parametrize(
    ("name", "hub", "login", "expected"),
    [
        pytest.param(NAME, DENIED, False, True, id="perhaps private"),
        pytest.param(NAME, DENIED, True, False, id="not even with the login"),
        pytest.param(NAME, UNKNOWN, False, False, id="public, without this version"),
        pytest.param("worker", DENIED, False, False, id="cannot be private"),
    ],
)
async def test_a_kept_image_that_may_be_a_private_one_gets_a_warning(is_pulled, name, hub, login, expected):
    with capture_logs() as lines:
        await is_pulled(containerd(name), hub, name=name, login=login)
    assert any(line["event"] == "docker.pull-denied" for line in lines) is expected


@pytest.mark.parametrize("name", ["redis", "redis:7", "library/redis", "docker.io/library/redis:7"])
@pytest.mark.parametrize("listed", ["redis", "docker.io/library/redis"])
async def test_all_spellings_of_an_official_image_are_the_same(is_pulled, name, listed):
    assert await is_pulled(classic(listed), AWAY, name=name)


async def test_a_name_with_a_registry_of_its_own_is_always_pulled(is_pulled):
    assert await is_pulled(classic(), AWAY, name="r.example.org/worker")


@pytest.mark.parametrize(("hub", "code"), [(AWAY, "image.pull-failed"), (WRONG_LOGIN, "image.withdrawn")])
async def test_the_restart_fails_if_only_docker_hub_could_tell_and_does_not(is_pulled, hub, code):
    with wording.raises(UnavailableError, code):
        await is_pulled(containerd(NAME), hub)


class SilentHub:
    """Takes the engine's questions and does not answer them."""

    def __init__(self):
        self.questions = threading.Semaphore(0)
        self.over = threading.Event()

    def __call__(self, _asked):
        self.questions.release()
        self.over.wait()
        return AWAY


@pytest.fixture
async def behind_firewall():
    hub = SilentHub()
    answers = {
        f"GET /images/{NAME}/json": (200, containerd(NAME)),
        f"GET /distribution/{NAME}%40{MANIFEST}/json": hub,
    }
    with toy_docker(answers) as engine, closing(DockerClient(engine.socket_address)) as client:
        pulls = ImagePulls(client, DockerSettings(), "f1")
        yield hub, client, pulls
        hub.over.set()
        await pulls.close()


async def test_a_silent_docker_hub_is_not_taken_for_the_engine(behind_firewall, monkeypatch):
    monkeypatch.setattr(pull, "STALL_SECONDS", 1.0)
    _, _, pulls = behind_firewall
    with wording.raises(UnavailableError, "image.pull-stalled"):
        await pulls.pull_again(NAME)


async def test_restarts_that_wait_for_docker_hub_do_not_hold_up_starts(behind_firewall):
    hub, client, pulls = behind_firewall
    restarts = []
    for _ in range(THREADS):
        restarts.append(asyncio.create_task(pulls.pull_again(NAME)))
        assert await asyncio.to_thread(hub.questions.acquire, timeout=10)
    async with asyncio.timeout(10):
        assert await client.make(lambda api: api.image(NAME))
    hub.over.set()
    await asyncio.gather(*restarts, return_exceptions=True)
