"""The addresses of virtual machines, and the names and the XML of the network that assigns them.

Each machine number has a fixed IP and MAC address. The MAC is ``56:4D:A9:FE:`` and the last two bytes of the
IP address. For the first 250 machines the addresses are the same as in Vac. They are link-local (RFC 3927),
so routers do not forward them.

Sources: Vac 3, "Names and addresses"; libvirt, "Network XML format".
"""

from __future__ import annotations

import hashlib
from xml.etree import ElementTree as ET

import msgspec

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

_ADDRESSES_PER_BLOCK = 250
"""How many of every 256 addresses machines use. The others include the two services and the broadcast."""
_FIRST_BLOCK = 169
NUMBERS_MAX = _ADDRESSES_PER_BLOCK * (255 - _FIRST_BLOCK)


class Card(msgspec.Struct, frozen=True):
    """A machine's network card."""

    mac: str
    address: str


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


def network_xml(names: NetworkNames, machines: int) -> str:
    """Return the XML of a network that assigns addresses to the first `machines` numbers by their MACs."""
    top = ET.Element("network")
    ET.SubElement(top, "name").text = names.network
    ET.SubElement(top, "forward", mode="nat")
    ET.SubElement(top, "bridge", name=names.bridge, stp="off", delay="0")
    services = ET.SubElement(top, "ip", address=FEATURES_ADDRESS, netmask=NETMASK)
    dhcp = ET.SubElement(services, "dhcp")
    for number in range(machines):
        card = network_card(number)
        ET.SubElement(dhcp, "host", mac=card.mac, ip=card.address)
    # With a mask of /32, dnsmasq would tell machines that this is their broadcast address.
    ET.SubElement(top, "ip", address=METADATA_ADDRESS, netmask=NETMASK)
    ET.indent(top)
    return ET.tostring(top, encoding="unicode") + "\n"


def missing_hosts(wanted: str, found: str) -> list[str] | None:
    """Compare two networks, and return the XML of the machines that the existing one does not know yet.

    Returns None if the networks differ in anything else that matters to machines.
    """
    (places, hosts), (found_places, found_hosts) = _parse_network(wanted), _parse_network(found)
    if places != found_places:
        return None
    return [hosts[host] for host in hosts if host not in found_hosts]


def _parse_network(text: str) -> tuple[list[str], dict[tuple[str, str], str]]:
    """Return the bridges and addresses of a network, and the XML of its machines by MAC and IP address."""
    top = ET.fromstring(text)  # noqa: S314 (libvirt's own, of a network that we made)
    bridges = [bridge.get("name", "") for bridge in top.iter("bridge")]
    addresses = [ip.get("address", "") for ip in top.iter("ip")]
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
