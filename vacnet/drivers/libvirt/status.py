"""The state of our domains, as libvirt reports it, and why they ended.

libvirt reports why a domain ended, but forgets this when it restarts. So:

- If a domain was made during an earlier boot, it ended when the host was rebooted. This is so even if
  libvirt-guests or libvirt has started it again: its guest has already done its work.
- If a domain was created but never started, the factory stopped in between. Such a domain has no console log,
  or its start failed while no factory was there to see it.
- If a domain was *destroyed*, and not by us, it was ended from outside. (We save the reason before we end a
  machine.) The same applies if somebody else pressed its power button (``virsh shutdown``), although libvirt
  then reports that the guest shut down.
- If libvirt stopped while it was starting a domain, the next libvirt ends the domain (`Off.DAEMON`). This
  does not count against the machine.
- If QEMU crashed or was killed, the machine *failed*, but only if both libvirt and the factory were running.
  After its own restart, libvirt reports every QEMU that it cannot find as crashed, even if the guest had shut
  down normally. So an end that nobody saw does not count against the machine.
- If a domain is off but its QEMU is running, libvirt has lost track of it (see `kill_qemu`).
- If we ended a domain because it could not continue, the reason was saved before (`Stuck`).
- libvirt does not report when a domain ended. If we did not see it, we use the last change of its files.

Source: libvirt, enums virDomainState, virDomainPausedReason, virDomainShutoffReason;
`virConnectGetAllDomainStats`.
"""

from __future__ import annotations

import enum
import signal
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from types import MappingProxyType

import msgspec

from vacnet.drivers.engine import ENDED_FROM_OUTSIDE, PAUSED, EngineObject, Stuck
from vacnet.drivers.libvirt import client
from vacnet.drivers.libvirt.addresses import Card
from vacnet.drivers.libvirt.client import ACCESS_DENIED, NO_DOMAIN, NO_METADATA, Connection, Handle
from vacnet.drivers.libvirt.domain import (
    ADDRESS,
    BOOT,
    IPV6,
    KIB,
    MAC,
    MEMORY,
    NAMESPACE,
    PORT,
    label_number,
    machine_id_from_labels,
    read_labels,
)
from vacnet.drivers.process import processes
from vacnet.drivers.process.processes import Process
from vacnet.machines.driver import MachineStatus, Usage
from vacnet.machines.machine import NEVER_STARTED, REBOOTED

PORT_MAX = 65535
_NOT_OURS = frozenset({NO_DOMAIN, NO_METADATA, ACCESS_DENIED})
"""Error codes that mean that a domain is not ours, or is gone. We can always read our own domains."""


class State(enum.IntEnum):
    """The state of a domain."""

    NONE = 0
    RUNNING = 1
    BLOCKED = 2
    PAUSED = 3
    SHUTTING_DOWN = 4
    OFF = 5
    CRASHED = 6
    SUSPENDED = 7


BOOTED = 1
"""The reason of a running domain that was started normally, and not restored from a saved state."""


class PauseReason(enum.IntEnum):
    """The reasons for a pause that we distinguish."""

    USER = 1
    MIGRATION = 2
    SAVE = 3
    DUMP = 4
    IO_ERROR = 5
    SHUTTING_DOWN = 8
    SNAPSHOT = 9
    STARTING_UP = 11
    POSTCOPY = 12


TRANSIENT_PAUSES = frozenset(PauseReason) - {PauseReason.USER, PauseReason.IO_ERROR}
"""libvirt ends such a pause itself, but this can take minutes if the machine has much memory."""

_PAUSE_REASONS: Mapping[int, str] = MappingProxyType(
    {6: "watchdog", 7: "from snapshot", 10: "crashed", 13: "post-copy failed", 14: "api error"}
)
"""The other reasons, as `virsh domstate --reason` names them."""


class Off(enum.IntEnum):
    """The reasons why a domain is off."""

    UNKNOWN = 0
    SHUT_DOWN = 1
    DESTROYED = 2
    CRASHED = 3
    MIGRATED = 4
    SAVED = 5
    FAILED = 6
    FROM_SNAPSHOT = 7
    DAEMON = 8


@dataclass(frozen=True, slots=True, kw_only=True)
class Domain(EngineObject):
    """A domain of this factory."""

    state: int
    reason: int = 0
    witnessed: bool = True
    """True if we saw it running through the current connection, so neither libvirt nor we restarted since."""

    def __str__(self) -> str:
        return f"domain {self.id}"

    @property
    def running(self) -> bool:
        """Whether it has a QEMU process, as far as libvirt knows."""
        return self.state not in {State.NONE, State.OFF}

    @property
    def may_be_lost(self) -> bool:
        """Whether libvirt reports it as off without a reason. Then its QEMU may still be running."""
        return self.state == State.OFF and self.reason == Off.UNKNOWN

    @property
    def has_write_error(self) -> bool:
        """Whether it is paused because writing to its disk failed."""
        return self.state == State.PAUSED and self.reason == PauseReason.IO_ERROR

    @property
    def paused_by_somebody(self) -> bool:
        """Whether a person or another program has paused it."""
        return self.state == State.PAUSED and self.reason == PauseReason.USER

    @property
    def uses_own_network(self) -> bool:
        """Whether it uses the factory's own network, which then cannot be recreated."""
        return self.running and ADDRESS in self.labels

    @property
    def has_own_port(self) -> bool:
        """Whether it reaches the metadata service through its own port."""
        return PORT in self.labels

    @property
    def metadata_port(self) -> int:
        """The port of the metadata service for this machine, or 0 if it has none."""
        return label_number(self.labels, PORT, PORT_MAX)

    @property
    def card(self) -> Card | None:
        """Its network card, or None if it has no network."""
        if not self.has_own_port and ADDRESS not in self.labels:
            return None
        return Card(self.labels.get(MAC, ""), self.labels.get(ADDRESS, ""), self.labels.get(IPV6, ""))


class DomainList:
    """Lists the domains of a factory with their states and labels."""

    def __init__(self, factory: str) -> None:
        self._factory = factory
        self._labels: dict[str, Mapping[str, str]] = {}
        """The labels of all domains by UUID, including those that are not ours. They never change."""
        self._connection: Connection | None = None
        self._ran: set[str] = set()
        """Domains that we saw running through the current connection."""

    def refresh(self, connection: Connection) -> Mapping[str, Domain]:
        """Return our domains by machine id. This call blocks.

        Raises:
            libvirtError: libvirt returned an error, or stopped before the list was complete.
        """
        if connection is not self._connection:
            self._connection = connection
            self._ran = set()
        handles = {handle.UUIDString(): handle for handle in connection.listAllDomains(0)}
        self._labels = {uuid: self._labels[uuid] for uuid in self._labels if uuid in handles}
        found = {one.machine_id: one for one in self._find(handles)}
        self._ran = (self._ran & handles.keys()) | {one.id for one in found.values() if one.running}
        return found

    def _find(self, handles: Mapping[str, Handle]) -> Iterator[Domain]:
        for uuid, handle in handles.items():
            if uuid not in self._labels:
                self._labels[uuid] = fetch_labels(handle)
            labels = self._labels[uuid]
            machine_id = machine_id_from_labels(labels, self._factory, uuid)
            if machine_id and (state := _domain_state(handle)) is not None:
                yield Domain(
                    id=uuid,
                    machine_id=machine_id,
                    labels=labels,
                    state=state[0],
                    reason=state[1],
                    witnessed=uuid in self._ran,
                )

    def drop(self, uuid: str) -> None:
        """Forget the labels of a removed domain, because a new one may get the same UUID."""
        self._labels.pop(uuid, None)


def fetch_labels(handle: Handle) -> Mapping[str, str]:
    """Return the labels of a domain, or none if it is not ours or is gone.

    Raises:
        libvirtError: the labels could not be read, for example because libvirt stopped.
    """
    library = client.load()
    try:
        return read_labels(handle.metadata(library.VIR_DOMAIN_METADATA_ELEMENT, NAMESPACE, 0))
    except library.libvirtError as error:
        if error.get_error_code() in _NOT_OURS:
            return {}
        raise


def _domain_state(handle: Handle) -> tuple[int, int] | None:
    """Return the state of a domain and the reason for it, or None if the domain is gone."""
    library = client.load()
    try:
        state, reason = handle.state()
    except library.libvirtError as error:
        if error.get_error_code() == NO_DOMAIN:
            return None
        raise
    return state, reason


PANICKED = "its kernel panicked: see its console log"
LOST_BY_LIBVIRT = "libvirt restarted and lost track of the machine"
_ENDED_BY_OTHERS: Mapping[int, str] = MappingProxyType(
    {
        Off.DESTROYED: ENDED_FROM_OUTSIDE,
        Off.FROM_SNAPSHOT: ENDED_FROM_OUTSIDE,
        Off.MIGRATED: ENDED_FROM_OUTSIDE,
        Off.SAVED: "saved to disk by something other than vacnet",
        Off.DAEMON: "libvirt restarted",
    }
)


SYSTEM_LOGS, SESSION_LOGS = "/var/log/libvirt/qemu", "~/.cache/libvirt/qemu/log"
"""The directories in which libvirt saves the output of QEMU."""


class DomainEvidence(msgspec.Struct, frozen=True, kw_only=True):
    """What we know about a domain in addition to what libvirt reports."""

    boot_id: str
    has_console: bool = True
    """True if it has a console log, so it was started."""
    stuck: Stuck | None = None
    shutdown_requested: bool = False
    """True if somebody else pressed its power button or sent its QEMU a signal shortly before it ended."""
    rebooted: bool = False
    """True if we saw its guest reboot."""
    has_qemu: bool = False
    """True if its QEMU is running although libvirt reports it as off."""
    logs: str = SYSTEM_LOGS
    ended_wall: float | None = None
    """When its files were last touched, if it has ended."""
    usage: Usage = msgspec.field(default_factory=Usage)


def describe(domain: Domain, evidence: DomainEvidence) -> MachineStatus:
    ending = Stuck() if domain.running else evidence.stuck or _outside_end_reason(domain, evidence)
    return MachineStatus(
        machine_id=domain.machine_id,
        labels=domain.labels,
        reference=domain.id,
        running=domain.running,
        began=not _never_ran(domain, evidence),
        ended_wall=None if domain.running or domain.witnessed or evidence.has_qemu else evidence.ended_wall,
        memory_limit_bytes=label_number(domain.labels, MEMORY),
        lost=ending.lost,
        failed=ending.failed,
        rebooted=evidence.rebooted,
        usage=evidence.usage,
    )


def _outside_end_reason(domain: Domain, evidence: DomainEvidence) -> Stuck:
    """Return the first reason that applies if something other than itself or vacnet ended the domain."""
    if domain.labels.get(BOOT) != evidence.boot_id:
        return Stuck(lost=REBOOTED)
    if _never_ran(domain, evidence):
        return Stuck(lost=NEVER_STARTED)
    if evidence.shutdown_requested:
        return Stuck(lost=ENDED_FROM_OUTSIDE)
    if domain.reason != Off.CRASHED:
        unknown = LOST_BY_LIBVIRT if evidence.has_qemu else ""
        return Stuck(lost=_ENDED_BY_OTHERS.get(domain.reason, unknown))
    log = f"see {evidence.logs}/{domain.labels.get('vacnet.name', domain.id)}.log"
    if domain.witnessed:
        return Stuck(failed=f"QEMU crashed or was killed: {log}")
    return Stuck(lost=f"QEMU exited while libvirt or the factory was down: {log}")


def _never_ran(domain: Domain, evidence: DomainEvidence) -> bool:
    """Return True if a domain was created but never started."""
    cut_off = domain.reason == Off.UNKNOWN and not evidence.has_console
    return not domain.running and (cut_off or domain.reason == Off.FAILED)


def find_stuck(domain: Domain, boot_id: str) -> Stuck | None:
    """Return why a running machine cannot continue, or None if it can or soon will."""
    if domain.state == State.CRASHED:
        return Stuck(failed=PANICKED)
    if domain.state == State.SUSPENDED:
        return Stuck(lost="its operating system went to sleep")
    if domain.state == State.PAUSED and domain.reason not in TRANSIENT_PAUSES:
        return _why_paused(domain)
    started = domain.state == State.RUNNING and domain.reason == BOOTED
    return Stuck(lost=REBOOTED) if started and domain.labels.get(BOOT) != boot_id else None


def _why_paused(domain: Domain) -> Stuck:
    if domain.has_write_error:
        return Stuck(failed="writing to its disk failed: is the host's disk full?")
    if domain.paused_by_somebody:
        return Stuck(lost=PAUSED)
    reason = _PAUSE_REASONS.get(domain.reason, f"reason {domain.reason}")
    return Stuck(failed=f"paused by libvirt or QEMU ({reason})")


def usages(connection: Connection) -> Mapping[str, Usage]:
    """Return the usage of all running domains by UUID, except those whose QEMU has just exited.

    This call blocks, and for a long time if a QEMU process is stopped. CPU time counts from the start of
    QEMU, so if it has decreased, the domain was started again.
    """
    library = client.load()
    wanted = library.VIR_DOMAIN_STATS_CPU_TOTAL | library.VIR_DOMAIN_STATS_BALLOON
    flags = (
        library.VIR_CONNECT_GET_ALL_DOMAINS_STATS_ACTIVE | library.VIR_CONNECT_GET_ALL_DOMAINS_STATS_NOWAIT
    )
    rows = connection.getAllDomainStats(wanted, flags)
    return {
        handle.UUIDString(): Usage(stats["cpu.time"] / 10**9, stats.get("balloon.rss", 0) * KIB)
        for handle, stats in rows
        if stats.get("cpu.time")
    }


def find_qemu(uuid: str) -> Process | None:
    """Return the QEMU process of a domain, or None if there is none. This reads all of /proc and blocks."""
    return next(iter(processes.find_living("cmdline", b"\0-uuid\0%s\0" % uuid.encode())), None)


def kill_qemu(uuid: str) -> bool:
    """Kill the QEMU of a domain that libvirt has lost track of. Return False if there was none.

    libvirt remembers running domains in `/run/libvirt/qemu`. If a file there is missing or unreadable when it
    starts, it assumes that the domain is off and does not look for its QEMU. That process would keep its
    memory until the next boot. It would not even exit with its guest, because then it waits for libvirt.
    """
    process = find_qemu(uuid)
    if process is not None:
        processes.send(process, signal.SIGKILL)
    return process is not None
