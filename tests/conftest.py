"""How tests are selected, spread over workers and summed up.

`@pytest.mark.engine("docker")` probes once per process. Where `CI` is set or with `ENGINES=install` a
missing engine fails the test; elsewhere the test is left out, and the summary says how many for which
engine and what would bring it.
"""

from __future__ import annotations

import gc
from collections import Counter
from functools import cache
from pathlib import Path
from typing import Any

import pytest
import structlog
from hypothesis import HealthCheck, settings
from xdist.scheduler import LoadGroupScheduling

from tests.engines import bring
from tests.journal import Journal
from tests.left_out import LEFT_OUT, leave_out
from tests.loop import Loop
from tests.parts import part_of
from tests.tiers import COMMANDS, Tiers

# How fast a loaded machine makes examples is no property of what is tested. `make search` tries many more,
# and only it draws new seeds.
settings.register_profile(
    "vacnet", max_examples=50, derandomize=True, deadline=None, suppress_health_check=[HealthCheck.too_slow]
)
settings.load_profile("vacnet")

pytest.register_assert_rewrite("tests.wording")

gc.set_threshold(20_000)  # with Python's 700, the search for garbage takes a twentieth of the time

_TOGETHER = tuple(f"tests/integration/{name}/" for name in ("libvirt", "openstack", "testbed"))
_FILE_BY_FILE = "tests/integration/docker/"
"""The tests of one such file may use the same names on the shared engine."""


def pytest_asyncio_loop_factories() -> dict[str, type[Loop]]:
    return {"usual": Loop}


@cache
def _missing(engine: str) -> str:
    return bring.missing(engine)


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--tier", choices=COMMANDS, help="run only the tests of this tier")
    parser.addoption("--part", help="run only the tests of this part of `make test-all`")
    parser.addoption("--journal", type=Path, help="note results in this file, and leave out what has passed")


def pytest_configure(config: pytest.Config) -> None:
    config.pluginmanager.register(Tiers())
    if config.getoption("--journal"):
        config.pluginmanager.register(Journal(config))


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    if (part := config.getoption("--part")) and collection_path.is_file():
        return part_of(collection_path.relative_to(config.rootpath)).name != part or None
    return None


def pytest_itemcollected(item: pytest.Item) -> None:
    """Let `-k docker` find every test that needs Docker, wherever it is."""
    item.extra_keyword_matches.update(marker.args[0] for marker in item.iter_markers("engine"))


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """Begin a part with the files that have the longest time limits, so that its workers end together.

    A file's tests keep their order.
    """
    if config.getoption("--part"):
        longest: Counter[Path] = Counter()
        for item in items:
            for marker in item.iter_markers("timeout"):
                longest[item.path] = max(longest[item.path], marker.args[0])
        items.sort(key=lambda item: -longest[item.path])


def pytest_collection_finish(session: pytest.Session) -> None:
    gc.freeze()  # what was collected stays to the end, so no search for garbage needs to look at it
    if not session.config.option.collectonly:
        # Install engines now: later, a fixture may have left the network through which packages come.
        for name in sorted({mark.args[0] for item in session.items for mark in item.iter_markers("engine")}):
            _missing(name)


def pytest_runtest_setup(item: pytest.Item) -> None:
    structlog.reset_defaults()  # what a test before set up for itself would silence the log of this one
    for marker in item.iter_markers("engine"):
        name: str = marker.args[0]
        if problem := _missing(name):
            leave_out(name, problem)


@cache
def _shares_a_fixture(file: Path) -> bool:
    """Read the source, because the process that hands out tests knows only their names."""
    return 'scope="module"' in file.read_text(encoding="utf-8")


class _Grouped(LoadGroupScheduling):  # type: ignore[misc] # xdist has no types
    """Keeps what shares an engine, a testbed or a fixture on one worker, so that it is built once.

    The mark `xdist_group` has no effect: xdist 3.8 writes it into names that pytest 9 no longer reads.
    """

    def _split_scope(self, nodeid: str) -> str:
        file = nodeid.partition("::")[0]
        is_whole = file.startswith(_FILE_BY_FILE) or _shares_a_fixture(self.config.rootpath / file)
        scope = file if is_whole else nodeid
        return next((folder for folder in _TOGETHER if file.startswith(folder)), scope)

    def mark_test_complete(self, node: Any, item_index: int, duration: float = 0) -> None:
        """Drop what is done: after each test xdist counts all that a worker has, thousands in the end."""
        super().mark_test_complete(node, item_index, duration)
        scope = self._split_scope(self.registered_collections[node][item_index])
        if all(self.assigned_work[node][scope].values()):
            del self.assigned_work[node][scope]


def pytest_xdist_make_scheduler(config: pytest.Config, log: Any) -> LoadGroupScheduling:
    return _Grouped(config, log)


def _reason(report: pytest.TestReport) -> str:
    """Return why a test was skipped, without pytest's own first word."""
    words = report.longrepr[2] if isinstance(report.longrepr, tuple) else str(report.longrepr)
    return words.removeprefix("Skipped: ")


@pytest.hookimpl(tryfirst=True)
def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    _show_what_was_told(terminalreporter)
    reasons = Counter(_reason(report) for report in terminalreporter.getreports("skipped"))
    for reason, count in reasons.most_common():
        terminalreporter.line(f"skipped  {count:5}  {reason}")
    if any(reason.startswith(LEFT_OUT) for reason in reasons):
        terminalreporter.line("As root on Debian, add ENGINES=install to install the missing engines.")


def _show_what_was_told(terminalreporter: pytest.TerminalReporter) -> None:
    """Show the lines that tests recorded as the property `told`: tables of what a run has counted."""
    reports = (*terminalreporter.getreports("passed"), *terminalreporter.getreports("failed"))
    lines = [str(line) for report in reports for name, line in report.user_properties if name == "told"]
    if lines:
        terminalreporter.section("told by tests")
        for line in sorted(set(lines)):
            terminalreporter.line(line)
