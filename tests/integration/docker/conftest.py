"""A site of its own for each test on the engine that is there; for faults, an engine of its own."""

from __future__ import annotations

import shutil
import tempfile
from collections.abc import Callable
from pathlib import Path

import pytest
from docker import APIClient

from tests.engines.dockerd import Daemon
from tests.integration.docker.docker_site import Site, socket_of_engine
from tools.engine import import_tiny_image

MakeEngine = Callable[..., Daemon]


def put_image(socket):
    """Put the tiny image into an engine and return its name."""
    api = APIClient(base_url=socket, version="auto", timeout=60)
    try:
        return import_tiny_image(api)
    finally:
        api.close()


@pytest.fixture(scope="session")
def image():
    return put_image(socket_of_engine())


@pytest.fixture
def root():
    # Not tmp_path: names of tests are sentences, and a socket's path has to fit 107 bytes.
    made = Path(tempfile.mkdtemp(prefix="vn-"))
    yield made
    shutil.rmtree(made)


@pytest.fixture
async def site(root, image):
    made = Site(root, socket_of_engine(), image)
    yield made
    await made.close()


@pytest.fixture
def make_engine(root):
    """Make engines that a test may kill."""
    made: list[Daemon] = []

    def make(*options, kind=Daemon):
        home = root / f"docker{len(made)}"
        home.mkdir()
        made.append(kind(home, options))
        made[-1].start()
        return made[-1]

    yield make
    for daemon in made:
        daemon.close()


@pytest.fixture
def engine(make_engine):
    return make_engine()


@pytest.fixture
async def own_site(engine, root):
    """A site on an engine of its own."""
    made = Site(root, engine.address, put_image(engine.address))
    yield made
    for driver in made.drivers:
        await driver.close()
    made.api.close()
