"""Writes files so that neither a reader nor a power failure finds them incomplete."""

from __future__ import annotations

import os
import tempfile
from pathlib import Path

UNFINISHED = ".unfinished"
"""Suffix of files that are being written. Such a file is left behind if the factory is killed."""


def write_atomically(
    path: Path, data: bytes, mode: int, *, durable: bool = False, owner: tuple[int, int] | None = None
) -> None:
    """Replace a file so that readers see either the old or the new one, never a part.

    With `durable`, the file survives a power failure. Files for a machine need not, because the machine
    does not survive it either. Syncing thirty small files would take most of the time that a machine needs to
    start.

    Raises:
        OSError: the disk is full or failing; the old file is unchanged.
    """
    descriptor, temporary = tempfile.mkstemp(prefix=f".{path.name}.", suffix=UNFINISHED, dir=path.parent)
    try:
        with open(descriptor, "wb") as file:  # noqa: PTH123 (a descriptor, not a path)
            os.fchmod(descriptor, mode)
            if owner is not None:
                os.fchown(descriptor, *owner)
            file.write(data)
            file.flush()
            if durable:
                os.fsync(descriptor)
        os.replace(temporary, path)  # noqa: PTH105 (a name from mkstemp)
    except BaseException:
        Path(temporary).unlink(missing_ok=True)
        raise


def sync(path: Path) -> None:
    """Wait until the contents of a file, or the names in a directory, are on disk; raises `OSError`."""
    descriptor = os.open(path, os.O_RDONLY)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)
