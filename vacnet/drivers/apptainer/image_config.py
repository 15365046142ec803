"""Reads what a Dockerfile said from an image file. Apptainer keeps it there, but applies only a part of it.

Sources: the header and descriptors of the Singularity Image Format; OCI Image Format, "Image Configuration".
"""

from __future__ import annotations

import struct
from contextlib import suppress
from pathlib import Path

import msgspec

_HEADER = struct.Struct("<32x10s46xqq")
"""The magic word, and the number and offset of the descriptors."""
_DESCRIPTOR = struct.Struct("<17xqQ40x128s384x")
"""The offset, size and name of one part."""
_DESCRIPTORS_MAX = 256
_CONFIG_BYTES_MAX = 1 << 20


class ImageConfig(msgspec.Struct, frozen=True, rename="pascal"):
    """How an image wants to be run."""

    entrypoint: tuple[str, ...] | None = None
    working_dir: str = ""
    stop_signal: str = ""
    user: str = ""


def read_image_config(image: Path) -> ImageConfig:
    """Return an image's configuration; it is empty unless this is a file made from a Docker image. Blocks."""
    with suppress(OSError, ValueError, struct.error, msgspec.DecodeError), image.open("rb") as file:
        magic, count, start = _HEADER.unpack(file.read(_HEADER.size))
        file.seek(start)
        for _ in range(min(count, _DESCRIPTORS_MAX) if magic == b"SIF_MAGIC\0" else 0):
            offset, size, name = _DESCRIPTOR.unpack(file.read(_DESCRIPTOR.size))
            if name.rstrip(b"\0") == b"oci-config.json":
                file.seek(offset)
                return msgspec.json.decode(file.read(min(size, _CONFIG_BYTES_MAX)), type=ImageConfig)
    return ImageConfig()
