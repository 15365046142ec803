"""Writes accounting files to a spool directory, from which another program sends them.

Files for APEL are named as ssmsend expects with `path_type: dirq`: a directory with 8 hexadecimal digits, and
in it a file with 14. Files for AUDITOR are in the spool directory itself.

Each file is written elsewhere first, and moved to its place when it is complete.
"""

from __future__ import annotations

import os
import secrets
import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import NamedTuple

from vacnet.accounting import apel, auditor
from vacnet.api.history import AccountedMachine, AccountingOwner
from vacnet.config.sections import AccountingFormat
from vacnet.config.site import Settings
from vacnet.disk import sync
from vacnet.paths import exists
from vacnet.problems import Problem

FILE_MACHINES_MAX = 1000
"""APEL's messages must be smaller than 1 MB."""
FILE_MODE = 0o640


class FileFormat(NamedTuple):
    """How the files of an `AccountingFormat` are written and named."""

    service: str
    """The recipient. All format versions of a service share this name, so switching resends no records."""
    encode: Callable[[Iterable[AccountedMachine], AccountingOwner], str]
    join: Callable[[Sequence[str]], str]
    """Returns one file with the records of several."""
    path: Callable[[str], str]
    """Returns the path in the spool directory for a file's name."""
    sync: bool = False
    """Whether the service gets sync records, which say how many records it should have."""


def _dirq(name: str) -> str:
    return f"{name[:8]}/{name[8:]}"


FILE_FORMATS: Mapping[AccountingFormat, FileFormat] = {
    AccountingFormat.APEL: FileFormat("apel", apel.job_records, apel.join, _dirq, sync=True),
    AccountingFormat.APEL_04: FileFormat(
        "apel", partial(apel.job_records, version=apel.V04), apel.join, _dirq, sync=True
    ),
    AccountingFormat.AUDITOR: FileFormat("auditor", auditor.records, auditor.join, "vacnet-{}.json".format),
}


def check_benchmark(settings: Settings) -> Problem | None:
    """Return a warning if accounting files are written without a real score."""
    if not settings.accounting.spool or settings.factory.benchmark_name:
        return None
    return Problem(
        "accounting.no-benchmark",
        "accounting files count each processor as 1 HEPscore23, because no benchmark is set",
        "set it in [factory], such as benchmark = { HEPscore23 = 17.2 }",
    )


def new_name() -> str:
    """Return a unique name: the time, then random digits."""
    return f"{int(time.time()) & 0xFFFFFFFF:08x}{secrets.token_hex(7)}"


def write(directory: Path, name: str, text: str) -> None:
    """Write a file safely to disk, as the only one in its directory."""
    directory.parent.mkdir(exist_ok=True)
    directory.mkdir(exist_ok=True)
    for leftover in directory.iterdir():  # from a factory that was killed before it recorded the file
        leftover.unlink()
    descriptor = os.open(directory / name, os.O_WRONLY | os.O_CREAT | os.O_EXCL, FILE_MODE)
    with os.fdopen(descriptor, "w", encoding="utf-8") as file:
        file.write(text)
    sync(directory / name)
    sync(directory)


def publish(waiting: Path, place: Path) -> None:
    """Move a complete file to its place, unless it was moved before.

    This may take several attempts, because the program that sends the files deletes empty directories.
    """
    while exists(waiting):
        place.parent.mkdir(exist_ok=True)
        with suppress(FileNotFoundError):
            waiting.rename(place)
            sync(place.parent)
            sync(waiting.parent.parent)  # the spool directory, in which that directory may be new
