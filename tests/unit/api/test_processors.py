"""Processors in use, idle, drained and silent, and the marks between two views of a space."""

import pytest

from tests.support.answer_builders import make_factory, make_target, make_view
from vacnet.api.processors import count_processors, due_of, in_use_by_target
from vacnet.api.space import ProcessorCounts
from vacnet.api.timeline import marks_between


@pytest.mark.parametrize(
    ("changes", "expected"),
    [
        ({}, (10, 6, 0, 0)),
        ({"flags": ("draining",)}, (10, 0, 6, 0)),
        ({"flags": ("veto",)}, (10, 0, 6, 0)),
        ({"flags": ("suspect",)}, (10, 6, 0, 0)),
        ({"state": "departed"}, (10, 0, 6, 0)),
        ({"state": "silent"}, (0, 0, 0, 16)),
        ({"processors_total": 4}, (10, 0, 0, 0)),
    ],
)
def test_each_processor_is_counted_once_and_claims_are_not_in_use(changes, expected):
    host = make_factory("a", processors_free=0, processors_by_target={"x": 10}, **changes)
    states = dict(zip(("in_use", "idle", "drained", "silent"), expected, strict=True))
    assert count_processors([host]) == ProcessorCounts(total=sum(expected), **states)


@pytest.mark.parametrize("changes", [{}, {"flags": ("veto",)}, {"state": "departed"}, {"state": "silent"}])
def test_free_processors_in_reserve_are_never_in_the_total(changes):
    host = make_factory("a", processors_by_target={"x": 10}, overflow_after_seconds=60, **changes)
    counts = count_processors([host])
    assert (counts.total, counts.reserve) == (10, 6)


def test_machines_on_silent_hosts_are_not_in_use():
    hosts = [make_factory(state, state=state, processors_by_target={"x": 3}) for state in ("live", "silent")]
    assert in_use_by_target(make_view(hosts, processors=count_processors(hosts))) == {"x": 3}


def test_the_targets_of_an_older_release_have_no_more_than_is_in_use():
    targets = (make_target("x", processors=21), make_target("y", processors=7))
    old = make_view((make_factory("a"),), targets)
    assert in_use_by_target(old) == {"x": 10.5, "y": 3.5}
    assert due_of(count_processors(old.factories), targets[0]) == 8


def test_only_the_back_off_of_a_target_that_had_processors_is_marked():
    hosts = (make_factory("a"),)
    before = make_view(hosts, (make_target("busy", processors=8), make_target("quiet")))
    after = make_view(hosts, (make_target("busy", "back-off"), make_target("quiet", "back-off")))
    assert [(mark.kind, mark.names) for mark in marks_between(before, after, 0)] == [("back-off", ("busy",))]
    assert not list(marks_between(after, after, 0))
