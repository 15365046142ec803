"""A message is logged when it is new, has changed, or is due to be repeated."""

from vacnet.throttle import SUBJECTS_MAX, Throttle


def test_a_message_is_due_again_only_when_it_changes_or_was_forgotten():
    throttle = Throttle()
    assert [throttle.is_due("a", message) for message in "xxyx"] == [True, False, True, True]
    assert throttle.is_due("b", "x")
    throttle.forget("a")
    assert throttle.is_due("a", "x")


def test_a_message_is_repeated_after_the_interval():
    throttle = Throttle(600.0)
    assert [now for now in range(0, 1500, 100) if throttle.is_due("a", now=now)] == [0, 600, 1200]


def test_only_so_many_subjects_are_remembered():
    throttle = Throttle()
    assert all(throttle.is_due(number) for number in range(SUBJECTS_MAX + 1))
    assert throttle.is_due(0)
