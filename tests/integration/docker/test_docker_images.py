"""Images that are there, that come, that come slowly, and that cannot be had."""

from __future__ import annotations

import asyncio
import json
import os
import subprocess
import sys
import time
from base64 import b64encode
from collections.abc import Callable
from contextlib import closing
from pathlib import Path

import pytest

from tests import codes
from tests.integration.as_is.exec_host import Host
from tests.unit.record.record_samples import Clocks
from vacnet.config.sections import PullPolicy
from vacnet.drivers.docker.client import DockerClient, DockerTimeouts
from vacnet.drivers.docker.pulled import PulledImages
from vacnet.machines.driver import UnavailableError
from vacnet.record.store import DATABASE

pytestmark = pytest.mark.engine("docker")

ROOT = Path(__file__).parents[3]
PORT = 5000
IMAGE = f"127.0.0.1:{PORT}/tiny"

Serve = Callable[..., str]


@pytest.fixture
def serve(engine):
    """Run a registry where the engine reaches it; each call replaces the one before by another image."""
    running: list[subprocess.Popen[str]] = []

    def start(credentials="", bytes_per_second=0):
        _end(running)
        words = [sys.executable, "-m", "tests.integration.docker.tiny_registry"]
        options = [str(PORT), credentials, str(bytes_per_second)]
        command = engine.inside([*words, *options])
        # Entering a mount name space leads to its root directory.
        environment = {**os.environ, "PYTHONPATH": str(ROOT)}
        running.append(subprocess.Popen(command, stdout=subprocess.PIPE, text=True, env=environment))
        assert running[-1].stdout is not None
        return running[-1].stdout.readline().strip()

    yield start
    _end(running)


def _end(running):
    for one in running:
        one.kill()
        one.communicate()
    running.clear()


def _layers_fetched(engine):
    asked = ["busybox", "wget", "-qO-", f"http://127.0.0.1:{PORT}/count"]
    return int(subprocess.run(engine.inside(asked), capture_output=True, check=True).stdout)


@pytest.mark.slow
async def test_a_missing_image_is_pulled_once_for_all_waiting_starts(own_site, engine, serve):
    serve(bytes_per_second=2e6)
    driver = own_site.driver()
    specs = [own_site.spec("exit 0", root_image=f"docker://{IMAGE}") for _ in range(5)]
    await asyncio.gather(*(driver.start(spec) for spec in specs))
    assert len(own_site.containers()) == 5
    assert _layers_fetched(engine) == 1


async def test_an_image_that_exec_has_pulled_is_removed_by_a_factory_that_began_without_a_name(
    own_site, serve
):
    serve()
    host = Host(own_site)
    host.set_target(root_image=f"docker://{IMAGE}")
    await (await Clocks().open(host.factory.state / DATABASE, factory="localhost")).close()
    with closing(DockerClient(own_site.settings.socket)) as client:
        assert host.run("true").returncode == 0
        await PulledImages(client, "localhost").keep_only([])
    assert own_site.api.images(IMAGE) == []


@pytest.mark.slow
async def test_an_image_named_by_its_digest_is_that_image(own_site, serve):
    digest = serve()
    driver = own_site.driver(pull_policy=PullPolicy.ALWAYS)
    spec = own_site.spec("exit 0", root_image=f"{IMAGE}@{digest}")
    assert (await own_site.run(spec, driver)).exit_code == 0
    serve()
    again = own_site.spec("exit 0", root_image=f"{IMAGE}@{digest}")
    assert (await own_site.run(again, driver)).exit_code == 0


@pytest.mark.slow
async def test_always_takes_what_the_tag_means_now_and_missing_what_is_here(own_site, serve):
    serials = []
    for policy in (PullPolicy.MISSING, PullPolicy.MISSING, PullPolicy.ALWAYS):
        serve()
        spec = own_site.spec("exit 0", root_image=IMAGE)
        await own_site.run(spec, own_site.driver(pull_policy=policy))
        serials.append(own_site.inspect(spec.name)["Config"]["Labels"]["serial"])
    assert serials[0] == serials[1] != serials[2]


@pytest.mark.slow
async def test_a_slow_pull_is_reported_and_continues_without_blocking_others(own_site, serve):
    serve(bytes_per_second=400_000)
    driver = own_site.driver(timeouts=DockerTimeouts(pull_seconds=0.7))
    slow, quick = own_site.spec("exit 0", root_image=IMAGE), own_site.spec("exit 0")
    waiting = asyncio.create_task(driver.start(slow))
    began = time.monotonic()
    await driver.start(quick)
    assert time.monotonic() - began < 10.0
    with codes.raises(UnavailableError, "image.pulling", IMAGE):
        await waiting
    assert own_site.inspect(slow.name) == {}
    told = []
    async with asyncio.timeout(60):
        while True:
            try:
                await driver.start(slow)
                break
            except UnavailableError as later:
                told.append(str(later))
    assert any("of 1 MB downloaded" in words for words in told), told


@pytest.mark.slow
async def test_an_image_nobody_has_is_reported_with_its_name_its_registry_and_what_to_do(own_site, serve):
    serve()
    driver = own_site.driver()
    with pytest.raises(UnavailableError) as told:
        await driver.start(own_site.spec("", root_image="docker://127.0.0.1:5000/nothing:v1"))
    assert told.value.problem.code == "image.withdrawn"
    assert "root_image" in told.value.problem.remedy
    assert own_site.containers() == []


async def test_a_registry_that_cannot_be_reached_is_reported(own_site):
    with codes.raises(UnavailableError, "image.pull-failed", "127.0.0.1:9"):
        await own_site.driver().start(own_site.spec("", root_image="127.0.0.1:9/tiny"))


@pytest.mark.slow
async def test_never_pulls_nothing_and_says_how_to_get_the_image(own_site, serve):
    serve()
    driver = own_site.driver(pull_policy=PullPolicy.NEVER)
    with codes.raises(UnavailableError, "image.never-pulled", IMAGE):
        await driver.start(own_site.spec("", root_image=IMAGE))
    assert (await own_site.run(own_site.spec("exit 0"), driver)).exit_code == 0


@pytest.fixture
def auth_file(root):
    file = root / "auth.json"
    secret = b64encode(b"me:hunter2").decode()
    file.write_text(json.dumps({"auths": {f"127.0.0.1:{PORT}": {"auth": secret}}}))
    return file


@pytest.mark.slow
async def test_credentials_are_taken_from_the_sites_file_and_shown_to_nobody(
    own_site, serve, auth_file, capsys
):
    serve("me:hunter2")
    told = ""
    with pytest.raises(UnavailableError) as refused:
        await own_site.driver().start(own_site.spec("", root_image=IMAGE))
    assert "auth_file in [runtimes.docker]" in str(refused.value)
    driver = own_site.driver(auth_file=str(auth_file))
    assert (await own_site.run(own_site.spec("exit 0", root_image=IMAGE), driver)).exit_code == 0
    told = "".join(capsys.readouterr())
    assert "docker.pulled" in told
    assert "hunter2" not in told
    assert b64encode(b"me:hunter2").decode() not in told


async def test_a_file_of_credentials_that_cannot_be_read_is_named(own_site, serve):
    serve()
    driver = own_site.driver(auth_file="/nowhere/auth.json")
    with codes.raises(UnavailableError, "auth-file.unreadable", "/nowhere/auth.json"):
        await driver.start(own_site.spec("", root_image=IMAGE))
