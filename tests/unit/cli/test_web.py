"""The dashboard in a browser: who may look, what the page asks for, and how many may look at once."""

import asyncio
import os
import re
import socket
import tomllib
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
from aiohttp import ClientSession, WSMsgType

from tests import wording
from tests.support.canned_factory import answering, answers
from tools.space.space import free_ports
from tools.waiting import eventually
from vacnet import ports
from vacnet.api.client import Client
from vacnet.cli.web import VISITORS_MAX, DashboardServer, serve
from vacnet.console.plot.svg import DARK, LIGHT

PATIENCE_SECONDS = 120.0


@pytest.fixture
def client(tmp_path):
    with answering(tmp_path / "s", answers()) as path:
        yield Client(path, PATIENCE_SECONDS)


@asynccontextmanager
async def served(*words, client=None):
    site = DashboardServer("127.0.0.1", free_ports(1)[0], words, client)
    async with site.listening():
        yield site


@pytest.mark.parametrize(
    ("headers", "status"),
    [
        ({}, 200),
        ({"Host": "localhost"}, 200),
        ({"Host": "evil.example.org"}, 403),
        ({"Origin": "http://evil.example.org"}, 403),
    ],
)
async def test_requests_from_other_sites_are_refused(headers, status, client):
    async with served("--help", client=client) as site, ClientSession() as browser:
        for path in ("/", "/static/js/textual.js", "/plot.svg"):
            async with browser.get(site.address + path, headers=headers) as answer:
                assert answer.status == status


@pytest.mark.parametrize(("host", "shown"), [("::", os.uname().nodename), ("::1", "[::1]")])
def test_the_address_that_is_shown_can_be_opened_where_the_page_is_served(host, shown):
    assert DashboardServer(host, 8884, ()).address == f"http://{shown}:8884"


def test_a_page_is_announced_only_if_its_port_can_be_used(capsys):
    with socket.socket() as taken:
        taken.bind(("127.0.0.1", 0))
        taken.listen()
        with pytest.raises(OSError, match="in use"):
            serve("127.0.0.1", taken.getsockname()[1], ())
    assert capsys.readouterr() == ("", "")


def test_an_address_without_a_port_has_the_usual_one(vacnet, monkeypatch):
    served_at = []
    monkeypatch.setattr("vacnet.cli.web.serve", lambda *address, **_: served_at.append(address[:2]))
    assert vacnet("space", "--web", "--listen", "127.0.0.1").returncode == 0
    assert served_at == [("127.0.0.1", 8884)]


async def test_a_page_of_another_site_cannot_open_the_socket():
    async with served("--help") as site, ClientSession() as browser:
        async with browser.get(f"{site.address}/ws", headers={"Origin": "http://evil.example.org"}) as answer:
            assert answer.status == 403
        assert site.visitors == 0


async def test_the_page_fetches_nothing_from_elsewhere():
    async with served("--help") as site, ClientSession() as browser, browser.get(site.address) as answer:
        page = await answer.text()
    assert "://" not in page
    assert "static/js/textual.js" in page


@pytest.mark.medium
async def test_a_visitor_sees_the_screen_and_its_process_ends_when_it_leaves():
    words = ("space", "--simulate", "conf/scenarios/queue-empties.toml")
    async with served(*words) as site, ClientSession() as browser, asyncio.timeout(PATIENCE_SECONDS):
        async with browser.ws_connect(f"{site.address}/ws/light?width=100&height=30") as visit:
            seen = b""
            while b"q quit" not in seen:
                message = await visit.receive()
                assert message.type in {WSMsgType.BINARY, WSMsgType.TEXT}, message
                seen += message.data if isinstance(message.data, bytes) else message.data.encode()
            assert site.visitors == 1
            assert f"\x1b]11;{LIGHT.paper}\a".encode() in seen
        await eventually(
            lambda: not site.visitors, "the visitor has left", PATIENCE_SECONDS, poll_seconds=0.01
        )


@pytest.mark.medium
async def test_a_visit_outlasts_the_bounds_of_a_request_and_ends_with_the_server(monkeypatch):
    words = ("space", "--simulate", "conf/scenarios/queue-empties.toml")
    async with ClientSession() as browser, asyncio.timeout(PATIENCE_SECONDS):
        async with served(*words) as site:
            monkeypatch.setattr(ports, "REQUEST_SECONDS", 0.0)
            visit = await browser.ws_connect(f"{site.address}/ws")
            for word in ("a" * (ports.REQUEST_BYTES // 2), "b" * (ports.REQUEST_BYTES // 2), "last"):
                await visit.send_json(["ping", word])
            async for message in visit:
                if message.type == WSMsgType.TEXT and message.json() == ["pong", "last"]:
                    break
            assert not visit.closed
        assert site.visitors == 0


async def test_visitors_over_the_limit_are_refused():
    async with served("--help") as site, ClientSession() as browser:
        site.visitors = VISITORS_MAX
        async with browser.get(f"{site.address}/ws") as answer:
            assert answer.status == 503
            wording.check(await answer.text())


def test_a_browser_gives_no_orders(vacnet):
    done = vacnet("space", "--web", "--write")
    assert done.returncode == 2
    wording.check(done.stderr)


def test_a_port_in_use_is_reported_once(vacnet):
    with socket.socket() as other:
        other.bind(("127.0.0.1", 0))
        other.listen()
        address = f"127.0.0.1:{other.getsockname()[1]}"
        done = vacnet("space", "--web", "--listen", address)
    assert done.returncode == 1
    wording.check(done.stderr, hide=[address])


def test_an_invalid_listen_address_is_refused(vacnet):
    done = vacnet("space", "--web", "--listen", "not an address")
    assert done.returncode == 2
    assert "--listen" in done.stderr


@pytest.mark.parametrize(
    ("query", "status", "part"),
    [
        ("range=30d", 200, ">atlas<"),
        ("by=kind", 200, ">docker<"),
        ("scheme=dark", 200, DARK.paper),
        ("width=99999&height=0", 200, 'viewBox="0 0 4000 320"'),
        ("range=1000d", 400, "90d"),
    ],
)
async def test_the_plot_is_drawn_as_it_is_asked_for(client, query, status, part):
    async with served("--help", client=client) as site, ClientSession() as browser:
        answer = await browser.get(f"{site.address}/plot.svg?{query}")
        assert answer.status == status
        assert part in await answer.text()


async def test_only_so_many_requests_wait_for_a_plot(client, monkeypatch):
    monkeypatch.setattr("vacnet.cli.web.plot.CLIENT_REQUESTS_MAX", 0)
    async with served("--help", client=client) as site, ClientSession() as browser:
        assert (await browser.get(f"{site.address}/plot.svg")).status == 503


async def test_the_plot_says_that_no_factory_answers(tmp_path):
    async with served("--help", client=Client(tmp_path / "s", 1)) as site, ClientSession() as browser:
        answer = await browser.get(f"{site.address}/plot.svg")
        assert answer.status == 503
        assert str(tmp_path) in await answer.text()


def test_the_debian_and_rpm_packages_have_what_it_needs():
    top = Path(__file__).parents[3]
    extras = tomllib.loads((top / "pyproject.toml").read_text())["project"]["optional-dependencies"]
    (lock,) = set(re.findall(r"requirements/\w+\.txt", (top / "tools/package/tree").read_text()))
    locked = re.findall(r"^([\w-]+)==", (top / lock).read_text(), re.MULTILINE)
    assert {one.partition(">")[0] for one in extras["web"]} <= set(locked)
