"""The program of the child process that looks at a repository, and its answers."""

from __future__ import annotations

import os
from collections.abc import Mapping
from pathlib import Path

import msgspec

ATTRIBUTES = ("host_list", "proxy", "proxy_list", "timeout", "timeout_direct", "nioerr", "rx", "ncleanup24")

PROGRAM = """
import errno, os, sys, time
path, seconds, *names = sys.argv[1:]
while True:
    try:
        os.chdir(path)
        directory = os.getcwdb()
        error = 0 if os.listdir() else errno.ENOENT
    except OSError as caught:
        os.chdir("/")
        directory = b"/"
        error = caught.errno
    values = dict.fromkeys(names, b"")
    for name in names:
        if name != "ncleanup24" or values["rx"] == b"0":
            try:
                values[name] = os.getxattr(".", "user." + name)
            except OSError:
                pass
    print(error, *(value[:3000].hex() for value in (directory, *values.values())), sep=",", flush=True)
    if not sys.stdin.readline():
        break
    time.sleep(float(seconds))
"""
"""Its arguments are a path, a pause and `ATTRIBUTES`. It looks again after each line of input and the pause.

An empty directory is a mount point without a repository. `ncleanup24` is read only if it matters, because
the client waits for its cache manager to answer it. Values are cut, so that a line has less than 64 KiB.
"""


class Answer(msgspec.Struct, frozen=True):
    """What the child saw."""

    error: int
    """The error number of listing the repository, or 0."""
    directory: Path
    """The repository's path without symbolic links."""
    attributes: Mapping[str, str]
    """All `ATTRIBUTES`; empty if they could not be read."""


def parse_answer(line: bytes) -> Answer:
    error, *fields = line.decode().split(",")
    directory, *values = (os.fsdecode(bytes.fromhex(field)) for field in fields)
    return Answer(int(error), Path(directory), dict(zip(ATTRIBUTES, values, strict=True)))
