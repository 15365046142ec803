"""A warning is held back only for a fault that keeps returning, and only as long as it may return."""

import pytest

from vacnet.api.conditions import ENDING_SECONDS, RETURNS_WITHIN_SECONDS
from vacnet.view.recurrence import Recurrence


def after(*pauses):
    """Return a fault of ten seconds that has returned after each of the pauses, and when it last ended."""
    course, now = Recurrence(), 0.0
    for pause in (0, *pauses):
        course.note(now + pause, fails=True)
        now += pause + 10
        course.note(now, fails=False)
    return course, now


@pytest.mark.parametrize("pauses", [(), (20,), (20, 400), (20, 20, 400, 20)], ids=str)
def test_a_fault_that_has_not_returned_twice_in_a_row_is_over_at_once(pauses):
    course, now = after(*pauses)
    assert not course.keeps_returning(now)


@pytest.mark.parametrize(
    ("pauses", "seconds"),
    [((5, 5), ENDING_SECONDS), ((60, 5), 120), ((250, 5, 40), 80), ((250, 250), RETURNS_WITHIN_SECONDS)],
    ids=str,
)
def test_a_fault_that_keeps_returning_is_held_for_twice_its_recent_pauses(pauses, seconds):
    course, now = after(*pauses)
    assert (course.keeps_returning(now + seconds - 1), course.keeps_returning(now + seconds)) == (True, False)


def test_a_fault_that_has_come_to_stay_no_longer_counts_as_returning():
    course, now = after(20, 20)
    course.note(now + 20, fails=True)
    assert (course.keeps_returning(now + 30), course.keeps_returning(now + 80)) == (True, False)
