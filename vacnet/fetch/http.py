"""Sends HTTP requests and reads local files, with limits on size and time and clear error messages.

An address is ``http://``, ``https://``, ``file:///PATH`` or an absolute path. Redirects can lead from http to
https, but not back and never to a file, because a server must not choose what is read from this host (RFC
9110 section 15.4, RFC 3986 section 5). Messages never show credentials or query values, which may be tokens.

Size limits apply to the bytes received, whatever Content-Length says, and to the result of gzip
decompression, so that decompression bombs do no harm. Cookies are not used. Proxies come only from the
settings, because a daemon should not depend on its environment.
"""

from __future__ import annotations

import asyncio
import enum
import errno
import hashlib
import os
import ssl
import time
import zlib
from collections.abc import AsyncIterator, Callable, Mapping
from contextlib import asynccontextmanager
from email.utils import parsedate_to_datetime
from pathlib import Path
from urllib.parse import unquote, urljoin, urlsplit, urlunsplit

import aiohttp
import msgspec
from yarl import URL

from vacnet.config.sections import FetchSettings
from vacnet.config.text import resolver_problem
from vacnet.drivers.local_addresses import refuse_local_host
from vacnet.fetch.files import open_regular
from vacnet.machines.driver import UnavailableError
from vacnet.passwords import without_password
from vacnet.problems import Problem


class WithdrawnError(UnavailableError):
    """The server says that the content is gone or forbidden, so older copies must not be used either."""


# --- addresses --------------------------------------------------------------------------------------

HIDDEN = "***"


class Guard(enum.Enum):
    """Which requests for an address must not go to loopback or link-local addresses."""

    NONE = enum.auto()
    REDIRECTS = enum.auto()
    """The site chose the address, but a pipe's publisher answers there."""
    ALL = enum.auto()


class Address(msgspec.Struct, frozen=True):
    """A valid address: a file if `path` is set, otherwise an HTTP or HTTPS URL."""

    url: str
    path: Path | None = None
    guard: Guard = Guard.NONE

    @property
    def key(self) -> str:
        """A hash that names the address's copy on disk; the address itself may contain secrets."""
        # A pipe must not get the copy of what was fetched without the guard.
        person = b"vacnet-guarded" if self.guard is Guard.ALL else b"vacnet-address"
        return hashlib.blake2b(self.url.encode(), digest_size=16, person=person).hexdigest()


def parse_url(text: str, guard: Guard = Guard.NONE) -> Address:
    """Parse an address.

    Raises:
        UnavailableError: it is malformed or has an unsupported scheme.
    """
    if text.startswith("/"):
        return Address(text, Path(text))
    try:
        parts = urlsplit(text)
        parts.port  # noqa: B018 (reading it checks it)
    except ValueError as error:
        raise UnavailableError("url.invalid", f"{redact_url(text)} is not a valid URL: {error}") from None
    if parts.scheme == "file" and parts.netloc in {"", "localhost"} and parts.path.startswith("/"):
        return Address(text, Path(unquote(parts.path)))
    if parts.scheme in {"http", "https"} and parts.hostname:
        return Address(text, guard=guard)
    raise UnavailableError(
        "url.unsupported",
        f"{redact_url(text)} cannot be fetched: expected http://, https://, file:///PATH or an absolute path",
    )


def redact_url(text: str) -> str:
    """Remove credentials and query values from an address, so that it can be shown."""
    text = without_password(text)
    try:
        parts = urlsplit(text)
    except ValueError:
        return "the address (not shown)"
    if not parts.netloc and not parts.query:
        return text
    _, at, host = parts.netloc.rpartition("@")
    items = [item.partition("=") for item in parts.query.split("&")]
    query = "&".join(f"{name}={HIDDEN}" if value else name for name, _, value in items)
    return urlunsplit((parts.scheme, f"{HIDDEN}@{host}" if at else host, parts.path, query, ""))


def redirect_target(start: str, current: str, location: str) -> str:
    """Return the URL that a redirect leads to, with the credentials of `start` if the origin is the same.

    Raises:
        UnavailableError: the redirect is not allowed.
    """
    try:
        target = urljoin(current, location)
        path = parse_url(target).path
    except (ValueError, UnavailableError):
        raise UnavailableError(
            "redirect.invalid",
            f"the server redirects to {redact_url(location)}, which is not a valid http:// or https:// "
            "address",
        ) from None
    if path is not None:
        raise UnavailableError(
            "redirect.to-file",
            f"the server redirects to a file on this host ({redact_url(target)})",
            "vacnet does not follow such redirects",
        )
    new = urlsplit(target)
    first = urlsplit(start)
    if (urlsplit(current).scheme, new.scheme) == ("https", "http"):
        raise UnavailableError(
            "redirect.insecure",
            f"the server redirects from https to http ({redact_url(target)})",
            "vacnet does not follow such redirects. If http is OK here, use that address instead",
        )
    same_origin = (new.scheme, new.hostname, new.port) == (first.scheme, first.hostname, first.port)
    user, at, _ = first.netloc.rpartition("@")
    netloc = new.netloc.rpartition("@")[2]
    return urlunsplit(new._replace(netloc=f"{user}{at}{netloc}" if same_origin else netloc))


# --- requests ---------------------------------------------------------------------------------------

REDIRECTS_MAX = 5
"""The limit recommended by RFC 2068, which is more than servers normally need."""
CONNECT_SECONDS = 10.0
CHUNK_BYTES = 1 << 16
OK = 200
NOT_MODIFIED = 304
REDIRECTS = frozenset({301, 302, 303, 307, 308})
VALIDATOR_MAX = 1024
"""Validators are cut off after this many characters, because they are sent with every request."""

Sessions = Callable[[bool], aiohttp.ClientSession]
"""Returns an HTTP client: for True, one that resolves no name to a loopback or link-local address."""


class Validators(msgspec.Struct, frozen=True):
    """Response headers with which a client can ask later for changes (RFC 9110 section 8.8)."""

    etag: str = ""
    last_modified: str = ""

    @classmethod
    def from_response(cls, response: aiohttp.ClientResponse) -> Validators:
        etag, modified = (response.headers.get(name, "") for name in ("ETag", "Last-Modified"))
        return cls(etag[:VALIDATOR_MAX], modified[:VALIDATOR_MAX])

    def conditions(self) -> dict[str, str]:
        """Build the headers that request a body only if it has changed."""
        headers = {"If-None-Match": self.etag, "If-Modified-Since": self.last_modified}
        return {name: value for name, value in headers.items() if value}


class Content(msgspec.Struct, frozen=True):
    """What is at an address. `body` is None if it has not changed."""

    body: bytes | None
    validators: Validators


async def get(
    sessions: Sessions,
    address: Address,
    validators: Validators,
    bytes_max: int,
    settings: FetchSettings,
    limit: str = "",
) -> Content:
    """Get what is at an address, unless the validators show that it has not changed.

    `timeout_seconds` applies to the whole request, from resolving the name to the last byte, so that slow
    servers cannot get around it. `limit` is the name of the setting that `bytes_max` comes from, if any.

    Raises:
        UnavailableError: the request failed.
    """
    headers = {"Accept-Encoding": "gzip"} | validators.conditions()
    try:
        async with (
            asyncio.timeout(settings.timeout_seconds),
            open_url(sessions, address, headers, settings.proxy) as response,
        ):
            if response.status == NOT_MODIFIED and validators != Validators():
                return Content(None, validators)
            if response.status != OK:
                raise status_error(response, settings.proxy)
            try:
                body = await read_body(response, bytes_max, limit)
            finally:
                response.close()  # some of it may be unread, so the connection cannot be reused
            return Content(body, Validators.from_response(response))
    except aiohttp.ConnectionTimeoutError as error:
        raise UnavailableError(request_problem(error, settings.proxy)) from None
    except TimeoutError:
        raise UnavailableError(
            "http.timeout",
            f"the server did not complete its response within {settings.timeout_seconds:g} seconds "
            "(timeout_seconds in [fetch])",
        ) from None
    except (aiohttp.ClientError, OSError, ValueError, RuntimeError) as error:  # RuntimeError: session closed
        raise UnavailableError(request_problem(error, settings.proxy)) from None


@asynccontextmanager
async def open_url(
    sessions: Sessions,
    start: Address,
    headers: Mapping[str, str],
    proxy: str,
    silence_seconds: float | None = None,
) -> AsyncIterator[aiohttp.ClientResponse]:
    """Request an address, follow redirects, and yield the final response with its body unread.

    `silence_seconds` limits the time for each response's headers and the time without any data afterwards. If
    it is None, the caller must limit the time.

    Raises:
        TimeoutError: the server took too long.
        UnavailableError: an address or a redirect is not allowed, or there are too many redirects.
    """
    url = start.url
    is_guarded = start.guard is Guard.ALL
    timeout = aiohttp.ClientTimeout(total=None, sock_connect=CONNECT_SECONDS, sock_read=silence_seconds)
    for _ in range(REDIRECTS_MAX + 1):
        if is_guarded:  # with aiohttp's own parser, which turns some other characters into digits and dots
            await refuse_local_host(URL(url).raw_host or "", look_up=bool(proxy))
        session = sessions(is_guarded and not proxy)  # the site's proxy may be on loopback
        async with asyncio.timeout(silence_seconds):
            response = await session.get(
                url, headers=headers, allow_redirects=False, proxy=proxy or None, timeout=timeout
            )
        async with response:
            if response.status not in REDIRECTS:
                yield response
                return
            location = response.headers.get("Location", "")
            response.close()
        url = redirect_target(start.url, url, location)
        is_guarded = start.guard is not Guard.NONE
    raise UnavailableError(
        "redirect.too-many",
        f"the server redirected the request more than {REDIRECTS_MAX} times, most recently to "
        f"{redact_url(url)}",
        "check the address",
    )


# --- bodies -----------------------------------------------------------------------------------------

GZIP_WINDOW = 31
"""zlib's `wbits` for gzip with the largest window (RFC 1952)."""


async def read_body(response: aiohttp.ClientResponse, bytes_max: int, limit: str) -> bytes:
    if (response.content_length or 0) > bytes_max:
        raise _too_large(bytes_max, limit)
    body = bytearray()
    async for chunk in response.content.iter_chunked(CHUNK_BYTES):
        body += chunk
        if len(body) > bytes_max:
            raise _too_large(bytes_max, limit)
    encoding = response.headers.get("Content-Encoding", "identity").strip().lower()
    if encoding in {"identity", ""}:
        return bytes(body)
    if encoding in {"gzip", "x-gzip"}:
        return await asyncio.to_thread(_unpack_gzip, bytes(body), bytes_max, limit)
    raise UnavailableError(
        "http.encoding",
        f"the server compressed the content with {encoding[:40]!r}, which vacnet cannot read",
        "set the server to use gzip or no compression",
    )


def _unpack_gzip(packed: bytes, bytes_max: int, limit: str) -> bytes:
    """Decompress a single gzip member. Others are refused, because many empty ones would only take time."""
    member = zlib.decompressobj(GZIP_WINDOW)
    try:
        body = member.decompress(packed, bytes_max + 1)
    except zlib.error:
        raise UnavailableError(
            "gzip.corrupt", "the server sent corrupt gzip data", "tell the server's admins"
        ) from None
    if len(body) > bytes_max:
        raise _too_large(bytes_max, limit)
    if not member.eof or member.unused_data:
        raise UnavailableError(
            "gzip.truncated",
            "the server's gzip data is truncated or has trailing data",
            "tell the server's admins",
        )
    return body


def _too_large(bytes_max: int, limit: str) -> UnavailableError:
    or_raise = f", or raise {limit} in [fetch]" if limit else ""
    return UnavailableError(
        "fetch.too-large", f"the content exceeds {bytes_max} bytes", f"check the address or file{or_raise}"
    )


def read_file(path: Path, bytes_max: int, limit: str = "") -> bytes:
    """Read a regular file. Blocks, so it must be called in a thread; `limit` is as for `get`.

    Raises:
        UnavailableError: it is missing, unreadable, not a regular file, or longer than `bytes_max`.
    """
    try:
        with open_regular(path) as file:
            body = file.read(bytes_max + 1)
    except OSError as error:
        raise UnavailableError("file.unreadable", f"the file cannot be read: {error.strerror}") from None
    except ValueError as error:
        raise UnavailableError("file.bad-path", f"the path is not valid: {error}") from None
    if len(body) > bytes_max:
        raise _too_large(bytes_max, limit)
    return body


# --- errors -----------------------------------------------------------------------------------------

GONE_STATUSES = frozenset({401, 403, 404, 410, 451})
"""After one of these, older copies are no longer used, because a publisher has no other way to withdraw
something. After any other error they are (RFC 9110 section 15.5, RFC 5861 section 4)."""
REFUSAL_STATUSES = frozenset({401, 403, 451})
"""Proxies send these as well. Over plain HTTP there is no way to tell whether a proxy or the server did."""
RETRY_STATUSES = frozenset({429, 503})
RETRY_SECONDS_MAX = 3600.0
"""Limits Retry-After, so that a server's mistake cannot cut a site off for days."""


def status_error(response: aiohttp.ClientResponse, proxy: str) -> UnavailableError:
    """Build the error for a response with an error status; `proxy` is the proxy that was used, if any."""
    phrase = (response.reason or "")[:60]
    code = "http.status"
    sender = "the server"
    if _is_from_proxy(response.headers):
        code = "proxy.status"
        sender = "a web proxy"
    elif proxy and response.url.scheme == "http" and response.status in REFUSAL_STATUSES:
        code = "proxy.refused"
        sender = f"the proxy {redact_url(proxy)} or the server"
    elif response.status in GONE_STATUSES:
        code = "http.gone"
    status = f"{response.status} {phrase if phrase.isprintable() else ''}".rstrip()
    kind = WithdrawnError if code == "http.gone" else UnavailableError
    retry_seconds = _retry_after(response.headers) if response.status in RETRY_STATUSES else 0.0
    return kind(code, f"{sender} responded with status {status}", retry_seconds=retry_seconds)


def _is_from_proxy(headers: Mapping[str, str]) -> bool:
    """Whether the error comes from a proxy instead of the server, by the Squid or RFC 9209 header."""
    return "X-Squid-Error" in headers or "error=" in headers.get("Proxy-Status", "")


def _retry_after(headers: Mapping[str, str]) -> float:
    """Return how many seconds the server asks clients to wait, or 0 (RFC 9110 section 10.2.3)."""
    value = headers.get("Retry-After", "").strip()
    if value.isascii() and value.isdigit():
        seconds = float(value)
    else:
        seconds = _http_date(value) - (_http_date(headers.get("Date", "")) or time.time())
    return min(max(0.0, seconds), RETRY_SECONDS_MAX)


def _http_date(text: str) -> float:
    """Convert an HTTP date to Unix seconds; 0 if it is invalid."""
    try:
        return parsedate_to_datetime(text).timestamp()
    except (ValueError, OverflowError):
        return 0.0


_USE_COVERED_NAME = "use a host name that the certificate covers"
_CERTIFICATE_REMEDIES = {
    9: "check this host's clock",
    10: "check this host's clock, or tell the server's admins",
    62: _USE_COVERED_NAME,
    64: _USE_COVERED_NAME,
}
"""Keys are `X509_V_ERR_` numbers from OpenSSL's x509_vfy.h: not yet valid, expired, wrong host, wrong IP."""
_SET_CA_FILE = "if a private CA issued it, set ca_file in [fetch] to the path of that CA's certificate"


_NO_TLS = frozenset({"wrong version number", "record layer failure", "packet length too long"})
"""OpenSSL's errors if the response is not TLS."""
_TLS_REMEDY = "check that the server supports TLS 1.2 or newer and requires no client certificate"


def certificate_problem(error: ssl.SSLCertVerificationError) -> Problem:
    text = f"the server's certificate is not trusted ({error.verify_message.rstrip('.')})"
    return Problem("tls.untrusted", text, _CERTIFICATE_REMEDIES.get(error.verify_code, _SET_CA_FILE))


def _tls_problem(error: Exception) -> Problem:
    cause = getattr(error, "certificate_error", None) or getattr(error, "os_error", None) or error.__cause__
    if isinstance(cause, ssl.SSLCertVerificationError):
        return certificate_problem(cause)
    why = (getattr(cause, "reason", "") or type(error).__name__).replace("_", " ").lower()
    text = f"the TLS connection failed ({why})"
    if why in _NO_TLS:
        return Problem("tls.not-offered", text, "check that this port serves https")
    return Problem("tls.failed", text, _TLS_REMEDY)


_IMPLIED_ERRNOS = {
    aiohttp.ConnectionTimeoutError: errno.ETIMEDOUT,
    ConnectionResetError: errno.ECONNRESET,  # in the middle of a TLS handshake
}


def _connect_problem(error: Exception, proxy: str) -> Problem:
    cause = getattr(error, "os_error", error)
    number = getattr(cause, "errno", None) or next(
        (number for kind, number in _IMPLIED_ERRNOS.items() if isinstance(cause, kind)), 0
    )
    why = os.strerror(number) if number > 0 else type(cause).__name__
    if proxy:
        return Problem(
            "proxy.unreachable",
            f"the proxy {redact_url(proxy)} cannot be reached ({why})",
            "check proxy in [fetch]",
        )
    return Problem(
        "http.unreachable",
        f"the server cannot be reached ({why})",
        "check the address, the network and the firewalls",
    )


_CLOSED = Problem("http.closed", "the server closed the connection before completing its response")


def request_problem(error: Exception, proxy: str) -> Problem:
    """Explain why a request failed; `proxy` is the proxy that was used, if any.

    aiohttp's own messages are not used, because they may contain credentials.
    """
    match error:
        case aiohttp.ClientHttpProxyError():
            text = f"the proxy {redact_url(proxy)} did not connect to the server (status {error.status})"
            problem = Problem("proxy.no-tunnel", text, "see the proxy's log")
        case aiohttp.ClientSSLError():
            problem = _tls_problem(error)
        case aiohttp.ClientConnectorDNSError():
            problem = resolver_problem(error.os_error).about(f"the host name {error.host} cannot be resolved")
        case aiohttp.ClientConnectorError() | aiohttp.ConnectionTimeoutError():
            problem = _connect_problem(error, proxy)
        case aiohttp.ServerDisconnectedError() | aiohttp.ClientPayloadError() | aiohttp.ClientOSError():
            # In TLS 1.3, a server rejects a client only after the handshake.
            problem = _tls_problem(error) if isinstance(error.__cause__, ssl.SSLError) else _CLOSED
        case aiohttp.InvalidURL():
            problem = Problem("url.invalid", "the address is not a valid URL")
        case aiohttp.ClientResponseError():
            problem = Problem("http.not-http", "the server does not speak HTTP", "check the port")
        case OSError():
            problem = _connect_problem(error, proxy)
        case aiohttp.ClientConnectionError() | RuntimeError():  # the session was closed
            problem = Problem(
                "http.interrupted", "the request ended early because [fetch] was changed; it will be retried"
            )
        case _:
            problem = Problem("http.failed", f"the request failed ({type(error).__name__})")
    return problem
