"""Reads a deb or an rpm of vacnet. This host may lack the tools for either."""

from __future__ import annotations

import io
import lzma
import re
import tarfile
from contextlib import suppress
from pathlib import Path

import msgspec

from vacnet.command_errors import CommandError
from vacnet.exits import Exit
from vacnet.host.load_config import missing_file
from vacnet.paths import exists

BYTES_MAX = 1 << 28
_VERSION = r"([0-9]+(?:[.+][0-9]+)*)"
_DEB = b"!<arch>\n"
_RPM = b"\xed\xab\xee\xdb"
_AR_HEADER_BYTES = 60


class Package(msgspec.Struct, frozen=True, kw_only=True):
    """What `--package` names."""

    kind: str
    """`deb` or `rpm`."""
    version: str
    """The release and the number of its commit, such as 0.29.0+1234."""
    data: bytes

    @property
    def release(self) -> str:
        return self.version.partition("+")[0]


def read_package(path: Path) -> Package:
    """Raise CommandError unless the file is a package of vacnet."""
    if not exists(path):
        raise CommandError(missing_file(str(path)), exit_code=Exit.NO_INPUT)
    with path.open("rb") as file:
        data = file.read(BYTES_MAX)
    kind = "rpm" if data.startswith(_RPM) else "deb"
    version = _rpm_version(data) if kind == "rpm" else _deb_version(data)
    if not version or len(data) == BYTES_MAX:
        text = f"{path} is not a deb or rpm package of vacnet"
        remedy = "build a package with `make deb` or `make rpm` in a clone of vacnet's repository"
        raise CommandError("package.invalid", text, remedy, exit_code=Exit.NO_INPUT)
    return Package(kind=kind, version=version, data=data)


def _rpm_version(data: bytes) -> str:
    """The lead of an rpm has its name, version and release from byte 10 on."""
    found = re.match(f"vacnet-{_VERSION}-", data[10:76].decode(errors="replace"))
    return found[1] if found else ""


def _deb_version(data: bytes) -> str:
    """A deb is an ar archive, whose second member is a tar archive with the file `control`."""
    if not data.startswith(_DEB):
        return ""
    control = ""
    member = b""
    archive = io.BytesIO(data)
    archive.seek(len(_DEB))
    with suppress(ValueError, KeyError, EOFError, OSError, tarfile.TarError, lzma.LZMAError):
        for _ in range(2):
            size = int(archive.read(_AR_HEADER_BYTES)[48:58])
            member = archive.read(size + size % 2)
        with tarfile.open(fileobj=io.BytesIO(member)) as tar:
            file = tar.extractfile("./control")
            control = file.read(1 << 16).decode() if file else ""
    found = re.search(f"(?m)^Version: {_VERSION}$", control)
    return found[1] if found and re.search("(?m)^Package: vacnet$", control) else ""
