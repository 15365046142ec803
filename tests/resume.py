"""`--journal` notes each test that passes, and `--resume` runs only the others.

Each selection of tests has its own journal, so a short run in between does not erase that of a long one.
"""

from __future__ import annotations

import hashlib

import pytest


class Journal:
    """The pytest plugin."""

    def __init__(self, config: pytest.Config) -> None:
        selection = repr([[path.rstrip("/") for path in config.args], config.option.keyword])
        self.path = config.cache.mkdir("passed") / hashlib.sha256(selection.encode()).hexdigest()[:16]
        self.is_worker = hasattr(config, "workerinput")
        self.not_passed: set[str] = set()
        self.passed_earlier: set[str] = set()
        if self.is_worker:
            # Not from the file, which grows: a worker that replaces a crashed one must select the same tests.
            self.passed_earlier = config.workerinput["passed_earlier"]
        elif config.getoption("--resume") and self.path.exists():
            self.passed_earlier = set(self.path.read_text(encoding="utf-8").splitlines())
        else:
            self.path.unlink(missing_ok=True)

    def pytest_configure_node(self, node):
        node.workerinput["passed_earlier"] = self.passed_earlier

    def pytest_collection_modifyitems(self, items):
        items[:] = [item for item in items if item.nodeid not in self.passed_earlier]

    def pytest_runtest_logreport(self, report):
        if not report.passed:
            self.not_passed.add(report.nodeid)
        if report.when == "teardown" and report.nodeid not in self.not_passed and not self.is_worker:
            with self.path.open("a", encoding="utf-8") as journal:  # at once: the run may be killed
                journal.write(f"{report.nodeid}\n")

    def pytest_sessionfinish(self, session, exitstatus):
        if exitstatus == pytest.ExitCode.NO_TESTS_COLLECTED and self.passed_earlier:
            session.exitstatus = pytest.ExitCode.OK
        if session.exitstatus == pytest.ExitCode.OK and not self.is_worker:
            self.path.unlink(missing_ok=True)  # or resuming next week would pass without running anything

    def pytest_terminal_summary(self, terminalreporter, exitstatus):
        if self.passed_earlier:
            terminalreporter.line(f"left out {len(self.passed_earlier):5}  passed in an earlier run")
        if exitstatus in {pytest.ExitCode.INTERRUPTED, pytest.ExitCode.TESTS_FAILED}:
            terminalreporter.line("To run only the tests that have not passed, add RESUME=1 to the command.")
