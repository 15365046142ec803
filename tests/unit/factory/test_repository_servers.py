"""A CernVM-FS repository is good as long as its client can reach a server."""

import asyncio
import base64
import socket
import ssl
import threading
import time
from contextlib import asynccontextmanager

import pytest

from tests import codes, wording
from tests.support.cvmfs import DIRECT, NAME, Client, Server, Squid, write_mountinfo
from tests.support.ipv6 import has_ipv6
from tests.unit.fetch.certificates import write_site
from tools.waiting import eventually
from vacnet.factory.cvmfs import probe, repositories, servers
from vacnet.factory.cvmfs.repositories import Repositories
from vacnet.machines.driver import UnavailableError

pytestmark = pytest.mark.medium

UNREACHABLE = "cvmfs.unreachable"


@pytest.fixture
def tree(tmp_path, monkeypatch):
    made = tmp_path / "cvmfs"
    monkeypatch.setattr(repositories, "CVMFS", made)
    monkeypatch.setattr(repositories, "CHECK_SECONDS", 0.02)
    monkeypatch.setattr(repositories, "POLL_SECONDS", 0.005)
    monkeypatch.setattr(repositories, "END_SECONDS", 60.0)
    monkeypatch.setattr(servers, "MOUNTINFO", write_mountinfo(made))
    monkeypatch.setattr(servers, "PAUSE_SECONDS", 0.0)
    monkeypatch.setattr(servers, "RETRY_SECONDS", 0.05)
    monkeypatch.setattr(probe, "STAGGER_SECONDS", 0.01)
    return made


@pytest.fixture
def start():
    """Start a server or a proxy, which is stopped after the test."""
    started = []

    def start_one(kind, **options):
        started.append(kind(**options))
        return started[-1]

    yield start_one
    for service in started:
        service.stop()


@pytest.fixture
def server(start):
    return start(Server)


@pytest.fixture
def squid(start):
    return start(Squid)


@pytest.fixture
def dead_server(start):
    made = start(Server)
    made.stop()
    return made


@pytest.fixture
def dead_squid(start):
    made = start(Squid)
    made.stop()
    return made


@pytest.fixture
def tls(tmp_path):
    """A server's TLS settings, with a certificate that this host does not trust."""
    write_site(tmp_path)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(tmp_path / "x509cert.pem", tmp_path / "x509key.pem")
    return context


class Verdicts(list):
    """Each change of the repository's problem, which is None while it is good."""

    def report(self, found):
        if NAME in found and self[-1:] != [found[NAME]]:
            self.append(found[NAME])

    @property
    def codes(self):
        return [problem and problem.code for problem in self]


@asynccontextmanager
async def _watching(needed=(NAME,)):
    """Watch the repository, and wait for the first verdict."""
    verdicts = Verdicts()
    running = asyncio.create_task(Repositories(lambda: needed, verdicts.report).run())
    try:
        await eventually(lambda: verdicts, "there is a verdict")
        yield verdicts
    finally:
        running.cancel()
        await asyncio.wait([running])


async def _verdict():
    async with _watching() as verdicts:
        return verdicts[0]


async def _requests(service, number):
    """Wait until a server or proxy has got this many more requests."""
    wanted = len(service.requests) + number
    await eventually(lambda: len(service.requests) >= wanted, "it was asked again")


@asynccontextmanager
async def _watching_rarely(monkeypatch):
    """Watch the repository, with no regular probe after the first."""
    monkeypatch.setattr(servers, "PAUSE_SECONDS", 300.0)
    verdicts = Verdicts()
    watch = Repositories(lambda: (NAME,), verdicts.report)
    running = asyncio.create_task(watch.run())
    try:
        await eventually(lambda: verdicts, "there is a verdict")
        yield watch
    finally:
        running.cancel()
        await asyncio.wait([running])


# --- before a start --------------------------------------------------------------------------------------


async def test_a_start_is_refused_although_the_proxy_has_a_recent_copy(tree, server, squid, monkeypatch):
    Client(tree, [server.url], [squid.url])
    async with _watching_rarely(monkeypatch) as watch:
        server.stop()
        squid.let_pass(3)
        with codes.raises(UnavailableError, UNREACHABLE):
            await watch.confirm([NAME])


async def test_machines_that_start_together_share_one_probe(tree, server, monkeypatch):
    Client(tree, [server.url])
    async with _watching_rarely(monkeypatch) as watch:
        before = len(server.requests)
        await asyncio.gather(*(watch.confirm([NAME]) for _ in range(20)))
    assert len(server.requests) == before + 1


async def test_a_copy_from_before_a_failure_does_not_end_the_warning(tree, server, squid):
    Client(tree, [server.url], [squid.url])
    async with _watching() as verdicts:
        squid.status = 503
        await eventually(lambda: verdicts[-1])
        server.stop()
        squid.status = None
        await _requests(squid, 10)
    assert None not in verdicts[1:]


# --- outages ---------------------------------------------------------------------------------------------


async def test_an_outage_is_reported_before_any_file_has_failed(tree, server):
    Client(tree, [server.url])
    async with _watching() as verdicts:
        server.stop()
        await eventually(lambda: verdicts[-1])
    assert verdicts.codes == [None, UNREACHABLE]
    wording.check(verdicts[-1], hide=[server.origin])


async def test_an_outage_stays_reported_long_after_the_last_error(tree, dead_server, squid):
    client = Client(tree, [dead_server.url], [squid.url])
    assert not client.can_open("new")
    async with _watching() as verdicts:
        client.set(timestamp_last_ioerr=int(time.time()) - 3600)
        await _requests(squid, 10)
    assert verdicts.codes == [UNREACHABLE]
    wording.check(verdicts[-1], hide=[dead_server.origin, squid.origin])


async def test_a_repository_is_good_again_when_its_server_returns(tree, dead_server, squid):
    client = Client(tree, [dead_server.url], [squid.url])
    assert not client.can_open("new")
    async with _watching() as verdicts:
        dead_server.start()
        await eventually(lambda: verdicts[-1] is None)
    assert verdicts.codes == [UNREACHABLE, None]


async def test_an_old_copy_in_the_proxy_does_not_hide_an_outage(tree, server, squid):
    Client(tree, [server.url], [squid.url])
    assert await _verdict() is None
    server.stop()
    squid.let_pass(20)
    assert (await _verdict()).code == UNREACHABLE


async def test_a_network_that_swallows_requests_is_reported_after_the_clients_timeout(tree, server, squid):
    Client(tree, [server.url], [squid.url]).set(timeout=1)
    squid.lose_all_requests()
    problem = await _verdict()
    assert problem.code == UNREACHABLE
    wording.check(problem, hide=[server.origin, squid.origin])


async def test_a_server_without_the_repository_is_reported(tree, server):
    Client(tree, [f"{server.origin}/cvmfs/other.example.org"])
    assert (await _verdict()).code == UNREACHABLE


async def test_the_warning_stays_the_same_while_the_client_changes_servers(tree, start, dead_server, squid):
    other = start(Server)
    other.stop()
    client = Client(tree, [dead_server.url, other.url], [squid.url])
    async with _watching() as verdicts:
        client.set(host_list=f"{other.url};{dead_server.url}")
        await _requests(squid, 10)
    assert verdicts.codes == [UNREACHABLE]


async def test_the_warning_changes_with_the_cause(tree, dead_server, dead_squid):
    Client(tree, [dead_server.url], [dead_squid.url])
    async with _watching() as verdicts:
        dead_squid.start()
        await eventually(lambda: len(verdicts) > 1)
    assert verdicts.codes == [UNREACHABLE, UNREACHABLE]


# --- faults that the client survives ---------------------------------------------------------------------


async def test_one_unreadable_file_leaves_the_repository_good(tree, server):
    client = Client(tree, [server.url])
    assert not client.can_open("lost")
    async with _watching() as verdicts:
        assert not client.can_open("lost")
        await _requests(server, 3)
    assert verdicts == [None]


async def test_one_lost_request_leaves_the_repository_good(tree, server):
    Client(tree, [server.url]).set(timeout_direct=1)
    server.requests_to_lose = 1
    assert await _verdict() is None


async def test_a_dead_server_and_a_dead_proxy_are_passed_over(tree, dead_server, server, dead_squid, squid):
    client = Client(tree, [dead_server.url, server.url], [dead_squid.url, squid.url])
    assert await _verdict() is None
    assert client.can_open("new")


async def test_a_silent_server_is_passed_over_without_waiting_for_it(tree, start, server):
    silent = start(Server)
    silent.lose_all_requests()
    Client(tree, [silent.url, server.url]).set(timeout_direct=30)
    assert await _verdict() is None


async def test_a_proxy_that_refuses_the_host_is_passed_over(tree, server, squid):
    client = Client(tree, [server.url], [squid.url, DIRECT])
    client.set(nioerr=5)
    squid.status = 403
    assert await _verdict() is None
    assert client.can_open("new")


async def test_a_proxy_that_reaches_no_server_decides_once_the_client_has_failed(tree, server, squid):
    client = Client(tree, [server.url], [squid.url, DIRECT])
    squid.status = 503
    async with _watching() as verdicts:
        assert not client.can_open("new")
        await eventually(lambda: verdicts[-1])
        await _requests(squid, 3)
    assert verdicts.codes == [None, UNREACHABLE]


async def test_a_client_that_is_stuck_with_a_proxy_that_it_does_not_name_is_reported(tree, server, start):
    named = start(Squid)
    used = start(Squid)
    used.status = 503
    client = Client(tree, [server.url], [used.url, named.url])
    client.set(proxy=named.url)
    async with _watching() as verdicts:
        assert not client.can_open("new")
        await eventually(lambda: verdicts[-1])
    assert used.origin in verdicts[-1].text


async def test_one_error_is_not_blamed_for_ever_on_a_proxy_that_the_client_does_not_use(
    tree, server, start, monkeypatch
):
    monkeypatch.setattr(servers, "SUSPICION_SECONDS", 2.0)
    named = start(Squid)
    used = start(Squid)
    named.status = 503
    client = Client(tree, [server.url], [used.url, named.url])
    client.set(proxy=named.url)
    assert not client.can_open("lost")
    async with _watching() as verdicts:
        await eventually(lambda: verdicts[-1] is None, "the suspicion has ended")
    assert verdicts.codes == [UNREACHABLE, None]


async def test_a_client_that_names_one_proxy_of_several_is_good_until_it_fails(tree, server, dead_squid):
    client = Client(tree, [server.url], [dead_squid.url])
    client.protect("proxy_list")
    async with _watching() as verdicts:
        assert not client.can_open("new")
        await eventually(lambda: verdicts[-1])
    assert verdicts.codes == [None, UNREACHABLE]


# --- addresses -------------------------------------------------------------------------------------------


async def test_a_proxy_in_the_environment_is_not_used(tree, server, dead_squid, monkeypatch):
    monkeypatch.setenv("http_proxy", dead_squid.url)
    monkeypatch.setenv("no_proxy", "")
    Client(tree, [server.url])
    assert await _verdict() is None


async def test_no_proxy_in_the_environment_does_not_bypass_the_proxy(tree, server, dead_squid, monkeypatch):
    monkeypatch.setenv("no_proxy", "*")
    Client(tree, [server.url], [dead_squid.url])
    assert (await _verdict()).code == UNREACHABLE


@pytest.mark.skipif(not has_ipv6(), reason="this host has no ::1")
async def test_a_server_is_reached_by_ipv6(tree, start):
    server = start(Server, host="::1")
    Client(tree, [server.url], [start(Squid, host="::1").url])
    await _verdict()
    assert server.requests


async def test_a_server_is_reached_by_its_name(tree, server):
    Client(tree, [server.url.replace("127.0.0.1", "localhost")])
    await _verdict()
    assert server.requests


async def test_a_proxy_gets_its_password(tree, server, squid):
    Client(tree, [server.url], [squid.url.replace("//", "//me:secret@")])
    await _verdict()
    assert squid.requests[0]["Proxy-Authorization"] == f"Basic {base64.b64encode(b'me:secret').decode()}"


@pytest.mark.parametrize("password", ["secret", "secret@x", "secret/x", "1/secret", "secret#x", "[secret"])
async def test_a_proxys_password_is_not_shown(tree, server, dead_squid, password):
    Client(tree, [server.url], [dead_squid.url.replace("//", f"//me:{password}@")])
    assert "secret" not in str(await _verdict())


@pytest.mark.parametrize("status", [200, 302, 403])
async def test_an_https_server_that_answers_is_good_whatever_its_certificate(tree, start, tls, status):
    server = start(Server, tls=tls)
    server.status = status
    Client(tree, [server.url])
    assert await _verdict() is None


async def test_an_https_server_that_wants_a_certificate_is_good(tree, start, tls):
    tls.verify_mode = ssl.CERT_REQUIRED
    tls.maximum_version = ssl.TLSVersion.TLSv1_2
    Client(tree, [start(Server, tls=tls).url])
    assert await _verdict() is None


async def test_an_https_server_that_is_away_is_reported(tree, start, tls):
    server = start(Server, tls=tls)
    Client(tree, [server.url])
    server.stop()
    assert (await _verdict()).code == UNREACHABLE


async def test_a_nonsensical_age_is_ignored(tree, server):
    server.headers = {"Age": "9" * 5000}
    Client(tree, [server.url])
    assert await _verdict() is None


# --- repositories that are not judged by their servers ---------------------------------------------------


@pytest.mark.parametrize(
    "other",
    ["file:///srv/cvmfs", "internal error: no hosts defined", "http://a/\x1b", "http://a/" + "x" * 300],
)
async def test_a_client_with_a_server_that_cannot_be_asked_is_good(tree, dead_server, other):
    Client(tree, [dead_server.url, other])
    assert await _verdict() is None


@pytest.mark.parametrize("attribute", ["host_list", "proxy"])
async def test_a_client_that_protects_its_addresses_is_good(tree, dead_server, attribute):
    Client(tree, [dead_server.url]).protect(attribute)
    assert await _verdict() is None


async def test_attributes_that_come_over_nfs_are_ignored(tree, dead_server):
    Client(tree, [dead_server.url])
    write_mountinfo(tree, "nfs4")
    assert await _verdict() is None


@pytest.mark.parametrize(
    ("attributes", "code"),
    [
        pytest.param({"rx": 0, "ncleanup24": -1, "nioerr": 9}, None, id="preloaded alien cache"),
        pytest.param({"rx": 0, "nioerr": 1}, None, id="preloaded lower cache"),
        pytest.param({"rx": 66, "ncleanup24": -1}, UNREACHABLE, id="alien cache with downloads"),
        pytest.param({"rx": 0, "nioerr": 2}, UNREACHABLE, id="a file has failed"),
    ],
)
async def test_only_a_client_that_may_be_preloaded_needs_no_server(tree, dead_server, attributes, code):
    Client(tree, [dead_server.url]).set(**attributes)
    async with _watching() as verdicts:
        assert verdicts.codes == [code]


async def test_a_client_with_a_proxy_that_is_mounted_in_an_outage_is_reported(tree, server, dead_squid):
    Client(tree, [server.url], [dead_squid.url]).set(rx=0, nioerr=1)
    assert (await _verdict()).code == UNREACHABLE


async def test_an_outage_stays_reported_when_a_reload_resets_the_clients_counters(tree, server):
    client = Client(tree, [server.url])
    async with _watching() as verdicts:
        server.status = 503
        await eventually(lambda: verdicts[-1])
        client.set(rx=0, nioerr=0)
        await _requests(server, 5)
    assert verdicts.codes == [None, UNREACHABLE]


# --- load and limits -------------------------------------------------------------------------------------


async def test_probes_are_answered_from_the_proxys_cache(tree, server, squid):
    Client(tree, [server.url], [squid.url])
    async with _watching():
        await _requests(squid, 5)
    assert len(server.requests) == 1


async def test_an_old_copy_is_refreshed_without_bypassing_the_cache(tree, server, squid):
    Client(tree, [server.url], [squid.url])
    await _verdict()
    squid.let_pass(20)
    await _verdict()
    assert "no-cache" not in {request["Cache-Control"] for request in squid.requests}


async def test_spare_servers_and_proxies_are_left_alone(tree, start, server, squid, monkeypatch):
    monkeypatch.setattr(probe, "STAGGER_SECONDS", 2.0)
    spare_server = start(Server)
    spare_squid = start(Squid)
    Client(tree, [server.url, spare_server.url], [squid.url, spare_squid.url])
    async with _watching():
        await _requests(squid, 3)
    assert spare_server.requests + spare_squid.requests == []


async def test_a_host_with_more_repositories_probes_each_less_often(tree, server, monkeypatch):
    monkeypatch.setattr(servers, "PAUSE_SECONDS", 0.2)
    Client(tree, [server.url])
    began = time.monotonic()
    async with _watching([NAME, *(f"r{number}.example.org" for number in range(9))]):
        await _requests(server, 2)
    assert time.monotonic() - began >= 2.0


async def test_an_error_of_the_client_brings_the_next_probe_forward(tree, server, monkeypatch):
    monkeypatch.setattr(servers, "PAUSE_SECONDS", 300.0)
    client = Client(tree, [server.url])
    async with _watching() as verdicts:
        server.stop()
        assert not client.can_open("new")
        await eventually(lambda: verdicts[-1])
    assert verdicts.codes == [None, UNREACHABLE]


async def test_after_an_error_of_the_client_even_a_new_copy_does_not_count(tree, server, squid):
    client = Client(tree, [server.url], [squid.url])
    assert await _verdict() is None
    server.stop()
    assert not client.can_open("new")
    assert (await _verdict()).code == UNREACHABLE


async def test_constant_errors_do_not_cause_constant_probes(tree, server, monkeypatch):
    monkeypatch.setattr(servers, "PAUSE_SECONDS", 300.0)
    monkeypatch.setattr(servers, "ERROR_PAUSE_SECONDS", 1.0)
    client = Client(tree, [server.url])
    async with _watching():
        began = time.monotonic()
        for errors in (1, 2):
            client.set(nioerr=errors)
            await _requests(server, 1)
    assert time.monotonic() - began >= 1.0


async def test_a_failing_repository_is_probed_often_on_any_host(tree, dead_server, monkeypatch):
    monkeypatch.setattr(servers, "PAUSE_SECONDS", 300.0)
    monkeypatch.setattr(servers, "FAILING_PAUSE_SECONDS_MAX", 0.1)
    Client(tree, [dead_server.url])
    async with _watching() as verdicts:
        dead_server.start()
        await eventually(lambda: verdicts[-1] is None)
    assert verdicts.codes == [UNREACHABLE, None]


async def test_only_the_first_eight_servers_are_asked(tree, dead_server, server):
    Client(tree, [*(f"{dead_server.url}{number}" for number in range(8)), server.url])
    await _verdict()
    assert server.requests == []


async def test_a_name_server_that_hangs_does_not_delay_the_exit(tree, monkeypatch):
    threads = []
    is_over = threading.Event()

    def hang(*_arguments, **_options):
        threads.append(threading.current_thread())
        is_over.wait(60)
        return []

    monkeypatch.setattr(socket, "getaddrinfo", hang)
    Client(tree, [f"http://s1.example.org/cvmfs/{NAME}"]).set(timeout_direct=1)
    await _verdict()
    is_over.set()
    assert [thread.daemon for thread in threads] == [True]
