"""What evidence of work costs where pilots mislead it: the sites of `tests/simulation/traps.py`.

`python -m tools.bench.traps [WORD ...] [--seeds N ...]` runs the sites whose names contain a word, or all.
"""

from __future__ import annotations

import argparse
import sys
from collections.abc import Iterator, Sequence
from concurrent.futures import ProcessPoolExecutor
from itertools import repeat

from tests.simulation.traps import SITES, WORSE_MAX, compare
from tools.bench.figure import Figure
from tools.bench.sites import new_seed

SEEDS = 5
"""With fewer, chance alone often makes a figure a tenth worse."""


def new_seeds() -> list[int]:
    """Return seeds that nobody has chosen."""
    return [new_seed() for _ in range(SEEDS)]


def measure(_seconds: float) -> Iterator[Figure]:
    """Run all sites, print how each did, and measure how many miss the goal."""
    missing = judge(list(SITES), new_seeds())
    yield Figure("traps that miss a goal", len(missing), f"of {len(SITES)}", 0, ", ".join(missing))


def judge(names: Sequence[str], seeds: Sequence[int]) -> list[str]:
    """Run sites on all processors, print a row for each, and return those that miss the goal."""
    print("--seeds", *seeds)
    print(f"{'without evidence > with it':28} {'wait in s':>24} {'wasted processor hours':>24}  misses")
    missing = []
    with ProcessPoolExecutor() as pool:
        for one in pool.map(compare, names, repeat(seeds)):
            wait = _cell(one.before.wait, one.now.wait)
            wasted = _cell(one.before.wasted, one.now.wasted)
            missed = ", ".join(f"{figure} (at most {WORSE_MAX})" for figure in one.missed)
            print(f"{one.name:28} {wait:>24} {wasted:>24}  {missed}", flush=True)
            if missed:
                missing.append(one.name)
    return missing


def _cell(before: float, now: float) -> str:
    return f"{before:.1f} > {now:.1f} ({now / before:.2f})" if before else "-"


def main(arguments: Sequence[str]) -> int:
    """Run one command line; the exit code is 1 if a site misses the goal."""
    parser = argparse.ArgumentParser(prog="python -m tools.bench.traps", description=__doc__)
    parser.add_argument("words", nargs="*", metavar="WORD")
    parser.add_argument("--seeds", type=int, nargs="+", default=new_seeds(), metavar="N")
    options = parser.parse_args(arguments)
    names = [name for name in SITES if not options.words or any(word in name for word in options.words)]
    if not names:
        parser.error(f"no such site; there are: {' '.join(SITES)}")
    return int(bool(judge(names, options.seeds)))


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
