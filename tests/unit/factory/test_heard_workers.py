"""A restarted factory misses the workers that reported to the one before."""

import asyncio
from types import SimpleNamespace

import pytest

from vacnet.factory.reports.heard import Heard
from vacnet.factory.reports.tally import Tally


@pytest.fixture
def machines(tmp_path):
    """Two machines, of which the first has reported before the restart."""
    found = {}
    for uuid in ("heard", "never"):
        (tmp_path / uuid).mkdir()
        found[uuid] = SimpleNamespace(spec=SimpleNamespace(directory=tmp_path / uuid))
    asyncio.run(Heard().follow(found, {"heard"}, 0))
    return found


def missed_after(machines, rounds):
    heard = Heard()
    for now, reporting in rounds.items():
        asyncio.run(heard.follow(machines, reporting, now))
    return heard.missed


def test_only_a_worker_that_has_ever_reported_is_missed(machines):
    assert missed_after(machines, {0: (), 15: ()}) == {"heard"}


def test_a_worker_has_15_seconds_to_report_again(machines):
    assert missed_after(machines, {0: (), 14: (), 15: {"heard"}}) == set()


def test_those_seconds_begin_again_after_an_outage(machines):
    assert missed_after(machines, {0: (), 10: None, 20: (), 34: ()}) == set()


def test_a_missed_worker_is_silent_and_not_paused():
    report = Tally("heard").report(may_be_silent=True)
    assert (report.is_silent, report.is_paused) == (True, False)
