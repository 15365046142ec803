"""From measurements of CPU time to whether a machine is busy."""

import pytest

from vacnet.agent.cpu_use import CpuUse


def measured(*cpu_seconds, every=5.0):
    """Return the use of a machine that was first measured at time 0."""
    use = CpuUse()
    for number, seconds in enumerate(cpu_seconds):
        use.add(seconds, number * every)
    return use


@pytest.mark.parametrize(
    ("cpu_seconds", "busy_since"),
    [
        pytest.param([0, 5], 0, id="a whole core"),
        pytest.param([0, 1, 2, 3, 4], 0, id="a fifth of a core"),
        pytest.param([0, 0.25, 0.5, 0.75], None, id="a guest that waits"),
        pytest.param([0, 0, 0, 0, 5], 15, id="from the last measurement before it began"),
        pytest.param([0, 5, 10, 10, 10, 15], 0, id="a pause of ten seconds"),
        pytest.param([0, 5, 10, 10, 10, 10], None, id="a pause of fifteen seconds"),
        pytest.param([0, 5, 5, 5, 5, 10], 20, id="again after a long pause"),
    ],
)
def test_a_machine_is_busy_since(cpu_seconds, busy_since):
    assert measured(*cpu_seconds).busy_since == busy_since


def test_rare_measurements_are_compared_with_the_one_before():
    assert measured(0, 30, 30, every=30).is_idle


def test_a_machine_that_was_measured_once_is_not_busy():
    assert measured(500).busy_since is None


def test_a_machine_that_was_measured_once_is_not_idle():
    assert not measured(500).is_idle


def test_a_busy_machine_is_not_idle():
    assert not measured(0, 5).is_idle


def test_the_cpu_time_is_that_of_the_last_measurement():
    assert measured(0, 5, 7).seconds == 7
