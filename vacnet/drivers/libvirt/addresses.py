"""The addresses of virtual machines, and the names and the XML of the network that assigns them.

Each machine number has a fixed IP and MAC address. The MAC is ``56:4D:A9:FE:`` and the last two bytes of the
IP address. For the first 250 machines the addresses are the same as in Vac. They are link-local (RFC 3927),
so routers do not forward them. IPv6 addresses follow from the MAC address.

Sources: Vac 3, "Names and addresses"; libvirt, "Network XML format".
"""

from __future__ import annotations

import hashlib
from ipaddress import IPv6Network
from xml.etree import ElementTree as ET

import msgspec

from vacnet.machines.driver import IPV6_NETWORK, IPV6_ROUTER

METADATA_ADDRESS = "169.254.169.254"
FEATURES_ADDRESS = "169.254.169.253"
"""The same as in Vac: the address of Machine/Job Features, the default route and the name server."""
BLOCK = "169.254.0.0"
PREFIX_LENGTH = 16
NETMASK = "255.255.0.0"
MACHINES_MIN = 250
"""A network has addresses for at least this many machines."""
NAME_PREFIX = "vacnet-"
"""The start of a network's name."""

_LINK_LOCAL = IPv6Network("fe80::/64")
_LOCAL_BIT = 0x02
_DNSMASQ = "http://libvirt.org/schemas/network/dnsmasq/1.0"
"""The XML namespace for options that libvirt passes to dnsmasq unchanged."""
ET.register_namespace("dnsmasq", _DNSMASQ)

_ADDRESSES_PER_BLOCK = 250
"""How many of every 256 addresses machines use. The others include the two services and the broadcast."""
_FIRST_BLOCK = 169
NUMBERS_MAX = _ADDRESSES_PER_BLOCK * (255 - _FIRST_BLOCK)


class Card(msgspec.Struct, frozen=True):
    """A machine's network card."""

    mac: str
    address: str
    ipv6: str = ""
    """Its IPv6 address on the factory's own network, if it has one."""

    @property
    def link_local(self) -> str:
        """Its link-local IPv6 address."""
        return _eui64(_LINK_LOCAL, self.mac)

    def with_ipv6(self) -> Card:
        return Card(self.mac, self.address, _eui64(IPV6_NETWORK, self.mac))


def _eui64(network: IPv6Network, mac: str) -> str:
    """Return the address that a guest derives from its MAC address (RFC 4291 appendix A)."""
    card = bytes.fromhex(mac.replace(":", ""))
    return str(network[int.from_bytes(bytes([card[0] ^ _LOCAL_BIT]) + card[1:3] + b"\xff\xfe" + card[3:])])


def network_card(number: int) -> Card:
    """Return the network card of the machine with this number.

    Raises:
        ValueError: there is no address for this number.
    """
    if not 0 <= number < NUMBERS_MAX:
        raise ValueError(
            f"machine number {number} has no address, because {BLOCK}/{PREFIX_LENGTH} has room for only "
            f"{NUMBERS_MAX} machines"
        )
    row, place = divmod(number, _ADDRESSES_PER_BLOCK)
    third = _FIRST_BLOCK + row
    return Card(f"56:4d:a9:fe:{third:02x}:{place:02x}", f"169.254.{third}.{place}")


class NetworkNames(msgspec.Struct, frozen=True):
    """The names of a factory's own network and its bridge."""

    network: str
    bridge: str


def network_names(factory: str, state_directory: str) -> NetworkNames:
    """Return names that are unique on this host. The kernel allows 15 bytes for the name of an interface."""
    key = hashlib.blake2b(f"{factory}\0{state_directory}".encode(), digest_size=5).hexdigest()
    return NetworkNames(f"{NAME_PREFIX}{key}", f"vn{key}")


def network_xml(names: NetworkNames, machines: int, *, ipv6: bool = False) -> str:
    """Return the XML of a network that assigns addresses to the first `machines` numbers by their MACs."""
    top = ET.Element("network")
    ET.SubElement(top, "name").text = names.network
    forward = ET.SubElement(top, "forward", mode="nat")
    ET.SubElement(top, "bridge", name=names.bridge, stp="off", delay="0")
    services = ET.SubElement(top, "ip", address=FEATURES_ADDRESS, netmask=NETMASK)
    dhcp = ET.SubElement(services, "dhcp")
    for number in range(machines):
        card = network_card(number)
        ET.SubElement(dhcp, "host", mac=card.mac, ip=card.address)
    # With a mask of /32, dnsmasq would tell machines that this is their broadcast address.
    ET.SubElement(top, "ip", address=METADATA_ADDRESS, netmask=NETMASK)
    if ipv6:
        ET.SubElement(forward, "nat", ipv6="yes")
        ET.SubElement(top, "ip", family="ipv6", address=IPV6_ROUTER, prefix=str(IPV6_NETWORK.prefixlen))
        # dnsmasq would advertise its link-local address as a name server, which machines may not use.
        options = ET.SubElement(top, f"{{{_DNSMASQ}}}options")
        ET.SubElement(options, f"{{{_DNSMASQ}}}option", value="dhcp-option=option6:dns-server")
    ET.indent(top)
    return ET.tostring(top, encoding="unicode") + "\n"


def missing_hosts(wanted: str, found: str) -> list[str] | None:
    """Compare two networks, and return the XML of the machines that the existing one does not know yet.

    Returns None if the networks differ in anything else that matters to machines, apart from IPv6.
    """
    places, hosts = _parse_network(wanted)
    found_places, found_hosts = _parse_network(found)
    if places != found_places:
        return None
    return [hosts[host] for host in hosts if host not in found_hosts]


def _parse_network(text: str) -> tuple[list[str], dict[tuple[str, str], str]]:
    """Return a network's bridges and IPv4 addresses, and the XML of its machines by MAC and IP address."""
    top = ET.fromstring(text)  # noqa: S314 (libvirt's own, of a network that we made)
    bridges = [bridge.get("name", "") for bridge in top.iter("bridge")]
    addresses = [ip.get("address", "") for ip in top.iter("ip") if ip.get("family") != "ipv6"]
    hosts = {
        (host.get("mac", "").lower(), host.get("ip", "")): ET.tostring(host, encoding="unicode").strip()
        for host in top.iter("host")
    }
    return [*bridges, *sorted(addresses)], hosts


def addresses_for(processors: int) -> int:
    """Return for how many machines a factory's network should have addresses.

    There are more than machines can run at once, because an ended machine keeps its number for a while.
    """
    return max(MACHINES_MIN, min(2 * processors, NUMBERS_MAX))
