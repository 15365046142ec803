"""The metadata service: gives virtual machines their data over HTTP, and receives their output files.

A machine is identified by its source address, or by its own port together with a secret path. Other clients
get nothing. The answers come from `machines.metadata_router`. Servers of a cloud share a port that faces the
network, and are identified by a secret (`machines.metadata_secrets`). It also speaks TLS (`metadata_tls`).

Machines are not trusted: each is one client within the bounds of `vacnet.ports`, and has a rate of requests.
On the host's own ports all unknown clients count as one stranger, because a process on the host can use many
addresses.

Files are written in threads, so that a slow disk or machine does not delay the requests of others. Small
reads happen in the event loop, because switching to a thread takes ten times as long.
"""

from __future__ import annotations

import asyncio
import errno
import os
import secrets
import socket
from collections.abc import Awaitable, Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import ParamSpec, TypeVar
from urllib.parse import unquote

import msgspec
from aiohttp import web
from msgspec.structs import replace

from vacnet.config.sections import MetadataSettings
from vacnet.config.text import format_address
from vacnet.factory.host import boot_seconds
from vacnet.factory.logs import log_failure
from vacnet.factory.metadata_tls import KEY_FILE, OptionalTls, TlsKey, load_key
from vacnet.factory.systemd import KeptSockets
from vacnet.gossip.core import TokenBucket
from vacnet.machines.driver import (
    HTTP_PORT,
    MetadataClient,
    UnavailableError,
    WayBack,
    loopback_url,
    secret_path,
)
from vacnet.machines.metadata_pages import MachineMetadata, Response, SiteMetadata, seed_disk
from vacnet.machines.metadata_router import TTL_HEADER, Request, SessionTokens, Upload, respond
from vacnet.machines.metadata_secrets import Secrets, own_tls_url, remote_address
from vacnet.machines.server_pages import offer_launch, respond_to_server
from vacnet.machines.spec import NEVER_ASKED, Spec
from vacnet.machines.uploads import Outputs, UploadError
from vacnet.paths import exists
from vacnet.ports import BACKLOG, Port, connection_of

BURST = 300.0
PER_SECOND = 50.0
"""Limits for the requests of one machine. cloud-init sends about eighty at once during a boot."""

STRANGERS = "strangers"
"""The name under which all unknown clients are counted."""

_LISTEN_REMEDIES = {
    errno.EADDRINUSE: (
        "another program is using this port; find it with `ss -ltnp` as root and stop it; if it must keep "
        'the port, set network = "user" in [runtimes.libvirt]'
    ),
    errno.EADDRNOTAVAIL: "run `virsh net-list --all` as root to see if the machines' network is active",
    errno.EACCES: "run the factory as root, because ports below 1024 are reserved for root",
}
_REMOTE_REMEDY = (
    "set listen in [metadata] to an address of this host and a free port, and restart the factory"
)
_TOO_MANY = Response(429, b"too many requests; wait a second\n", headers={"Retry-After": "1"})
CHUNK_BYTES = 1 << 18
WRITERS = 4
SMALL_BYTES = 1 << 16
"""Files up to this size, such as heartbeats, are collected in memory and written in one step."""
LOOPBACK = "127.0.0.1"
TOKEN_HOPS = 1
"""The TTL of packets with a token, so that they do not leave the machine (the default of AWS)."""
INCOMPLETE = (ConnectionError, EOFError, web.HTTPException, web.RequestPayloadError)
"""The errors of an incomplete request body. Any other error is a bug in vacnet."""

P = ParamSpec("P")
T = TypeVar("T")


class _ServedMachine(msgspec.Struct, frozen=True):
    """A machine that may use the service."""

    client: MetadataClient
    outputs: Outputs
    limit: TokenBucket
    base: str = ""
    """The base URL for the machine, if it has its own port or a secret."""


class _Socket(msgspec.Struct, frozen=True):
    """A listening socket."""

    listening: asyncio.Server
    number: int


class MetadataServer:
    """Serves the machines of one factory, as drivers ask (`machines.driver.MetadataService`)."""

    def __init__(
        self,
        site: Callable[[], SiteMetadata] = SiteMetadata,
        kept: KeptSockets | None = None,
        *,
        settings: MetadataSettings | None = None,
    ) -> None:
        """`site` returns the site's data for machines. No port is opened until a driver asks for one."""
        self._kept = kept or KeptSockets()
        self._site = site
        self._tokens = SessionTokens(secrets.token_bytes(32))
        self._local_port = Port(
            partial(_answer, self._answer_local),
            group_of=lambda peer: peer if peer in self._served else STRANGERS,
        )
        self._settings = settings or MetadataSettings()
        self._secrets = Secrets()
        self._remote_port = Port(partial(_answer, self._answer_remote))
        self._remote_lock = asyncio.Lock()
        self._remote: dict[str, _ServedMachine] | None = None
        """The servers of a cloud by machine id; None until their secrets have been restored."""
        self._remote_url = ""
        """Empty until their port is open."""
        self._key: TlsKey | None = None
        """None until a server needs TLS."""
        self._shared_ports: dict[tuple[str, int], _Socket] = {}
        self._own_ports: dict[str, _Socket] = {}
        self._served: dict[str, _ServedMachine] = {}
        self._writers = ThreadPoolExecutor(WRITERS, "metadata")

    # --- what drivers ask for ---------------------------------------------------------------------------

    async def listen(self, address: str, port: int = HTTP_PORT) -> int:
        """Serve machines at an address of the host (see `MetadataService`).

        Raises:
            UnavailableError: the address cannot be used.
        """
        if (address, port) not in self._shared_ports:
            self._shared_ports[address, port] = await self._open(address, port, "")
        return self._shared_ports[address, port].number

    def add_client(self, client: MetadataClient) -> None:
        """Begin to answer a machine, unless it is answered already."""
        key = client.address or client.spec.id
        if key not in self._served or self._served[key].client != client:
            self._forget(client.spec.id)
            self._served[key] = self._serve(client)

    async def open_port(self, client: MetadataClient, port: int = 0) -> int:
        """Serve one machine at a port of its own (see `MetadataService`).

        Raises:
            UnavailableError: the port cannot be used.
        """
        machine_id = client.spec.id
        if machine_id not in self._own_ports:
            self._own_ports[machine_id] = await self._open(LOOPBACK, port, machine_id)
            self._served[machine_id] = self._serve(client, self._base_url(client))
        return self._own_ports[machine_id].number

    async def listen_remote(self, machines: Path) -> None:
        """Serve the servers of a cloud, including those from before a restart (see `MetadataService`).

        Raises:
            UnavailableError: `[metadata]` names no address that can be used.
        """
        async with self._remote_lock:
            if self._remote is None:
                specs = await asyncio.to_thread(self._secrets.restore, machines)
                self._remote = {spec.id: self._serve_remote(spec) for spec in specs}
                if exists(file := machines.parent / KEY_FILE):
                    with suppress(UnavailableError):  # plain HTTP still works, and `add_launch` reports it
                        self._key = await asyncio.to_thread(load_key, file)
            if not self._remote_url:
                address, port, url = remote_address(self._settings)
                self._shared_ports[address, port] = await self._open(address, port, "", remote=True)
                self._remote_url = url

    async def add_remote(self, spec: Spec) -> str:
        """Serve a server of a cloud, and return its base URL (see `MetadataService`).

        Raises:
            UnavailableError: `[metadata]` names no address that can be used, or the disk is full.
        """
        await self.listen_remote(spec.directory.parent)
        try:
            path = await asyncio.to_thread(self._secrets.add, spec)
        except OSError as error:
            text = f"the machine's secret cannot be saved in {spec.directory} ({error.strerror})"
            raise UnavailableError("metadata.secret-not-saved", text, "check that disk") from None
        if self._remote is not None and spec.id not in self._remote:
            self._remote[spec.id] = self._serve_remote(spec)
        return self._remote_url + path

    async def add_launch(self, spec: Spec, launch: bytes) -> WayBack:
        """Serve a server of a cloud that fetches a launch (see `MetadataService`).

        Raises:
            UnavailableError: as for `add_remote`, or TLS cannot be used.
        """
        way_back = WayBack(await self.add_remote(spec))
        if tls_url := own_tls_url(self._settings):
            key = await self._need_key(spec.directory.parent)
            way_back = WayBack(tls_url + way_back.url.removeprefix(self._remote_url), key.pin)
        try:
            await asyncio.to_thread(offer_launch, spec.directory, launch)
        except OSError as error:
            text = f"the machine's variables cannot be saved in {spec.directory} ({error.strerror})"
            raise UnavailableError("metadata.launch-not-saved", text, "check that disk") from None
        return way_back

    async def _need_key(self, machines: Path) -> TlsKey:
        async with self._remote_lock:
            if self._key is None:
                self._key = await asyncio.to_thread(load_key, machines.parent / KEY_FILE)
            return self._key

    def seed(self, client: MetadataClient) -> bytes:
        """Return a CD-ROM image with a machine's current metadata (see `MetadataService`)."""
        return seed_disk(MachineMetadata(client, self._site, self._base_url(client)))

    async def remove_client(self, machine_id: str) -> None:
        self._forget(machine_id)
        if self._remote and (remote := self._remote.pop(machine_id, None)):
            with suppress(OSError):  # a failing disk: the secret ends with the machine's directory
                self._secrets.remove(remote.client.spec)
        self._kept.drop(machine_id)
        port = self._own_ports.pop(machine_id, None)
        if port is not None:
            port.listening.close()

    async def close(self) -> None:
        for port in (*self._shared_ports.values(), *self._own_ports.values()):
            port.listening.close()
        await asyncio.gather(self._local_port.close(), self._remote_port.close())
        self._writers.shutdown(wait=False, cancel_futures=True)

    def _serve(self, client: MetadataClient, base: str = "") -> _ServedMachine:
        limit = TokenBucket(PER_SECOND, BURST, boot_seconds())
        return _ServedMachine(client, Outputs(client.spec), limit, base)

    def _serve_remote(self, spec: Spec) -> _ServedMachine:
        limit = TokenBucket(PER_SECOND, BURST, boot_seconds())
        return _ServedMachine(MetadataClient(spec=spec), Outputs(spec, reports=True), limit)

    def _base_url(self, client: MetadataClient) -> str:
        port = self._own_ports.get(client.spec.id)
        return loopback_url(port.number, client.spec) if port else ""

    def _forget(self, machine_id: str) -> None:
        for key, served in list(self._served.items()):
            if served.client.spec.id == machine_id:
                del self._served[key]

    async def _open(self, address: str, port: int, machine_id: str, *, remote: bool = False) -> _Socket:
        found = self._kept.take(machine_id or f"{address}-{port}", address, port)
        try:
            family = socket.AF_INET6 if ":" in address else socket.AF_INET
            both = address == "::"
            found = found or socket.create_server(
                (address, port), family=family, backlog=BACKLOG, dualstack_ipv6=both
            )
        except OSError as error:
            where = format_address(address, port)
            why = os.strerror(error.errno or 0)
            remedy = _LISTEN_REMEDIES.get(error.errno or 0, "")
            raise UnavailableError(
                "metadata.cannot-listen",
                f"the metadata service cannot listen on {where} ({why})",
                _REMOTE_REMEDY if remote else remedy or "restart the factory",
            ) from None
        number = found.getsockname()[1]  # the kernel chose it for port 0
        if family == socket.AF_INET:  # systemd's names cannot have colons
            self._kept.keep(machine_id or f"{address}-{number}", found.fileno())
        if remote:
            with_tls = partial(OptionalTls, lambda: self._key)
            return _Socket(await self._remote_port.listen(found, machine_id, with_tls), number)
        return _Socket(await self._local_port.listen(found, machine_id), number)

    # --- requests ---------------------------------------------------------------------------------------

    async def _answer_local(self, request: web.BaseRequest) -> Response:
        connection = connection_of(request)
        served = self._served.get(connection.peer) if connection else None
        path = _path(request, served) if served else ""
        if served is None or not path:
            return Response(403, b"no machine of this factory has this address\n")
        if not self._local_port.admit(request, served.client.spec.id):
            return _TOO_MANY
        with suppress(OSError):
            (served.client.spec.directory / NEVER_ASKED).unlink(missing_ok=True)
        answer = await self._answer_machine(request, served, path)
        if TTL_HEADER in answer.headers:
            with suppress(OSError, AttributeError):
                connected = request.get_extra_info("socket")
                connected.setsockopt(socket.IPPROTO_IP, socket.IP_TTL, TOKEN_HOPS)
        return answer

    async def _answer_remote(self, request: web.BaseRequest) -> Response:
        machine_id, own_path, path = self._secrets.identify(_decoded_path(request)) or ("", "", "")
        served = (self._remote or {}).get(machine_id)
        if served is None:
            return Response(403, b"forbidden\n")
        if not self._remote_port.admit(request, machine_id):
            return _TOO_MANY
        served = replace(served, base=self._remote_url + own_path)
        return await self._answer_machine(request, served, path, is_server=True)

    def _may_launch(self, request: web.BaseRequest) -> bool:
        """Whether a request came over TLS, or need not. What comes from the site's proxy is plain again."""
        has_tls = request.get_extra_info("ssl_object") is not None
        return has_tls or self._remote_url.startswith("https:") or not self._settings.variables_over_tls

    async def _answer_machine(
        self, request: web.BaseRequest, served: _ServedMachine, path: str, *, is_server: bool = False
    ) -> Response:
        now = boot_seconds()
        if not served.limit.take(now):
            return _TOO_MANY
        headers = {name.lower(): value for name, value in request.headers.items()}
        asked = Request(request.method, path, headers)
        home = served.client.spec.directory
        if is_server and (own := respond_to_server(asked, home, may_launch=self._may_launch(request))):
            return own
        answer = respond(asked, MachineMetadata(served.client, self._site, served.base), self._tokens, now)
        if isinstance(answer, Upload):
            return await self._upload(request, served.outputs, answer.name)
        return answer

    async def _upload(self, request: web.BaseRequest, outputs: Outputs, name: str) -> Response:
        if connection := connection_of(request):
            connection.allow_upload()
        length = request.content_length
        try:
            if length is not None and length <= SMALL_BYTES:
                _invite_body(request)
                await self._in_thread(outputs.save, name, await request.read())
                return Response(201)
            incoming = await self._in_thread(outputs.begin, name, length)
            try:
                _invite_body(request)
                async for chunk in request.content.iter_chunked(CHUNK_BYTES):
                    await self._in_thread(incoming.write, chunk)
                await self._in_thread(incoming.finish)
            finally:
                await asyncio.shield(self._in_thread(incoming.drop))
        except UploadError as refused:
            return Response(refused.status, f"{refused}\n".encode())
        return Response(201)

    async def _in_thread(self, work: Callable[P, T], *args: P.args, **kwargs: P.kwargs) -> T:
        loop = asyncio.get_running_loop()
        return await loop.run_in_executor(self._writers, partial(work, *args, **kwargs))


async def _answer(
    answer_to: Callable[[web.BaseRequest], Awaitable[Response]], request: web.BaseRequest
) -> web.StreamResponse:
    try:
        answer = await answer_to(request)
    except INCOMPLETE:
        answer = Response(400, b"the request did not come whole\n")
    except Exception as error:  # noqa: BLE001 (no request may end the daemon)
        log_failure("metadata.failed", error)
        answer = Response(500, b"the factory failed to answer; its log says why\n")
    response = web.Response(status=answer.status, body=answer.body, content_type=answer.content_type)
    response.headers.update(answer.headers)
    return response


def _decoded_path(request: web.BaseRequest) -> str:
    return unquote(request.raw_path.partition("?")[0], errors="replace")


def _path(request: web.BaseRequest, served: _ServedMachine) -> str:
    """Return the requested path, or an empty string if the secret path of the machine's port is missing."""
    path = _decoded_path(request)
    secret = secret_path(served.client.spec) if served.base else ""
    return path.removeprefix(secret) or "/" if path.startswith(secret) else ""


def _invite_body(request: web.BaseRequest) -> None:
    """Tell clients that wait for it to send the body (RFC 9110 section 10.1.1)."""
    if request.headers.get("Expect", "").lower() == "100-continue" and request.transport is not None:
        request.transport.write(b"HTTP/1.1 100 Continue\r\n\r\n")
