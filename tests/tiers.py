"""Each test has a tier. `--tier` selects one, and the summary counts the others.

The tiers `fuzz` and `largest` take hours, and run only if they are selected.
"""

from __future__ import annotations

from collections import Counter

import pytest
from hypothesis import is_hypothesis_test

COMMANDS = {
    "quick": "make test",
    "medium": "make test-medium",
    "slow": "make test-all",
    "fuzz": "make fuzz",
    "largest": "make bench",
}
USUAL = {"quick", "medium", "slow"}


def tier_of(item: pytest.Item) -> str:
    """Return a test's tier. No quick one needs an engine or Hypothesis, so `make test` is always the same."""
    markers = {marker.name for marker in item.iter_markers()}
    if "largest" in markers:
        return "largest"
    if any(_case_of(item) not in marker.kwargs.get("but", ()) for marker in item.iter_markers("fuzz")):
        return "fuzz"
    if "slow" in markers:
        return "slow"
    return "medium" if markers & {"medium", "engine"} or is_hypothesis_test(item.obj) else "quick"


def _case_of(item: pytest.Item) -> str:
    """Return what stands in brackets after the test's name."""
    return item.callspec.id if hasattr(item, "callspec") else ""


def _mark_further_seeds(cases: list[pytest.Item]) -> None:
    """Leave to `make fuzz` the cases that only repeat an earlier one with another seed."""
    first: dict[str, object] = {}
    for item in cases:
        arguments = dict(item.callspec.params) if hasattr(item, "callspec") else {}
        if (seed := arguments.pop("seed", None)) is None:
            continue
        if first.setdefault(str(arguments), seed) != seed:
            item.add_marker(pytest.mark.fuzz)


def _check_kept_cases(cases: list[pytest.Item]) -> None:
    """Fail if a case in `fuzz(but=...)` does not stay, or a renamed case would take its test along."""
    named = {
        case for item in cases for mark in item.iter_markers("fuzz") for case in mark.kwargs.get("but", ())
    }
    if missing := named - {_case_of(item) for item in cases if tier_of(item) in USUAL}:
        problem = f"fuzz(but=...) names {sorted(missing)}, but there is no such case with the first seed"
        raise pytest.Collector.CollectError(f"{cases[0].originalname}: {problem}")


class Tiers:
    """The pytest plugin."""

    def __init__(self) -> None:
        self.left_out: dict[str, int] = {}

    @pytest.hookimpl(wrapper=True)
    def pytest_pycollect_makeitem(self):
        """Only here are all cases of a test together, however few of them the command line names."""
        cases = yield
        if isinstance(cases, list):
            _mark_further_seeds(cases)
            _check_kept_cases(cases)
        return cases

    @pytest.hookimpl(tryfirst=True)  # before Hypothesis, which parses all the source if it finds a test
    def pytest_collection_modifyitems(self, config, items):
        tier = config.getoption("--tier")
        named = set(config.args)

        def is_selected(item):
            return tier_of(item) == tier if tier else tier_of(item) in USUAL or item.nodeid in named

        others = [item for item in items if not is_selected(item)]
        items[:] = filter(is_selected, items)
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
