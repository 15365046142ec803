"""With which key a command asks the space, and at which addresses."""

import errno
import socket

import pytest

from vacnet.cli.remote import load_key, resolve_peer
from vacnet.gossip.security import Role

MEMBER, OBSERVE = f"member {bytes(range(32)).hex()}\n", f"observe {bytes(range(1, 33)).hex()}\n"


def test_a_member_key_is_preferred(tmp_path):
    for text in (MEMBER + OBSERVE, OBSERVE + MEMBER):
        (tmp_path / "space.key").write_text(text)
        assert load_key(tmp_path / "space.key", "vac.example.org").role is Role.MEMBER


def test_an_observe_key_is_enough(tmp_path):
    (tmp_path / "space.key").write_text(OBSERVE)
    assert load_key(tmp_path / "space.key", "vac.example.org").role is Role.OBSERVE


V4, V6 = (socket.AF_INET, "192.0.2.2"), (socket.AF_INET6, "2001:db8::2")


@pytest.mark.parametrize(
    ("found", "usable", "code"), [((V6, V4), (("192.0.2.2", 8885),), None), ((V6,), (), "address.no-ipv6")]
)
def test_where_ipv6_is_switched_off_its_addresses_are_left_out(monkeypatch, found, usable, code):
    class Socket(socket.socket):
        def __init__(self, family, *kind):
            if family == socket.AF_INET6:
                raise OSError(errno.EAFNOSUPPORT, "Address family not supported by protocol")
            super().__init__(family, *kind)

    told = [(family, socket.SOCK_DGRAM, 17, "", (address, 8885)) for family, address in found]
    monkeypatch.setattr(socket, "getaddrinfo", lambda *_, **__: told)
    monkeypatch.setattr(socket, "socket", Socket)
    addresses, problem = resolve_peer("vac02.example.org")
    assert (addresses, problem and problem.code) == (usable, code)
