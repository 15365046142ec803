"""Earlier releases of vacnet, taken from the history of this checkout."""

import os
import subprocess
import sys
from pathlib import Path
from typing import NamedTuple

import pytest

from tests.archives import unpack
from tests.engines.bring import missing
from tests.engines.workers import FOR_RELEASES
from tests.left_out import leave_out
from tools.space.space import CHECKOUT, COMMAND, Member


class Release(NamedTuple):
    commit: str
    version: str
    rule_version: int


RELEASES = (
    Release("f8fc0a3d", "0.1.0", 1),
    Release("6ed7cbae", "0.13.0", 1),
    Release("9313e08b", "0.18.0", 3),
    Release("45ed7499", "0.25.0", 5),
    Release("951e21c9", "0.32.0", 5),
    Release("81b232ff", "0.39.0", 6),
)
"""Oldest first."""


def export(commit: str, directory: Path, *paths: str) -> None:
    """Write the files of a commit into a directory: all of them, or those below `paths`."""
    directory.mkdir(parents=True, exist_ok=True)
    archive = directory / "source.tar"
    command = ["git", "archive", "--output", archive, commit, *paths]
    done = subprocess.run(command, cwd=CHECKOUT, capture_output=True, text=True, check=False)
    if done.returncode:
        pytest.fail(f"{done.stderr.strip()}; in a shallow clone, run `git fetch --unshallow`")
    unpack(archive, directory)


def command_of(commit: str, directory: Path, python: str = sys.executable) -> tuple[str, ...]:
    """Return `COMMAND` with the code of a commit, which is put below `directory`, and today's libraries."""
    export(commit, directory / commit, "vacnet")
    # Without -P, Python would find today's code first, in the working directory.
    return ("env", f"PYTHONPATH={directory / commit}", python, "-P", *COMMAND[1:])


def start_from(commit: str, member: Member, directory: Path) -> None:
    """Start a factory with the code of a commit."""
    member.start(command_of(commit, directory, python_for_releases()))


def python_for_releases() -> str:
    """Return a Python with `os.pidfd_open`, which old releases need and conda-forge's builds lack."""
    if hasattr(os, "pidfd_open"):
        return sys.executable
    if problem := missing("releases"):
        leave_out("releases", problem)
    return str(FOR_RELEASES.home / "bin/python")
