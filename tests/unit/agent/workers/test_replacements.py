"""When the next faulty worker may be replaced."""

import math

import pytest

from tests.unit.agent.small_space import NOW, make_machine, make_row
from vacnet.agent.workers.activity import Activity
from vacnet.agent.workers.replacements import REMEMBERED_SECONDS, Replacements
from vacnet.gossip.worker_rows import Replaced

SOON = 20
BACK_OFF = 300


def worker(created=0.0, **activity):
    """`created` counts from `NOW`, which is when the first worker is replaced."""
    return make_machine(age=-created, activity=Activity(**activity))


def other_row(at=None, **fields):
    return make_row(replaced=Replaced(**{"streak": 1, **fields}), replaced_at=at)


def after_replacing(*seconds, **activity):
    replacements = Replacements()
    for later in seconds or (0,):
        replacements.record(worker(-1000, **activity), NOW + later)
    return replacements


def test_the_first_may_be_replaced_at_once():
    assert Replacements().next_at == -math.inf


@pytest.mark.parametrize(
    ("times", "wait"),
    [
        pytest.param([0], 300, id="once"),
        pytest.param([0, 300], 600, id="twice"),
        pytest.param([0, 1, 2, 3, 4, 5], 3600, id="at most an hour"),
        pytest.param([0, REMEMBERED_SECONDS], 300, id="the first is forgotten"),
    ],
)
def test_the_wait_doubles_while_replacing_does_not_help(times, wait):
    assert after_replacing(*times).next_at == NOW + times[-1] + wait


@pytest.mark.parametrize(
    ("was_unhealthy", "workers", "rows", "wait"),
    [
        pytest.param(False, [worker(5)], [], BACK_OFF, id="the successor does nothing"),
        pytest.param(False, [worker(5), worker(5, has_worked=True)], [], SOON, id="one works"),
        pytest.param(False, [worker(-1, has_worked=True)], [], SOON, id="a time is inexact"),
        pytest.param(False, [worker(-50, has_worked=True)], [], BACK_OFF, id="an older worker works"),
        pytest.param(True, [worker(5, has_worked=True)], [], BACK_OFF, id="it has yet to pass its check"),
        pytest.param(True, [worker(5, has_passed=True)], [], SOON, id="it has passed"),
        pytest.param(
            False, [], [other_row(), other_row(successor_works=True)], SOON, id="it works elsewhere"
        ),
    ],
)
def test_the_next_follows_soon_once_a_successor_lacks_the_fault(was_unhealthy, workers, rows, wait):
    replacements = after_replacing(is_unhealthy=was_unhealthy)
    replacements.follow(workers, rows)
    assert replacements.next_at == NOW + wait


@pytest.mark.parametrize(
    ("workers", "rows", "wait"),
    [
        pytest.param([worker(5, faulty_since=NOW + 200)], [], BACK_OFF, id="soon"),
        pytest.param([worker(5, faulty_since=NOW + 605)], [], SOON, id="after ten minutes"),
        pytest.param([worker(-50, faulty_since=NOW)], [], SOON, id="it is no successor"),
        pytest.param([], [other_row(), other_row(successor_is_faulty=True)], BACK_OFF, id="elsewhere"),
    ],
)
def test_a_successor_that_soon_turns_faulty_outweighs_one_that_works(workers, rows, wait):
    replacements = after_replacing()
    replacements.follow([worker(5, has_worked=True), *workers], rows)
    assert replacements.next_at == NOW + wait


@pytest.mark.parametrize(("second_at", "is_faulty"), [(300, True), (REMEMBERED_SECONDS, False)])
def test_the_successors_of_all_remembered_replacements_are_watched(second_at, is_faulty):
    replacements = after_replacing(0, second_at)
    replacements.follow([worker(5, faulty_since=NOW + 200)], [])
    told, _ = replacements.row(NOW + second_at)
    assert told.successor_is_faulty is is_faulty


def test_a_replacement_that_has_helped_ends_the_streak():
    replacements = after_replacing(0, 300)
    replacements.follow([worker(305, has_worked=True)], [])
    replacements.record(worker(), NOW + 400)
    assert replacements.next_at == NOW + 400 + BACK_OFF


@pytest.mark.parametrize(
    ("row", "is_new", "next_at"),
    [
        pytest.param(other_row(NOW + 100, streak=2), True, NOW + 700, id="a later one"),
        pytest.param(other_row(NOW + 1, streak=2), False, NOW + BACK_OFF, id="at about the same time"),
        pytest.param(other_row(), False, NOW + BACK_OFF, id="it has only heard of one"),
        pytest.param(make_row(), False, NOW + BACK_OFF, id="none"),
    ],
)
def test_another_hosts_replacement_counts_for_the_whole_space(row, is_new, next_at):
    replacements = after_replacing()
    assert replacements.follow([], [row]) is is_new
    assert replacements.next_at == next_at


@pytest.mark.parametrize(
    ("seconds", "expected"),
    [
        pytest.param(200, (Replaced(streak=2), NOW), id="both are recent"),
        pytest.param(REMEMBERED_SECONDS, (Replaced(streak=2), None), id="only the other host's"),
        pytest.param(REMEMBERED_SECONDS + 100, (None, None), id="neither"),
    ],
)
def test_the_row_has_the_last_replacement_and_the_time_of_this_hosts_own(seconds, expected):
    replacements = after_replacing()
    replacements.follow([], [other_row(NOW + 100, streak=2)])
    assert replacements.row(NOW + seconds) == expected
