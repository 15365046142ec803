"""The slow tests in parts, for CI: each commit runs some, drawn from its name, so that all have their turn.

`--part 3,4` runs the third and fourth part, `--part drawn` those of the commit that is checked out.
"""

from __future__ import annotations

import subprocess
from argparse import ArgumentTypeError
from collections import defaultdict
from functools import lru_cache
from pathlib import Path
from zlib import crc32

import pytest

PARTS = 60
"""So that most take a minute or two."""
SECONDS_MAX = 1200
"""Tests that may take longer, such as whole sites simulated for days, are for `make test-all` alone."""
DRAWN = "drawn"
DRAWN_PARTS = 6
"""As many as keep `.ci/run` under 40 minutes on two cores."""


def add_option(parser: pytest.Parser) -> None:
    """Have the option `--part`."""
    text = f"run only these of the {PARTS} parts of the slow tests: `3`, `3,4` or `{DRAWN}`"
    parser.addoption("--part", type=read_parts, default=[], help=text)


def read_parts(text: str) -> list[int]:
    """Return the parts that `--part` names."""
    if text == DRAWN:
        return drawn(commit())
    if not {*text.split(",")} <= {*map(str, range(1, PARTS + 1))}:
        raise ArgumentTypeError(f"{text!r}: expected `{DRAWN}`, or numbers from 1 to {PARTS} with commas")
    return [int(part) for part in text.split(",")]


def belongs(item: pytest.Item, parts: list[int]) -> bool:
    """Tell whether a test is in one of these parts."""
    bound = item.get_closest_marker("timeout")
    quick = item.get_closest_marker("slow") is None
    if quick or (bound is not None and bound.args[0] > SECONDS_MAX):
        return False
    return crc32(item.nodeid.encode()) % PARTS + 1 in parts


def mark_further_seeds(items: list[pytest.Item]) -> None:
    """Mark as slow what repeats a test with other seeds: the first holds its promise in `make test`."""
    first: dict[str, object] = {}
    for item in items:
        asked = dict(item.callspec.params) if hasattr(item, "callspec") else {}
        seed = asked.pop("seed", None)
        if seed is None or item.get_closest_marker("turns"):
            continue
        if first.setdefault(f"{item.nodeid.partition('[')[0]} {asked}", seed) != seed:
            item.add_marker(pytest.mark.slow)


def take_turns(items: list[pytest.Item]) -> None:
    """Mark as slow all but one case of each test that is marked `turns`; the commit draws which one."""
    cases = defaultdict(list)
    for item in items:
        if item.get_closest_marker("turns"):
            cases[item.nodeid.partition("[")[0]].append(item)
    for name, group in cases.items():
        turn = crc32(f"{commit()} {name}".encode()) % len(group)
        for item in group[:turn] + group[turn + 1 :]:
            item.add_marker(pytest.mark.slow)


def drawn(commit: str) -> list[int]:
    """Return the parts that a commit runs."""
    return [(int(commit[:8], 16) + step) % PARTS + 1 for step in range(DRAWN_PARTS)]


@lru_cache
def commit() -> str:
    """Return the commit that is checked out, or zeros outside of a checkout."""
    words = ["git", "-C", str(Path(__file__).parent), "rev-parse", "HEAD"]
    return subprocess.run(words, capture_output=True, text=True, check=False).stdout.strip() or "0" * 40
