"""Runs four real factories under overlapping faults, and judges them by the records of their jobs."""

from __future__ import annotations

import argparse
import secrets
import sys
import tempfile
from pathlib import Path

from tests.engines.bring import missing
from tests.integration.chaos import checker
from tests.integration.chaos.plan import Kind
from tests.integration.chaos.trial import ENGINES, run_trial
from tools.space.space import CHECKOUT

MINUTES_MIN = 7
"""The start of the site, the shortest round and its pause."""


def main() -> int:
    options = _parse()
    if problems := list(filter(None, map(missing, ENGINES))):
        print(*problems, sep="\n", file=sys.stderr)
        return 2
    options.logs.mkdir(parents=True, exist_ok=True)
    logs = Path(tempfile.mkdtemp(prefix=f"{options.seed}-", dir=options.logs.resolve()))
    print(f"Seed {options.seed}, {options.minutes} minutes. To watch: tail -f {logs}/story", flush=True)
    history = run_trial(options.seed, 60 * options.minutes, logs, options.faults)
    figures = checker.judge(history).values()
    print("faults:", *(harm.kind for harm in history.harms))
    print(*checker.summary(history), *figures, sep="\n")
    return 0 if all(figure.is_met for figure in figures) else 1


def _parse() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python -m tests.integration.chaos", description=__doc__)
    parser.add_argument("--seed", type=int, default=secrets.randbelow(10**6), help="default: a new one")
    parser.add_argument("--minutes", type=int, default=50, help="how long jobs are submitted; default: 50")
    parser.add_argument(
        "--faults",
        type=Kind,
        nargs="+",
        default=list(Kind),
        metavar="KIND",
        help=f"only these: {' '.join(Kind)}",
    )
    parser.add_argument("--logs", type=Path, default=CHECKOUT / "build/chaos", help="default: build/chaos")
    options = parser.parse_args()
    if options.minutes < MINUTES_MIN:
        parser.error(f"a round of faults needs --minutes {MINUTES_MIN} or more")
    return options


if __name__ == "__main__":
    sys.exit(main())
