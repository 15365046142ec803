"""The UDP endpoint, and what the kernel dropped."""

import asyncio
import errno
import socket
from contextlib import closing
from types import SimpleNamespace

import pytest

from tests import wording
from tools.waiting import eventually
from vacnet.factory import udp
from vacnet.factory.health.warnings import Warnings
from vacnet.factory.udp import DATAGRAMS_A_TURN, Endpoint, reply_address, watch_losses
from vacnet.gossip.table import HeartbeatInterval
from vacnet.host.udp_socket import RECEIVE_BUFFER_BYTES, ListenError, split_address


@pytest.fixture
def received():
    return []


@pytest.fixture
def endpoint(received):
    made = Endpoint(("127.0.0.1:0",), lambda data, _address: received.append(data))
    yield made
    made.close()


def _send(count, to):
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sender:
        for number in range(count):
            sender.sendto(b"%d" % number, to)


def test_a_drain_takes_no_more_than_it_is_told(endpoint, received):
    _send(100, endpoint.addresses()[0])
    endpoint.drain(DATAGRAMS_A_TURN)
    assert len(received) == 64
    endpoint.drain(DATAGRAMS_A_TURN)
    assert received == [b"%d" % number for number in range(100)]


async def test_the_loop_hands_over_what_comes(endpoint, received):
    loop = asyncio.get_running_loop()
    endpoint.watch(loop)
    _send(200, endpoint.addresses()[0])
    await eventually(lambda: len(received) == 200)
    endpoint.unwatch(loop)


@pytest.mark.parametrize("beat_seconds", [5.0, 60.0])
async def test_what_comes_without_end_is_taken_together_and_whole(endpoint, received, beat_seconds):
    loop = asyncio.get_running_loop()
    endpoint.watch(loop, HeartbeatInterval(beat_seconds))
    for sent in range(1, 20):
        _send(10, endpoint.addresses()[0])
        await eventually(lambda sent=sent: len(received) == 10 * sent)
    endpoint.unwatch(loop)


async def test_the_first_datagram_is_read_at_once_and_the_next_waits_for_its_batch(endpoint, received):
    loop = asyncio.get_running_loop()
    endpoint.watch(loop, HeartbeatInterval(1e15))  # the first must not wait, even soon after a boot
    _send(1, endpoint.addresses()[0])
    await eventually(lambda: len(received) == 1)
    _send(1, endpoint.addresses()[0])
    for _ in range(100):
        await asyncio.sleep(0)
    assert len(received) == 1
    await eventually(lambda: endpoint.drain(DATAGRAMS_A_TURN) or len(received) == 2)
    endpoint.unwatch(loop)


def test_an_address_of_one_link_is_answered_on_that_link():
    loopback = socket.if_nametoindex("lo")
    assert reply_address(("fe80::1", 995, 0, loopback)) == ("fe80::1%lo", 995)
    assert reply_address(("fe80::1", 995, 0, 1 << 30)) == (f"fe80::1%{1 << 30}", 995)
    assert reply_address(("2001:db8::1", 995, 0, 0)) == ("2001:db8::1", 995)
    assert reply_address(("192.0.2.1", 995)) == ("192.0.2.1", 995)


def test_ipv4_and_ipv6_are_served_by_one_endpoint():
    came = []
    both = Endpoint(("127.0.0.1:0", "[::1]:0"), lambda data, address: came.append((data, address)))
    try:
        for address in both.addresses():
            both.send(b"to " + address[0].encode(), address)
        both.drain(10)
        assert sorted(came) == sorted((b"to " + a[0].encode(), a) for a in both.addresses())
    finally:
        both.close()


def test_an_answer_leaves_where_the_question_came_in(monkeypatch):
    monkeypatch.setattr(udp, "SENDERS_KEPT", 2)

    def answer(data, address):
        two.send(data, address)

    two = Endpoint(("127.0.0.1:0", "127.0.0.2:0"), answer)
    askers = [socket.socket(socket.AF_INET, socket.SOCK_DGRAM) for _ in range(4)]
    try:
        for asker in askers:
            asker.bind(("127.0.0.1", 0))
            for address in two.addresses():
                asker.sendto(b"?", address)
                two.drain(10)
                assert asker.recvfrom(10) == (b"?", address)
        assert len(two._heard_on) == 2
    finally:
        two.close()
        for asker in askers:
            asker.close()


def test_a_datagram_too_long_for_the_path_is_counted_not_raised(endpoint):
    endpoint.send(b"x" * 70_000, endpoint.addresses()[0])
    assert endpoint.counters == {"send_emsgsize": 1}


def test_an_address_of_a_family_that_is_not_listened_on_is_counted(endpoint):
    endpoint.send(b"", ("::1", 5995))
    assert endpoint.counters == {"sent_no_such_family": 1}


def test_what_the_kernel_dropped_is_known(endpoint):
    buffer = endpoint._sockets[0]
    buffer.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
    assert endpoint.dropped_by_kernel() == 0
    _send(200, endpoint.addresses()[0])
    assert endpoint.dropped_by_kernel() > 100


def test_an_address_in_use_is_named_with_what_to_do(endpoint):
    taken = "{}:{}".format(*endpoint.addresses()[0])
    with wording.raises(ListenError, "listen.in-use", hide=[taken]):
        Endpoint((taken,), lambda _data, _address: None)


@pytest.mark.parametrize("text", ["localhost:5995", "5995", "127.0.0.1", "127.0.0.1:70000", "[::1]:x"])
def test_what_is_no_address_is_refused_with_the_value(text):
    with wording.raises(ListenError, "listen.invalid"):
        Endpoint((text,), lambda _data, _address: None)


@pytest.mark.parametrize(
    ("text", "expected"),
    [("127.0.0.1:5995", ("127.0.0.1", 5995)), ("[::1]:1", ("::1", 1)), ("::1:2", ("::1", 2))],
)
def test_addresses_of_both_families_are_split(text, expected):
    assert split_address(text) == expected


def test_a_host_without_ipv6_is_told_with_what_to_do(monkeypatch):
    def refuse(*_):
        raise OSError(errno.EAFNOSUPPORT, "Address family not supported by protocol")

    monkeypatch.setattr(socket, "socket", refuse)
    with wording.raises(ListenError, "listen.no-ipv6"):
        Endpoint(("[::]:5995",), lambda _data, _address: None)


async def _watch(monkeypatch, granted, *dropped):
    """Return the events and warnings after the kernel has reported each of these totals."""
    totals, events, warnings = list(dropped), [], Warnings(None)

    async def tick(_seconds):
        if not totals:
            raise EOFError

    monkeypatch.setattr(udp, "tick", tick)
    kernel = SimpleNamespace(
        dropped_by_kernel=lambda: totals.pop(0),
        receive_buffer_bytes=lambda: granted,
        addresses=lambda: (("127.0.0.1", 5995), ("::1", 5995)),
    )
    with pytest.raises(EOFError):
        await watch_losses(kernel, events.append, warnings)
    return events, warnings.current()


async def test_each_dropped_datagram_is_reported_once(monkeypatch):
    events, problems = await _watch(monkeypatch, RECEIVE_BUFFER_BYTES, 0, 7, 7, 9)
    assert [event.fields["datagrams"] for event in events] == [7, 2]
    wording.check(problems)


async def test_a_small_buffer_is_reported_once_and_is_the_remedy_for_drops(monkeypatch):
    events, (problem,) = await _watch(monkeypatch, 212_992, 0, 1)
    assert [event.name for event in events] == ["gossip.small-buffer", "gossip.dropped"]
    assert f"net.core.rmem_max={RECEIVE_BUFFER_BYTES}" in problem.remedy
    wording.check([events[0].fields["why"], problem])


def test_a_real_socket_tells_what_it_was_granted():
    endpoint = Endpoint(("127.0.0.1:0", "[::1]:0"), lambda _data, _address: None)
    try:
        assert 0 < endpoint.receive_buffer_bytes() <= RECEIVE_BUFFER_BYTES
    finally:
        endpoint.close()


@pytest.mark.parametrize("asked", ["127.0.0.1", "127.0.0.77"])
def test_an_answer_leaves_from_the_address_that_was_asked(asked):
    senders = []
    endpoint = Endpoint(("0.0.0.0:0",), lambda _data, address: senders.append(address))
    with closing(endpoint), socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as peer:
        peer.settimeout(5)
        peer.sendto(b"question", there := (asked, endpoint.addresses()[0][1]))
        endpoint.drain(1)
        endpoint.send(b"answer", *senders)
        assert peer.recvfrom(100) == (b"answer", there)
