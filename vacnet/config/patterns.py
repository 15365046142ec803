"""Checks for names, paths, images, commands and addresses."""

from __future__ import annotations

import ipaddress
import shlex
from functools import partial

from msgspec.structs import replace

from vacnet.config.text import ADDRESS_FORM, OFF, PORT_DEFAULT, format_address, parse_address, parse_ip
from vacnet.config.values import HIDDEN, Check, RefusedError, as_text, line, or_empty, pattern

NAME_MAX = 255
"""Maximum length of a file name in bytes on common file systems (POSIX NAME_MAX)."""
URL_MAX = 2048
COMMAND_LINE_MAX = 4096
SOCKET_PATH_MAX = 107
"""Maximum length of a Unix socket's path on Linux in bytes, without the final zero (unix(7))."""
UNFINISHED_SOCKET_SUFFIX = ".new"
"""The control socket's name ends with this until it is ready."""

_NO_DOTS = r"(?!\.{1,2}(?:/|$))"
_FILE_NAME = r"(?!\.{1,2}$)[A-Za-z0-9._+=@,-]{1,255}"
_PART = rf"{_NO_DOTS}[A-Za-z0-9._+=@,~-]+"
_HOST_PATH = rf"(?:/{_NO_DOTS}[^/\x00-\x1f\x7f]+)+"
"""Paths in the site's own files, which can contain spaces and letters of any language."""
_RELATIVE = rf"{_PART}(?:/{_PART})*"
_URL = (
    r"[Hh][Tt][Tt][Pp][Ss]?://(?![^?]*/\.\.(?:/|\?|$))(?:[A-Za-z0-9._-]+|\[[0-9A-Fa-f:.]+\])(?::[0-9]{1,5})?"
    r"(?:/[A-Za-z0-9._~/%+=:,@-]*)?(?:\?[A-Za-z0-9._~/%+=&?:,@-]*)?"
)
# Image references as defined by the OCI distribution specification.
_COMPONENT = r"[a-z0-9]+(?:(?:\.|__?|-+)[a-z0-9]+)*"
_REGISTRY = r"(?:[A-Za-z0-9](?:[A-Za-z0-9-]*[A-Za-z0-9])?(?:\.[A-Za-z0-9-]+)*(?::[0-9]{1,5})?/)?"
_TAG = r"(?::[A-Za-z0-9_][A-Za-z0-9._-]{0,127})?"
_REFERENCE = rf"{_REGISTRY}{_COMPONENT}(?:/{_COMPONENT})*{_TAG}(?:@sha256:[0-9a-f]{{64}})?"
_PROJECT_IMAGE = r"image:[^\x00-\x1f\x7f]{1,255}"
"""An image of an OpenStack project."""
_CVMFS = rf"/cvmfs(?:/{_NO_DOTS}[A-Za-z0-9._+=@,~:-]+)+"
"""Colons are allowed, because unpacked images have names such as ``.../centos:7``."""

RESERVED_PATHS = (
    *("/bin", "/boot", "/cvmfs", "/dev", "/etc", "/lib", "/lib64", "/proc", "/sbin", "/sys", "/usr"),
    *("/user_data", "/var/spool/jobfeatures", "/var/spool/joboutputs", "/var/spool/machinefeatures"),
)
"""An empty directory mounted here would break the machine or hide vacnet's own mounts."""


def _without_fragment(check: Check) -> Check:
    """Remove the fragment after ``#`` from web addresses in pipes, as it is never sent (RFC 3986, 3.5)."""

    def from_pipe(value: object) -> object:
        text = as_text(value)
        is_web = isinstance(text, str) and text.startswith(("http://", "https://"))
        return str(text).partition("#")[0] if is_web else text

    return replace(check, from_pipe=from_pipe)


FILE_NAME = pattern("a valid file name (letters, digits and ._+=@,-)", _FILE_NAME, longest=NAME_MAX).called(
    "a file name"
)
_PATH_RULES = "(no //, /./, /../ or trailing /)"
HOST_PATH = pattern(f"a valid absolute path {_PATH_RULES}", _HOST_PATH).called("an absolute path")
OPTIONAL_PATH = or_empty(HOST_PATH)
CONTROL_SOCKET = pattern(
    f"a valid absolute path of at most {SOCKET_PATH_MAX - len(UNFINISHED_SOCKET_SUFFIX)} bytes {_PATH_RULES}",
    _HOST_PATH,
    longest=SOCKET_PATH_MAX - len(UNFINISHED_SOCKET_SUFFIX),
).called("a short absolute path")
ENGINE_SOCKET = pattern(
    "a unix:// socket address on this host, such as unix:///var/run/docker.sock",
    rf"unix://{_HOST_PATH}",
    longest=SOCKET_PATH_MAX + len("unix://"),
).called("`unix://` and an absolute path")
LIBVIRT_URI = pattern(
    "qemu:///system, qemu:///session, qemu+unix:///system?socket=PATH or qemu+unix:///session?socket=PATH",
    r"qemu:///(?:system|session)",
    rf"qemu\+unix:///(?:system|session)\?socket={_HOST_PATH}",
    longest=SOCKET_PATH_MAX + len("qemu+unix:///session?socket="),
).called("`qemu:///system`, `qemu:///session`, or either as in `qemu+unix:///system?socket=PATH`")
_WEB = "a valid http:// or https:// address (no spaces, password or /../)"
WEB_ADDRESS = pattern(_WEB, _URL, longest=URL_MAX).called("a URL")
WEB_FOLDER = pattern(
    "a valid http:// or https:// address (no spaces, password, question mark or /../)",
    rf"(?!.*\?){_URL}",
    longest=URL_MAX,
).called("a URL without a `?`")
REGISTRY = pattern(
    "http://HOST or https://HOST, with an optional port but no path or password",
    rf"(?=https?://[^/?]+/?$){_URL}",
    longest=URL_MAX,
).called("a URL without a path")
PIPE_ADDRESS = pattern(
    f"{_WEB}, a file:// address, or an absolute path",
    *(_URL, _HOST_PATH, rf"file://{_HOST_PATH}"),
    longest=URL_MAX,
).called("a URL or an absolute path")
PIPE_IMAGE = _without_fragment(
    pattern(
        f"docker://NAME or oras://NAME in lower case, /cvmfs/PATH, {_WEB}, a lower-case image name such as "
        "centos:7, or a valid file name (letters, digits and ._+=@,-)",
        *(rf"(?:docker|oras)://{_REFERENCE}", _CVMFS, _URL, rf"{_COMPONENT}{_TAG}", _FILE_NAME),
        longest=URL_MAX,
    )
).called("a container image, a URL, a file name or a path in `/cvmfs`")
SITE_IMAGE = pattern(
    "a lower-case container image name (such as debian:12, docker://NAME or oras://NAME), an absolute path, "
    f"a relative path without spaces, or {_WEB}",
    *(rf"(?:(?:docker|oras)://)?{_REFERENCE}", _HOST_PATH, _RELATIVE, _URL, _PROJECT_IMAGE),
    longest=URL_MAX,
).called("an image name, a URL or a path")
PIPE_USER_DATA = _without_fragment(
    pattern(f"{_WEB}, or a plain file name (letters, digits and ._+=@,-)", _URL, _FILE_NAME, longest=URL_MAX)
).called("a URL or a file name")
_SITE_PATH = f"a valid absolute path, or a path relative to files_directory that has no spaces {_PATH_RULES}"
SITE_USER_DATA = pattern(
    f"{_WEB}, a file:// address, {_SITE_PATH}",
    *(_URL, rf"file://{_HOST_PATH}", _HOST_PATH, _RELATIVE),
    longest=URL_MAX,
).called("a URL or a path")
SITE_FILE = pattern(_SITE_PATH, _HOST_PATH, _RELATIVE).called("a path")
MOUNTED_PATH = rf"(?:/{_NO_DOTS}[^/:\x00-\x1f\x7f]+)+"
COMMAND = pattern(
    "a valid command without arguments (letters, digits and _./+@%=:,-)", r"[A-Za-z0-9_./+@%=:,-]{1,255}"
).called("a program without arguments")


def _command_line(value: object) -> str:
    text = str(line(COMMAND_LINE_MAX)(value))
    try:
        first = (shlex.split(text) or [""])[0]
    except ValueError:  # a missing closing quote
        raise RefusedError from None
    HOST_PATH(first)
    return text


def _without_arguments(command: str) -> str:
    program, *arguments = shlex.split(command)
    return f"{program} {HIDDEN}" if arguments else command


COMMAND_LINE = Check(
    "a command that begins with an absolute path and has balanced quotes",
    _command_line,
    mask=_without_arguments,
).called("an absolute path, with any arguments")
REPOSITORY = pattern(
    "a CernVM-FS repository name in lower case, such as atlas.cern.ch",
    r"(?!.*\.\.)[a-z0-9][a-z0-9.-]{0,252}",
    longest=NAME_MAX,
).called("a name such as `atlas.cern.ch`")
DEVICE = pattern("a device name such as vda", r"[a-z0-9]{1,16}")
TARGET_NAME = pattern(
    "1 to 63 lower-case letters, digits or hyphens (no hyphen at either end)",
    r"[a-z0-9](?:[a-z0-9-]{0,61}[a-z0-9])?",
)
_ACCOUNT_PART = r'(?![ -])[^\x00-\x1f\x7f:/\\$"`,=]*[^\x00-\x20\x7f:/\\$"`,=]'
_ACCOUNT = rf"(?:{_ACCOUNT_PART}\\)?{_ACCOUNT_PART}\$?"
"""Users and groups as directory services name them, without what Apptainer would evaluate in `USER`."""
_ACCOUNT_FORMS = r"such as vacnet, J.Doe@example.org or, in single quotes, 'DOMAIN\name'"
USER_NAME = pattern(
    f"the name of an unprivileged user, {_ACCOUNT_FORMS}", rf"(?!root$){_ACCOUNT}", longest=NAME_MAX
).called("a user name")
GROUP_NAME = pattern(f"the name of a group, {_ACCOUNT_FORMS}", _ACCOUNT, longest=NAME_MAX).called(
    "a group name"
)
_FREE_NAME = r"[A-Za-z0-9][A-Za-z0-9._-]{0,252}"
FACTORY_NAME = pattern(
    "a valid factory name (letters, digits, . _ and -, beginning with a letter or digit)", _FREE_NAME
).called("a name such as `wn1.example.org`")
SPACE_NAME = pattern(
    "a valid space name (letters, digits, . _ and -, beginning with a letter or digit)", _FREE_NAME
).called("a name such as `vac.example.org`")
MACHINE_NAME = pattern(
    "a valid pattern with {number}, such as {host}-{number:02d}{domain} (lower-case letters, digits, "
    ". _ and -)",
    r"(?=.*\{number)(?:[a-z0-9._-]|\{host\}|\{domain\}|\{number(?::0[1-6]d)?\})+",
).called("a pattern that contains `{number}`")
TARGET_GROUP = pattern("a valid name (letters, digits and _ . / = -)", r"[A-Za-z0-9_./=-]{1,253}").called(
    "a name without spaces"
)
FQAN = pattern("a VOMS FQAN such as /atlas/Role=pilot", r"/[A-Za-z0-9_./=-]{1,253}")

_CLEAN_PATH = pattern("", rf"(?:/{_PART})+")


def _tmp_bind(value: object) -> str:
    path = str(_CLEAN_PATH(value)) + "/"
    if any(path.startswith(f"{other}/") or f"{other}/".startswith(path) for other in RESERVED_PATHS):
        raise RefusedError
    return path[:-1]


TMP_BIND = Check(
    "a valid absolute path (no spaces, /../ or trailing /, and no overlap with vacnet's own mounts "
    "or system directories such as /etc)",
    _tmp_bind,
    form=_CLEAN_PATH.form,
).called("an absolute path outside system directories")

# --- network addresses ------------------------------------------------------------------------------

VACQUERY_PORT = 995
"""UDP port to which Vac 3 sends its queries."""


def _address(value: object, *, port: int = PORT_DEFAULT, only_ip: bool = False) -> str:
    """Normalise an address, and add `port` if it has none."""
    found = parse_address(value, port) if isinstance(value, str) else None
    if found is None or (only_ip and parse_ip(found[0]) is None):
        raise RefusedError
    return format_address(*found)


def _listen_address(port: int) -> Check:
    """Check for an address to listen on; it gets `port` if it names none."""
    return Check(
        f'an IP address of this host with a port (1 to 65535), such as "0.0.0.0:{port}" or "[::]:{port}"',
        partial(_address, port=port, only_ip=True),
    ).called(f'an IP address and port such as `"192.0.2.10:{port}"`')


ADDRESS = Check(ADDRESS_FORM, _address).called("a host name or IP address, with an optional port")
LISTEN_ADDRESS = _listen_address(PORT_DEFAULT)
VACQUERY_ADDRESS = _listen_address(VACQUERY_PORT)
METADATA_ADDRESS = _listen_address(8995)
ADDRESS_OR_OFF = Check(
    f'{ADDRESS_FORM}, or "{OFF}"', lambda value: OFF if value == OFF else _address(value)
).called("`address:port` or `off`")


def _network(value: object) -> str:
    """Normalise a network, with the host bits set to zero."""
    try:
        return str(ipaddress.ip_network(str(value) if isinstance(value, str) else "", strict=False))
    except ValueError:
        raise RefusedError from None


NETWORK = Check("an IP address or network, such as 192.0.2.1 or 2001:db8::/64", _network).called(
    "an IP address or network"
)
