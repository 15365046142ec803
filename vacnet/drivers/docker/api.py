"""The Engine API: the client of the `docker` library, with additions that we need.

Only this file imports the library, and it is itself imported late, so a factory without containers never
loads the library.

An engine refuses requests in an API version that it does not support. While the factory is running, the
engine may be replaced by a newer or older one. So after such an error, the request is repeated in the version
that the engine has now. Every request has a timeout, including pulls and events, for which the library would
wait for ever.

Source: Docker Engine API 1.41, "Attach to a container: Stream format" for the frames of a log.
"""

from __future__ import annotations

import json
import os
import socket
import struct
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager, suppress
from http import HTTPStatus
from typing import Any, TypeVar
from urllib.parse import quote

import docker.api
from docker.errors import APIError, NotFound
from docker.transport.unixconn import UnixHTTPAdapter, UnixHTTPConnection, UnixHTTPConnectionPool
from docker.types import CancellableStream
from docker.utils import parse_repository_tag
from docker.utils.socket import frames_iter

OLDEST_VERSION = "1.25"
"""The first version of the Engine API that supports mounts (Docker 1.13, 2017)."""
PODMAN = "Podman Engine"
READ_BYTES = 1 << 16
CONNECTIONS_MAX = 20
"""How many connections to keep open, which is more than a client has threads."""
_FRAME_HEADER = struct.Struct(">BxxxL")

Json = dict[str, Any]
T = TypeVar("T")


class _Connection(UnixHTTPConnection):
    """A connection of the library that closes its socket if it cannot connect."""

    def connect(self) -> None:
        sock = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
        try:
            sock.settimeout(self.timeout)
            sock.connect(self.unix_socket)
        except OSError:
            sock.close()
            raise
        self.sock = sock


class _Pool(UnixHTTPConnectionPool):
    def _new_conn(self) -> _Connection:  # type: ignore[override] # stubs: the library's own does the same
        return _Connection(self.base_url, self.socket_path, self.timeout)  # type: ignore[arg-type] # the same


class _Adapter(UnixHTTPAdapter):
    def get_connection(self, url: str | bytes, proxies: Any = None) -> _Pool:  # noqa: ARG002 (of requests' signature)
        with self.pools.lock:
            if url not in self.pools:
                self.pools[url] = _Pool(str(url), self.socket_path, self.timeout, maxsize=self.max_pool_size)
            pool: _Pool = self.pools[url]
            return pool


class Api(docker.api.APIClient):
    """A client of an engine that several threads can use."""

    def __init__(self, socket: str, seconds: float) -> None:
        """Connect to a socket. Requests fail if the engine sends nothing for `seconds`.

        Raises:
            docker.errors.DockerException: the engine does not answer.
        """
        # With a given version the library does not ask for it, so it sends nothing before we set our adapter.
        super().__init__(base_url=socket, version=OLDEST_VERSION, timeout=seconds)  # type: ignore[arg-type] # stubs: int
        address = socket.replace("unix://", "http+unix://")
        self._custom_adapter = _Adapter(address, int(seconds), max_pool_size=CONNECTIONS_MAX)
        self.mount("http+docker://", self._custom_adapter)
        self.podman = ""
        """The version of Podman, or empty if the engine is Docker. Podman supports only a part of the API."""
        self._read_version()

    @property
    def _general_configs(self) -> Json:
        """Keeps the library from reading the user's config.json, which `credentials_for` does."""
        return {"auths": {}}

    @_general_configs.setter
    def _general_configs(self, read: Json) -> None:
        pass

    def _read_version(self) -> None:
        data: Json = self.version(api_version=False)
        parts = {part.get("Name"): part.get("Version") for part in data.get("Components") or ()}
        self._version = str(data["ApiVersion"])
        self.podman = str(parts.get(PODMAN, ""))

    def answer(self, request: Callable[[Api], T]) -> T:
        """Send a request, and repeat it if the engine's API version has changed. Passes on library errors."""
        version = self._version
        try:
            return request(self)
        except APIError as refusal:
            if refusal.status_code != HTTPStatus.BAD_REQUEST:
                raise
            self._read_version()
            if self._version == version:
                raise
        return request(self)

    def _set_request_timeout(self, kwargs: Json) -> Json:
        # For pulls and events, the library sets None, which means no timeout.
        kwargs["timeout"] = kwargs.get("timeout") or self.timeout
        return kwargs

    def create(self, body: Json, name: str) -> Json:
        """Create a container and return its `Id` and the engine's `Warnings`."""
        created: Json = self.create_container_from_config(body, name)  # type: ignore[no-untyped-call] # stubs
        return created

    def inspect(self, container: str, seconds: float | None = None) -> Json | None:
        """Return the engine's data about a container, by its id or name, or None if it does not exist."""
        address = self._url("/containers/{0}/json", container)  # type: ignore[attr-defined] # not in the stubs
        try:
            data: Json = self._result(self._get(address, timeout=seconds), json=True)  # type: ignore[attr-defined] # the same
        except NotFound:
            return None
        return data

    def open_streams(self, container: str) -> socket.socket:
        """Attach to the input and output of a container that has not started yet. See `stream_frames`."""
        # No input must detach us. Docker takes an empty value for Ctrl-P Ctrl-Q; UTF-8 lacks these bytes.
        keys = b"" if self.podman else b"\xff,\xfe"
        parameters = {"stdin": 1, "stdout": 1, "stderr": 1, "stream": 1, "detachKeys": keys}
        file = self.attach_socket(container, parameters)
        # If only its file were closed, the response would print a traceback when it is collected.
        with file._response:  # noqa: SLF001 (the library has no other way to it)
            connection = socket.socket(fileno=os.dup(file.fileno()))
        connection.settimeout(None)
        return connection

    def forbid_restarts(self, container: str) -> None:
        """Keep the engine from restarting a container after its end."""
        policy: Any = {"Name": "no"}
        self.update_container(container, restart_policy=policy)

    def image(self, name: str) -> Json | None:
        """Return the engine's data about an image, or None if it is not on this host."""
        try:
            data: Json = self.inspect_image(name)  # type: ignore[no-untyped-call] # stubs
        except NotFound:
            return None
        return data

    def manifest(self, name: str, credentials: Json) -> None:
        """Have Docker read an image's manifest from its registry; raise the library's error if it cannot."""
        self.inspect_distribution(name, credentials or None)  # type: ignore[no-untyped-call] # stubs

    def podman_manifest(self, name: str) -> None:
        """Have Podman read an image's manifest from its registry; raise the library's error if it cannot."""
        url = f"{self.base_url}/v4.0.0/libpod/manifests/{quote(name, safe='/:@')}/json"
        self._raise_for_status(self._get(url))  # type: ignore[attr-defined] # stubs

    def add_tag(self, image: str, name: str) -> None:
        self.tag(image, *parse_repository_tag(name))

    def delete_image(self, name: str) -> None:
        """Remove a tag, or an image by its id, if it exists. Never by force, and never its parents."""
        with suppress(NotFound):
            self.remove_image(name, noprune=True)

    def log_frames(self, container: str, since: str) -> Iterator[bytes]:
        """Yield the entries of a container's log, starting at `since` (Unix seconds with nanoseconds).

        Each entry starts with its time in RFC 3339 format and a space. Long lines are split into several
        entries.

        Raises:
            NotImplementedError: the container's log driver cannot be read.
        """
        parameters: Json = {
            "stdout": 1,
            "stderr": 1,
            "timestamps": 1,
            "since": since,
            "tail": "all",
            "follow": 0,
        }
        address = self._url("/containers/{0}/logs", container)  # type: ignore[attr-defined] # not in the stubs
        with self._get(address, params=parameters, stream=True) as answer:  # type: ignore[attr-defined] # the same
            if answer.status_code == HTTPStatus.NOT_IMPLEMENTED:
                raise NotImplementedError
            self._raise_for_status(answer)  # type: ignore[attr-defined] # the same
            yield from split_frames(answer.iter_content(READ_BYTES))

    def exec_frames(self, command: str, seconds: float) -> Iterator[bytes]:
        """Start what `exec_create` has returned, and yield its output, which may pause for `seconds`."""
        address = self._url("/exec/{0}/start", command)  # type: ignore[attr-defined] # not in the stubs
        with self._post_json(address, {"Detach": False}, stream=True, timeout=seconds) as answer:  # type: ignore[attr-defined] # the same
            self._raise_for_status(answer)  # type: ignore[attr-defined] # the same
            yield from split_frames(answer.iter_content(READ_BYTES))

    @contextmanager
    def following(self, filters: Json) -> Iterator[CancellableStream[Json]]:
        """Open a stream of events until the end of the block. Another thread may close the stream earlier."""
        stream = self.events(decode=True, filters=filters)
        # The stream's own `close` does not close the response that it reads from.
        with stream._response:  # type: ignore[attr-defined] # noqa: SLF001 (not in the stubs)
            yield stream

    def past_events(self, filters: Json, since: float, until: float) -> list[Json]:
        """Return the events that the engine still remembers; Docker keeps its last 256."""
        parameters = {"filters": json.dumps(filters), "since": f"{since:.3f}", "until": f"{until:.3f}"}
        answer = self._get(self._url("/events"), params=parameters)  # type: ignore[attr-defined] # stubs
        self._raise_for_status(answer)  # type: ignore[attr-defined] # stubs
        return [json.loads(line) for line in answer.content.splitlines() if line]

    def pull_lines(self, image: str, credentials: Json) -> Iterator[Json]:
        """Pull an image, and yield the engine's progress messages."""
        repository, tag = parse_repository_tag(image)
        yield from self.pull(repository, tag, stream=True, decode=True, auth_config=credentials or None)


def stream_frames(connection: socket.socket, *, has_terminal: bool) -> Iterator[tuple[int, bytes]]:
    """Yield what an attached container writes, with 1 for its stdout or terminal and 2 for its stderr."""
    yield from frames_iter(connection, has_terminal)  # type: ignore[no-untyped-call] # stubs


def split_frames(stream: Iterable[bytes]) -> Iterator[bytes]:
    """Split a stream into its frames. An incomplete frame at the end is dropped."""
    buffer = b""
    for chunk in stream:
        buffer = buffer + chunk
        at = 0
        while len(buffer) >= at + _FRAME_HEADER.size:
            end = at + _FRAME_HEADER.size + _FRAME_HEADER.unpack_from(buffer, at)[1]
            if len(buffer) < end:
                break
            yield buffer[at + _FRAME_HEADER.size : end]
            at = end
        buffer = buffer[at:]
