"""The network filter of a virtual machine with IPv6. libvirt's `clean-traffic` alone drops all of IPv6.

As with IPv4, a machine can send only from its own addresses, and not to other machines. It may ask for
routers and neighbours, but never advertise: a filter cannot see for which address a neighbour advertisement
speaks, so a machine could claim the traffic of another. The host is told its neighbours instead (see `ipv6`).

Sources: libvirt, "Network Filters"; RFC 4861.
"""

from __future__ import annotations

import uuid
from xml.etree import ElementTree as ET

from vacnet.machines.driver import IPV6_NETWORK

IPV4_FILTER = "clean-traffic"
IPV6_FILTER = "vacnet-clean-traffic"
ADDRESS_PARAMETER = "IPV6"
LINK_LOCAL_PARAMETER = "IPV6_LINK_LOCAL"

_ROUTER_SOLICITATION = "133"
_NEIGHBOUR_SOLICITATION = "135"
_REDIRECT = "137"
"""The last of the five messages of neighbour discovery, which begin with the router solicitation."""

_FROM_ADDRESS = {"srcipaddr": f"${ADDRESS_PARAMETER}"}
_FROM_LINK_LOCAL = {"srcipaddr": f"${LINK_LOCAL_PARAMETER}"}
_RULES: tuple[tuple[str, str, dict[str, str]], ...] = (  # the first that matches decides
    ("accept", "in", {}),
    ("accept", "out", {**_FROM_LINK_LOCAL, "protocol": "icmpv6", "type": _ROUTER_SOLICITATION}),
    ("accept", "out", {**_FROM_LINK_LOCAL, "protocol": "icmpv6", "type": _NEIGHBOUR_SOLICITATION}),
    ("accept", "out", {**_FROM_ADDRESS, "protocol": "icmpv6", "type": _NEIGHBOUR_SOLICITATION}),
    ("drop", "out", {"protocol": "icmpv6", "type": _ROUTER_SOLICITATION, "typeend": _REDIRECT}),
    ("drop", "out", {"dstipaddr": str(IPV6_NETWORK[0]), "dstipmask": str(IPV6_NETWORK.prefixlen)}),
    ("accept", "out", _FROM_ADDRESS),
    ("drop", "out", {}),
)


def filter_xml() -> str:
    """Return the XML of the filter. It has a fixed UUID, without which it could be defined only once."""
    top = ET.Element("filter", name=IPV6_FILTER, chain="ipv6-vacnet")
    ET.SubElement(top, "uuid").text = str(uuid.uuid5(uuid.NAMESPACE_URL, f"urn:vacnet:{IPV6_FILTER}"))
    ET.SubElement(top, "filterref", filter=IPV4_FILTER)
    for priority, (action, direction, match) in enumerate(_RULES, 1):
        rule = ET.SubElement(top, "rule", action=action, direction=direction, priority=str(priority))
        ET.SubElement(rule, "ipv6", match)
    return ET.tostring(top, encoding="unicode")
