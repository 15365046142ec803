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
WORKERS = Path(f"/opt/vacnet-tests/workers-{crc32(LOCK.read_bytes()):08x}")
"""Named after its versions, so that checkouts of different commits do not replace each other's."""
_COMPLETE = WORKERS / "complete"


def probe_workers() -> str:
    """Return why the environment cannot be used; empty when it can."""
    if os.geteuid() != 0:
        return "only root makes the network name space that these workers run in"
    return "" if _COMPLETE.exists() else f"{LOCK.name} is not installed in {WORKERS}: ENGINES=install does it"


@contextmanager
def installed_workers(_directory: Path) -> Iterator[Mapping[str, str]]:
    """Make the environment, unless another run of the tests has just done so.

    Raises:
        OSError: it cannot be made, and why.
    """
    with packages.locked():
        if probe_workers():
            run_installer("/usr/bin/python3", "-m", "venv", "--clear", WORKERS)
            run_installer(
                WORKERS / "bin/pip", "install", "--quiet", "--no-deps", "--require-hashes", "-r", LOCK
            )
            _COMPLETE.touch()
    yield {}


def run_installer(*words: str | Path) -> None:
    done = subprocess.run(words, capture_output=True, encoding="utf-8", umask=0o022, check=False)
    if done.returncode:
        raise OSError(f"{words[0]} failed: {done.stderr.strip()[-400:]}")
