"""Gives IPv6 to the machines on the factory's own network, through NAT.

A machine's address follows from its MAC address (EUI-64), and its filter allows no other. Guests configure it
from router advertisements, and cloud-init is told it too. DHCPv6 would not do: a new machine could not get
the address while the lease of the last one with its number runs.

libvirt can add IPv6 to a network only by restarting it. That interrupts running machines for a moment, and
their connections survive. Their filters still drop IPv6, so only new machines get it. When the setting is
turned off, new machines get that filter again, and the network loses IPv6 once no machine uses it.

Sources: libvirt, "Network XML format" (`nat ipv6`); RFC 4291 appendix A.
"""

from __future__ import annotations

import asyncio
import subprocess
from collections.abc import Collection

from vacnet.drivers.base import RefusalError
from vacnet.drivers.libvirt.addresses import Card
from vacnet.drivers.libvirt.client import Connection, LibvirtClient
from vacnet.drivers.libvirt.ipv6_filter import filter_xml
from vacnet.drivers.libvirt.ipv6_host import TURN_OFF, find_obstacle
from vacnet.drivers.libvirt.network import OwnNetwork
from vacnet.machines.driver import UnavailableError
from vacnet.problems import Problem

NAT_VERSION_MIN = 6_005_000
"""libvirt before 6.5 ignores the request for NAT, and would route the machines' private addresses."""


class NetworkIpv6:
    """IPv6 on one factory's own network, which has to exist."""

    def __init__(self, client: LibvirtClient, network: OwnNetwork) -> None:
        self._client = client
        self._network = network
        self._lock = asyncio.Lock()
        self._refusal: Problem | None = None
        """Why libvirt did not start the network with IPv6. Each attempt interrupts running machines."""

    async def provide(self, cards: Collection[Card], *, in_use: bool) -> None:
        """Prepare the network and the filter for machines. `in_use` means that others are on the network.

        Raises:
            UnavailableError: the host or libvirt cannot give them IPv6.
        """
        async with self._lock:
            try:
                await self._client.make(_define_filter)
            except RefusalError as refusal:
                text = f"the network filter for IPv6 cannot be defined: {refusal.message}"
                remedy = "check that libvirt's network filters are installed, and that virtnwfilterd runs"
                raise UnavailableError("ipv6.no-filter", text, remedy) from refusal
            if not self._network.has_ipv6:
                await self._add(in_use=in_use)
            await asyncio.to_thread(self._set_neighbours, cards)

    async def restore(self, cards: Collection[Card], *, is_wanted: bool) -> None:
        """Keep IPv6 working for running machines that have it, even if their network was restarted.

        Raises:
            UnavailableError: that is not possible.
        """
        async with self._lock:
            if not cards or not self._network.is_made:
                return
            if is_wanted and not self._network.has_ipv6:
                await self._add(in_use=True)
            if self._network.has_ipv6:
                await asyncio.to_thread(self._set_neighbours, cards)

    async def withdraw(self, *, in_use: bool) -> None:
        """Take IPv6 from the network, unless machines are on it.

        Raises:
            RefusalError: libvirt returned an error.
        """
        async with self._lock:
            self._refusal = None
            if self._network.has_ipv6 and not in_use:
                await self._network.restart(ipv6=False)

    async def _add(self, *, in_use: bool) -> None:
        if obstacle := await asyncio.to_thread(find_obstacle, forwards=True):
            raise UnavailableError(obstacle)
        if in_use and self._refusal:
            raise UnavailableError(self._refusal)
        try:
            await self._network.restart(ipv6=True)
        except RefusalError as refusal:
            self._refusal = Problem(
                "ipv6.refused",
                f"libvirt cannot start the factory's network with IPv6: {refusal.message}",
                f"fix that and restart the factory (machines keep running), or {TURN_OFF}",
            )
            raise UnavailableError(self._refusal) from refusal
        self._refusal = None

    def _set_neighbours(self, cards: Collection[Card]) -> None:
        """Tell the host for good which card has which address, so that no machine can claim another's.

        Raises:
            UnavailableError: the kernel returned an error.
        """
        bridge = self._network.names.bridge
        changes = "".join(
            f"neighbour replace {address} lladdr {card.mac} dev {bridge} nud permanent\n"
            for card in cards
            for address in (card.ipv6, card.link_local)
        )
        command = ("ip", "-6", "-batch", "-")
        done = subprocess.run(command, input=changes, capture_output=True, encoding="utf-8", check=False)  # noqa: S603 (a fixed command of the system)
        if done.returncode:
            why = " ".join(done.stderr.split())
            text = f"the IPv6 addresses of virtual machines cannot be registered on {bridge}: {why}"
            raise UnavailableError("ipv6.no-neighbours", text)


def _define_filter(connection: Connection) -> None:
    """Define the filter, which changes nothing if it exists.

    Raises:
        UnavailableError: libvirt is too old.
    """
    if connection.getLibVersion() < NAT_VERSION_MIN:
        text = "virtual machines cannot get IPv6, because libvirt has NAT for it only since version 6.5"
        raise UnavailableError("ipv6.old-libvirt", text, f"upgrade libvirt, or {TURN_OFF}")
    connection.nwfilterDefineXML(filter_xml())
