"""A guest that writes only to its screen and hangs, as a boot loader does, and a reader of its pictures.

Sources: the video services of a PC's BIOS; W3C, "PNG Specification".
"""

from __future__ import annotations

import struct
import zlib

from tests.guest.sector import SECTOR

_PRINT = bytes.fromhex("0e cd10")
"""Follows `b8` and a letter: the BIOS prints it."""
_HANG = bytes.fromhex("f4 ebfd")


def hanging_disk(words: str) -> bytes:
    """Return a raw disk whose guest shows `words` on its screen, and ignores the power button."""
    code = b"".join(bytes([0xB8, letter]) + _PRINT for letter in words.encode("ascii")) + _HANG
    return code.ljust(SECTOR - 2, b"\0") + b"\x55\xaa"


def rows_of_png(png: bytes) -> list[bytes]:
    """Return the rows of a PNG in RGB, as they are after its filters; fail if it is not valid."""
    assert png.startswith(b"\x89PNG\r\n\x1a\n")
    at, chunks = 8, dict[bytes, bytes]()
    while at < len(png):
        length, kind = struct.unpack_from(">I4s", png, at)
        data, checksum = struct.unpack_from(f">{length}sI", png, at + 8)
        assert checksum == zlib.crc32(kind + data)
        chunks[kind] = chunks.get(kind, b"") + data
        at += length + 12
    assert b"IEND" in chunks
    width, height, bits, colours = struct.unpack(">IIBB3x", chunks[b"IHDR"])
    assert (bits, colours) == (8, 2)
    rows, step = zlib.decompress(chunks[b"IDAT"]), 1 + 3 * width
    assert len(rows) == height * step
    return [rows[start + 1 : start + step] for start in range(0, len(rows), step)]
