"""Routes the requests that machines send to the metadata service.

A table maps paths to pages. Paths do not identify the machine. They are compared as a whole, so a path with
``..`` is simply not in the table. Repeated slashes count as one, because Vac's scripts produced such URLs.
The host in an absolute URL is ignored; RFC 9112 section 3.2.2 requires servers to accept these.

Machines can get a session token with PUT and send it with each request (IMDSv2). Requests without a token are
accepted as well (IMDSv1), because old images do not support tokens.

Source: AWS, "Use IMDSv2": a TTL of 1 to 21,600 seconds, status 400 for others, 403 behind a proxy, 401 for an
invalid token.
"""

from __future__ import annotations

import base64
import hashlib
import hmac
import re
import struct
from collections.abc import Callable, Mapping

import msgspec

from vacnet.machines import metadata_pages as pages
from vacnet.machines.metadata_pages import OK, MachineMetadata, Response, text
from vacnet.machines.spec import CREDENTIALS, JOBFEATURES, MACHINEFEATURES, TOKEN


class Request(msgspec.Struct, frozen=True):
    """An HTTP request from a machine."""

    method: str
    path: str
    """Percent-decoded, without the query."""
    headers: Mapping[str, str] = msgspec.field(default_factory=dict)
    """The keys are in lower case."""


class Upload(msgspec.Struct, frozen=True):
    """The result for a request whose body must be stored as a file in the machine's joboutputs."""

    name: str


# --- tokens ---------------------------------------------------------------------------------------

TTL_HEADER = "x-aws-ec2-metadata-token-ttl-seconds"
TOKEN_HEADER = "x-aws-ec2-metadata-token"  # noqa: S105 (a header's name)
TTL_MAX = 21_600
_END = struct.Struct(">Q")
_DIGEST_BYTES = 16


class SessionTokens:
    """Issues session tokens and checks them, without storing any.

    A token consists of its expiry time and a keyed hash of this time and the machine's id. So machines cannot
    use each other's tokens or fill the factory's memory. A restart of the factory invalidates all tokens;
    clients then get status 401 and request a new one.
    """

    def __init__(self, key: bytes) -> None:
        """`key` is a secret of at most 64 bytes."""
        self._key = key

    def issue(self, machine_id: str, ttl_seconds: int, now: float) -> str:
        """Create a token for a machine, valid for `ttl_seconds` from `now`."""
        end = _END.pack(int(now) + ttl_seconds)
        return base64.urlsafe_b64encode(end + self._sign(end, machine_id)).decode()

    def is_valid(self, token: str, machine_id: str, now: float) -> bool:
        """Whether this token was issued to this machine and has not expired."""
        try:
            raw = base64.urlsafe_b64decode(token.encode("ascii"))
        except ValueError:
            return False
        end = raw[: _END.size]
        signature = raw[_END.size :]
        if len(end) < _END.size or not hmac.compare_digest(signature, self._sign(end, machine_id)):
            return False
        return bool(now < _END.unpack(end)[0])

    def _sign(self, end: bytes, machine_id: str) -> bytes:
        signed = end + machine_id.encode()
        digest = hashlib.blake2b(signed, key=self._key, digest_size=_DIGEST_BYTES, person=b"vacnet-token")
        return digest.digest()


# --- pages ----------------------------------------------------------------------------------------

_VERSION = r"(?:latest|1\.0|\d{4}-\d\d-\d\d)"
_FOLDER = f"({MACHINEFEATURES}|{JOBFEATURES})"

Page = Callable[[MachineMetadata, re.Match[str]], Response]


def _fixed_page(response: Response) -> Page:
    return lambda _machine, _path: response


def _page(make: Callable[[MachineMetadata], Response]) -> Page:
    return lambda machine, _path: make(machine)


PAGES: tuple[tuple[str, Page], ...] = (
    (r"/", _fixed_page(text("\n".join(pages.EC2_VERSIONS)))),
    (rf"/{_VERSION}/?", _fixed_page(text("dynamic\nmeta-data\nuser-data"))),
    (rf"(?:/openstack)?/{_VERSION}/user-data", _page(pages.ec2_user_data)),
    (rf"(?:/openstack)?/{_VERSION}/meta-data\.json", _page(pages.openstack_meta_data)),
    (
        rf"(?:/openstack)?/{_VERSION}/meta-data(?:/([a-z0-9/-]*))?",
        lambda machine, path: pages.ec2_meta_data(machine, path[1] or ""),
    ),
    (rf"/{_VERSION}/dynamic/?", _fixed_page(text("instance-identity/"))),
    (rf"/{_VERSION}/dynamic/instance-identity/?", _fixed_page(text("document"))),
    (rf"/{_VERSION}/dynamic/instance-identity/document", _page(pages.ec2_identity)),
    (r"/openstack/?", _fixed_page(text("\n".join(pages.OPENSTACK_VERSIONS)))),
    (rf"/openstack/{_VERSION}/?", _fixed_page(text("\n".join(pages.OPENSTACK_FILES)))),
    (rf"/openstack/{_VERSION}/meta_data\.json", _page(pages.openstack_meta_data)),
    (rf"/openstack/{_VERSION}/user_data", _page(pages.ec2_user_data)),
    (rf"/openstack/{_VERSION}/vendor_data\.json", _page(pages.openstack_vendor_data)),
    (rf"/openstack/{_VERSION}/vendor_data2\.json", _fixed_page(pages.as_json({}))),
    (rf"/openstack/{_VERSION}/network_data\.json", _page(pages.openstack_network_data)),
    (rf"/({'|'.join(pages.NOCLOUD_FILES)})", lambda machine, path: pages.NOCLOUD_FILES[path[1]](machine)),
    (f"/{CREDENTIALS}/{TOKEN}", _page(pages.bearer_token)),
    (rf"/{_FOLDER}/?", lambda machine, path: pages.feature_listing(machine, path[1])),
    (
        rf"/{_FOLDER}/([A-Za-z0-9_]{{1,64}})",
        lambda machine, path: pages.feature_value(machine, *path.groups()),
    ),
)
"""Maps paths to pages; the first match counts. Paths under ``/openstack`` with a ``-`` come from Vac."""

_ROWS = tuple((re.compile(pattern, re.ASCII), page) for pattern, page in PAGES)
_OUTPUT = re.compile(r"/joboutputs/((?!\.{1,2}$)[A-Za-z0-9._+=@,-]{1,255})", re.ASCII)
"""The name must be a single path component, like file names in settings."""
_TOKEN = "/latest/api/token"  # noqa: S105 (a path)
_SLASHES = re.compile("/{2,}")
_HOST = re.compile(r"\Ahttps?://[^/]*", re.ASCII | re.IGNORECASE)


def respond(
    request: Request, machine: MachineMetadata, tokens: SessionTokens, now: float
) -> Response | Upload:
    """Answer a machine's request, or return an `Upload` if its body must be stored.

    Args:
        request: the request.
        machine: the machine that sent it.
        tokens: issues and checks session tokens.
        now: seconds of any monotonic clock.
    """
    path = _SLASHES.sub("/", _HOST.sub("/", request.path))
    if request.method in {"GET", "HEAD"}:
        return _get(path, request, machine, tokens, now)
    if request.method != "PUT":
        return Response(405, b"only GET, HEAD and PUT are supported\n", headers={"Allow": "GET, HEAD, PUT"})
    if path == _TOKEN:
        return _issue_token(request, machine, tokens, now)
    output = _OUTPUT.fullmatch(path)
    if not output:
        return Response(403, b"files can be uploaded only to /joboutputs/NAME\n")
    if "content-range" in request.headers:  # RFC 9110 section 14.5: the part would pass for the whole
        return Response(400, b"a file must be uploaded whole; Content-Range is not supported\n")
    return Upload(output[1])


def _get(
    path: str, request: Request, machine: MachineMetadata, tokens: SessionTokens, now: float
) -> Response:
    token = request.headers.get(TOKEN_HEADER)
    if token is not None and not tokens.is_valid(token, machine.client.spec.id, now):
        return Response(401, b"the token is not valid, or no longer\n")
    for pattern, page in _ROWS:
        match = pattern.fullmatch(path)
        if match:
            return page(machine, match)
    return pages.not_found()


def _issue_token(request: Request, machine: MachineMetadata, tokens: SessionTokens, now: float) -> Response:
    # Tokens protect against programs in the machine that can be tricked into fetching a URL, such as proxies.
    if "x-forwarded-for" in request.headers:
        return Response(403, b"no token is issued to a request that comes through a proxy\n")
    ttl = request.headers.get(TTL_HEADER, "")
    if re.fullmatch("[0-9]{1,5}", ttl) is None or not 1 <= int(ttl) <= TTL_MAX:
        return Response(400, f"{TTL_HEADER} must be a whole number of seconds from 1 to {TTL_MAX}\n".encode())
    token = tokens.issue(machine.client.spec.id, int(ttl), now)
    return Response(OK, token.encode(), headers={TTL_HEADER: str(int(ttl))})
