"""The driver for virtual machines of libvirt, for models `vm-raw`, `cernvm3`, `cernvm4` and `vm`.

`drivers.engine` has what all engines have in common. A domain has the UUID of its machine, so a repeated
start finds the existing domain. A domain that has already run is not started again.

Domains are persistent, because libvirt forgets a transient domain, and why it ended, as soon as it ends. The
driver removes a domain once its outcome is in the record.

If a machine is running but cannot continue (because it is paused, has panicked or is suspended), the driver
ends it and saves the reason. A panicked machine is ended immediately, the others only after a while.
"""

from __future__ import annotations

import asyncio
import math
import os
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, nullcontext, suppress
from functools import partial
from pathlib import Path

import structlog
from msgspec.structs import replace

from vacnet.config.engines import LIBVIRT
from vacnet.config.sections import LibvirtSettings
from vacnet.config.site import Settings
from vacnet.disk import write_atomically
from vacnet.drivers.base import RefusalError
from vacnet.drivers.engine import EngineDriver, Stuck, read_stuck
from vacnet.drivers.host import QEMU, Virtualization, inspect_virtualization
from vacnet.drivers.libvirt import client, disks, status
from vacnet.drivers.libvirt.addresses import addresses_for, network_names
from vacnet.drivers.libvirt.client import (
    NO_DOMAIN,
    OPERATION_INVALID,
    START_REMEDIES,
    Connection,
    DomainEvents,
    Handle,
    LibvirtClient,
    LibvirtTimeouts,
)
from vacnet.drivers.libvirt.network import OwnNetwork
from vacnet.drivers.libvirt.screen import take_picture
from vacnet.drivers.libvirt.start import DomainStarter, MetadataClients
from vacnet.drivers.libvirt.status import SESSION_LOGS, SYSTEM_LOGS, Domain, DomainEvidence, DomainList, State
from vacnet.drivers.process import processes
from vacnet.machines.driver import (
    DriverImages,
    Images,
    MachineStatus,
    MetadataService,
    UnavailableError,
    Usage,
)
from vacnet.machines.lifecycle import FIRST_REQUEST_SECONDS
from vacnet.machines.spec import CONSOLE, NEVER_ASKED, SCREEN, Spec
from vacnet.paths import exists
from vacnet.problems import Problem

STUCK_SECONDS = 30.0
"""How long QEMU may pause a machine before the driver ends it."""
RESUMED_SECONDS = 2.0
"""How long to wait after resuming a machine. If its disk is still full, it is paused again by then."""
DISK_REMOVAL_SECONDS = 5.0
"""How long it takes until the disks of an ended machine are removed."""
PRESS_AGAIN_SECONDS = 3.0
"""How often to press the power button. A guest ignores it while it is booting or shutting down."""
NO_NETWORK = (
    "never asked for its user_data, because it did not boot or has no network; see its console log, check "
    "that its image boots with a BIOS, not only with UEFI, and that the host's firewall allows DHCP and port "
    "80 from the bridge {bridge}"
)
SHUTDOWN_SECONDS = 300.0
"""How long a guest may take to shut down when somebody else asks it to; the same as for libvirt-guests."""
FRESH_SECONDS = 1.0
"""How long to reuse a measurement. Each covers all machines, and each stop of a machine asks for one."""

log = structlog.get_logger(__name__)


def libvirt_uri(settings: LibvirtSettings) -> str:
    return settings.uri or ("qemu:///system" if os.geteuid() == 0 else "qemu:///session")


def is_system_libvirt(settings: LibvirtSettings) -> bool:
    """Whether we are root and use the host's libvirt, which the factory's own network requires."""
    return os.geteuid() == 0 and "session" not in libvirt_uri(settings)


class LibvirtDriver(EngineDriver[Domain]):
    """Runs machines as domains."""

    traits = LIBVIRT
    engine = "libvirt"
    objects = "domains"
    remedies = START_REMEDIES

    def __init__(
        self,
        settings: LibvirtSettings,
        state_directory: Path,
        factory: str,
        images: Images,
        service: MetadataService,
        *,
        processors: int = 1,
        timeouts: LibvirtTimeouts | None = None,
        leftovers: frozenset[str] = frozenset(),
    ) -> None:
        """Manage the domains with the label of `factory`, which has at most `processors` machines."""
        super().__init__(state_directory, address=libvirt_uri(settings), leftovers=leftovers)
        self._boot_id = processes.boot_id()
        self._client = LibvirtClient(libvirt_uri(settings), timeouts)
        self._domains = DomainList(factory)
        self._rebooted: set[str] = set()
        """The domains that ended because their guests rebooted."""
        self._events = DomainEvents(self._client, self._handle, self._on_shutdown_event, self._rebooted.add)
        self._shutdown_requested_at: Mapping[str, float] = {}
        """When somebody else has asked a domain to shut down (monotonic seconds)."""
        self._images = images
        self._metadata = MetadataClients(service, self._machines)
        names = network_names(factory, str(state_directory))
        self._network = OwnNetwork(self._client, names, addresses_for(processors))
        as_root = is_system_libvirt(settings)
        self._starter = DomainStarter(
            self._client, settings, images, self._metadata, self._network, self._boot_id, as_root=as_root
        )
        self._handling_write_error = asyncio.Lock()
        self._measuring = asyncio.Lock()
        self._measured: Mapping[str, Usage] = {}
        self._measured_at = -math.inf
        self._host: Virtualization | None = None
        """The host's virtualisation, as last logged."""

    @property
    def images(self) -> DriverImages:
        return self._images

    def use(self, settings: Settings) -> None:
        """Use new settings for domains that are defined later. The libvirt stays the same."""
        self._starter.settings = settings.libvirt
        self._network.grow(addresses_for(settings.factory.processors))

    async def _check(self) -> None:
        self._starter.forget_libvirt()  # check the host again too: an admin may have fixed /dev/kvm
        found = await self._starter.host(self._client.timeouts.probe_seconds)
        if found != self._host:
            self._host = found
            processors = str(found.kvm_problem or "KVM")
            log.info("libvirt.means", uri=self._client.uri, version=found.version, processors=processors)
            if found.closed_device:
                log.warning("libvirt.kvm-unreadable", why=str(found.closed_device))
        await self._network.keep_dnsmasq_running()
        cards = [one.card for one in self._objects.values() if one.uses_own_network and one.card]
        await self._network.keep_connected(cards)
        with_ipv6 = [card for card in cards if card.ipv6]
        await self._starter.ipv6.restore(with_ipv6, is_wanted=self._starter.settings.ipv6)

    # --- domains ------------------------------------------------------------------------------

    async def _snapshot(self) -> Mapping[str, Domain]:
        return await self._client.ask(self._domains.refresh)

    async def _create(self, spec: Spec) -> str:
        # Copied before any `await`: if several machines start together, the first may repair the network.
        starting = frozenset(self._starting)
        domains = await self._list_objects()
        if spec.id not in domains:
            on_network = {domain.machine_id for domain in domains.values() if domain.uses_own_network}
            in_use = bool((on_network | starting) - {spec.id})
            await self._starter.define(spec, in_use=in_use)
        if not exists(spec.directory / CONSOLE):
            if spec.target.user_data and not spec.target.seeded:
                (spec.directory / NEVER_ASKED).touch()
            await self._client.make(lambda connection: _start(connection, spec.uuid))
        self._expect_request(spec.id)
        return spec.uuid

    def _expect_request(self, machine_id: str) -> None:
        self._run(f"hear {machine_id}", partial(self._end_if_silent, machine_id))

    async def _end_if_silent(self, machine_id: str) -> None:
        """End a machine that never requests its user_data, because it would idle but seem to be working."""
        await asyncio.sleep(FIRST_REQUEST_SECONDS)
        while exists(self._machines / machine_id / NEVER_ASKED):
            with suppress(UnavailableError):  # the next round tries again
                found = (await self._list_objects()).get(machine_id)
                if found is None or not found.uses_own_network:
                    return
                await self._end_stuck(
                    found, Stuck(failed=NO_NETWORK.format(bridge=self._network.names.bridge))
                )
            await asyncio.sleep(PRESS_AGAIN_SECONDS)

    async def _ask_to_end(self, domain: Domain, grace_seconds: float) -> bool:
        """Press the power button. A guest without ACPI does not notice, so its whole grace period passes."""
        if domain.state not in {State.RUNNING, State.BLOCKED}:
            return False
        with suppress(TimeoutError):
            async with asyncio.timeout(grace_seconds):
                while True:
                    with _unless_ended(domain):
                        await self._client.send_to_qemu(
                            lambda connection: _find(connection, domain).shutdown()
                        )
                    if await self._has_ended(domain, PRESS_AGAIN_SECONDS):
                        return True
        return False

    async def _kill(self, domain: Domain) -> None:
        # Unlike the power button, this also works if the QEMU process is stopped.
        with _unless_ended(domain):
            await self._client.make(lambda connection: _find(connection, domain).destroy())

    async def _is_running(self, domain: Domain) -> bool:
        try:
            state, _ = await self._client.ask(lambda connection: _find(connection, domain).state())
        except RefusalError as refusal:
            if refusal.code == NO_DOMAIN:
                return False
            text = f"the state of {domain} cannot be read: {refusal.message}"
            raise UnavailableError("domain.cannot-read", text) from refusal
        return state not in {State.NONE, State.OFF}

    async def _delete(self, domain: Domain) -> None:
        if domain.may_be_lost and await asyncio.to_thread(status.kill_qemu, domain.id):
            log.warning("libvirt.lost-qemu-ended", id=domain.machine_id)
        try:
            await self._client.make(lambda connection: _delete(connection, domain))
        except RefusalError as refusal:
            if refusal.code != NO_DOMAIN:
                raise
        self._domains.drop(domain.id)

    async def _remove_files(self, machine_id: str) -> None:
        home = self._machines / machine_id
        await asyncio.to_thread(disks.remove_disks, home)
        await self._images.release(home)

    async def _clean_up(self, machine_id: str) -> None:
        await self._metadata.remove(machine_id)

    # --- screens ------------------------------------------------------------------------------

    async def screen(self, machine_id: str) -> bytes:
        """Return what a running machine shows now; see `HasScreens.screen`.

        Raises:
            UnavailableError: libvirt does not send a picture in time.
        """
        domain = self._objects.get(machine_id) or (await self._list_objects()).get(machine_id)
        if domain is None:
            raise UnavailableError("screen.no-domain", f"libvirt has no domain for {machine_id}")
        try:
            return await self._client.look_at_screen(partial(take_picture, uuid=domain.id))
        except RefusalError as refusal:
            raise UnavailableError(client.explain_refusal(self._client.uri, refusal)) from refusal

    async def keep_screen(self, machine_id: str) -> None:
        """Save the screen of a machine that is about to be stopped; see `HasScreens.keep_screen`."""
        file = self._machines / machine_id / SCREEN
        try:
            async with asyncio.timeout(self._client.timeouts.screen_seconds):
                if not exists(file):  # a stop that is repeated would show the shutdown instead of the fault
                    await asyncio.to_thread(write_atomically, file, await self.screen(machine_id), 0o600)
        except Exception as error:  # noqa: BLE001 (nothing may prevent the stop)
            why = "it took too long" if isinstance(error, TimeoutError) else str(error)
            log.warning("libvirt.screen-not-kept", id=machine_id, why=why)

    async def cancel_stop(self, machine_id: str) -> None:
        """Remove the picture of a machine that had no fault after all."""
        with suppress(OSError):
            (self._machines / machine_id / SCREEN).unlink()

    async def _end_stuck(self, obj: Domain, why: Stuck) -> None:
        if why.failed:
            await self.keep_screen(obj.machine_id)
        await super()._end_stuck(obj, why)

    # --- status -------------------------------------------------------------------------------

    async def _describe(self, domains: Sequence[Domain]) -> Mapping[str, MachineStatus]:
        ignored_at = time.monotonic() - SHUTDOWN_SECONDS
        requested_at = self._shutdown_requested_at
        self._shutdown_requested_at = {
            domain.id: requested_at[domain.id]
            for domain in domains
            if domain.id in requested_at and not (domain.running and requested_at[domain.id] < ignored_at)
        }
        self._rebooted.intersection_update(domain.id for domain in domains)
        evidence = await asyncio.to_thread(lambda: [self._evidence(domain) for domain in domains])
        for machine_id in await self._metadata.restore(domains):
            self._expect_request(machine_id)
        for domain in domains:
            if self._find_stuck(domain):
                self._run(
                    f"end {domain.machine_id} if it stays stuck", partial(self._end_if_still_stuck, domain)
                )
        pairs = zip(domains, evidence, strict=True)
        return {domain.machine_id: status.describe(domain, known) for domain, known in pairs}

    def _evidence(self, domain: Domain) -> DomainEvidence:
        home = self._machines / domain.machine_id
        usage = self._usages.get(domain.machine_id, Usage())
        if domain.running:
            return DomainEvidence(boot_id=self._boot_id, usage=usage)
        return DomainEvidence(
            boot_id=self._boot_id,
            # If the directory is gone, we cannot know, so assume that there was a console log.
            has_console=exists(home / CONSOLE) or not exists(home),
            stuck=read_stuck(home),
            shutdown_requested=domain.id in self._shutdown_requested_at,
            rebooted=domain.id in self._rebooted,
            has_qemu=domain.may_be_lost and status.find_qemu(domain.id) is not None,
            logs=SESSION_LOGS if "session" in self._client.uri else SYSTEM_LOGS,
            ended_wall=disks.touched_wall(home),
            usage=usage,
        )

    async def _end_if_still_stuck(self, domain: Domain) -> None:
        """End a machine that cannot continue, if this is still so after a while.

        If the host's disk was full, try to resume the machine first. Such machines are handled one after the
        other, because ending one may free enough space for all others.
        """
        # If libvirt does not answer, the next listing finds the machine stuck again.
        with suppress(UnavailableError):
            if not await self._stays_in_state(domain.machine_id, self._is_stuck, self._stuck_seconds(domain)):
                return
            async with self._handling_write_error if domain.has_write_error else nullcontext():
                found = (await self._list_objects()).get(domain.machine_id)
                if found and found.has_write_error:
                    found = await self._resume(found)
                if found and (why := self._find_stuck(found)):
                    await self._end_stuck(found, why)
                    await asyncio.sleep(DISK_REMOVAL_SECONDS if domain.has_write_error else 0.0)

    def _find_stuck(self, domain: Domain) -> Stuck | None:
        return status.find_stuck(domain, self._boot_id)

    def _is_stuck(self, domain: Domain) -> bool:
        return self._find_stuck(domain) is not None

    def _stuck_seconds(self, domain: Domain) -> float:
        """Return how many seconds to wait before ending a stuck machine."""
        if domain.state == State.CRASHED:
            return 0.0
        return self.pause_seconds if domain.paused_by_somebody else min(STUCK_SECONDS, self.pause_seconds)

    async def _resume(self, domain: Domain) -> Domain | None:
        """Resume a paused machine, and return its state a moment later."""
        with _unless_ended(domain):
            await self._client.send_to_qemu(lambda connection: _find(connection, domain).resume())
        await asyncio.sleep(RESUMED_SECONDS)
        found = (await self._list_objects()).get(domain.machine_id)
        if found and not self._find_stuck(found):
            log.info("libvirt.resumed", id=domain.machine_id)
        return found

    async def _measure(self, domains: Sequence[Domain]) -> Mapping[str, Usage]:
        """Return the usage of domains. All are measured together, unless that was done just before."""
        async with self._measuring:
            if time.monotonic() - self._measured_at > FRESH_SECONDS:
                try:
                    self._measured = await self._client.measure(status.usages)
                except (UnavailableError, RefusalError) as error:
                    self._measured = {}
                    log.debug("libvirt.unmeasured", why=str(error))
                self._measured_at = time.monotonic()
        measured = self._measured
        return {domain.machine_id: measured[domain.id] for domain in domains if domain.id in measured}

    # --- events -------------------------------------------------------------------------------

    def _follow_events(self) -> None:
        self._run("follow events", self._events.follow)

    def _on_shutdown_event(self, uuid: str) -> None:
        if uuid not in self._ending:  # otherwise the request was ours
            self._shutdown_requested_at = {**self._shutdown_requested_at, uuid: time.monotonic()}

    def _handle(self, uuid: str) -> None:
        if not uuid:
            self._starter.forget_libvirt()
        self._wake(uuid)
        self._changed.put_nowait(uuid)

    async def close(self) -> None:
        """Close threads and connections. Machines keep running."""
        await super().close()
        self._client.close()


@contextmanager
def _unless_ended(domain: Domain) -> Iterator[None]:
    """Ignore errors in the block if the domain is already gone or off.

    Raises:
        UnavailableError: libvirt returned another error.
    """
    try:
        yield
    except RefusalError as refusal:
        if refusal.code not in {NO_DOMAIN, OPERATION_INVALID}:
            text = f"{domain} cannot be ended: {refusal.message}"
            raise UnavailableError("domain.cannot-end", text) from refusal


def _find(connection: Connection, domain: Domain) -> Handle:
    return connection.lookupByUUIDString(domain.id)


def _start(connection: Connection, uuid: str) -> None:
    handle = connection.lookupByUUIDString(uuid)
    if not handle.isActive():
        handle.create()


def _delete(connection: Connection, domain: Domain) -> None:
    """End and undefine a domain, including checkpoints and snapshots that others have made."""
    library = client.load()
    handle = _find(connection, domain)
    try:
        handle.destroy()
    except library.libvirtError as error:
        if error.get_error_code() != OPERATION_INVALID:  # this code means that it is already off
            raise
    for checkpoint in handle.listAllCheckpoints(0):  # libvirt does not undefine a domain that has any
        checkpoint.delete(library.VIR_DOMAIN_CHECKPOINT_DELETE_METADATA_ONLY)
    handle.undefineFlags(
        library.VIR_DOMAIN_UNDEFINE_MANAGED_SAVE | library.VIR_DOMAIN_UNDEFINE_SNAPSHOTS_METADATA
    )


async def find_engine_problem(settings: LibvirtSettings) -> Problem | None:
    """Return why virtual machines cannot run, or only slowly; None if all is well."""
    libvirt = LibvirtClient(libvirt_uri(settings))
    try:
        found = await libvirt.ask(inspect_virtualization, libvirt.timeouts.probe_seconds)
    except UnavailableError as error:
        return error.problem
    except RefusalError as refusal:
        return client.explain_refusal(libvirt.uri, refusal)
    finally:
        libvirt.close()
    if settings.domain_type == QEMU:
        return found.closed_device
    slower = (
        'without KVM, virtual machines are much slower, and do not start at all if domain_type is "kvm"; if '
        'slow machines are acceptable, set domain_type = "qemu" in [runtimes.libvirt]'
    )
    problem = found.kvm_problem
    return problem and replace(problem, remedy=f"{problem.remedy}; {slower}")
