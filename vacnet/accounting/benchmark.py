"""The warning about a missing benchmark, as text."""

from __future__ import annotations

from vacnet.accounting.spool import check_benchmark
from vacnet.config.model import Settings


def why_unscored(settings: Settings) -> str:
    return str(check_benchmark(settings) or "")
