"""The configured peers: their addresses, and which factory each is."""

import asyncio
import socket
import threading
from types import SimpleNamespace

import pytest

from tests import wording
from tests.support.answer_builders import make_factory
from tools.waiting import eventually
from vacnet.agent.events import PeersChanged
from vacnet.config.peers_file import Peer, read_peers
from vacnet.config.text import resolver_problem
from vacnet.config.toml import SourceFile
from vacnet.factory.peers import NEVER_HEARD, ResolvedPeer, Resolver, pair, peer_states, unheard
from vacnet.problems import Problem

LITERAL = Peer("10.0.0.5", "10.0.0.5", 8885)
NAMED = Peer("far.example", "far.example", 7)


class Names:
    """A name service whose answers the test sets."""

    def __init__(self):
        self.answer = [("192.0.2.1", 7)]
        self.let_go = threading.Event()
        self.let_go.set()
        self.asked = 0

    def __call__(self, host, port):
        self.asked += 1
        self.let_go.wait(10)
        if isinstance(self.answer, OSError | UnicodeError):
            raise self.answer
        return self.answer


@pytest.fixture
def names():
    return Names()


async def test_literal_addresses_are_there_at_once_and_names_follow(names):
    told = []
    resolver = Resolver(told.append, names)
    names.let_go.clear()
    resolver.use([NAMED, LITERAL])
    assert told == [PeersChanged((("10.0.0.5", 8885),), unresolved=1)]
    names.let_go.set()
    await eventually(lambda: len(told) == 2)
    assert told[1] == PeersChanged((("192.0.2.1", 7), ("10.0.0.5", 8885)))


async def test_a_failure_keeps_the_last_good_address(names):
    resolver = Resolver(lambda _addresses: None, names)
    resolver.use([NAMED])
    await eventually(lambda: bool(resolver.addresses()))
    names.answer = OSError("name service away")
    resolver.refresh()
    await eventually(lambda: bool(resolver.peers()[0].problem))
    assert resolver.addresses() == (("192.0.2.1", 7),)


@pytest.mark.parametrize(
    "error", [socket.gaierror(socket.EAI_NONAME, "Name or service not known"), UnicodeError("label too long")]
)
async def test_why_a_name_has_no_address_is_kept(names, error):
    names.answer = error
    resolver = Resolver(lambda _addresses: None, names)
    resolver.use([NAMED])
    await eventually(lambda: resolver.peers()[0].problem)
    assert resolver.peers()[0].problem == resolver_problem(error)


@pytest.mark.parametrize(
    "error",
    [
        socket.gaierror(socket.EAI_NONAME, "Name or service not known"),
        socket.gaierror(socket.EAI_AGAIN, "Temporary failure"),
        socket.gaierror(socket.EAI_FAIL, "Non-recoverable failure"),
        socket.gaierror(socket.EAI_NODATA, "No address"),
        socket.gaierror(socket.EAI_ADDRFAMILY, "No address of that family"),
        OSError(24, "Too many open files"),
        OSError("name service away"),
        UnicodeError("label too long"),
    ],
)
def test_why_a_name_has_no_address_is_explained_without_an_error_number(error):
    assert "rrno" not in str(resolver_problem(error))
    wording.check(resolver_problem(error))


async def test_a_name_that_hangs_is_asked_for_once_and_delays_nothing(names):
    names.let_go.clear()
    resolver = Resolver(lambda _addresses: None, names)
    resolver.use([NAMED])
    await eventually(lambda: names.asked == 1)
    for _ in range(5):
        resolver.refresh()
    await asyncio.sleep(0)
    assert names.asked == 1
    names.let_go.set()
    await eventually(lambda: bool(resolver.addresses()))
    resolver.refresh()
    await eventually(lambda: names.asked == 2)


async def test_addresses_are_told_again_only_when_they_are_others(names):
    told = []
    resolver = Resolver(told.append, names)
    resolver.use([LITERAL])
    resolver.use([LITERAL])
    resolver.use([])
    assert told == [PeersChanged((("10.0.0.5", 8885),)), PeersChanged(())]


async def test_a_name_that_no_thread_was_left_for_is_looked_up_the_next_time(names, monkeypatch):
    resolver = Resolver(lambda _: None, names)
    with monkeypatch.context() as full:
        full.setattr(threading.Thread, "start", _no_room)
        resolver.use([NAMED])
    resolver.refresh()
    await eventually(lambda: bool(resolver.addresses()))


async def test_a_host_name_to_advertise_is_looked_up_and_followed():
    """Other factories take an IP address alone."""
    moved, addresses = [], [("127.0.1.1", 9), ("192.0.2.7", 9)]
    resolver = Resolver(lambda _: None, lambda _host, _port: list(addresses), lambda: moved.append(1))
    assert resolver.advertised("") == ""
    assert resolver.advertised("192.0.2.1:9") == "192.0.2.1:9"
    assert resolver.advertised("wn1.example:9") == ""
    await eventually(lambda: moved)
    assert resolver.advertised("wn1.example:9") == "192.0.2.7:9"
    addresses[1] = ("192.0.2.8", 9)
    resolver.refresh()
    await eventually(lambda: len(moved) == 2)
    assert resolver.advertised("wn1.example:9") == "192.0.2.8:9"
    assert resolver.addresses() == ()


def _no_room(_thread):
    raise RuntimeError("can't start new thread")


def _view(name, address, *, itself=False):
    return make_factory(name, address=address, itself=itself)


def _peer(name, *addresses, problem=None):
    return ResolvedPeer(Peer(name, name, 1), addresses, problem)


ME = _view("me.example", "", itself=True)
OTHER = _view("other.example", "10.0.0.2:1")


def test_a_peer_is_the_factory_that_answers_at_its_address_and_others_met_follow():
    met = _view("met.example", "10.0.0.3:1")
    known = pair([_peer("listed", ("10.0.0.2", 1))], [ME, OTHER, met], ())
    states = peer_states(known, [ME, OTHER, met], {})
    assert [(s.name, s.configured, s.state) for s in states] == [
        ("listed", True, "live"),
        ("met.example", False, "live"),
    ]
    assert unheard(known) == ()


def test_a_peer_written_by_its_name_is_that_factory_wherever_it_was_heard():
    known = pair([_peer("other.example", ("192.0.2.9", 1))], [ME, OTHER], ())
    assert [each.factory for each in known] == [OTHER]


def test_a_factory_on_the_same_host_is_found_by_the_address_where_it_answered():
    answered = {("127.0.0.1", 1): "other.example"}
    known = pair([_peer("127.0.0.1:1", ("127.0.0.1", 1))], [ME, OTHER], (), answered)
    assert [each.factory for each in known] == [OTHER]


def test_a_name_in_capitals_is_the_same_host():
    peer = read_peers(SourceFile("p", b'peers = ["OTHER.example", "other.example:8885", "other.EXAMPLE"]'))[0]
    known = pair([ResolvedPeer(one, ()) for one in peer], [ME, _view("Other.example", "10.0.0.2:1")], ())
    assert [each.factory.name for each in known] == ["Other.example"]


@pytest.mark.parametrize("written", ["here", "me.example"])
def test_a_factory_is_no_peer_of_itself(written):
    assert pair([_peer(written, ("127.0.0.1", 1))], [ME], {("127.0.0.1", 1)}) == ()
    assert pair([_peer("me.example")], [ME], ()) == ()


@pytest.mark.parametrize("problem", [None, Problem("dns.away", "name service away")])
def test_a_peer_never_heard_is_shown_with_why(problem):
    known = pair([_peer("far", ("2001:db8::1", 1), problem=problem)], [ME], ())
    shown = unheard(known)[0]
    assert (shown.name, shown.state, shown.address) == ("far", "unknown", "[2001:db8::1]:1")
    assert shown.note == str(problem or NEVER_HEARD)
    wording.check(shown.note)
    assert peer_states(known, [ME], {})[0].note == shown.note


def test_what_is_known_of_an_address_is_said_instead_of_never_heard():
    known = pair([_peer("far", ("192.0.2.9", 1))], [ME], ())
    notes = {("192.0.2.9", 1): "it is in another key"}
    assert unheard(known, notes)[0].note == "it is in another key"
    assert peer_states(known, [ME], {}, notes)[0].note == "it is in another key"


def test_a_second_factory_of_a_name_is_a_conflict_and_not_one_never_heard():
    known = pair([_peer("far", ("192.0.2.9", 1)), _peer("off", ("192.0.2.8", 1))], [ME], ())
    conflicts = [("192.0.2.9", 1)]
    assert [one.flags for one in unheard(known, conflicts=conflicts)] == [("conflict",), ()]
    assert [one.flags for one in peer_states(known, [ME], {}, conflicts=conflicts)] == [("conflict",), ()]


def test_the_delay_of_news_is_half_the_round_trip_where_that_was_measured():
    link = SimpleNamespace(key_id=bytes(4), round_trip_seconds=0.02)
    member = SimpleNamespace(link=link, latest=7, version=7)
    told = peer_states((), [ME, OTHER], {OTHER.name: member})[0]
    assert (told.round_trip_seconds, told.delay_seconds) == (0.02, 0.01)
    assert peer_states((), [ME, OTHER], {})[0].delay_seconds is None


def test_an_ipv6_peer_is_found_by_its_address():
    six = _view("six.example", "[2001:db8::1]:1")
    assert pair([_peer("listed", ("2001:db8::1", 1))], [ME, six], ())[0].factory == six
