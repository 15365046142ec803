"""Bringing a program that Debian lacks from conda-forge. It stays, as a package does."""

from __future__ import annotations

import shutil
import subprocess
from collections.abc import Callable
from pathlib import Path

from tests.engines import packages


def command(package: str, home: Path) -> list[str]:
    options = ("--yes", f"--prefix={home}", "--override-channels", "--channel=conda-forge")
    return ["micromamba", "create", *options, package]


def install(package: str, home: Path, missing: Callable[[], str]) -> None:
    """Install `NAME=VERSION` in a folder of its own, unless another run has just done so.

    Raises:
        OSError: it cannot be installed, and why.
    """
    if shutil.which("micromamba") is None:
        raise OSError(f"micromamba is not installed, so {package} cannot be had from conda-forge")
    with packages.locked():
        if missing():
            words = command(package, home)
            done = subprocess.run(words, capture_output=True, encoding="utf-8", umask=0o022, check=False)
            if done.returncode:
                raise OSError(f"micromamba failed: {done.stderr.strip()[-400:]}")
