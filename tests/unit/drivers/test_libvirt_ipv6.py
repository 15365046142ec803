"""IPv6 addresses of machines, and what a host can lack for them."""

import pytest

from tests import wording
from vacnet.drivers.libvirt.addresses import NetworkNames, missing_hosts, network_card, network_xml
from vacnet.drivers.libvirt.ipv6_host import find_missing_route, find_obstacle

ANY = "0" * 32
LOOPBACK = f"{1:032x} 01 80 10 80       lo\n"
STATIC = "00000003"
ADVERTISED = "00450003"
UNREACHABLE = "00200200"


def host(root, flags=STATIC, accept_ra=1):
    """Return the root of a host with one default route, which has these flags."""
    route = f"{ANY} 00 {ANY} 00 fe80{1:028x} 00000400 00000001 00000000 {flags}  eth0.7\n"
    files = {
        "net/if_inet6": LOOPBACK,
        "net/ipv6_route": route,
        "sys/net/ipv6/conf/eth0.7/accept_ra": accept_ra,
    }
    for name, text in files.items():
        (root / "proc" / name).parent.mkdir(parents=True, exist_ok=True)
        (root / "proc" / name).write_text(f"{text}")
    return root


def test_the_addresses_of_a_card_follow_from_its_mac_address():
    card = network_card(3).with_ipv6()
    assert card.ipv6 == "fd76:6163:6e65:0:544d:a9ff:fefe:a903"
    assert card.link_local == "fe80::544d:a9ff:fefe:a903"


def test_a_network_with_ipv6_is_not_taken_for_a_damaged_one():
    names = NetworkNames("vacnet-0123456789", "vn0123456789")
    assert missing_hosts(network_xml(names, 3), network_xml(names, 3, ipv6=True)) == []


@pytest.mark.parametrize(
    ("flags", "accept_ra", "forwards"),
    [(STATIC, 1, True), (ADVERTISED, 2, True), (ADVERTISED, 0, True), (ADVERTISED, 1, False)],
)
def test_a_host_that_keeps_its_routes_has_no_obstacle(tmp_path, flags, accept_ra, forwards):
    assert find_obstacle(forwards=forwards, root=host(tmp_path, flags, accept_ra)) is None


def test_a_host_that_would_lose_its_routes_is_told_what_to_set(tmp_path):
    found = find_obstacle(forwards=True, root=host(tmp_path, ADVERTISED))
    assert found.code == "ipv6.accept-ra"
    wording.check(found)


def test_a_kernel_without_ipv6_is_an_obstacle(tmp_path):
    found = find_obstacle(forwards=False, root=tmp_path)
    assert found.code == "ipv6.disabled"
    wording.check(found)


def test_a_default_route_is_found(tmp_path):
    assert find_missing_route(host(tmp_path)) is None


def test_a_route_that_rejects_everything_is_no_default_route(tmp_path):
    found = find_missing_route(host(tmp_path, UNREACHABLE))
    assert found.code == "ipv6.no-route"
    wording.check(found)
