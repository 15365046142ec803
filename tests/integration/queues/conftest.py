import os

import pytest

from tests.engines.loopback import only_loopback
from tests.integration.examples.site import Site
from tests.integration.queues.asking import Asker
from tests.integration.queues.reporting import Reporter
from tests.left_out import leave_out


@pytest.fixture(scope="module")
def own_network():
    if os.geteuid() != 0:
        leave_out("brokers", "only root makes the network name space that they run in")
    with only_loopback():
        yield


@pytest.fixture
def site(own_network):
    with Site() as made:
        yield made


@pytest.fixture
async def asker(site):
    """Return a function that makes an `Asker` from the keys of `queue`."""
    made = []

    def make(kind, url, **keys):
        made.append(Asker({"kind": kind, "url": url, **keys}))
        return made[-1]

    yield make
    for one in made:
        await one.counter.close()


@pytest.fixture
async def reporter(site):
    """Return a function that makes a `Reporter` for an application."""
    made = []

    def make(app, **keys):
        made.append(Reporter(app, **keys))
        return made[-1]

    yield make
    for one in made:
        await one.reader.close()
