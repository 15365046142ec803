"""Each test is quick, medium or slow. `--tier` selects one tier, and the summary counts the others.

The simulations of the largest sites are a benchmark, and run only if their tier is selected.
"""

from __future__ import annotations

from collections import Counter

import pytest
from hypothesis import is_hypothesis_test

COMMANDS = {
    "quick": "make test",
    "medium": "make test-medium",
    "slow": "make test-all",
    "largest": "make bench",
}


def tier_of(item: pytest.Item) -> str:
    """Return a test's tier. No quick one needs an engine or Hypothesis, so `make test` is always the same."""
    markers = {marker.name for marker in item.iter_markers()}
    if "largest" in markers:
        return "largest"
    if "slow" in markers:
        return "slow"
    return "medium" if markers & {"medium", "engine"} or is_hypothesis_test(item.obj) else "quick"


def _mark_further_seeds(items: list[pytest.Item]) -> None:
    """Mark as slow the cases that only repeat an earlier one with another seed."""
    first: dict[str, object] = {}
    for item in items:
        arguments = dict(item.callspec.params) if hasattr(item, "callspec") else {}
        if (seed := arguments.pop("seed", None)) is None:
            continue
        if first.setdefault(f"{item.nodeid.partition('[')[0]} {arguments}", seed) != seed:
            item.add_marker(pytest.mark.slow)


class Tiers:
    """The pytest plugin."""

    def __init__(self) -> None:
        self.left_out: dict[str, int] = {}

    @pytest.hookimpl(tryfirst=True)  # before Hypothesis, which parses all the source if it finds a test
    def pytest_collection_modifyitems(self, config, items):
        _mark_further_seeds(items)
        tier = config.getoption("--tier")
        selected = {tier} if tier else COMMANDS.keys() - {"largest"}
        others = [item for item in items if tier_of(item) not in selected]
        items[:] = [item for item in items if tier_of(item) in selected]
        config.hook.pytest_deselected(items=others)
        self.left_out = dict(Counter(map(tier_of, others)))
        if hasattr(config, "workeroutput"):  # only workers collect, and only their controller prints
            config.workeroutput["left_out"] = self.left_out

    def pytest_testnodedown(self, node):
        self.left_out |= getattr(node, "workeroutput", {}).get("left_out", {})

    def pytest_terminal_summary(self, terminalreporter):
        for tier, command in COMMANDS.items():
            if count := self.left_out.get(tier):
                terminalreporter.line(f"left out {count:5}  {tier}: {command}")
