"""Ethernet frames that a machine's filter has to let pass or drop. Each ends with its own name.

Sources: RFC 8200; RFC 4861.
"""

import struct
from ipaddress import IPv6Address

from vacnet.drivers.libvirt.addresses import network_card
from vacnet.machines.driver import IPV6_NETWORK

MARK = b"frame:"
_ETHERTYPE = 0x86DD
_OWN = network_card(0).with_ipv6()
_OTHER = network_card(1).with_ipv6()
_UDP = 17
_ICMP = 58
_OPTIONS = 60


def _frame(source, header, payload, *, destination="ff02::1", mac=_OWN.mac, tag=b""):
    """Return a function that completes the frame with its name."""

    def named(name):
        body = payload + MARK + name.encode()
        ethernet = b"\xff" * 6 + bytes.fromhex(mac.replace(":", "")) + tag + struct.pack(">H", _ETHERTYPE)
        addresses = IPv6Address(source).packed + IPv6Address(destination).packed
        return ethernet + struct.pack(">IHBB", 6 << 28, len(body), header, 255) + addresses + body

    return named


def _discovery(kind):
    return bytes([kind]) + bytes(7) + IPv6Address(_OTHER.ipv6).packed


_DATAGRAM = struct.pack(">4H", 9, 9, 8, 0)
_BEHIND_OPTIONS = bytes([_ICMP, 0, 1, 4, 0, 0, 0, 0])

DROPPED = {
    "another's address": _frame(_OTHER.ipv6, _UDP, _DATAGRAM),
    "an unused address": _frame(IPV6_NETWORK[7], _UDP, _DATAGRAM),
    "another's link-local address": _frame(_OTHER.link_local, _ICMP, _discovery(135)),
    "no address": _frame("::", _ICMP, _discovery(135)),
    "another's card": _frame(_OWN.ipv6, _UDP, _DATAGRAM, mac=_OTHER.mac),
    "to another machine": _frame(_OWN.ipv6, _UDP, _DATAGRAM, destination=_OTHER.ipv6),
    "router advertisement": _frame(_OWN.link_local, _ICMP, _discovery(134)),
    "router advertisement in a VLAN": _frame(_OWN.link_local, _ICMP, _discovery(134), tag=b"\x81\0\0\0"),
    "neighbour advertisement": _frame(_OWN.ipv6, _ICMP, _discovery(136)),
    "neighbour advertisement behind options": _frame(_OWN.ipv6, _OPTIONS, _BEHIND_OPTIONS + _discovery(136)),
    "redirect": _frame(_OWN.link_local, _ICMP, _discovery(137)),
}
PASSED = {
    "router solicitation": _frame(_OWN.link_local, _ICMP, _discovery(133)),
    "neighbour solicitation": _frame(_OWN.link_local, _ICMP, _discovery(135)),
    "its own address": _frame(_OWN.ipv6, _UDP, _DATAGRAM),
}
FRAMES = [named(name) for name, named in (DROPPED | PASSED).items()]
