"""Compare with an older commit: each benchmark runs in both checkouts by turns.

A host that is slow today is slow for both, so the ratio of the medians means the same everywhere.
"""

from __future__ import annotations

import os
import subprocess
import sys
import tempfile
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path
from statistics import median

import msgspec
from rich.console import Console
from rich.table import Table

from tools.bench.figure import Figure
from tools.bench.programs import prepared
from tools.bench.table import BENCHES
from tools.space.space import CHECKOUT

ROUNDS = 3
Runs = Mapping[str, list[Figure]]
"""Figures of all rounds, by name."""


def compare(names: Sequence[str], seconds: float, commit: str) -> list[str]:
    """Print a table for each benchmark as soon as it is done; return those that failed on either side.

    Raises:
        CalledProcessError: there is no such commit.
    """
    failed = []
    with checkout(commit) as base:
        for name in names:
            try:
                with prepared(BENCHES[name]):
                    print_ratios(name, _by_turns(name, seconds, base), commit)
            except (OSError, subprocess.CalledProcessError) as error:
                sys.stderr.write(f"{name}: {error}\n")
                failed.append(name)
    return failed


def _by_turns(name: str, seconds: float, base: Path) -> tuple[Runs, Runs]:
    older, newer = defaultdict[str, list[Figure]](list), defaultdict[str, list[Figure]](list)
    for turn in range(ROUNDS):
        sides = [(base, older), (CHECKOUT, newer)]
        for tree, runs in sides if turn % 2 == 0 else reversed(sides):
            for figure in _measure(tree, name, seconds):
                runs[figure.name].append(figure)
    return older, newer


def print_ratios(title: str, runs: tuple[Runs, Runs], commit: str) -> None:
    """Print a table of what both have; a ratio below 1 is less than before."""
    older, newer = runs
    table = Table("figure", commit, "here", "unit", "ratio", title=title)
    for name in [name for name in newer if name in older]:
        before, now = ([figure.value for figure in side[name]] for side in runs)
        ratio = f"{median(now) / median(before):.2f}" if median(before) else ""
        table.add_row(name, _with_range(before), _with_range(now), newer[name][0].unit, ratio)
    Console().print(table)


def _with_range(values: Sequence[float]) -> str:
    """Return the median, and the range of all rounds, which shows the noise."""
    return f"{median(values):.3g} ({min(values):.3g} to {max(values):.3g})"


@contextmanager
def checkout(commit: str) -> Iterator[Path]:
    with tempfile.TemporaryDirectory(prefix="vn") as directory:
        tree = Path(directory) / "base"
        git = ("git", "-C", str(CHECKOUT), "worktree")
        subprocess.run([*git, "add", "--quiet", "--detach", str(tree), commit], check=True)
        try:
            yield tree
        finally:
            subprocess.run([*git, "remove", "--force", str(tree)], check=True)


def _measure(tree: Path, name: str, seconds: float) -> list[Figure]:
    """Run one benchmark in a checkout; if it fails, it says why on stderr."""
    with tempfile.NamedTemporaryFile(suffix=".json") as file:
        command = [sys.executable, "-m", "tools.bench", name, "--seconds", str(seconds), "--json", file.name]
        # Older commits remove all containers of a Docker engine that answers; else they start their own.
        environment = {**os.environ, "PYTHONPATH": str(tree), "DOCKER_HOST": f"unix://{file.name}.none"}
        subprocess.run(command, cwd=tree, env=environment, stdout=subprocess.DEVNULL, check=True)
        rows = msgspec.json.decode(Path(file.name).read_bytes())
    return msgspec.convert([row for row in rows if row["value"] is not None], list[Figure])  # null: NaN
