"""A Docker engine that keeps its images in containerd's store, as new installations of Docker 29 do.

Debian 12's Docker is too old for that, so the daemon alone is unpacked from Debian's newest package. It uses
the host's containerd and runc. It stays, as a package does. Needs root.
"""

from __future__ import annotations

import os
import subprocess
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path

from tests.engines import packages
from tests.engines.apptainer import download_newest
from tests.engines.dockerd import Daemon

RELEASE = Path("/opt/vacnet-tests/docker")
_DOCKERD = RELEASE / "usr/sbin/dockerd"


class ContainerdStoreDaemon(Daemon):
    """One private engine with that store."""

    program = (str(_DOCKERD), "--feature=containerd-snapshotter=true")


def probe_containerd_store() -> str:
    """Return why tests cannot have such an engine; empty when they can."""
    if os.geteuid() != 0:
        return "a Docker of the tests' own takes root"
    if not _DOCKERD.exists():
        return f"a newer Docker is not in {RELEASE}: ENGINES=install unpacks it"
    told = subprocess.run([_DOCKERD, "--version"], capture_output=True, encoding="utf-8", check=False)
    return f"{_DOCKERD} does not run: {told.stderr.strip()[-200:]}" if told.returncode else ""


@contextmanager
def unpacked_docker(directory: Path) -> Iterator[Mapping[str, str]]:
    """Unpack it, unless another run has just done so.

    Raises:
        OSError: it cannot be had, and why.
    """
    with packages.locked():
        if probe_containerd_store():
            home = directory / "newest-docker"
            download_newest(home, "docker.io")
            RELEASE.mkdir(parents=True, exist_ok=True)
            words = ["dpkg", "--extract", *home.glob("*.deb"), RELEASE]
            done = subprocess.run(words, capture_output=True, encoding="utf-8", check=False)
            if done.returncode:
                raise OSError(f"dpkg failed: {done.stderr.strip()[-400:]}")
    yield {}
