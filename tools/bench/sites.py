"""How well the rules use a site: all of `tests/simulation/sites.toml`, and others drawn from a seed.

`python -m tools.bench.sites [NAME ...] [--seed N] [--base COMMIT]` runs only these, or all; `--scenario`
prints them for `vacnet simulate` instead. An older commit is judged by the sites and the judge of this
checkout, in its own simulation.
"""

from __future__ import annotations

import argparse
import os
import subprocess
import sys
import tempfile
from collections.abc import Iterator, Mapping, Sequence
from concurrent.futures import ProcessPoolExecutor
from itertools import repeat
from pathlib import Path
from random import SystemRandom

import msgspec

from tests.simulation.judge import Judge, Verdict
from tests.simulation.sites import JudgedSite, drawn, table
from tools.bench.figure import Figure

CHECKOUT = Path(__file__).resolve().parents[2]
"""Not imported from `tools.space`, which needs modules that older commits lack."""
Verdicts = Mapping[str, Verdict]
NEWER_OPTIONS = ("share_half_life_days", "idle_seconds", "min_machines_running")
"""A commit that lacks one of these is not judged on the sites that set it."""
NEWER_KEYS = (
    *("guest_boot_seconds", "cold_cache_seconds", "benchmark_seconds", "ask_again_seconds"),
    *("copying_part", "spinning_part", "measures_cpu"),
)
"""The same for the keys of scenarios."""
COLUMNS = (
    *("idle", "kept", "full", "shares", "apart", "probes", "wasted"),
    *("unused", "wait", "central", "delay", "longest", "starved", "jobless", "vain", "useless", "machines"),
)
"""Figures of a verdict."""
WIDTH = 9
"""Of a column, in characters."""


def new_seed() -> int:
    """Return a seed that nobody has chosen."""
    return SystemRandom().randrange(10**6)


def measure(_seconds: float) -> Iterator[Figure]:
    """Judge all sites, print how each did, and measure how many miss a goal."""
    seed = new_seed()
    sites = chosen((), seed)
    verdicts = judge(sites, seed)
    missing = [site.name for site in sites if site.missed(verdicts[site.name])]
    yield Figure("sites that miss a goal", len(missing), f"of {len(sites)}", 0, ", ".join(missing))


def chosen(names: Sequence[str], seed: int) -> list[JudgedSite]:
    """Return the sites of these names; none: all of the table, and those drawn from the seed."""
    known = table() | drawn(seed)
    return [known[name] for name in names or known]


def judge(sites: Sequence[JudgedSite], seed: int, before: Verdicts | None = None) -> Verdicts:
    """Run sites on all processors, and print a row for each.

    Args:
        sites: What to run.
        seed: By which the random ones were drawn, and all are simulated.
        before: Verdicts on another commit; where a figure differs, both are shown.
    """
    print(f"--seed {seed}")
    print(_row("site", COLUMNS, "misses"))
    verdicts: dict[str, Verdict] = {}
    with ProcessPoolExecutor() as pool:
        for site, now in zip(sites, pool.map(_judge, sites, repeat(seed)), strict=True):
            then = before.get(site.name, now) if before else now
            cells = [_cell(getattr(then, name), getattr(now, name)) for name in COLUMNS]
            missed = [f"{name} (at most {site.goals[name].most:g})" for name in site.missed(now)]
            print(_row(site.name, cells, ", ".join(missed)), flush=True)
            verdicts[site.name] = now
    return verdicts


def _row(name: str, cells: Sequence[str], misses: str) -> str:
    return " ".join([f"{name:50}", *(f"{cell:>{WIDTH}}" for cell in cells), "", misses])


def _cell(then: float | None, now: float | None) -> str:
    words = ["-" if value is None else f"{value:.{int(isinstance(value, float))}f}" for value in (then, now)]
    return words[1] if words[0] == words[1] else ">".join(words)


def _judge(site: JudgedSite, seed: int) -> Verdict:
    if not site.has_memory:
        return Judge(site.site(), seed).run()
    from tests.simulation.month_judge import MonthJudge  # late: an older commit lacks what it needs

    return MonthJudge(site.site(), seed).run()


def judge_commit(commit: str, names: Sequence[str], seed: int) -> Verdicts:
    """Run sites by the rules of another commit.

    Raises:
        CalledProcessError: there is no such commit, or it has no `vacnet simulate --rule central`.
    """
    with tempfile.TemporaryDirectory(prefix="vn") as directory:
        tree, file = Path(directory), Path(directory) / "verdicts.json"
        archive = ("git", "-C", str(CHECKOUT), "archive", commit, "vacnet")
        packed = subprocess.run(archive, check=True, stdout=subprocess.PIPE).stdout
        subprocess.run(("tar", "--extract", "--directory", directory), input=packed, check=True)
        names = [site.name for site in chosen(names, seed) if _can_simulate(tree, site)]
        if not names:
            return {}
        command = (sys.executable, "-m", __spec__.name, *names, "--seed", str(seed), "--json", str(file))
        environment = {**os.environ, "PYTHONPATH": str(CHECKOUT)}  # after the directory that it runs in
        subprocess.run(command, cwd=tree, env=environment, stdout=subprocess.DEVNULL, check=True)
        return msgspec.json.decode(file.read_bytes(), type=dict[str, Verdict])


def _can_simulate(tree: Path, site: JudgedSite) -> bool:
    options = (tree / "vacnet/config/model.py").read_text(encoding="utf-8")
    keys = (tree / "vacnet/simulate/scenario.py").read_text(encoding="utf-8")
    has_options = all(option in options for option in NEWER_OPTIONS if option in site.scenario)
    return has_options and all(key in keys for key in NEWER_KEYS if key in site.scenario)


def compare(commit: str, names: Sequence[str], seed: int) -> None:
    """Print how sites do by the rules of a commit and by those of this checkout."""
    before = judge_commit(commit, names, seed)
    judge(chosen(names, seed), seed, before)


def main(arguments: Sequence[str]) -> int:
    """Run one command line."""
    parser = argparse.ArgumentParser(prog="python -m tools.bench.sites", description=__doc__)
    parser.add_argument("names", nargs="*", metavar="NAME")
    parser.add_argument("--seed", type=int, default=new_seed(), help="of the random sites and of all runs")
    parser.add_argument("--base", metavar="COMMIT", help="compare with the rules of this commit")
    parser.add_argument("--json", type=Path, help="a file for the verdicts")
    parser.add_argument("--scenario", action="store_true", help="print the scenarios and run nothing")
    options = parser.parse_args(arguments)
    sites = chosen(options.names, options.seed)
    if options.scenario:
        print("\n".join(site.scenario for site in sites))
    elif options.base:
        compare(options.base, options.names, options.seed)
    else:
        verdicts = judge(sites, options.seed)
        if options.json:
            options.json.write_bytes(msgspec.json.encode(verdicts))
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
