"""`--journal FILE` notes each test's duration and result, and leaves out those that passed earlier."""

from __future__ import annotations

from collections import defaultdict
from pathlib import Path

import pytest


def passed_in(journal: Path) -> set[str]:
    """Return the tests that have passed."""
    lines = journal.read_text(encoding="utf-8").splitlines() if journal.exists() else []
    return {line.partition("\tpassed\t")[2] for line in lines} - {""}


def count_skipped(journal: Path) -> int:
    return journal.read_text(encoding="utf-8").count("\tskipped\t")


class Journal:
    """The pytest plugin."""

    def __init__(self, config: pytest.Config) -> None:
        self.path = config.getoption("--journal")
        self.is_worker = hasattr(config, "workerinput")
        self.reports = defaultdict(list)
        # A worker does not read the file, which grows: one that replaces another must select the same tests.
        self.passed_earlier = config.workerinput["passed_earlier"] if self.is_worker else passed_in(self.path)

    def pytest_configure_node(self, node):
        node.workerinput["passed_earlier"] = self.passed_earlier

    def pytest_collection_modifyitems(self, items):
        items[:] = [item for item in items if item.nodeid not in self.passed_earlier]

    def pytest_runtest_logreport(self, report):
        if self.is_worker:
            return
        self.reports[report.nodeid].append(report)
        if report.when in {"setup", "call"}:
            return
        reports = self.reports.pop(report.nodeid)
        seconds = sum(one.duration for one in reports)
        result = next((one.outcome for one in reversed(reports) if not one.passed), "passed")
        with self.path.open("a", encoding="utf-8") as journal:  # at once: the run may be killed
            journal.write(f"{seconds:.1f}\t{result}\t{report.nodeid}\n")
