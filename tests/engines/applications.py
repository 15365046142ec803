"""Airflow and Temporal, each in an environment that machines can run. They are only looked for here."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path

from tests.engines import conda_forge
from tests.engines.probe import lacks
from tests.engines.workers import LOCK, Environment

AIRFLOW = Environment(LOCK.with_name("airflow.txt"))
TEMPORAL_SDK = Environment(LOCK.with_name("temporal.txt"))
TEMPORAL_VERSION = "1.7.0"
TEMPORAL = Path(f"/opt/vacnet-tests/temporal-{TEMPORAL_VERSION}/bin/temporal")
"""The command, which contains a server."""


def probe_temporal() -> str:
    return TEMPORAL_SDK.probe() or _probe_command() or lacks({"jq": "jq"})


def _probe_command() -> str:
    return "" if TEMPORAL.exists() else "Temporal is not installed: ENGINES=install does it, with micromamba"


@contextmanager
def installed_temporal(directory: Path) -> Iterator[Mapping[str, str]]:
    conda_forge.install(f"temporalio-cli={TEMPORAL_VERSION}", TEMPORAL.parents[1], _probe_command)
    with TEMPORAL_SDK.installed(directory):
        yield {}
