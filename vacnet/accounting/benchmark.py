"""The benchmark score in each machine's accounting record.

Every record needs one: APEL rejects a whole file if a record has none, and AUDITOR's plugin for APEL then
stops reporting for the whole site. So a machine that ended before the site set `benchmark` gets the current
score of its factory. If there is none either, each processor counts as 1, like in Vac, and the admin is
warned.
"""

from __future__ import annotations

from collections.abc import Mapping

from vacnet.config.model import Settings
from vacnet.view.types import AccountedMachine, AccountingOwner

UNSCORED: Mapping[str, float] = {"HEPscore23": 1.0}


def benchmarks(machine: AccountedMachine, owner: AccountingOwner) -> Mapping[str, float]:
    """Return the scores of one processor by benchmark.

    These are the machine's own and, if the factory has a different benchmark by now, the factory's.
    """
    scores: dict[str, float] = {}
    for source in (machine, owner):
        if source.benchmark_name:
            scores.setdefault(source.benchmark_name, source.benchmark_per_processor)
    return scores or UNSCORED


def why_unscored(settings: Settings) -> str:
    """Return a warning if accounting files are written without a real score; otherwise empty."""
    if not settings.accounting.spool or settings.factory.benchmark_name:
        return ""
    return (
        "accounting files count each processor as 1 HEPscore23, because no benchmark is set; set it in "
        "[factory], such as benchmark = { HEPscore23 = 17.2 }"
    )
