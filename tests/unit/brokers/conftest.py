"""Servers whose replies are replayed (see `replay.py`), and a clock that a test can move."""

import os
import ssl
import time
from contextlib import AsyncExitStack

import pytest

from tests.engines.loopback import only_loopback
from tests.integration.queues.brokers import make_certificate
from tests.left_out import leave_out
from tests.unit.brokers.polling import Polled
from tests.unit.brokers.redis_replay import Redis, Sentinel
from tests.unit.brokers.replay import REAL, REPLAYED, Recording


class Clock:
    """The Unix time stands still, so that requests are the same in each run. The monotonic time runs on."""

    START = 1_800_000_000.0

    def __init__(self):
        self._skipped = 0.0
        self._monotonic = time.monotonic

    def advance(self, seconds):
        """Move both times, and so the timers of the event loop too."""
        self._skipped += seconds

    def time(self):
        return self.START + self._skipped

    def monotonic(self):
        return self._monotonic() + self._skipped


class Certificate:
    """One for 127.0.0.1 that is its own authority."""

    def __init__(self, directory):
        self.path, self.key = make_certificate(directory)

    def for_server(self, *, needs_one_from_client=False):
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(self.path, self.key)
        if needs_one_from_client:
            context.load_verify_locations(self.path)
            context.verify_mode = ssl.CERT_REQUIRED
        return context


@pytest.fixture
def clock(monkeypatch):
    made = Clock()
    monkeypatch.setattr(time, "time", made.time)
    monkeypatch.setattr(time, "monotonic", made.monotonic)
    return made


@pytest.fixture(scope="module")
def own_network():
    if os.geteuid() != 0:
        leave_out("brokers", "only root makes the network name space that they run in")
    with only_loopback():
        yield


@pytest.fixture(autouse=True)
def no_public_authorities(monkeypatch):
    """No server here needs them, and loading them takes longer than most tests do."""
    monkeypatch.setenv("SSL_CERT_FILE", os.devnull)


@pytest.fixture(scope="session")
def certificate(tmp_path_factory):
    return Certificate(tmp_path_factory.mktemp("certificate"))


@pytest.fixture(params=[pytest.param(REAL, marks=pytest.mark.engine("redis")), REPLAYED])
def is_redis_real(request):
    if request.param == REAL:
        request.getfixturevalue("own_network")
    return request.param == REAL


@pytest.fixture
async def start_redis(is_redis_real, request, clock, tmp_path_factory):
    """Return a function that starts a server, with options for the command line of `redis-server`."""
    servers = []

    async def start(options="", kind=Redis):
        number = len(servers) + 1
        server = kind(Recording(request.node, f"{kind.__name__} {number}"), number, is_real=is_redis_real)
        servers.append(server)
        await server.start()
        cleanup.push_async_callback(server.finish)
        if is_redis_real:
            await server.launch(tmp_path_factory.mktemp("redis"), options)
        return server

    async with AsyncExitStack() as cleanup:
        yield start


@pytest.fixture
async def redis(start_redis):
    return await start_redis()


@pytest.fixture
def quick_retries(monkeypatch):
    """Let a client find out at once that a Redis is back."""
    monkeypatch.setattr("vacnet.brokers.redis_pipeline.RETRY_SECONDS", 0.002)


@pytest.fixture
def start_sentinel(start_redis):
    """Return a function that starts a Sentinel for a master."""

    async def start(master):
        sentinel = await start_redis("--sentinel", Sentinel)
        await sentinel.point_to(master)
        return sentinel

    return start


@pytest.fixture
async def queue():
    """Return a function that makes a `Polled` from the keys of `queue`. Request it after the servers."""
    async with AsyncExitStack() as cleanup:

        def make(url, kind="list", *, may_share=False, **keys):
            name = {"name": "jobs"} if kind == "list" else {}
            polled = Polled({"kind": kind, "url": url, **name, **keys}, may_share=may_share)
            cleanup.push_async_callback(polled.counter.close)
            return polled

        yield make


@pytest.fixture(autouse=True)
def _recorded_usual_names(monkeypatch):
    """A search asks for the usual queue of each library, so a new library would outdate the replies."""
    for module in ("rabbitmq", "search"):
        monkeypatch.setattr(f"vacnet.brokers.{module}.USUAL_NAMES", ("celery", "default"))
