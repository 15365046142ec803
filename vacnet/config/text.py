"""Parses text that people write: encodings, sizes and addresses.

Files are read as UTF-8, unless a byte-order mark or the zero bytes of UTF-16 prove another encoding (RFC 4627
section 3). Other encodings are never guessed. Only the syntax of addresses is checked; names are not
resolved.
"""

from __future__ import annotations

import codecs
import ipaddress
import re
from collections.abc import Mapping
from json import detect_encoding
from types import MappingProxyType

from vacnet.problems import Problem

WHITESPACE = "".join(map(chr, (0xA0, *range(0x2000, 0x200C), 0x202F, 0x2060, 0x3000, 0xFEFF)))
"""Characters that are blank or invisible, but that parsers reject; text copied from web pages has them."""

_UTF16_MARKS = (codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)


def clean(text: str) -> str:
    """Escape control characters, and others that are invisible or change the writing direction."""
    return "".join(
        character if character.isprintable() else character.encode("unicode_escape").decode("ascii")
        for character in text
    )


def decode_text(data: bytes, errors: str = "strict") -> str:
    """Decode a file, without its byte-order mark; `errors` is as for `bytes.decode`.

    Raises:
        UnicodeDecodeError: this is not text, or it has another encoding; see `explain_decode_error`.
    """
    return data.decode(detect_encoding(data), errors)


def explain_decode_error(error: UnicodeDecodeError) -> tuple[int, Problem]:
    """Return the line number of the first invalid byte, starting at 1, and the problem."""
    line = error.object.count(b"\n", 0, error.start) + 1
    text = f"byte {error.start + 1} of the file is not valid UTF-8"
    return line, Problem("file.not_utf8", text, "save the file as UTF-8")


def strip_whitespace(text: str) -> str:
    """Remove whitespace from both ends, including the characters in `WHITESPACE`."""
    return text.strip(" \t\r\n" + WHITESPACE)


def normalize_user_data(data: bytes) -> bytes:
    """Convert user_data to UTF-8 without a byte-order mark, and scripts to Unix line ends.

    The kernel only recognises `#!` in the first two bytes, and takes a CR as part of the interpreter's name.
    cloud-init does not recognise user_data after a byte-order mark. Other text keeps its line ends, because
    MIME uses CR LF, and binary data are not changed.
    """
    if data.startswith(_UTF16_MARKS):
        try:
            text = data.decode("utf-16")
        except UnicodeDecodeError:
            return data
        if "\0" in text:  # binary data that happen to begin like UTF-16
            return data
        data = text.encode()
    data = data.removeprefix(codecs.BOM_UTF8)
    is_windows_script = data.startswith(b"#!") and data.partition(b"\n")[0].endswith(b"\r")
    return data.replace(b"\r\n", b"\n") if is_windows_script else data


# --- sizes ------------------------------------------------------------------------------------------

UNITS: Mapping[str, int] = MappingProxyType(
    {
        "B": 1,
        **{f"{letter}B": 1000**power for power, letter in enumerate("kMGT", start=1)},
        **{f"{letter}iB": 1024**power for power, letter in enumerate("KMGT", start=1)},
    }
)
"""Decimal and binary units of IEC 80000-13. A unit is always required, because a plain "2000" can mean MB,
MiB or bytes in Vac and similar software."""

SIZE_FORM = r"([0-9]{1,15}(?:\.[0-9]{1,6})?) ?([kKMGT]?i?B)"
_SIZE = re.compile(SIZE_FORM)
_COMPOSE_SIZE = re.compile(r"([0-9.]+) ?(?:([KMGT])b?|([kmgt])b?|(K)B|b)")
"""Compose's units are all binary. It also reads `MB` so, which has always been decimal here."""


def parse_size(text: str) -> int | None:
    """Convert a size such as ``"2 GiB"`` or ``"1.5 GB"`` to bytes; None if it is invalid."""
    match = _SIZE.fullmatch(text)
    if match is None or match[2] not in UNITS:
        return None
    whole, _, part = match[1].partition(".")
    divisor: int = 10 ** len(part)
    return int(whole + part) * UNITS[match[2]] // divisor


def from_compose_size(text: str) -> str:
    """Rewrite a size such as ``"2048M"`` or ``"2gb"`` for `parse_size`; other text is returned unchanged."""
    if (match := _COMPOSE_SIZE.fullmatch(text)) is None:
        return text
    letter = (match[2] or match[3] or match[4] or "").upper()
    return f"{match[1]} {letter}iB" if letter else f"{match[1]} B"


def format_size(count: int) -> str:
    """Format bytes exactly, in the largest binary unit that gives a whole number."""
    for unit in ("TiB", "GiB", "MiB", "KiB"):
        if count and count % UNITS[unit] == 0:
            return f"{count // UNITS[unit]} {unit}"
    return f"{count} B"


# --- addresses --------------------------------------------------------------------------------------

NO_NAMES = frozenset({"localhost", "(none)"})
"""The names of hosts that have not been given one."""


def is_named(host: str) -> bool:
    """Whether a host has a real name. Until DHCP provides one, it may not."""
    return host.partition(".")[0] not in NO_NAMES


PORT_DEFAULT = 8885
"""UDP port for gossip. It is above 1023, so that factories can bind it without being root. IANA has not
assigned 8884 to 8887, and Vac uses 8884 for monitoring."""

ADDRESS_FORM = (
    "a host name or IP address with an optional port (1 to 65535), such as "
    '"wn1.example.org:8885" or "[2001:db8::1]:8885"'
)
OFF = "off"
"""This value instead of an address means not to listen."""

HOST_MAX = 253
"""Maximum length of a host name in bytes (RFC 1035)."""

_NO_ADDRESS = Problem(
    "dns.no-address", "the name is in DNS, but has no address", "check its A and AAAA records"
)
_RESOLVER_ERRORS = {
    -2: Problem("dns.unknown-name", "the name is not in DNS or /etc/hosts", "check its spelling"),
    -3: Problem(
        "dns.no-answer",
        "this host's DNS server is not answering or returned an error",
        "check /etc/resolv.conf",
    ),
    -4: Problem("dns.server-error", "this host's DNS server returned an error", "check /etc/resolv.conf"),
    -5: _NO_ADDRESS,
    -9: _NO_ADDRESS,
}
"""The keys are EAI_NONAME, AGAIN, FAIL, NODATA and ADDRFAMILY in Linux's netdb.h; see getaddrinfo(3)."""

# RFC 1123 labels, plus underscores, which container engines use in names.
_HOST_NAME = re.compile(r"(?!-)[A-Za-z0-9_-]{1,63}(?:\.(?!-)[A-Za-z0-9_-]{1,63})*\.?")
# IPv6 addresses with a port are in brackets (RFC 3986), and may contain an interface name (RFC 4007).
_WITH_PORT = re.compile(r"(\[[0-9A-Fa-f:.]+(?:%[A-Za-z0-9._-]{1,15})?\]|[^:\[\]]+):([0-9]{1,5})")


def parse_address(text: str, port: int = PORT_DEFAULT) -> tuple[str, int] | None:
    """Split an address into host and port; None if it is invalid.

    The host is normalised: names are in lower case (RFC 4343), and IPv6 addresses have no brackets and their
    shortest form (RFC 5952).
    """
    match = _WITH_PORT.fullmatch(text)
    host, number = (match[1], int(match[2])) if match else (text, port)
    bare = host[1:-1] if host.startswith("[") and host.endswith("]") else host
    must_be_ipv6 = ":" in bare or bare != host
    is_good = isinstance(parse_ip(bare), ipaddress.IPv6Address) if must_be_ipv6 else _is_host(bare)
    host = str(parse_ip(bare) or bare.lower())
    return (host, number) if is_good and 0 < number < 1 << 16 else None


def format_address(host: str, port: int) -> str:
    """Format as ``host:port``, with brackets around IPv6 addresses."""
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def parse_ip(text: str) -> ipaddress.IPv4Address | ipaddress.IPv6Address | None:
    """Parse an IP address without brackets; None if it is invalid."""
    try:
        return ipaddress.ip_address(text)
    except ValueError:
        return None


def is_loopback(host: str) -> bool:
    """Whether this is a loopback address. Debian assigns one to the host's own name in /etc/hosts."""
    address = parse_ip(host)
    return address is not None and address.is_loopback


def _is_host(text: str) -> bool:
    """Whether a text is an IPv4 address or a valid host name."""
    if len(text) > HOST_MAX or not _HOST_NAME.fullmatch(text):
        return False
    # Only IPv4 addresses have a last label of digits (RFC 3696).
    looks_like_ipv4 = "." in text and text.rstrip(".").rpartition(".")[2].isdigit()
    return not looks_like_ipv4 or parse_ip(text) is not None


def resolver_problem(error: OSError | UnicodeError) -> Problem:
    """Explain why a name could not be resolved."""
    if isinstance(error, UnicodeError):
        return Problem("dns.invalid-name", "this is not a valid host name")
    other = Problem("dns.failed", f"the name cannot be resolved ({error.strerror or error})")
    return _RESOLVER_ERRORS.get(error.errno or 0, other)
