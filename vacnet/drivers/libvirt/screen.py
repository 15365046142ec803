"""Takes pictures of the screens of virtual machines, as PNG.

Boot loaders write only to the screen, so it is all that a guest leaves if it fails before its kernel has a
serial console. libvirt sends PNG if both it (9.0) and QEMU (7.1) can, and PPM otherwise, which few programs
open.

Sources: libvirt, `virDomainScreenshot`; Netpbm, "PPM Format Specification"; W3C, "PNG Specification".
"""

from __future__ import annotations

import re
import struct
import zlib
from contextlib import suppress

from vacnet.drivers.libvirt.client import Connection, load
from vacnet.machines.driver import UnavailableError
from vacnet.quantities import size

SENT_BYTES_MAX = 16 << 20
"""The memory of the graphics card, which a PPM of its screen cannot exceed."""
PICTURE_BYTES_MAX = 4 << 20
"""A guest decides what is on its screen, and noise does not compress. Text takes a few kilobytes."""
PNG_SIGNATURE = b"\x89PNG\r\n\x1a\n"

_CHUNK_BYTES = 1 << 18
_PPM_HEADER = re.compile(rb"P6\s+([1-9]\d{0,4})\s+([1-9]\d{0,4})\s+255\s")
_PIXEL_BYTES = 3
_BITS_PER_COLOUR = 8
_RGB = 2
_UNFILTERED = b"\0"


def take_picture(connection: Connection, uuid: str) -> bytes:
    """Return the screen of a running domain. This call blocks.

    Raises:
        libvirtError: libvirt returned an error.
        UnavailableError: the picture is too large, or in an unknown format.
    """
    stream = connection.newStream(0)
    sent = bytearray()
    connection.lookupByUUIDString(uuid).screenshot(stream, 0, 0)
    while chunk := stream.recv(_CHUNK_BYTES):
        sent += chunk
        if len(sent) > SENT_BYTES_MAX:
            with suppress(load().libvirtError):
                stream.abort()
            raise _too_large()
    stream.finish()
    return as_png(bytes(sent))


def as_png(sent: bytes) -> bytes:
    """Convert what libvirt has sent, unless it is a PNG already.

    Raises:
        UnavailableError: the picture is too large, or in an unknown format.
    """
    picture = sent if sent.startswith(PNG_SIGNATURE) else _convert_ppm(sent)
    if len(picture) > PICTURE_BYTES_MAX:
        raise _too_large()
    return picture


def _convert_ppm(ppm: bytes) -> bytes:
    header = _PPM_HEADER.match(ppm)
    if header is None:
        raise _unknown_format()
    width, height = map(int, header.groups())
    row_bytes = width * _PIXEL_BYTES
    if len(ppm) != header.end() + height * row_bytes:
        raise _unknown_format()
    rows = (_UNFILTERED + ppm[at : at + row_bytes] for at in range(header.end(), len(ppm), row_bytes))
    return (
        PNG_SIGNATURE
        + _png_chunk(b"IHDR", struct.pack(">IIBB3x", width, height, _BITS_PER_COLOUR, _RGB))
        + _png_chunk(b"IDAT", zlib.compress(b"".join(rows), zlib.Z_BEST_SPEED))
        + _png_chunk(b"IEND", b"")
    )


def _png_chunk(kind: bytes, data: bytes) -> bytes:
    return struct.pack(">I", len(data)) + kind + data + struct.pack(">I", zlib.crc32(kind + data))


def _too_large() -> UnavailableError:
    text = f"the picture of the screen is larger than {size(PICTURE_BYTES_MAX)}"
    return UnavailableError("screen.too-large", text)


def _unknown_format() -> UnavailableError:
    text = "the picture that libvirt sent is neither a PNG nor a complete PPM"
    return UnavailableError("screen.unknown-format", text)
