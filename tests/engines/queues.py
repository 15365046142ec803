"""The brokers, and the workers that are not in Python. They are only looked for here, and never started."""

from __future__ import annotations

import shutil
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from zlib import crc32

from tests.engines import conda_forge, packages
from tests.engines.probe import lacks
from tests.engines.workers import LOCK, run_installer

_NODE_LOCK = LOCK.parent / "bullmq/package-lock.json"
BULLMQ = Path(f"/opt/vacnet-tests/bullmq-{crc32(_NODE_LOCK.read_bytes()):08x}")
VALKEY_VERSION = "9.1.0"
VALKEY = Path(f"/opt/vacnet-tests/valkey-{VALKEY_VERSION}/bin/valkey-server")
RABBITMQ = Path("/usr/lib/rabbitmq/bin/rabbitmq-server")
"""The one in /usr/sbin would use the host's own data."""


def postgresql_programs() -> Path | None:
    return max((one.parent for one in Path("/usr/lib/postgresql").glob("*/bin/initdb")), default=None)


def probe_postgresql() -> str:
    return "" if postgresql_programs() else "PostgreSQL is not installed: sudo apt-get install postgresql"


def probe_pgbouncer() -> str:
    return lacks({"/usr/sbin/pgbouncer": "pgbouncer"})


def probe_rabbitmq() -> str:
    return lacks({str(RABBITMQ): "rabbitmq-server"})


def probe_sidekiq() -> str:
    return lacks({"sidekiq": "ruby-sidekiq"})


def probe_valkey() -> str:
    return "" if VALKEY.exists() else "Valkey is not installed: ENGINES=install does it, with micromamba"


def probe_bullmq() -> str:
    return "" if (BULLMQ / "complete").exists() else "BullMQ is not installed: ENGINES=install does it"


@contextmanager
def installed_valkey(_directory: Path) -> Iterator[Mapping[str, str]]:
    conda_forge.install(f"valkey-server={VALKEY_VERSION}", VALKEY.parents[1], probe_valkey)
    yield {}


@contextmanager
def installed_bullmq(_directory: Path) -> Iterator[Mapping[str, str]]:
    # Debian's npm conflicts with a Node from elsewhere, which has its own.
    if not shutil.which("npm") and (problem := packages.install(("nodejs", "npm"))):
        raise OSError(problem)
    with packages.locked():
        if probe_bullmq():
            run_installer("install", "-D", "-m", "644", "-t", BULLMQ, *_NODE_LOCK.parent.glob("*.json"))
            run_installer("npm", "ci", "--prefix", BULLMQ, "--ignore-scripts", "--omit=optional")
            (BULLMQ / "complete").touch()
    yield {}
