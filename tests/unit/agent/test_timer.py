"""The timer that the daemon and the simulation share."""

import math

import pytest

from vacnet.agent.events import Woke
from vacnet.agent.timer import Timer


def test_the_clock_is_set_anew_only_for_another_time():
    timer = Timer()
    moved = [timer.move(due) for due in (math.inf, 5.0, 5.0, 7.0, math.inf)]
    assert moved == [False, True, False, True, True]


@pytest.mark.parametrize(("now", "late"), [(4.999, 0.0), (5.0, 0.0), (8.0, 3.0)])
def test_firing_tells_how_late_it_is_and_stops_the_timer(now, late):
    timer = Timer(5.0)
    assert timer.fire(now) == Woke(late)
    assert timer.move(5.0)


@pytest.mark.parametrize("due", [-math.inf, math.nan])
def test_a_time_that_is_not_finite_is_refused(due):
    with pytest.raises(ValueError, match=str(due)):
        Timer().move(due)
