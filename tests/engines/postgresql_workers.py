"""Procrastinate, Django's database tasks and pg-boss, where machines can run them. Needs root."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from zlib import crc32

from tests.engines import conda_forge, packages
from tests.engines.workers import LOCK, run_installer

_NODE_VERSION = "26.10.0"
"""pg-boss needs a newer one than Debian has."""
_LOCK, _NODE_LOCK = LOCK.with_name("postgresql-workers.txt"), LOCK.parent / "pg-boss/package-lock.json"
NODE = Path(f"/opt/vacnet-tests/node-{_NODE_VERSION}/bin/node")
HOME = Path(f"/opt/vacnet-tests/postgresql-workers-{crc32(_LOCK.read_bytes() + _NODE_LOCK.read_bytes()):08x}")
"""An environment of Python, which also has `node_modules`."""


def probe() -> str:
    is_complete = (HOME / "complete").exists() and NODE.exists()
    return "" if is_complete else f"{_LOCK.name} and pg-boss are not installed: ENGINES=install does it"


@contextmanager
def installed(_directory: Path) -> Iterator[Mapping[str, str]]:
    conda_forge.install(
        f"nodejs={_NODE_VERSION}", NODE.parents[1], lambda: "" if NODE.exists() else "no Node"
    )
    with packages.locked():
        if probe():
            run_installer("/usr/bin/python3", "-m", "venv", "--clear", HOME)
            run_installer(
                HOME / "bin/pip", "install", "--quiet", "--no-deps", "--require-hashes", "-r", _LOCK
            )
            run_installer("install", "-m", "644", "-t", HOME, *_NODE_LOCK.parent.glob("*.json"))
            run_installer(NODE, NODE.with_name("npm"), "ci", "--prefix", HOME, "--ignore-scripts")
            (HOME / "complete").touch()
    yield {}
