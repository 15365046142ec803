"""Creates and repairs the factory's own network for virtual machines.

Only one network on a host can have the address 169.254.169.254. If another one has it (of a second factory,
of Vac or of a cloud), machines use user-mode networking. If the settings require the factory's own network,
the start fails with an explanation instead. The network is checked before each start. It is created again
only if no machine uses it, or if its bridge is gone, so that machines have already lost it. Addresses for
more machines can be added at any time.

We never change other networks or bridges, with one exception: we remove a network that a factory has left
behind, for example because the host was renamed. This is the case if no machine uses it and nobody listens on
its metadata address, as a factory does from its first machine on.

Machines get their addresses, for an hour each time, from a dnsmasq that libvirt starts with the network. If
it is killed, libvirt does not notice, and machines would lose their network. So we check that it is running.
If the network is restarted (``virsh net-destroy`` and ``net-start``, often after a reload of the firewall),
libvirt does not reconnect running machines. So we do that too.

Source: libvirt, "Network XML format".
"""

from __future__ import annotations

import asyncio
import re
import subprocess
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path
from typing import Any
from xml.etree import ElementTree as ET

import psutil
import structlog

from vacnet.drivers.base import RefusalError
from vacnet.drivers.libvirt.addresses import (
    BLOCK,
    FEATURES_ADDRESS,
    METADATA_ADDRESS,
    NAME_PREFIX,
    PREFIX_LENGTH,
    Card,
    NetworkNames,
    missing_hosts,
    network_xml,
)
from vacnet.drivers.libvirt.client import Connection, LibvirtClient, load
from vacnet.drivers.process import processes
from vacnet.machines.driver import IPV6_ROUTER, UnavailableError
from vacnet.paths import exists

_HOST_MASK = "255.255.255.255"
_METADATA_LISTENER = " FEA9FEA9:0050 00000000:0000 0A "
"""Appears in `/proc/net/tcp` if a factory listens on `METADATA_ADDRESS`."""
_BRIDGE = re.compile("vn([0-9a-f]{10})")
"""Matches the names of factories' bridges; see `network_names`."""
_DNSMASQ_LISTENER = " FDA9FEA9:0035 "
"""Appears in `/proc/net/udp` if dnsmasq is running: it is also the name server on `FEATURES_ADDRESS`."""

log = structlog.get_logger(__name__)


def abandoned_network(bridge: str) -> str:
    """Return the name of a bridge's network if a factory has left it behind, else an empty string. Blocks."""
    ours = _BRIDGE.fullmatch(bridge)
    if not ours or _METADATA_LISTENER in processes.text("/proc/net/tcp"):
        return ""
    return f"{NAME_PREFIX}{ours[1]}" if _bridged_cards(bridge) == [] else ""


def _bridged_cards(bridge: str) -> list[str] | None:
    """Return the interfaces that are connected to a bridge, or None if it does not exist. Blocks."""
    ask = ["ip", "-brief", "link", "show", "master", bridge]
    shown = subprocess.run(ask, capture_output=True, encoding="utf-8", check=False)  # noqa: S603 (a fixed command of the system)
    return None if shown.returncode else re.findall(r"^[^\s@]+", shown.stdout, re.MULTILINE)


class AddressTakenError(UnavailableError):
    """Another interface on this host already has the metadata address."""


class OwnNetwork:
    """The factory's own network for its virtual machines."""

    def __init__(self, client: LibvirtClient, names: NetworkNames, machines: int) -> None:
        """Prepare a network with addresses for `machines`. It is created when it is first needed."""
        self.names = names
        self.machines = machines
        self._client = client
        self._xml = network_xml(names, machines)
        self._lock = asyncio.Lock()

    def grow(self, machines: int) -> None:
        """Provide addresses for more machines from the next start on. Their number never decreases."""
        if machines > self.machines:
            self.machines = machines
            self._xml = network_xml(self.names, machines)

    @property
    def is_made(self) -> bool:
        """Whether its bridge exists, and is not being changed."""
        return self.names.bridge in psutil.net_if_addrs() and not self._lock.locked()

    @property
    def has_ipv6(self) -> bool:
        return any(one.address == IPV6_ROUTER for one in psutil.net_if_addrs().get(self.names.bridge, ()))

    async def ensure(self, *, in_use: bool) -> None:
        """Create or repair the network if necessary. `in_use` means that machines of ours are using it.

        Raises:
            AddressTakenError: another interface has its address.
            UnavailableError: libvirt cannot create it, or it is misconfigured but in use.
        """
        for name, addresses in psutil.net_if_addrs().items():
            is_taken = name != self.names.bridge and any(one.address == METADATA_ADDRESS for one in addresses)
            if is_taken and not await self._remove_abandoned(name):
                raise AddressTakenError(
                    "network.address-taken",
                    f"the interface {name} already has the address {METADATA_ADDRESS}, which the factory's "
                    "network needs",
                    f"remove the address from {name} if nothing else needs it",
                )
        try:
            async with self._lock:
                done = await self._client.make(lambda connection: self._ensure(connection, in_use=in_use))
        except RefusalError as refusal:
            if "already in use" in refusal.message:
                raise AddressTakenError(
                    "network.address-taken",
                    f"libvirt cannot create the factory's network {BLOCK}/{PREFIX_LENGTH} "
                    f"({refusal.message})",
                    "remove the conflicting address or route if nothing else needs it",
                ) from refusal
            text = f"the network {self.names.network} cannot be created: {refusal.message}"
            raise UnavailableError("network.cannot-create", text) from refusal
        if done:
            log.info("libvirt.network", network=self.names.network, bridge=self.names.bridge, done=done)

    async def restart(self, *, ipv6: bool) -> None:
        """Start the network again with or without IPv6, and reconnect the machines on it.

        Raises:
            RefusalError: libvirt returned an error. If possible, the network runs without IPv6.
            UnavailableError: libvirt did not answer, or the kernel returned an error.
        """
        async with self._lock:
            await self._client.make(lambda connection: self._restart(connection, ipv6=ipv6))
        done = "IPv6 added" if ipv6 else "IPv6 removed"
        log.info("libvirt.network", network=self.names.network, bridge=self.names.bridge, done=done)

    def _restart(self, connection: Connection, *, ipv6: bool) -> None:
        network = connection.networkLookupByName(self.names.network)
        taps = _bridged_cards(self.names.bridge) or []
        self._redefine(connection, network, ipv6=ipv6)
        network.destroy()
        try:
            network.create()
        except load().libvirtError:
            self._redefine(connection, network, ipv6=False)
            network.create()
            raise
        finally:
            if self.names.bridge in psutil.net_if_addrs():
                for tap in taps:
                    self._connect(tap)

    def _redefine(self, connection: Connection, network: Any, *, ipv6: bool) -> None:
        """Define what the network will be at its next start. It keeps the MAC address that machines know."""
        top = ET.fromstring(network_xml(self.names, self.machines, ipv6=ipv6))  # noqa: S314 (our own)
        found = ET.fromstring(network.XMLDesc(0))  # noqa: S314 (libvirt's own, of a network that we made)
        top.extend(element for element in found if element.tag in {"uuid", "mac"})
        connection.networkDefineXML(ET.tostring(top, encoding="unicode"))

    async def _remove_abandoned(self, bridge: str) -> bool:
        """Remove a bridge's network if a factory has left it behind, and return True if it was removed."""
        if not (network := await asyncio.to_thread(abandoned_network, bridge)):
            return False
        try:
            await self._client.make(lambda connection: _remove(connection, network))
        except RefusalError as refusal:
            log.warning("libvirt.network", network=network, done=f"not removed: {refusal.message}")
            return False
        log.warning("libvirt.network", network=network, done="removed: its factory left it behind")
        return True

    async def keep_dnsmasq_running(self) -> None:
        """Restart the network's dnsmasq if it has ended.

        Raises:
            UnavailableError: libvirt cannot start it.
        """
        if not self.is_made or _DNSMASQ_LISTENER in processes.text("/proc/net/udp"):
            return
        try:
            await self._client.ask(self._start_dnsmasq)
        except RefusalError as refusal:
            raise UnavailableError(
                "network.no-dnsmasq",
                f"virtual machines cannot get IP addresses, because dnsmasq for network {self.names.network} "
                f"is down and libvirt cannot restart it: {refusal.message}",
                "see the libvirt log (`journalctl -u libvirtd -u virtnetworkd`)",
            ) from refusal
        log.warning("libvirt.network", network=self.names.network, done="dnsmasq started again")

    async def keep_connected(self, cards: Iterable[Card]) -> None:
        """Reconnect running machines if their network was restarted. `cards` are their network cards.

        Raises:
            UnavailableError: libvirt or the kernel returned an error.
        """
        # The host's end of a card has the same MAC address except for the first byte.
        wanted = {f"fe{card.mac[2:]}" for card in cards}
        if not wanted or self._lock.locked():
            return
        found = psutil.net_if_addrs()
        if self.names.bridge not in found:
            with suppress(AddressTakenError):  # new machines will use user-mode networking
                await self.ensure(in_use=True)
        taps = [name for name in found if any(one.address in wanted for one in found[name])]
        if connected := await asyncio.to_thread(lambda: [tap for tap in taps if self._connect(tap)]):
            done = f"connected again: {', '.join(connected)}"
            log.warning("libvirt.network", network=self.names.network, done=done)

    def _connect(self, tap: str) -> bool:
        """Connect a machine's network card to the bridge. Return False if it was already connected.

        Raises:
            UnavailableError: the kernel returned an error.
        """
        card = Path("/sys/class/net", tap)
        if exists(card / "master"):
            return False
        for command in (
            ("ip", "link", "set", "dev", tap, "master", self.names.bridge),
            ("bridge", "link", "set", "dev", tap, "isolated", "on"),  # as libvirt does
        ):
            done = subprocess.run(command, capture_output=True, encoding="utf-8", check=False)  # noqa: S603 (fixed commands of the system)
            if done.returncode and exists(card):  # otherwise the machine has just ended
                why = done.stderr.strip()
                raise UnavailableError(
                    "network.cannot-connect",
                    f"a virtual machine has no network, because its interface {tap} cannot be connected to "
                    f"the bridge {self.names.bridge}: {why}",
                )
        return True

    def _start_dnsmasq(self, connection: Connection) -> None:
        """Set the first machine's address to the same value, which makes libvirt start a missing dnsmasq."""
        library = load()
        modify = library.VIR_NETWORK_UPDATE_COMMAND_MODIFY
        hosts = library.VIR_NETWORK_SECTION_IP_DHCP_HOST
        host = next(ET.fromstring(self._xml).iter("host"))  # noqa: S314 (our own)
        network = connection.networkLookupByName(self.names.network)
        network.update(modify, hosts, -1, ET.tostring(host, encoding="unicode"))

    def _ensure(self, connection: Connection, *, in_use: bool) -> str:
        """Create or repair the network, and return what was done, or an empty string if nothing was."""
        found = self._find(connection)
        if found is None:
            self._make(connection)
            return "made"
        done = "started"
        if found.isActive():
            bridge = psutil.net_if_addrs().get(self.names.bridge)
            addresses = {one.address for one in bridge or ()}
            has_addresses = {METADATA_ADDRESS, FEATURES_ADDRESS} <= addresses
            if has_addresses and (missing := missing_hosts(self._xml, found.XMLDesc(0))) is not None:
                _add_hosts(found, missing)
                if any(one.address == METADATA_ADDRESS and one.netmask == _HOST_MASK for one in bridge or ()):
                    self._widen_mask(connection, found)
                    return "netmask corrected"
                return f"addresses for {len(missing)} more machines added" if missing else ""
            if in_use and bridge is not None:
                raise UnavailableError(
                    "network.misconfigured",
                    f"the bridge {self.names.bridge} is misconfigured",
                    "no new virtual machines will start until the machines that use it have ended and vacnet "
                    "has recreated it",
                )
            found.destroy()
            done = "made again"
        found.undefine()
        self._make(connection)
        return done

    def _widen_mask(self, connection: Connection, network: Any) -> None:
        """Correct the /32 that releases up to 0.25 gave the metadata address, while machines keep using it.

        libvirt applies a new definition only when the network next starts. dnsmasq reads the bridge's
        addresses for each request, so it is enough to change them there.

        Raises:
            UnavailableError: the kernel returned an error.
        """
        self._redefine(connection, network, ipv6=False)
        for change in (  # in this order, so that the address is never missing
            ("replace", f"{METADATA_ADDRESS}/{PREFIX_LENGTH}", "broadcast", "+"),
            ("delete", f"{METADATA_ADDRESS}/32"),
        ):
            command = ("ip", "address", *change, "dev", self.names.bridge)
            done = subprocess.run(command, capture_output=True, encoding="utf-8", check=False)  # noqa: S603 (a fixed command of the system)
            if done.returncode:
                raise UnavailableError(
                    "network.cannot-correct",
                    f"the bridge {self.names.bridge} has a wrong netmask, which cannot be corrected: "
                    f"{done.stderr.strip()}",
                    f"run `virsh net-destroy {self.names.network}`; vacnet then recreates the network and "
                    "reconnects its machines",
                )

    def _find(self, connection: Connection) -> Any:
        # We list all networks, because a lookup of a missing name would write an error to libvirt's log.
        networks = connection.listAllNetworks(0)
        return next((network for network in networks if network.name() == self.names.network), None)

    def _make(self, connection: Connection) -> None:
        """Define and start the network. If it does not start, remove it again."""
        network = connection.networkDefineXML(self._xml)
        try:
            network.create()
        except Exception:
            network.undefine()
            raise


def _add_hosts(network: Any, hosts: Iterable[str]) -> None:
    """Add addresses for more machines to a running network."""
    library = load()
    add = library.VIR_NETWORK_UPDATE_COMMAND_ADD_LAST
    section = library.VIR_NETWORK_SECTION_IP_DHCP_HOST
    flags = library.VIR_NETWORK_UPDATE_AFFECT_LIVE | library.VIR_NETWORK_UPDATE_AFFECT_CONFIG
    for host in hosts:
        network.update(add, section, -1, host, flags)


def _remove(connection: Connection, name: str) -> None:
    network = connection.networkLookupByName(name)
    network.destroy()
    network.undefine()
