"""The client of a container engine: sends requests from worker threads, with timeouts, and receives events.

Callers only have to handle two errors, whose messages are written for admins: `RefusalError` if the engine
returned an error, and `AwayError` if it did not answer, so that the result is unknown.

The event stream reports the end of a container within milliseconds. If the engine stops, the stream ends, and
events are lost until it is open again. So both the loss and the new connection are reported as events too.

Sources of the messages in `START_REMEDIES` and `pull.pull_remedies`: Docker 20.10 to 29; containerd, whose
image store newer versions use; the "Errors" of registries (OCI distribution specification). Source for
events: Docker Engine API, "Monitor events".
"""

from __future__ import annotations

import asyncio
import errno
import os
import pwd
import re
import threading
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import closing, suppress
from typing import TYPE_CHECKING, Any, TypeVar

import msgspec

from vacnet.drivers.base import (
    FACTORY_LABEL,
    AwayError,
    RefusalError,
    ThreadPool,
    is_installed,
    machine_id_from_labels,
)
from vacnet.machines.driver import UnavailableError
from vacnet.problems import Problem
from vacnet.tasks import in_own_thread

if TYPE_CHECKING:
    from vacnet.drivers.docker.api import Api

T = TypeVar("T")

THREADS = 8
"""The number of threads for quick requests, and also for slow ones. More parallel starts are not faster."""
PAUSE_SECONDS_MAX = 60.0
"""The longest pause in an answer. It limits how long a thread continues after its caller has given up."""
NO_SUCH = 404
CONFLICT = 409


class DockerTimeouts(msgspec.Struct, frozen=True, kw_only=True):
    """How long to wait for an engine, in seconds."""

    probe_seconds: float = 6.0
    """Timeout for a probe. It is shorter than the factory's own, so that our message is the one shown."""
    ask_seconds: float = 20.0
    """Timeout for a query or small change, which takes milliseconds, or seconds on a busy host."""
    make_seconds: float = 60.0
    """Timeout for creating or starting a container, which takes 0.3 s, or 30 s during many starts."""
    pull_seconds: float = 20.0
    """Timeout for pulling an image. A longer wait would hold a ticket that other hosts could use."""


class DockerClient:
    """A client of the engine at a socket."""

    def __init__(self, address: str, timeouts: DockerTimeouts | None = None) -> None:
        """Connect at the first request. `address` is the socket as in the settings, ``unix:///...``."""
        self.address = address
        self.timeouts = timeouts or DockerTimeouts()
        self.path = address.removeprefix("unix://")
        self._quick = ThreadPool("docker-ask", THREADS)
        self._slow = ThreadPool("docker-make", THREADS)
        self._slow_slots = asyncio.Semaphore(THREADS)
        self._connecting = threading.Lock()
        """Lets only one thread connect, because Podman runs a dozen programs to report its version."""
        self._api: Api | None = None

    async def ask(self, request: Callable[[Api], T], seconds: float = 0.0) -> T:
        """Send a quick request to the engine and return its answer.

        Raises:
            RefusalError: the engine returned an error.
            AwayError: it did not answer within `seconds` (0 means `ask_seconds`).
        """
        return await self._send_from(self._quick, request, seconds or self.timeouts.ask_seconds)

    async def make(self, request: Callable[[Api], T]) -> T:
        """Send a slow request, like a start, and return its answer; see `ask`.

        Requests may have to queue. The timeout begins only when it is their turn.
        """
        async with self._slow_slots:
            return await self._send_from(self._slow, request, self.timeouts.make_seconds)

    def begin(self, request: Callable[[Api], T]) -> asyncio.Future[T]:
        """Send a long request that has its own timeout, without taking a thread from others; see `ask`."""
        return in_own_thread(lambda: self._send(request), "docker-long")

    async def _send_from(self, threads: ThreadPool, request: Callable[[Api], T], seconds: float) -> T:
        try:
            async with asyncio.timeout(seconds):
                return await threads.run(lambda: self._send(request))
        except TimeoutError:
            text = f"the engine at {self.path} did not respond within {seconds:g} s"
            raise AwayError("docker.timeout", text, _see_log(self.path)) from None

    async def probe(self, request: Callable[[Api], T]) -> T:
        """Send a request to an engine that may not be running.

        Raises:
            UnavailableError: it did not answer or returned an error. The message says what to do.
        """
        try:
            return await self.ask(request, self.timeouts.probe_seconds)
        except RefusalError as refusal:
            text = f"the engine at {self.path} refused the request: {refusal.message}"
            raise UnavailableError("docker.refused", text, _see_log(self.path)) from refusal

    def _send(self, request: Callable[[Api], T]) -> T:
        try:
            with self._connecting:
                if self._api is None:
                    self._api = self.open(PAUSE_SECONDS_MAX)
            return self._api.answer(request)
        except Exception as error:
            raise self.translate(error) from error

    def open(self, pause_seconds: float) -> Api:
        """Return a separate connection for a long request. Errors of the library are passed on."""
        from vacnet.drivers.docker.api import Api  # late: a factory without containers never loads it

        return Api(self.address, pause_seconds)

    def translate(self, error: Exception, silent: Problem | None = None) -> Exception:
        """Convert an error of the library to one of our two. Return any other error unchanged.

        `silent` is the problem if the engine stops answering, for requests where something else may be the
        reason.
        """
        from docker.errors import APIError, DockerException  # late: see `open`
        from requests.exceptions import ReadTimeout, RequestException
        from urllib3.exceptions import HTTPError, ReadTimeoutError

        if isinstance(error, APIError) and error.status_code is not None:
            return RefusalError(error.status_code, str(error.explanation or error))
        if any(isinstance(cause, ReadTimeout | ReadTimeoutError) for cause in _causes(error)):
            text = f"the engine at {self.path} stopped responding"
            return AwayError(silent or Problem("docker.silent", text, _see_log(self.path)))
        if isinstance(error, DockerException | RequestException | HTTPError | OSError):
            numbers = (cause.errno for cause in _causes(error) if isinstance(cause, OSError) and cause.errno)
            away = AwayError(_explain_error(next(numbers, 0), self.path, _root_message(error)[:200]))
            away.not_installed = away.problem.code == "docker.not-installed"
            return away
        return error

    def close(self) -> None:
        """Close threads and connections. Results of running requests are ignored."""
        self._quick.close()
        self._slow.close()
        if self._api is not None:
            self._api.close()


RESTART = "restart the engine (restarting Docker stops its containers unless live-restore is set)"
RESTART_IF_PERSISTS = f"if this persists, {RESTART}"


def _explain_error(number: int, path: str, message: str) -> Problem:
    """Explain the error number of a failed request. For a missing socket, check what is installed."""
    if number in {errno.EACCES, errno.EPERM}:
        return _no_permission(path)
    if number == errno.ENOENT and not is_installed("dockerd"):
        if not is_installed("podman"):
            return Problem(
                "docker.not-installed",
                f"the engine's socket {path} does not exist, and neither Docker nor Podman was found on "
                "this host",
                "install one of them, or run container targets only on other hosts",
            )
        if not is_podman(path):
            text = f"Docker's socket {path} does not exist, because this host has Podman instead"
            return Problem("docker.only-podman", text, _use_own_podman())
    arguments = _ENABLE_PODMAN if is_podman(path) else "start docker"
    start = f"start the engine with {_service_command('systemctl', arguments, _socket_owner(path))}"
    if number == errno.ENOENT:
        remedy = f"{start}, or correct the socket setting in [runtimes.docker] and restart the factory"
        return Problem("docker.no-socket", f"the engine's socket {path} does not exist", remedy)
    if number == errno.ECONNREFUSED:
        return Problem("docker.not-listening", f"no engine is listening on {path}", start)
    text = f"the engine at {path} gave no valid response ({message})"
    return Problem("docker.invalid-answer", text, _see_log(path))


def _no_permission(path: str) -> Problem:
    user = _user_name(os.geteuid())
    remedy = (
        "if the factory runs as this user, add the user to the group that owns the socket "
        f"(`usermod -aG docker {user}`), and restart the factory"
    )
    if is_podman(path):
        remedy = f"a factory run by {user} needs {user}'s own Podman: {_use_own_podman()}"
    return Problem("docker.permission", f"user {user} lacks permission to use {path}", remedy)


def _use_own_podman() -> str:
    uid = os.geteuid()
    socket = f"unix:///run/user/{uid}/podman/podman.sock" if uid else "unix:///run/podman/podman.sock"
    enable = _service_command("systemctl", _ENABLE_PODMAN, uid)
    return f"run {enable}, set socket in [runtimes.docker] to {socket}, and restart the factory"


_ENABLE_PODMAN = "enable --now podman.socket"
_USER_SOCKET = re.compile(r"/run/user/(\d+)/")


def is_podman(path: str) -> bool:
    """Return True if a socket is Podman's. The package `podman-docker` links Docker's path to it."""
    return "podman" in os.path.realpath(path)


def _socket_owner(path: str) -> int:
    """Return the uid of the user whose engine listens at a socket; 0 for the host's own."""
    found = _USER_SOCKET.match(path)
    return int(found[1]) if found else 0


def _service_command(program: str, arguments: str, uid: int) -> str:
    """Return a command for a service of the host (`uid` 0), or of a user, who has to run it."""
    return f"`{program} --user {arguments}` as user {_user_name(uid)}" if uid else f"`{program} {arguments}`"


def _user_name(uid: int) -> str:
    try:
        return pwd.getpwuid(uid).pw_name
    except KeyError:
        return str(uid)


def _see_log(path: str) -> str:
    unit = "podman" if is_podman(path) else "docker"
    return f"see the engine's log ({_service_command('journalctl', f'-u {unit}', _socket_owner(path))})"


def _causes(error: BaseException) -> Iterator[BaseException]:
    """Yield an error and all its causes. The library may wrap the original error five times."""
    seen: set[int] = set()
    waiting: list[Any] = [error]
    while waiting:
        cause = waiting.pop()
        if isinstance(cause, BaseException) and id(cause) not in seen:
            seen.add(id(cause))
            yield cause
            waiting += [cause.__cause__, cause.__context__, *cause.args]


def _root_message(error: BaseException) -> str:
    """Return the message of the original error. Errors that wrap others show them as Python code."""
    for cause in _causes(error):
        if not any(isinstance(part, BaseException) for part in cause.args):
            return " ".join(str(getattr(cause, "strerror", None) or cause).split())
    return type(error).__name__


def json_object(values: Mapping[str, Any], key: str) -> Mapping[str, Any]:
    """Return the JSON object under a key, or an empty one if there is something else."""
    found = values.get(key)
    return found if isinstance(found, Mapping) else {}


def name_is_taken(refusal: RefusalError) -> bool:
    """Return True if another container has the name. Podman reports this with status 500."""
    return refusal.code == CONFLICT or "is already in use" in refusal.message


def rate_limit_remedy(section: str) -> str:
    return (
        f"wait until the registry's rate limit allows more requests, or set auth_file in {section} to a file "
        "with credentials for this registry"
    )


RATE_LIMITED = "toomanyrequests|too many requests|rate limit"
NO_INIT = "docker-init|container-init|catatonit"
START_REMEDIES = {
    NO_INIT: "install the engine's init program: catatonit for Podman, or docker-init for Docker",
    "no space left on device|disk quota exceeded": (
        "free some space on the engine's disk (`docker system df` or `podman system df` shows disk usage)"
    ),
    "not a shared or slave mount|not a shared mount": (
        'run `mount --make-rshared PATH`, where PATH is what follows "mounted on" in this message'
    ),
    "could not select device driver": (
        f"install the NVIDIA container toolkit on this host and {RESTART}, or run GPU targets only on other "
        "hosts"
    ),
    "nvidia-container-cli": (
        "check this host's NVIDIA driver with `nvidia-smi`, or run GPU targets only on other hosts"
    ),
    "unresolvable cdi devices": (
        "run `nvidia-ctk cdi generate --output=/etc/cdi/nvidia.yaml` (part of the NVIDIA container toolkit) "
        "to tell the engine about this host's GPUs"
    ),
    "containerd.*(connect|closed|unavailable)|ttrpc: closed|server is shutting down|context canceled"
    "|is restarting|shim .*(died|disconnected)": (
        "the engine may be restarting; see its log if this persists"
    ),
    "no such container|marked for removal": (
        "the container was removed before it could start; if cron or a timer runs `docker system prune` or "
        "`podman system prune` on this host, add `--filter label!=vacnet.factory` to exclude vacnet's "
        "containers"
    ),
    RATE_LIMITED: rate_limit_remedy("[runtimes.docker]"),
}

SILENCE_SECONDS = 300.0
"""After how long without events to reopen the stream, since a frozen engine looks like an idle one."""
FIRST_PAUSE_SECONDS = 0.1
LONGEST_PAUSE_SECONDS = 5.0
"""The longest pause between attempts to connect; a restart of the engine takes seconds."""

CONNECTED = "connected"
LOST = "lost"


class ContainerEvent(msgspec.Struct, frozen=True):
    """An event about one of our containers, or about the stream itself (then without a machine)."""

    action: str
    """The engine's name for it, like die, kill, oom, start or destroy; or `CONNECTED` or `LOST`."""
    machine_id: str = ""
    container: str = ""
    signal: str = ""
    """The signal, if the action is `kill`."""
    at_wall: float = 0.0


class ContainerEvents:
    """Receives the events about a factory's containers."""

    def __init__(self, client: DockerClient, factory: str, handle: Callable[[ContainerEvent], None]) -> None:
        """Call `handle` with each event, on the event loop that calls `follow`."""
        self._client = client
        self._factory = factory
        self._handle = handle
        self._closed = threading.Event()
        self._thread: threading.Thread | None = None
        self._stream: Any = None

    def follow(self) -> None:
        """Start receiving events, unless this has already been started."""
        if self._thread is None:
            loop = asyncio.get_running_loop()
            thread = threading.Thread(target=self._follow, args=(loop,), name="docker-events", daemon=True)
            thread.start()
            self._thread = thread  # only now, so that a failed start is tried again

    def _follow(self, loop: asyncio.AbstractEventLoop) -> None:
        pause = FIRST_PAUSE_SECONDS
        with suppress(RuntimeError):  # the loop is closed
            while not self._closed.is_set():
                began = time.monotonic()
                self._follow_once(loop)
                if time.monotonic() - began > LONGEST_PAUSE_SECONDS:  # else it may have been refused
                    pause = FIRST_PAUSE_SECONDS
                if not self._closed.wait(pause):
                    loop.call_soon_threadsafe(self._handle, ContainerEvent(LOST))
                pause = min(pause * 2, LONGEST_PAUSE_SECONDS)

    def _follow_once(self, loop: asyncio.AbstractEventLoop) -> None:
        """Receive events until the stream ends."""
        self._stream = None
        filters = {"type": ["container"], "label": [f"{FACTORY_LABEL}={self._factory}"]}
        with (
            suppress(Exception),  # the next request to the engine reports what is wrong
            closing(self._client.open(SILENCE_SECONDS)) as api,
            api.following(filters) as self._stream,
        ):
            loop.call_soon_threadsafe(self._handle, ContainerEvent(CONNECTED))
            while not self._closed.is_set():  # `close` may have been called before the stream existed
                if found := parse_event(next(self._stream), self._factory):
                    loop.call_soon_threadsafe(self._handle, found)

    def close(self) -> None:
        """Tell the thread to end, without waiting for it."""
        self._closed.set()
        if (stream := self._stream) is not None:
            with suppress(Exception):  # the stream may be ending by itself at this moment
                stream.close()


def parse_event(event: Mapping[str, Any], factory: str) -> ContainerEvent | None:
    """Parse an event from the engine. Return None if it is not about one of our containers."""
    actor = json_object(event, "Actor")
    attributes = json_object(actor, "Attributes")
    machine_id = machine_id_from_labels(attributes, factory)
    if not machine_id:
        return None
    return ContainerEvent(
        action=str(event.get("Action", "")),
        machine_id=machine_id,
        container=str(actor.get("ID", "")),
        signal=str(attributes.get("signal", "")),
        at_wall=int(event.get("timeNano") or 0) / 1e9,
    )
