"""Fetches files through a cache, which is also used while a source is down.

A copy is used for `cache_seconds` after its source last confirmed it. Then the source is asked for a newer
one. If that fails for any reason (network, server, size, time, or `check` refuses the content), the old copy
is returned, with the reason in `stale`. Copies are only deleted if the source says that the content is gone
(`WithdrawnError`).

Simultaneous requests for the same file share one download. After a failure, a source is not asked again for
`RETRY_PAUSE_SECONDS`, or for as long as it requests. Otherwise sixty machines could wait for sixty timeouts
in a row.
"""

from __future__ import annotations

import asyncio
import contextlib
import hashlib
import os
import socket
import ssl
import time
from collections.abc import Callable
from datetime import UTC, datetime
from pathlib import Path

import aiohttp
import msgspec
import structlog
from aiohttp.abc import ResolveResult
from msgspec.structs import replace

from vacnet.config.sections import FetchSettings
from vacnet.disk import UNFINISHED, write_atomically
from vacnet.drivers.base import HangSafeReader
from vacnet.drivers.local_addresses import is_local_host, local_refusal
from vacnet.fetch import http
from vacnet.fetch.http import Address, Content, Guard, Validators, WithdrawnError, parse_url, redact_url
from vacnet.machines.driver import UnavailableError
from vacnet.paths import is_dir
from vacnet.problems import Problem
from vacnet.tasks import Tasks

RETRY_PAUSE_SECONDS = 5.0
CONNECTIONS_MAX = 8
FAILURES_MAX = 1000
"""More than all targets of a factory need. Without a limit, addresses of old releases would pile up."""

_log = structlog.get_logger("vacnet.fetch")

Check = Callable[[bytes], object]
"""Raises `UnavailableError` if a body is invalid."""


class FetchedFile(msgspec.Struct, frozen=True):
    """A fetched file, or a copy of it."""

    body: bytes
    fetched_wall: float
    """When its source last confirmed that this is the newest version, in Unix seconds."""
    validators: Validators = Validators()
    stale: Problem | None = None
    """Why an old copy is used; None if it is not older than requested."""


def with_consequence(problem: Problem, sentence: str) -> Problem:
    """Append a sentence that says what happens until the problem is fixed."""
    if problem.remedy:
        return replace(problem, remedy=f"{problem.remedy}. {sentence}")
    return replace(problem, text=f"{problem.text}. {sentence}")


def format_utc(wall: float) -> str:
    return f"{datetime.fromtimestamp(wall, UTC):%Y-%m-%d %H:%M} UTC"


def is_valid(body: bytes, check: Check) -> bool:
    try:
        check(body)
    except UnavailableError:
        return False
    return True


class _Request(msgspec.Struct, frozen=True):
    address: Address
    kind: str
    bytes_max: int
    limit: str
    confirm_gone_seconds: float


class _Failure(msgspec.Struct, frozen=True):
    error: UnavailableError
    retry_at: float
    gone_at: float | None
    """When the source first said that the content is gone; None if it did not."""


class Failures:
    """The last failure of each source, so that a source that has just failed is not asked again."""

    def __init__(self, clock: Callable[[], float]) -> None:
        self._clock = clock
        self.latest: dict[object, _Failure] = {}
        """Oldest first."""

    def pausing(self, source: object) -> UnavailableError | None:
        """Return the last error of a source if it is too early to try again."""
        failure = self.latest.get(source)
        return failure.error.with_traceback(None) if failure and self._clock() < failure.retry_at else None

    def add(
        self, source: object, error: UnavailableError, confirm_gone_seconds: float = 0.0
    ) -> UnavailableError:
        """Remember an error and return it. For `confirm_gone_seconds`, "gone" counts as a plain error."""
        now = self._clock()
        previous = self.latest.pop(source, None)
        gone_at = previous.gone_at if previous else None
        if isinstance(error, WithdrawnError):
            gone_at = now if gone_at is None else gone_at
            if now - gone_at < confirm_gone_seconds:
                error = UnavailableError(error.problem)
        self.latest[source] = _Failure(error, now + max(RETRY_PAUSE_SECONDS, error.retry_seconds), gone_at)
        if len(self.latest) > FAILURES_MAX:
            del self.latest[next(iter(self.latest))]
        return error


class Fetcher:
    """Fetches everything for one factory. Call `close` at the end."""

    def __init__(
        self,
        settings: FetchSettings,
        cache: Path,
        version: str,
        wall: Callable[[], float] = time.time,
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        """Connections are only opened when they are needed.

        Args:
            settings: proxy, CA certificates and limits.
            cache: directory for copies, with a folder for each kind; created if it is missing.
            version: vacnet's version, for the User-Agent.
            wall: returns Unix time.
            clock: returns the seconds of a monotonic clock.
        """
        self.settings = settings
        self._cache = Cache(cache)
        self._version = version
        self.wall = wall
        self.files = HangSafeReader()
        self._sessions: dict[bool, aiohttp.ClientSession] = {}
        self._requests = Tasks[_Request, FetchedFile]()
        self._failures = Failures(clock)

    async def set_settings(self, settings: FetchSettings) -> None:
        """Apply new settings; if they differ, connections are closed and earlier failures forgotten."""
        if settings == self.settings:
            return
        self.settings = settings
        self._failures.latest.clear()
        await self._close_sessions()

    async def close(self) -> None:
        """Cancel all requests and close all connections."""
        await self._requests.close()
        await self._close_sessions()

    async def get(
        self,
        url: str,
        *,
        bytes_max: int,
        cache_seconds: float,
        kind: str,
        limit: str = "",
        check: Check = lambda _body: None,
        confirm_gone_seconds: float = 0.0,
        guard: Guard = Guard.NONE,
    ) -> FetchedFile:
        """Fetch what is at an address, or return a copy.

        Args:
            url: ``http://``, ``https://``, ``file:///PATH`` or an absolute path.
            bytes_max: longer content is refused.
            cache_seconds: how long a copy is used after its last confirmation. Local files are always read.
            kind: the folder for the copy, such as ``pipes``.
            limit: the setting in ``[fetch]`` that `bytes_max` comes from, if any.
            check: raises an error for invalid content, which then counts as a failure.
            confirm_gone_seconds: how long a source must report the content as gone before that counts.
            guard: which requests must not go to loopback or link-local addresses.

        Raises:
            UnavailableError: it is unavailable, and there is no copy.
            WithdrawnError: the source says that it is gone. The copy has been deleted.
        """
        request = _Request(parse_url(url, guard), kind, bytes_max, limit, confirm_gone_seconds)
        return await self._requests.run(request, lambda: self._get(request, cache_seconds, check))

    def copy(self, url: str, *, kind: str) -> FetchedFile | None:
        """Return the last copy without asking its source; None if there is none. Blocks for a moment."""
        try:
            return self._cache.read(kind, parse_url(url))
        except UnavailableError:
            return None

    async def _get(self, request: _Request, cache_seconds: float, check: Check) -> FetchedFile:
        copy = await asyncio.to_thread(self._cache.read, request.kind, request.address)
        if copy is not None and (len(copy.body) > request.bytes_max or not is_valid(copy.body, check)):
            copy = None
        # If the copy is from the future, the clock was wrong, so its age is unknown.
        if copy and not request.address.path and 0 <= self.wall() - copy.fetched_wall < cache_seconds:
            return copy
        try:
            return await self._renew(request, copy, check)
        except UnavailableError as error:
            problem = error.problem.about(redact_url(request.address.url))
            if isinstance(error, WithdrawnError):
                await asyncio.to_thread(self._cache.drop, request.kind, request.address)
                raise WithdrawnError(problem) from None
            if copy is None:
                raise UnavailableError(problem) from None
            return replace(copy, stale=problem)

    async def _renew(self, request: _Request, copy: FetchedFile | None, check: Check) -> FetchedFile:
        if last_error := self._failures.pausing(request):
            raise last_error
        try:
            content = await self._request(request, copy)
            if content.body is not None:
                check(content.body)
        except UnavailableError as error:
            if request not in self._failures.latest:
                _log.warning("unavailable", address=redact_url(request.address.url), why=str(error))
            raise self._failures.add(request, error, request.confirm_gone_seconds) from None
        self._failures.latest.pop(request, None)
        return await asyncio.to_thread(self._save, request, copy, content)

    def _save(self, request: _Request, copy: FetchedFile | None, content: Content) -> FetchedFile:
        now = self.wall()
        if content.body is None and copy is not None:
            self._cache.confirm(request.kind, request.address, now)
            return replace(copy, fetched_wall=now)
        body = content.body or b""
        self._cache.write(request.kind, request.address, body, content.validators, now)
        return FetchedFile(body, now, content.validators)

    async def _request(self, request: _Request, copy: FetchedFile | None) -> Content:
        if (path := request.address.path) is not None:
            body = await self.files.run(
                str(path), lambda: http.read_file(path, request.bytes_max, request.limit)
            )
            return Content(None if copy is not None and copy.body == body else body, Validators())
        validators = copy.validators if copy else Validators()
        return await http.get(
            self.session, request.address, validators, request.bytes_max, self.settings, request.limit
        )

    def session(self, is_guarded: bool) -> aiohttp.ClientSession:  # noqa: FBT001 (as `http.Sessions`)
        """Return the HTTP client for the current settings. It is closed when they change.

        Guarded requests have their own, so that they reuse no connection or DNS answer that was not checked.

        Raises:
            UnavailableError: `ca_file` cannot be used.
        """
        if is_guarded not in self._sessions:
            self._sessions[is_guarded] = aiohttp.ClientSession(
                connector=aiohttp.TCPConnector(
                    limit=CONNECTIONS_MAX,
                    ssl=tls_context(self.settings.ca_file),
                    resolver=_GuardedResolver() if is_guarded else None,
                ),
                headers={"User-Agent": f"vacnet/{self._version}"},
                cookie_jar=aiohttp.DummyCookieJar(),
                auto_decompress=False,
            )
        return self._sessions[is_guarded]

    async def _close_sessions(self) -> None:
        sessions = self._sessions
        self._sessions = {}
        for session in sessions.values():
            await session.close()


class _GuardedResolver(aiohttp.ThreadedResolver):
    """Leaves out loopback and link-local addresses.

    aiohttp connects to exactly what this returns, so a name cannot change its address after the check.
    """

    async def resolve(
        self, host: str, port: int = 0, family: socket.AddressFamily = socket.AF_INET
    ) -> list[ResolveResult]:
        found = await super().resolve(host, port, family)
        allowed = [one for one in found if not is_local_host(one["host"])]
        if found and not allowed:
            raise local_refusal(host, found[0]["host"])
        return allowed


HOST_CA_FILES = ("/etc/ssl/certs/ca-certificates.crt", "/etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem")
"""Where Debian and Enterprise Linux keep the CA certificates that the host trusts."""


def _host_tls_context() -> ssl.SSLContext:
    """Trust what the host's other programs trust, whichever Python this is."""
    context = ssl.create_default_context()
    defaults = ssl.get_default_verify_paths()
    # Python 3.13 and later would refuse a CA without a key usage, as `openssl req -x509` makes it.
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    if defaults.openssl_cafile_env not in os.environ:
        # conda's Python has a list of its own, without the CAs that a site has added to the host.
        for file in {*HOST_CA_FILES} - {os.path.realpath(defaults.openssl_cafile)}:
            with contextlib.suppress(OSError):
                context.load_verify_locations(file)
    return context


def tls_context(ca_file: str) -> ssl.SSLContext:
    """Trust the system's CA certificates and those in `ca_file`, which can also be an OpenSSL directory.

    Raises:
        UnavailableError: the file cannot be used.
    """
    context = _host_tls_context()
    try:
        if ca_file:
            kind = "capath" if is_dir(Path(ca_file)) else "cafile"
            context.load_verify_locations(**{kind: ca_file})
    except OSError as error:
        why = "it contains no PEM certificate" if isinstance(error, ssl.SSLError) else error.strerror
        raise UnavailableError(
            "tls.bad-ca-file",
            f"ca_file {ca_file} in [fetch] cannot be used ({why})",
            "set it to a PEM file or a directory prepared by `openssl rehash`",
        ) from None
    return context


# --- copies on disk ---------------------------------------------------------------------------------

BYTES_MAX = 64 << 20
COPIES_MAX = 500
HEADER_BYTES_MAX = 16 << 10
SUFFIX = ".copy"


class _Header(msgspec.Struct, frozen=True):
    digest: str
    validators: Validators


class Cache:
    """Stores copies in a directory, with a folder for each kind. All methods block.

    A copy is a single file, with a line of JSON before the body, so the two always match. Its modification
    time is when the source last confirmed it, so that a response "not modified" does not require rewriting
    the file. Its mode is 0600, because user_data may contain secrets.
    """

    def __init__(self, directory: Path) -> None:
        """Remove files that a killed factory left incomplete. The directory need not exist."""
        self._directory = directory
        for path in directory.glob(f"*/*{UNFINISHED}"):
            path.unlink(missing_ok=True)

    def read(self, kind: str, address: Address) -> FetchedFile | None:
        """Read the copy of an address; None if it is missing or damaged."""
        path = self._path(kind, address)
        try:
            with path.open("rb") as file:
                head = msgspec.json.decode(file.readline(HEADER_BYTES_MAX), type=_Header)
                body = file.read(BYTES_MAX)
                confirmed = os.fstat(file.fileno()).st_mtime
        except FileNotFoundError:
            return None
        except OSError as error:
            _log.warning("ignoring an unreadable copy", file=str(path), why=error.strerror)
            return None
        except msgspec.DecodeError as error:
            _log.warning("ignoring a damaged copy", file=str(path), why=str(error))
            return None
        if _digest(body) != head.digest:
            _log.warning("ignoring a damaged copy", file=str(path), why="its digest does not match")
            return None
        return FetchedFile(body, confirmed, head.validators)

    def write(self, kind: str, address: Address, body: bytes, validators: Validators, wall: float) -> None:
        """Replace the copy of an address, confirmed at `wall`. If the disk is full, this is only logged."""
        path = self._path(kind, address)
        head = msgspec.json.encode(_Header(_digest(body), validators))
        try:
            path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
            write_atomically(path, head + b"\n" + body, 0o600, durable=True)
            os.utime(path, (wall, wall))
            self._prune(path)
        except OSError as error:
            _log.warning("a copy cannot be saved", kind=kind, why=error.strerror, directory=str(path.parent))

    def drop(self, kind: str, address: Address) -> None:
        self._path(kind, address).unlink(missing_ok=True)

    def confirm(self, kind: str, address: Address, wall: float) -> None:
        """Record that the source confirmed the copy at `wall`."""
        with contextlib.suppress(OSError):
            os.utime(self._path(kind, address), (wall, wall))

    def _path(self, kind: str, address: Address) -> Path:
        return self._directory / kind / (address.key + SUFFIX)

    def _prune(self, newest: Path) -> None:
        """Delete the copies confirmed longest ago until the rest is within the limits."""
        copies = [(path.stat(), path) for path in self._directory.glob(f"*/*{SUFFIX}") if path != newest]
        total = newest.stat().st_size
        count = 1
        for status, path in sorted(copies, key=lambda found: found[0].st_mtime, reverse=True):
            total = total + status.st_size
            count = count + 1
            if total > BYTES_MAX or count > COPIES_MAX:
                path.unlink(missing_ok=True)


def _digest(body: bytes) -> str:
    return hashlib.blake2b(body, digest_size=16).hexdigest()
