"""Builds the CD-ROM images that virtual machines get as seed disks."""

from __future__ import annotations

import struct
from collections.abc import Mapping, Sequence

import msgspec

SECTOR_BYTES = 2048
SEED_FILES_MAX = 8
_FIRST_DESCRIPTOR = 16
_FIRST_FILE = 25
_PATH_TABLE_BYTES = 10
_DIRECTORY = 2
_NO_DATE = b"0" * 16 + b"\0"


class _Volume(msgspec.Struct, frozen=True):
    """The parameters of one of the image's two directory trees, which contain the same files."""

    kind: int
    encoding: str
    filler: bytes
    escape: bytes
    tables: int
    root: int

    def file_name(self, name: str) -> bytes:
        """Encode a name for this tree."""
        if self is _JOLIET:
            return f"{name};1".encode(self.encoding)
        return "".join(letter for letter in name.upper() if letter.isalnum())[:8].encode("ascii") + b".;1"


_PLAIN = _Volume(kind=1, encoding="ascii", filler=b" ", escape=b"", tables=19, root=23)
_JOLIET = _Volume(kind=2, encoding="utf-16-be", filler=b"\0 ", escape=b"%/E", tables=21, root=24)
_VOLUMES = (_PLAIN, _JOLIET)

_File = tuple[str, int, int]
"""Name, first sector and length in bytes."""


def iso_image(label: str, bodies: Mapping[str, bytes]) -> bytes:
    """Build an ISO 9660 image, without requiring any external program. The same files give the same image.

    Each file is listed in two directory trees: under an ISO 9660 name of up to eight letters and digits, and
    under its full name for Joliet. Each tree has one directory of one sector, which limits the number of
    files::

        sector 16  primary descriptor        19, 20  path tables        23  root directory
               17  Joliet's descriptor       21, 22  Joliet's           24  Joliet's
               18  end of descriptors                                   25  contents of the files

    Sources: ECMA-119 (ISO 9660) sections 7 to 9; Microsoft, "Joliet Specification".

    Args:
        label: the volume's label in ASCII, at most 16 characters.
        bodies: at most `SEED_FILES_MAX` files by name. Names must differ in their first eight letters and
        digits.
    """
    if len(bodies) > SEED_FILES_MAX:
        raise ValueError(f"{len(bodies)} files, but only {SEED_FILES_MAX} fit")
    files: list[_File] = []
    sector = _FIRST_FILE
    for name in sorted(bodies):
        files.append((name, sector, len(bodies[name])))
        sector += len(_pad(bodies[name])) // SECTOR_BYTES
    parts = (
        bytes(_FIRST_DESCRIPTOR * SECTOR_BYTES),
        *(_descriptor(volume, label.encode(volume.encoding), sector) for volume in _VOLUMES),
        _pad(b"\xffCD001\x01"),
        *(_path_table(volume, order) for volume in _VOLUMES for order in "<>"),
        *(_directory(volume, files) for volume in _VOLUMES),
        *(_pad(bodies[name]) for name, _, _ in files),
    )
    return b"".join(parts)


def _descriptor(volume: _Volume, label: bytes, sectors: int) -> bytes:
    def text(length: int, value: bytes = b"") -> bytes:
        return (value + volume.filler * length)[:length]

    parts = [
        bytes([volume.kind]) + b"CD001\x01\x00",
        text(32) + text(32, label) + bytes(8),
        _both_endian32(sectors) + volume.escape.ljust(32, b"\0"),
        _both_endian16(1)
        + _both_endian16(1)
        + _both_endian16(SECTOR_BYTES)
        + _both_endian32(_PATH_TABLE_BYTES),
        struct.pack("<II", volume.tables, 0) + struct.pack(">II", volume.tables + 1, 0),
        _record(b"\0", volume.root, SECTOR_BYTES, _DIRECTORY),
        text(128) * 4 + text(37) * 3 + _NO_DATE * 4 + b"\x01",
    ]
    return _pad(b"".join(parts))


def _path_table(volume: _Volume, order: str) -> bytes:
    """Build a path table, which contains only the root directory, in one byte order."""
    return _pad(struct.pack(order + "BBIHBB", 1, 0, volume.root, 1, 0, 0))


def _directory(volume: _Volume, files: Sequence[_File]) -> bytes:
    named = sorted((volume.file_name(name), sector, length) for name, sector, length in files)
    records = [_record(name, volume.root, SECTOR_BYTES, _DIRECTORY) for name in (b"\0", b"\x01")]
    return _pad(b"".join((*records, *(_record(*file, 0) for file in named))))


def _record(name: bytes, sector: int, length: int, flags: int) -> bytes:
    no_date = bytes(7)
    tail = bytes([flags, 0, 0]) + _both_endian16(1) + bytes([len(name)]) + name
    record = b"\0" + _both_endian32(sector) + _both_endian32(length) + no_date + tail
    padding = b"" if len(record) % 2 else b"\0"
    return bytes([len(record) + len(padding) + 1]) + record + padding


def _both_endian16(number: int) -> bytes:
    return struct.pack("<H", number) + struct.pack(">H", number)


def _both_endian32(number: int) -> bytes:
    return struct.pack("<I", number) + struct.pack(">I", number)


def _pad(part: bytes) -> bytes:
    return part + bytes(-len(part) % SECTOR_BYTES)
