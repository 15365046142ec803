"""Docker Compose. Debian 12 has only version 1, so it comes from conda-forge. It stays, as a package does."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path

from tests.engines import conda_forge

VERSION = "5.5.1"
COMPOSE = Path(f"/opt/vacnet-tests/docker-compose-{VERSION}/bin/docker-compose")


def probe_compose() -> str:
    return "" if COMPOSE.exists() else "Compose is not installed: ENGINES=install does it, with micromamba"


@contextmanager
def installed_compose(_directory: Path) -> Iterator[Mapping[str, str]]:
    conda_forge.install(f"docker-compose={VERSION}", COMPOSE.parents[1], probe_compose)
    yield {}


def as_plugin(home: Path) -> None:
    """Make `docker compose` work for a user with this home directory."""
    plugins = home / ".docker" / "cli-plugins"
    plugins.mkdir(parents=True)
    (plugins / COMPOSE.name).symlink_to(COMPOSE)
