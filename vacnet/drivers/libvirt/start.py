"""Prepares what a domain needs, and defines it: image, network, access to the metadata service, disks.

If a step fails, the driver cleans up. The serial number of a machine usually points to the metadata service.
If its target wants a seed disk, it does not, because cloud-init would then use the service.

The metadata service identifies a machine on the factory's own network by its address. With user-mode
networking, it identifies a machine by its own port and its UUID. The machine keeps using these values, so
they are saved in the labels of its domain and stay the same if the factory restarts. A machine without a
network does not use the service.

With user-mode networking, port 80 of the metadata address belongs to the host, so a guest that looks for EC2
metadata does not find ours. So each such machine gets a seed disk. CernVMs cannot read one, so they are not
started there.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path

import structlog
from msgspec.structs import replace

from vacnet.config.network import Network
from vacnet.config.sections import LibvirtSettings
from vacnet.drivers.base import HangSafeReader, RefusalError, name_taken_error
from vacnet.drivers.host import Virtualization, check_host_mounts, inspect_virtualization
from vacnet.drivers.libvirt import disks, status
from vacnet.drivers.libvirt.addresses import FEATURES_ADDRESS, METADATA_ADDRESS, Card, network_card
from vacnet.drivers.libvirt.client import AS_ROOT, Connection, LibvirtClient, explain_refusal
from vacnet.drivers.libvirt.disks import LAYOUTS, Disk
from vacnet.drivers.libvirt.domain import DomainPlan, domain_xml
from vacnet.drivers.libvirt.ipv6 import NetworkIpv6
from vacnet.drivers.libvirt.ipv6_host import find_obstacle
from vacnet.drivers.libvirt.network import AddressTakenError, OwnNetwork
from vacnet.drivers.libvirt.status import Domain
from vacnet.machines import directory, selinux
from vacnet.machines.driver import (
    HTTP_PORT,
    DiskImage,
    Images,
    MetadataClient,
    MetadataService,
    UnavailableError,
    loopback_url,
)
from vacnet.machines.metadata_pages import nocloud_serial
from vacnet.machines.spec import SPEC, Spec
from vacnet.problems import Problem
from vacnet.throttle import Throttle

log = structlog.get_logger(__name__)


class DomainStarter:
    """Defines domains on one libvirt."""

    def __init__(
        self,
        client: LibvirtClient,
        settings: LibvirtSettings,
        images: Images,
        metadata: MetadataClients,
        network: OwnNetwork,
        boot_id: str,
        *,
        as_root: bool,
    ) -> None:
        """Define domains as `settings` say. `as_root` means that QEMU runs as another user than we do."""
        self.settings = settings
        self._client = client
        self._images = images
        self._metadata = metadata
        self._network = network
        self.ipv6 = NetworkIpv6(client, network)
        self._boot_id = boot_id
        self._as_root = as_root
        self.files = HangSafeReader()
        self._host: Virtualization | None = None
        self._no_network: Problem | None = None
        """The last logged reason for using user-mode networking."""

    def forget_libvirt(self) -> None:
        """Forget what we know about libvirt, because it may have been replaced or configured differently."""
        self._host = None

    async def host(self, seconds: float = 0.0) -> Virtualization:
        """Return how virtual machines can run on this host.

        Raises:
            UnavailableError: libvirt did not answer within `seconds` (0 means the default).
        """
        if self._host is None:
            try:
                self._host = await self._client.ask(inspect_virtualization, seconds)
            except RefusalError as refusal:
                raise UnavailableError(explain_refusal(self._client.uri, refusal)) from refusal
        return self._host

    async def define(self, spec: Spec, *, in_use: bool) -> None:
        """Prepare everything that a machine needs, and define its domain.

        `in_use` means that other machines are on the network.

        Raises:
            RefusalError: libvirt returned an error.
            UnavailableError: libvirt, the image, the network, the name or the disk is not available.
        """
        plan = await self._plan(spec, in_use=in_use)
        xml = domain_xml(plan)
        try:
            await self._client.make(lambda connection: connection.defineXML(xml))
        except RefusalError as refusal:
            with suppress(RefusalError):
                await self._client.ask(lambda connection: _check_name(connection, spec))
            raise refusal from None
        network = plan.network or f"user mode, metadata on port {plan.port}" if plan.card else "none"
        log.info("libvirt.define", machine=spec.name, id=spec.id, type=plan.domain_type, network=network)
        log.debug("libvirt.xml", id=spec.id, xml=xml)

    async def _plan(self, spec: Spec, *, in_use: bool) -> DomainPlan:
        found = await self.host()
        card = self._network_card(spec)
        await check_host_mounts(spec.target, self.files)
        image = await self._images.hold(spec.target, spec.directory)
        if self._as_root and (why := await asyncio.to_thread(disks.find_unreadable, image.path, found.user)):
            raise UnavailableError(why)
        network = await self._ensure_network(in_use=in_use) if card else ""
        if card and not network and LAYOUTS[spec.target.machine_model].from_cd:
            raise self._no_cernvm_error()
        if card:
            card = await self._arrange_ipv6(card, own_network=bool(network), in_use=in_use)
        port = await self._metadata.add(spec, card, own_network=bool(network)) if card else 0
        url = loopback_url(port, spec) if port else f"http://{METADATA_ADDRESS}"
        seeded = spec.target.seeded or not network
        return DomainPlan(
            spec=spec,
            domain_type=found.domain_type(self.settings.domain_type),
            disks=await asyncio.to_thread(self._make_disks, spec, image, card, seeded=seeded),
            card=card,
            network=network,
            boot_id=self._boot_id,
            port=port,
            user_ipv6=self.settings.ipv6,
            changes_owners=bool(found.user),
            serial="" if spec.target.seeded else nocloud_serial(url),
        )

    def _make_disks(
        self, spec: Spec, image: DiskImage, card: Card | None, *, seeded: bool
    ) -> tuple[Disk, ...]:
        name = f"{spec.target.name}'s image"  # not its path, because a downloaded file is soon removed
        size = disks.disk_bytes(image, name, from_cd=LAYOUTS[spec.target.machine_model].from_cd)
        seed = self._metadata.seed(spec, card) if seeded else b""
        if image.path.parent == spec.directory:  # otherwise it belongs to the site
            selinux.set_type(image.path, selinux.IMAGE_TYPE)
        made = disks.machine_disks(spec, image, size, seed)
        disks.make_disks(spec.directory, made)
        return made

    def _network_card(self, spec: Spec) -> Card | None:
        if spec.target.network == Network.NONE:
            return None
        if spec.number >= self._network.machines:
            raise UnavailableError(
                "network.no-address",
                f"there is no IP address for machine number {spec.number}, because the factory's network has "
                f"only {self._network.machines} addresses",
                "wait for a machine to end",
            )
        return network_card(spec.number)

    async def _ensure_network(self, *, in_use: bool) -> str:
        """Return the name of the factory's own network, or an empty string for user-mode networking.

        Raises:
            UnavailableError: the settings require the factory's own network, but it is not possible.
        """
        if self.settings.network == "own" and not self._as_root:
            raise UnavailableError(
                "network.needs-root",
                'network is "own" in [runtimes.libvirt], but this factory cannot have a network of its own',
                f'{AS_ROOT}, or set network to "user"',
            )
        if self.settings.network == "user" or not self._as_root:
            return ""
        try:
            await self._network.ensure(in_use=in_use)
        except AddressTakenError as taken:
            if self.settings.network == "own":
                other = 'set network = "user" in [runtimes.libvirt] (not possible with CernVM images)'
                raise AddressTakenError(
                    replace(taken.problem, remedy=f"{taken.problem.remedy}, or {other}")
                ) from taken
            if taken.problem != self._no_network:
                self._no_network = taken.problem
                log.warning("libvirt.user-network", why=str(taken))
            return ""
        return self._network.names.network

    async def _arrange_ipv6(self, card: Card, *, own_network: bool, in_use: bool) -> Card:
        """Make the network follow the setting `ipv6`, and return the card that a new machine gets.

        Raises:
            UnavailableError: the settings ask for IPv6, but it is not possible.
        """
        if not own_network:
            if self.settings.ipv6 and (obstacle := await asyncio.to_thread(find_obstacle, forwards=False)):
                raise UnavailableError(obstacle)
            return card
        if not self.settings.ipv6:
            await self.ipv6.withdraw(in_use=in_use)
            return card
        card = card.with_ipv6()
        await self.ipv6.provide([card], in_use=in_use)
        return card

    def _no_cernvm_error(self) -> UnavailableError:
        """Return the error for a CernVM under user-mode networking, with how to get the other kind."""
        text = "CernVM images need the factory's own network"
        remedy = AS_ROOT
        if self._as_root and self.settings.network == "user":
            remedy = 'remove network = "user" from [runtimes.libvirt]'
        elif self._no_network:
            text = f"{text}, but {self._no_network.text}"
            remedy = self._no_network.remedy
        return UnavailableError("network.needed-by-cernvm", text, remedy)


def _check_name(connection: Connection, spec: Spec) -> None:
    """Check whether libvirt refused a domain because of its name.

    Raises:
        NameTakenError: another domain has the name.
    """
    handle = connection.lookupByName(spec.name)
    uuid = handle.UUIDString()
    labels = status.fetch_labels(handle)
    if uuid == spec.uuid:
        return
    rename = f"shut that domain down and rename it with `virsh domrename {spec.name} NAME`"
    raise name_taken_error(spec, f"domain {uuid}", labels, rename)


def _no_spec(home: Path) -> Problem:
    return Problem(
        "metadata.no-spec",
        f"{home / SPEC} is missing or damaged, so the machine continues without metadata",
        f"if the machine needs metadata, stop it with `vacnet stop {home.name} --reason TEXT`",
    )


def _client_on_network(spec: Spec, card: Card) -> MetadataClient:
    return MetadataClient(spec=spec, address=card.address, mac=card.mac, ipv6=card.ipv6)


class MetadataClients:
    """Registers machines at the metadata service."""

    def __init__(self, service: MetadataService, machines: Path) -> None:
        """`machines` contains their directories."""
        self._service = service
        self._machines = machines
        self._known: set[str] = set()
        self._throttle = Throttle()
        self._lock = asyncio.Lock()

    async def add(self, spec: Spec, card: Card, *, own_network: bool, port: int = 0) -> int:
        """Register a machine, and return its port, or 0 if it is identified by its address.

        Args:
            spec: the machine.
            card: its network card.
            own_network: whether it is on the factory's own network.
            port: the port that it had before a restart, or 0 for any.

        Raises:
            UnavailableError: the service cannot listen on the address or port.
        """
        if own_network:
            self._service.add_client(_client_on_network(spec, card))
            for address in (METADATA_ADDRESS, FEATURES_ADDRESS):
                await self._service.listen(address, HTTP_PORT)
        else:
            port = await self._service.open_port(MetadataClient(spec=spec, mac=card.mac), port)
        self._known.add(spec.id)
        return port

    def seed(self, spec: Spec, card: Card | None) -> bytes:
        """Return the content of a machine's seed disk. If it has a card, call `add` first. This blocks."""
        if card is None:
            return self._service.seed(MetadataClient(spec=spec))
        return self._service.seed(MetadataClient(spec=spec, mac=card.mac, ipv6=card.ipv6))

    async def restore(self, domains: Iterable[Domain]) -> list[str]:
        """Register running machines again after a restart of the factory, and return their ids."""
        async with self._lock:
            found: list[tuple[Domain, Card, Spec]] = []
            for domain in domains:
                if domain.running and domain.card and domain.machine_id not in self._known:
                    home = self._machines / domain.machine_id
                    if spec := await asyncio.to_thread(directory.read_spec, home):
                        found.append((domain, domain.card, spec))
                    else:
                        self._known.add(domain.machine_id)
                        self._log_problem(domain, _no_spec(home))
            # Add all machines before the service listens, because it refuses requests of unknown machines.
            for domain, card, spec in found:
                if not domain.has_own_port:
                    self._service.add_client(_client_on_network(spec, card))
            for domain, card, spec in found:
                own_network = not domain.has_own_port
                port = domain.metadata_port
                try:
                    await self.add(spec, card, own_network=own_network, port=port)
                except UnavailableError as error:
                    self._log_problem(domain, error.problem)
        return [spec.id for _, _, spec in found]

    def _log_problem(self, domain: Domain, why: Problem) -> None:
        if self._throttle.is_due(domain.machine_id, why):
            log.warning("libvirt.unserved", id=domain.machine_id, why=str(why))

    async def remove(self, machine_id: str) -> None:
        self._known.discard(machine_id)
        self._throttle.forget(machine_id)
        await self._service.remove_client(machine_id)
