"""The client of libvirt: sends requests from worker threads, with timeouts, and receives events.

Callers only have to handle two errors, whose messages are written for admins: `RefusalError` if libvirt
returned an error, and `AwayError` if it did not answer, so that the result is unknown. Only this file imports
libvirt's Python library, and not before it is needed.

- Each thread has its own connection, which carries one request at a time. If several threads wait on the same
  connection and it is closed because the daemon hangs, the library crashes the whole process (9.0: SIGSEGV).
  Also, a daemon reads nothing more from a connection with five open requests, not even keep-alives.
- Quick requests share one connection, which also receives events. Slow requests, and those that QEMU has to
  answer, have their own threads. A broken connection is replaced at the next request.
- Events are lost while the connection for them is broken. So it is replaced immediately, and the new
  connection is reported like an event.

Sources: libvirt, include/libvirt/virterror.h; messages of libvirt 9 and QEMU 7. libvirt has a number for each
error, but errors of QEMU share one number and differ only in their text.
"""

from __future__ import annotations

import asyncio
import re
import sys
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from shlex import quote
from types import ModuleType
from typing import Any, TypeVar

import msgspec

from vacnet.drivers.base import AwayError, RefusalError, ThreadPool, find_remedy, is_installed
from vacnet.machines.driver import UnavailableError
from vacnet.problems import Problem

DAEMONS = ("libvirtd", "virtqemud")
SLOW_THREADS = 8
MEASURING_THREADS = 2
PRESSING_THREADS = 4
"""If a QEMU process is stopped, it can block one of these threads until it is killed."""
SCREEN_THREADS = 4
KEEPALIVE_SECONDS, KEEPALIVE_COUNT = 5, 3
"""After 20 s without an answer, the connection is closed."""
RECONNECT_SECONDS = 0.5
"""How often to try to connect. A restart of libvirtd takes seconds, and machines keep running meanwhile."""
LOOP_RETRY_SECONDS = 1.0
"""How long to wait after an error in the library's event loop."""

NO_DOMAIN = 42
OPERATION_INVALID = 55
NO_METADATA = 80
ACCESS_DENIED = 88

Connection = Any
"""A `libvirt.virConnect`. The library has no type annotations."""
Handle = Any
"""A `libvirt.virDomain`."""
T = TypeVar("T")

_lock = threading.Lock()
_event_loops: list[threading.Thread] = []


def load() -> ModuleType:
    """Import the library, start its event loop, and return it.

    The whole process has one event loop, which handles events and keep-alives. It has to run before the first
    connection is opened.

    Raises:
        UnavailableError: the library is not installed.
    """
    try:
        import libvirt  # late: only a factory that makes virtual machines needs it
    except ImportError as error:
        text = f"libvirt's Python library cannot be imported ({error})"
        unavailable = UnavailableError("libvirt.no-library", text, f"run `{_install_command()}`")
        unavailable.not_installed = not is_installed(*DAEMONS)
        raise unavailable from error
    library: ModuleType = libvirt
    with _lock:
        if not _event_loops:
            library.virEventRegisterDefaultImpl()
            # Errors are raised as exceptions. Without this handler the library also prints them to stderr.
            library.registerErrorHandler(lambda *_: None, None)
            thread = threading.Thread(target=_run_events, args=(library,), name="libvirt-events", daemon=True)
            thread.start()
            _event_loops.append(thread)
    return library


DEBIAN_MODULES = "/usr/lib/python3/dist-packages"
"""The modules of Debian's packages. vacnet's own Debian package can import them, but a virtualenv cannot."""


def _install_command() -> str:
    """Return the command that installs the library on this host. pip has to build it from source."""
    if DEBIAN_MODULES in sys.path:
        return "apt-get install python3-libvirt"
    python = f"python{sys.version_info.major}.{sys.version_info.minor}"
    headers = f"dnf install --enablerepo=crb libvirt-devel gcc {python}-devel"
    if is_installed("apt-get"):
        headers = "apt-get install libvirt-dev pkg-config gcc python3-dev"
    return f"{headers} && {quote(sys.executable)} -m pip install libvirt-python"


def _run_events(library: ModuleType) -> None:
    while True:
        try:
            library.virEventRunDefaultImpl()
        except library.libvirtError:  # the loop has to continue, for events and keep-alives
            time.sleep(LOOP_RETRY_SECONDS)


class ConnectionPool:
    """Threads for one kind of request, each with its own connection, so that other kinds are not delayed."""

    def __init__(self, name: str, size: int, connect: Callable[[ModuleType], Connection]) -> None:
        """Use at most `size` threads. Each calls `connect` if it has no working connection."""
        self._threads = ThreadPool(name, size, at_end=self._disconnect)
        self._connect = connect
        self._own = threading.local()

    async def ask(self, request: Callable[[Connection], T]) -> T:
        """Send a request from one of the threads."""
        return await self._threads.run(lambda: self._ask(request))

    def _ask(self, request: Callable[[Connection], T]) -> T:
        library = load()
        try:
            connection = getattr(self._own, "connection", None)
            if connection is None or not connection.isAlive():
                self._own.connection = None
                connection = self._own.connection = self._connect(library)
            return request(connection)
        except library.libvirtError as error:
            code = getattr(error, "get_error_code", lambda: 0)()
            raise RefusalError(code or 0, str(error)) from error

    def _disconnect(self) -> None:
        with suppress(Exception):  # the connection is not needed any more
            if (connection := getattr(self._own, "connection", None)) is not None:
                connection.close()

    def close(self) -> None:
        """Close threads and connections. Results of running requests are ignored."""
        self._threads.close()


class LibvirtTimeouts(msgspec.Struct, frozen=True, kw_only=True):
    """How long to wait for libvirt, in seconds."""

    probe_seconds: float = 6.0
    ask_seconds: float = 20.0
    """Timeout for a query, which takes milliseconds on an idle host."""
    measure_seconds: float = 5.0
    """Timeout for measuring all machines, which takes milliseconds, but hangs if a QEMU is stopped."""
    screen_seconds: float = 2.0
    """Timeout for the picture of a screen, which takes milliseconds. It is short, because a stop waits."""
    make_seconds: float = 90.0
    """Timeout for a start, which takes 0.5 s, or most of a minute if libvirt first has to query QEMU."""


class LibvirtClient:
    """A client of the libvirt at a URI."""

    def __init__(self, uri: str, timeouts: LibvirtTimeouts | None = None) -> None:
        """Connect at the first request."""
        self.uri = uri
        self.timeouts = timeouts or LibvirtTimeouts()
        self.on_connect: Callable[[ModuleType, Connection], None] = lambda _library, _connection: None
        """Called with each new connection for quick requests, in its thread, before the first request."""
        self._quick = ConnectionPool("libvirt-ask", 1, self._open_for_events)
        self._slow = ConnectionPool("libvirt-make", SLOW_THREADS, self._open)
        self._measuring = ConnectionPool("libvirt-measure", MEASURING_THREADS, self._open)
        self._pressing = ConnectionPool("libvirt-press", PRESSING_THREADS, self._open)
        self._screens = ConnectionPool("libvirt-screen", SCREEN_THREADS, self._open)
        self._slow_slots = asyncio.Semaphore(SLOW_THREADS)

    async def ask(self, request: Callable[[Connection], T], seconds: float = 0.0) -> T:
        """Send a quick request to libvirt and return its answer.

        Raises:
            RefusalError: libvirt returned an error.
            AwayError: it did not answer within `seconds` (0 means `ask_seconds`).
            UnavailableError: its Python library is not installed.
        """
        return await self._send(self._quick, request, seconds or self.timeouts.ask_seconds)

    async def make(self, request: Callable[[Connection], T]) -> T:
        """Send a slow request, like a start; see `ask`.

        Requests may have to queue. The timeout begins only when it is their turn.
        """
        async with self._slow_slots:
            return await self._send(self._slow, request, self.timeouts.make_seconds)

    async def measure(self, request: Callable[[Connection], T]) -> T:
        """Send a request for which libvirt has to query every QEMU; see `ask`."""
        return await self._send(self._measuring, request, self.timeouts.measure_seconds)

    async def send_to_qemu(self, request: Callable[[Connection], T]) -> T:
        """Send a request that a QEMU has to handle, like pressing its power button; see `ask`."""
        return await self._send(self._pressing, request, self.timeouts.make_seconds)

    async def look_at_screen(self, request: Callable[[Connection], T]) -> T:
        """Send a request for a screen, which must not take a thread from the power buttons; see `ask`."""
        return await self._send(self._screens, request, self.timeouts.screen_seconds)

    async def _send(self, pool: ConnectionPool, request: Callable[[Connection], T], seconds: float) -> T:
        try:
            async with asyncio.timeout(seconds):
                return await pool.ask(request)
        except TimeoutError:
            text = f"libvirt at {self.uri} did not respond within {seconds:g} s"
            raise AwayError("libvirt.timeout", text, _SEE_LOG) from None
        except RefusalError as error:
            if not is_away(error.message):
                raise
            not_installed = "No such file" in error.message and not is_installed(*DAEMONS)
            remedy = "install libvirt and QEMU, or run virtual machines only on other hosts"
            if not not_installed:
                remedy = find_remedy(error.message, _AWAY_REMEDIES) or _SEE_LOG
            text = f"no response from libvirt at {self.uri} ({error.message})"
            away = AwayError("libvirt.no-answer", text, remedy)
            away.not_installed = not_installed
            raise away from error

    def _open(self, library: ModuleType) -> Connection:
        connection = library.open(self.uri)
        # libvirt's test driver runs in this process, so it has no connection to keep alive.
        if not self.uri.startswith("test:"):
            connection.setKeepAlive(KEEPALIVE_SECONDS, KEEPALIVE_COUNT)
        return connection

    def _open_for_events(self, library: ModuleType) -> Connection:
        connection = self._open(library)
        self.on_connect(library, connection)
        return connection

    def close(self) -> None:
        """Close threads and connections. Results of running requests are ignored."""
        for pool in (self._quick, self._slow, self._measuring, self._pressing, self._screens):
            pool.close()


class DomainEvents:
    """Receives the events of all domains, even those that are not ours: to filter them costs a request."""

    def __init__(
        self,
        client: LibvirtClient,
        handle: Callable[[str], None],
        on_shutdown: Callable[[str], None],
        on_reboot: Callable[[str], None],
    ) -> None:
        """Call these functions on the event loop with the UUID of a domain.

        Args:
            client: the client of libvirt.
            handle: called after every event, and with an empty UUID if events may have been lost.
            on_shutdown: called before that if anybody has asked the domain to shut down.
            on_reboot: called before that if the domain ends because its guest reboots.
        """
        self._client = client
        self._handle = handle
        self._on_shutdown = on_shutdown
        self._on_reboot = on_reboot
        self._loop: asyncio.AbstractEventLoop | None = None
        self._broken = asyncio.Event()
        client.on_connect = self._register

    async def follow(self) -> None:
        """Receive events for ever, and reconnect when the connection breaks."""
        self._loop = asyncio.get_running_loop()
        while True:
            self._broken.clear()
            while not await self._is_reachable():  # noqa: ASYNC110 (there is no event for the start of libvirt)
                await asyncio.sleep(RECONNECT_SECONDS)
            self._handle("")
            await self._broken.wait()

    async def _is_reachable(self) -> bool:
        with suppress(Exception):  # other requests report what is wrong
            await self._client.ask(lambda connection: connection.getLibVersion())
            return True
        return False

    def _register(self, library: ModuleType, connection: Connection) -> None:
        by_signal = library.VIR_DOMAIN_EVENT_SHUTDOWN, library.VIR_DOMAIN_EVENT_SHUTDOWN_HOST

        def receive(_connection: Connection, domain: Handle, event: int, detail: int, _: object) -> None:
            if (event, detail) == by_signal:  # its QEMU process got a signal
                self._call(self._on_shutdown, domain.UUIDString())
            self._call(self._handle, domain.UUIDString())

        connection.domainEventRegisterAny(None, library.VIR_DOMAIN_EVENT_ID_LIFECYCLE, receive, None)
        self._register_qemu_events(library, connection)
        with suppress(library.libvirtError):  # the test driver cannot break
            connection.registerCloseCallback(lambda *_: self._call(self._broken.set), None)

    def _register_qemu_events(self, library: ModuleType, connection: Connection) -> None:
        """Receive pressed power buttons and reboots, because libvirt reports only that a guest shut down."""

        def receive(_connection: Connection, domain: Handle, event: str, *more: Any) -> None:
            _seconds, _microseconds, details, _ = more
            if event == "POWERDOWN":
                self._call(self._on_shutdown, domain.UUIDString())
            elif '"guest-reset"' in (details or ""):
                self._call(self._on_reboot, domain.UUIDString())

        with suppress(ImportError, library.libvirtError):  # the test driver has no QEMU
            import libvirt_qemu  # of the same package

            pattern = libvirt_qemu.VIR_CONNECT_DOMAIN_QEMU_MONITOR_EVENT_REGISTER_REGEX
            events = "^(POWERDOWN|SHUTDOWN)$"
            libvirt_qemu.qemuMonitorEventRegister(connection, None, events, receive, None, pattern)

    def _call(self, function: Callable[..., None], *arguments: str) -> None:
        """Call a function on the event loop, from the library's thread."""
        with suppress(RuntimeError):  # the loop is closed
            if self._loop is not None:
                self._loop.call_soon_threadsafe(function, *arguments)


_AWAY = re.compile(
    "failed to connect socket|client socket is closed|end of file while reading|connection reset|broken pipe"
    "|cannot recv data|cannot write data|disconnected from|keepalive|no connection driver"
    "|connection refused|internal error: received hangup|cannot find.*libvirt daemon|unable to connect",
    re.IGNORECASE,
)
_OTHERS_AWAY = re.compile(r"monitor|/virt(?!qemud)[a-z]+-sock")
"""Matches errors about a lost QEMU or another daemon. In these cases libvirt itself does answer."""


def is_away(message: str) -> bool:
    """Return True if an error message means that libvirt did not answer."""
    return _AWAY.search(message) is not None and _OTHERS_AWAY.search(message) is None


_SEE_LOG = "see the libvirt log (`journalctl -u libvirtd -u virtqemud`)"
_JOIN_GROUP = (
    "if the factory does not run as root, add its user to the libvirt group (`usermod -aG libvirt USER`) and "
    "restart the factory"
)
_RESTART = "restart libvirt (virtual machines keep running)"
_AWAY_REMEDIES = {
    "Permission denied": _JOIN_GROUP,
    "virtqemud-sock": "run `systemctl start virtqemud.socket virtnetworkd.socket virtnwfilterd.socket`",
    "No such file": (
        "run `systemctl start libvirtd`; if libvirt listens elsewhere, set uri in [runtimes.libvirt] and "
        "restart the factory"
    ),
    "Connection refused": "run `systemctl start libvirtd`",
    "no connection driver": (
        f"install libvirt's QEMU driver (package libvirt-daemon-driver-qemu) and {_RESTART}"
    ),
}
_REFUSAL_REMEDIES = {"polkit|authentication (failed|unavailable)|access denied": _JOIN_GROUP}


def explain_refusal(uri: str, refusal: RefusalError) -> Problem:
    remedy = find_remedy(refusal.message, _REFUSAL_REMEDIES) or _SEE_LOG
    return Problem("libvirt.refused", f"libvirt at {uri} refused the request: {refusal.message}", remedy)


AS_ROOT = 'run the factory as root (uri in [runtimes.libvirt] must not be "qemu:///session")'

START_REMEDIES = {
    "virtiofs does not yet support read-only": (
        "this version of libvirt cannot share directories read-only; remove `:ro` from mounts (machines can "
        "then change the files), or run the target as processes or containers"
    ),
    "virtiofs is not yet supported in session mode": f"{AS_ROOT}, or remove mounts from the target",
    "no space left on device|disk quota exceeded": (
        "free some space on the disks that hold the state directory and /var/lib/libvirt"
    ),
    "cannot set up guest memory|cannot allocate memory|unable to allocate memory": (
        "the host does not have enough free memory; lower memory_per_processor for the target or in [factory]"
    ),
    "could not access kvm kernel module|failed to initialize kvm|could not open '?/dev/kvm"
    "|unable to find domain type kvm|does not support.*virt ?type.*kvm|no domain type kvm|invalid virttype"
    "|failed to set msr|emulator does not support virt type 'kvm'": (
        'fix KVM (`vacnet doctor` reports what is wrong), or set domain_type = "qemu" in [runtimes.libvirt] '
        "(virtual machines will then be much slower)"
    ),
    "permission denied": (
        "QEMU's user cannot reach the file named in this message; run `chmod o+x` on each directory above "
        "the file (`namei -m FILE` lists them)"
    ),
    "cannot get interface mtu|no network with matching name|network .* is not active|unable to add bridge": (
        "the factory's libvirt network was stopped or removed; the next attempt will restore it"
    ),
    "no nwfilter with matching name|network filter not found": (
        f"install libvirt's network filters (package libvirt-daemon-config-nwfilter) and {_RESTART}"
    ),
    "/virt[a-z]+-sock": (
        "start the daemon that provides this socket (for virtlogd-sock, run `systemctl start "
        "virtlogd.socket`)"
    ),
    "cannot acquire state change lock|timed out during operation|virtlogd": (
        "libvirt is busy or restarting; see the libvirt log if this persists"
    ),
}
