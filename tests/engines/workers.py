"""RQ, Celery, Dramatiq, Dask and Buildbot, in an environment that machines can run. Needs root.

Machines run as another user and see neither /root, /home nor /tmp, where the checkout and its Python may be.
So the environment is in /opt, and made of the host's own Python. It stays, as a package does.
"""

from __future__ import annotations

import os
import subprocess
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from zlib import crc32

from tests.engines import packages

LOCK = Path(__file__).parents[2] / "requirements" / "workers.txt"


class Environment:
    """A virtual environment with the packages of a file in `requirements/`."""

    def __init__(self, lock: Path) -> None:
        self._lock = lock
        self.home = Path(f"/opt/vacnet-tests/{lock.stem}-{crc32(lock.read_bytes()):08x}")
        """Named after its versions, so that checkouts of different commits do not replace each other's."""

    def probe(self) -> str:
        """Return why the environment cannot be used; empty when it can."""
        if os.geteuid() != 0:
            return "only root makes this environment, and the network name space that workers run in"
        if (self.home / "complete").exists():
            return ""
        return f"{self._lock.name} is not installed in {self.home}: ENGINES=install does it"

    @contextmanager
    def installed(self, _directory: Path) -> Iterator[Mapping[str, str]]:
        """Make the environment, unless another run of the tests has just done so.

        Raises:
            OSError: it cannot be made, and why.
        """
        with packages.locked():
            if self.probe():
                run_installer("/usr/bin/python3", "-m", "venv", "--clear", self.home)
                options = ("--quiet", "--no-deps", "--require-hashes")
                run_installer(self.home / "bin/pip", "install", *options, "-r", self._lock)
                (self.home / "complete").touch()
        yield {}


ENVIRONMENT = Environment(LOCK)
WORKERS = ENVIRONMENT.home
FOR_RELEASES = Environment(LOCK.with_name("openstack.txt"))
"""vacnet's own libraries with those for a cloud, for its earlier releases."""


def run_installer(*words: str | Path) -> None:
    done = subprocess.run(words, capture_output=True, encoding="utf-8", umask=0o022, check=False)
    if done.returncode:
        raise OSError(f"{words[0]} failed: {done.stderr.strip()[-400:]}")
