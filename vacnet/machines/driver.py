"""Interfaces between machines, engines (Docker, libvirt, processes) and the services that engines use.

The rest of this package knows engines only as a `Driver`. The protocols are implemented elsewhere: drivers in
`drivers`, `Images` in `fetch.images`, and `MetadataService` in `factory.metadata_server`.
"""

from __future__ import annotations

import enum
from collections.abc import AsyncIterator, Collection, Mapping, Sequence
from ipaddress import IPv6Network
from pathlib import Path
from typing import Protocol, runtime_checkable

import msgspec

from vacnet.api.space import WorkerHealth
from vacnet.config.engines import EngineTraits
from vacnet.config.model import Target
from vacnet.machines.spec import Spec
from vacnet.problems import Problem, ProblemError


class StartFailedError(ProblemError):
    """The engine could not start the machine, and the host is to blame. The text is the engine's error."""


class NoProgramError(ProblemError):
    """What the machine should run is not a program on any host, and the target is to blame."""


class UnavailableError(ProblemError):
    """An engine, an image or a file is unavailable, so no machine is created for now."""

    not_installed = False
    """The host does not have this engine, so no machine is running on it."""

    def __init__(
        self, code: str | Problem, text: str = "", remedy: str = "", *, retry_seconds: float = 0.0
    ) -> None:
        """`retry_seconds` is how long a server asked clients to wait, or 0 if it did not say."""
        super().__init__(code, text, remedy)
        self.retry_seconds = retry_seconds


class TryAnotherError(UnavailableError):
    """The next machine is started in a way that has not failed yet, so the target need not wait longer."""


class NameTakenError(TryAnotherError):
    """Something else on the engine uses the machine's name. A machine with another number may work."""


PULLING, DOWNLOADING = "image.pulling", "image.downloading"
"""The codes of an `UnavailableError` for an image that is on its way. The text is the progress."""


class Usage(msgspec.Struct, frozen=True):
    """Resources that a machine has used so far."""

    cpu_seconds: float | None = None
    """Including that of its processes that have ended; None if it is unknown."""
    memory_bytes: int = 0
    oom_kills: int = 0
    """How many of its processes the kernel has killed for lack of memory."""
    is_below_limit: bool = False
    """They were killed although it never came near its limit, so the host had no memory left."""


class Reaction(enum.Enum):
    """What a worker does with its stop signal."""

    HANDLED = enum.auto()
    KILLED = enum.auto()
    IGNORED = enum.auto()
    """It has no handler, and the kernel discards the signal, as it does for process 1 of a container."""


class StopSignal(msgspec.Struct, frozen=True):
    """The signal that a worker was sent."""

    name: str
    reaction: Reaction


CHECK_OUTPUT_BYTES = 4096


class CheckResult(msgspec.Struct, frozen=True):
    """How one run of a health check has ended."""

    exit_code: int | None
    """None if it took too long."""
    output: str
    """At most its last `CHECK_OUTPUT_BYTES`."""


class ImageCheck(msgspec.Struct, frozen=True):
    """What an engine says about the `HEALTHCHECK` of a container's image."""

    verdict: WorkerHealth
    last: CheckResult | None = None


class MachineStatus(msgspec.Struct, frozen=True, kw_only=True):
    """The current state of one of this factory's machines, as reported by its engine."""

    machine_id: str
    labels: Mapping[str, str] = msgspec.field(default_factory=dict)
    reference: str = ""
    """The engine's own name for it: container id, pid and start time, or domain uuid."""
    running: bool
    began: bool = True
    """False if it was created but never started."""
    start_unconfirmed: bool = False
    """The engine cannot say yet whether it was started. Until it does, `running` is a guess."""
    started_wall: float | None = None
    ended_wall: float | None = None
    exit_code: int | None = None
    stop_signal: StopSignal | None = None
    image_check: ImageCheck | None = None
    out_of_memory: bool = False
    memory_used_bytes: int = 0
    memory_limit_bytes: int = 0
    over_disk: bool = False
    over_limit: bool = False
    """The factory ended it because it exceeded its memory or disk limit."""
    failed: str = ""
    """The engine's reason if a virtual machine crashed, panicked or hung, or a service of a process ended."""
    rebooted: bool = False
    """A virtual machine ended because its guest rebooted."""
    lost: str = ""
    """The reason if neither it nor the factory ended it: a reboot, an engine restart, or removal by hand."""
    usage: Usage = msgspec.field(default_factory=Usage)

    @property
    def began_wall(self) -> float | None:
        """The start time, but never after the end: busy engines note the start of short machines late."""
        if self.running or self.started_wall is None or self.ended_wall is None:
            return self.started_wall
        return min(self.started_wall, self.ended_wall)


class Driver(Protocol):
    """One engine.

    All methods are idempotent, because they are repeated after a crash. A driver only touches objects whose
    labels name this factory.
    """

    traits: EngineTraits
    leftovers: frozenset[str]
    """Ids of the machines left on an engine that was replaced in the settings, which starts no new ones."""
    undeleted: frozenset[str]
    """Ids of machines, also removed ones, of which the last list left something that costs money."""

    async def probe(self) -> Problem | None:
        """Return why machines cannot run on this engine, or None if they can."""

    async def start(self, spec: Spec) -> str:
        """Start the machine, unless it was started before, and return the engine's name for it.

        Raises:
            StartFailedError: the engine refused; nothing of the machine is left.
            UnavailableError: engine or image is unavailable; nothing of the machine is left.
        """

    def cancel_start(self, machine_id: str) -> None:
        """Give up a machine that has not begun to run, if the engine may take minutes to start it."""

    async def stop(self, machine_id: str, grace_seconds: float) -> None:
        """Ask the machine to shut down, kill it after the grace period, and return when it has ended.

        If the call is cancelled during the grace period, the machine is not killed.
        """

    async def ask_to_leave(self, machine_id: str) -> None:
        """See to it that a long-running worker gets its signal, without waiting for that or ever killing it.

        Neither another call nor `stop` sends a second signal. A restarted factory has to call this again.
        """

    async def cancel_stop(self, machine_id: str, /) -> None:
        """Treat a machine like any other again, as far as possible, after `stop` was cancelled."""

    async def remove(self, machine_id: str) -> None:
        """Remove everything that the engine still has of an ended machine."""

    async def list_machines(self) -> Mapping[str, MachineStatus]:
        """List all machines of this factory by id, including ended ones that have not been removed.

        Raises:
            UnavailableError: the engine does not respond, so nothing is known about its machines.
        """

    def events(self) -> AsyncIterator[str]:
        """Yield ids of machines that may have changed, usually because they ended."""

    async def measure(self, machine_ids: Collection[str]) -> Mapping[str, Usage]:
        """Measure what running machines have used so far.

        A machine that cannot be measured now is left out, or has no `cpu_seconds`. With its earlier figure,
        it would seem idle.
        """


class ProcessTree(msgspec.Struct, frozen=True):
    """Where a machine's processes are on this host."""

    root: int
    """The PID of the process from which all others descend."""
    cgroups: list[str]


@runtime_checkable
class RunsProcesses(Protocol):
    """A driver whose machines are processes of this host, also in containers."""

    def process_tree(self, machine_id: str) -> ProcessTree | None:
        """Return None unless the machine is running, and we can see its processes. May block."""


@runtime_checkable
class RunsChecks(Protocol):
    """A driver that can run a command inside a running machine."""

    async def run_check(self, machine_id: str, command: Sequence[str], seconds: float) -> CheckResult:
        """Run a command with the worker's user, variables and directory, and kill it after `seconds`.

        Raises:
            UnavailableError: it could not be run, through no fault of the command or the worker.
        """


@runtime_checkable
class HasScreens(Protocol):
    """A driver whose machines have screens."""

    async def screen(self, machine_id: str) -> bytes:
        """Return what a running machine shows now, as PNG.

        Raises:
            UnavailableError: the engine does not send a picture in time.
        """

    async def keep_screen(self, machine_id: str) -> None:
        """Save that picture in the machine's directory, unless one is there. It takes a moment at most.

        A failure is only logged, because the machine is about to be stopped. `cancel_stop` removes the file.
        """


@runtime_checkable
class SendsLogs(Protocol):
    """A driver whose engine can send the output of machines to a log server."""

    def log_problem(self) -> Problem | None:
        """Return why output does not reach the server, or None if nothing is known to be wrong."""


class NoDriver:
    """Stands in for the engine of machines whose model no configured engine supports.

    It always reports that it is unavailable. So if an engine is removed from the settings, its machines stay
    in the record until it is configured again.
    """

    traits = EngineTraits(name="none", models=frozenset(), is_remote=False, has_address=False)
    leftovers: frozenset[str] = frozenset()
    undeleted: frozenset[str] = frozenset()

    async def probe(self) -> Problem | None:
        return _unsupported("this machine_model")

    async def start(self, spec: Spec) -> str:
        remedy = "choose another machine_model, or run the target only on other hosts"
        raise UnavailableError(_unsupported(f"machine_model {spec.target.machine_model}", remedy))

    def cancel_start(self, _machine_id: str) -> None:
        """Do nothing, as no start can have begun."""

    async def stop(self, machine_id: str, _grace_seconds: float) -> None:
        raise UnavailableError(_unsupported("this machine_model").about(f"{machine_id} cannot be ended"))

    async def ask_to_leave(self, machine_id: str) -> None:
        await self.stop(machine_id, 0.0)

    async def cancel_stop(self, _machine_id: str) -> None:
        """Do nothing, as no stop can have begun."""

    async def remove(self, _machine_id: str) -> None:
        """Do nothing, as there is nothing to remove."""

    async def list_machines(self) -> Mapping[str, MachineStatus]:
        raise UnavailableError(_unsupported("this machine_model"))

    async def events(self) -> AsyncIterator[str]:
        """Yield nothing."""
        nothing: tuple[str, ...] = ()
        for machine_id in nothing:
            yield machine_id

    async def measure(self, _machine_ids: Collection[str]) -> Mapping[str, Usage]:
        return {}


def _unsupported(model: str, remedy: str = "") -> Problem:
    return Problem("engine.unsupported", f"this version of vacnet does not support {model}", remedy)


class DriverImages(Protocol):
    """What a factory does with the images of a driver: fetch them again, compare them, remove old ones.

    Methods raise `UnavailableError` or `RefusalError` if an engine fails, and `OSError` if a disk does.
    """

    def key(self, target: Target, /) -> str:
        """Return what a target's image is kept under, without any secret; empty if it is never removed."""

    async def has(self, key: str, /) -> bool:
        """Return whether an image is on this host."""

    async def keep_only(self, keys: Collection[str], /) -> None:
        """Remove all other images that vacnet has fetched, unless somebody else needs them."""

    def is_fetching(self, target: Target, /) -> bool:
        """Return whether a target's image is being pulled or downloaded."""

    async def fetch_again(self, target: Target, /) -> None:
        """Get the newest version of a target's image, if this host has a copy. A failure leaves that."""

    async def identify(self, target: Target, /) -> bytes:
        """Return a digest of the image that a target's name means here; empty if hosts do not compare it."""


# --- images of virtual machines -------------------------------------------------------------------

ROOT_IMAGE = "root_image"
"""Name of the image in a machine's directory."""


class ImageFormat(enum.StrEnum):
    """An image's format. vacnet determines it, and engines are never left to guess."""

    QCOW2 = "qcow2"
    RAW = "raw"
    ISO = "iso"
    """A bootable CD-ROM (ISO 9660), attached like a raw disk."""


class DiskImage(msgspec.Struct, frozen=True):
    """An image for a machine, which must not be written to."""

    path: Path
    format: ImageFormat
    size_bytes: int


class Images(DriverImages, Protocol):
    """The cache of disk images.

    A machine holds its image through a hard link in its own directory. So the image survives restarts of the
    factory and its removal from the cache, and is released with the directory. If `root_image` is a path on
    this host, the file is used in place; admins must replace it by renaming, and never write to it.
    """

    async def hold(self, target: Target, directory: Path) -> DiskImage:
        """Hold the target's `root_image` for a machine, whose directory must exist.

        A second call returns the same file, even if a newer one has been published since.

        Raises:
            UnavailableError: the image cannot be used, or is still being fetched.
        """

    async def release(self, directory: Path) -> None:
        """Release the image of the machine with this directory, if it holds one."""


# --- the metadata service, for virtual machines ---------------------------------------------------

HTTP_PORT = 80
HOST_LOOPBACK = "169.254.169.254"
"""Machines in user-mode networking reach the host's 127.0.0.1 at this address."""
IPV6_NETWORK = IPv6Network("fd76:6163:6e65::/64")
"""The private addresses of machines with IPv6, the same on every host. The service itself has only IPv4."""
IPV6_ROUTER = str(IPV6_NETWORK[1])


class MetadataClient(msgspec.Struct, frozen=True, kw_only=True):
    """A machine that uses the metadata service, and its network addresses."""

    spec: Spec
    address: str = ""
    """Source address of its requests, such as ``169.254.169.3``; empty if it has its own port instead."""
    mac: str = ""
    """MAC address, such as ``56:4d:a9:fe:a9:03``; empty if unknown."""
    ipv6: str = ""
    """The only address in `IPV6_NETWORK` that it may use; empty if it has no fixed one."""


def secret_path(spec: Spec) -> str:
    """Return the URL path under which a machine with its own port is served.

    That port can be reached by other machines in user-mode networking, and by any user of the host. The path
    therefore contains the machine's uuid. That keeps other machines out, but not the host's users, who see it
    in QEMU's arguments.
    """
    return f"/{spec.uuid}"


def loopback_url(port: int, spec: Spec) -> str:
    """Return the URL at which a machine with its own port finds the metadata service."""
    return f"http://{HOST_LOOPBACK}:{port}{secret_path(spec)}"


class WayBack(msgspec.Struct, frozen=True):
    """How a server of a cloud reaches its factory."""

    url: str
    """The server's base URL, which contains a secret."""
    pin: str = ""
    """The digest of the only TLS key that it may accept; empty for plain HTTP, and for the site's proxy."""


class MetadataService(Protocol):
    """The metadata service of a factory."""

    async def listen(self, address: str, port: int = HTTP_PORT) -> int:
        """Serve machines at an address of the host, if that is not done yet, and return the port.

        Machines are identified by the source address of their requests. With port 0, any free port is used.

        Raises:
            UnavailableError: the host does not have this address, or something else is listening there.
        """

    def add_client(self, client: MetadataClient) -> None:
        """Start serving a machine, which replaces any earlier one with the same address."""

    async def open_port(self, client: MetadataClient, port: int = 0) -> int:
        """Serve one machine at its own port of 127.0.0.1, under `secret_path`, and return the port.

        Args:
            client: the machine. If it already has a port, it keeps it.
            port: the port that it had before a restart, or 0 for any free port.

        Raises:
            UnavailableError: the port cannot be opened.
        """

    async def listen_remote(self, machines: Path) -> None:
        """Open `listen` of `[metadata]` for the servers of a cloud, if that is not done yet.

        Unfinished machines in the directory `machines` that were added before a restart are served again.

        Raises:
            UnavailableError: `[metadata]` names no address that can be used.
        """

    async def add_remote(self, spec: Spec) -> str:
        """Serve a server of a cloud, and return its base URL, which has no final slash.

        The URL contains a secret and must not be logged. It stays the same until `remove_client`.

        Raises:
            UnavailableError: `[metadata]` names no address that can be used, or the disk is full.
        """

    async def add_launch(self, spec: Spec, launch: bytes) -> WayBack:
        """Like `add_remote`, for a server that fetches a launch (`server_pages`), and so has to use TLS.

        Raises:
            UnavailableError: as for `add_remote`, or TLS cannot be used.
        """

    def seed(self, client: MetadataClient) -> bytes:
        """Build a CD-ROM image with the machine's current metadata. May block.

        The image includes the machine's own port, if it uses one, so that has to be opened first.
        """

    async def remove_client(self, machine_id: str) -> None:
        """Stop serving a machine, if it is being served, close its port and make its secret invalid."""
