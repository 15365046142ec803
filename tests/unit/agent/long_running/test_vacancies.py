"""Vacated room is kept until a successor runs in it, or none is coming."""

import math

import pytest

from tests.unit.agent.long_running.builders import NEW, OLD, cases, worker
from tests.unit.agent.small_space import NOW, make_local
from vacnet.agent.long_running.vacancies import Vacancies


def vacancies_of(*groups, ended_at=None):
    """Return one vacancy for each group, which lists the slots of its machines."""
    vacancies = Vacancies()
    for group in groups:
        vacancies.add([worker(OLD, jobs=slots, ended_at=ended_at) for slots in group])
    return vacancies


@pytest.mark.parametrize(
    ("groups", "slots", "slots_left", "stands_for"),
    **cases(
        no_vacancy=([], 1, 0, 1),
        the_same_size=([[2], [2]], 2, 2, 1),
        a_smaller_successor=([[4], [2]], 1, 2, 1),
        the_slots_of_two_vacancies=([[1], [1], [1]], 2, 1, 2),
        the_slots_of_two_machines=([[1, 1]], 2, 0, 2),
        only_the_room_of_two_machines=([[1, 1]], 1, 0, 1),
    ),
)
def test_a_successor_fills_the_oldest_vacancies_that_it_has_the_slots_for(
    groups, slots, slots_left, stands_for
):
    vacancies = vacancies_of(*groups)
    assert vacancies.fill(worker(jobs=slots)) == stands_for
    assert vacancies.slots == slots_left


@pytest.mark.parametrize(("seconds", "left"), [(59, 1), (60, 0)])
def test_a_vacancy_expires_a_minute_after_its_last_machine_has_ended(seconds, left):
    vacancies = Vacancies()
    vacancies.add([worker(OLD, ended_at=NOW - 500), worker(OLD, ended_at=NOW)])
    vacancies.expire(make_local(NEW), NOW + seconds)
    assert len(vacancies) == left


def test_a_vacancy_does_not_expire_while_its_machine_finishes_a_job():
    assert vacancies_of([1]).expire(make_local(NEW), NOW) == [math.inf]


@pytest.mark.parametrize(("seconds", "left"), [(159, 1), (160, 0)])
def test_a_vacancy_lasts_until_a_minute_after_the_next_attempt_to_get_an_image(seconds, left):
    vacancies = vacancies_of([1], ended_at=NOW)
    local = make_local(NEW)
    local.drop("successor", "no image", retry_seconds=100, now=NOW)
    vacancies.expire(local, NOW + seconds)
    assert len(vacancies) == left


@pytest.mark.parametrize(
    ("looks", "expected"),
    **cases(
        for_30_seconds=([True, True, True, True], True),
        for_20_seconds=([True, True, True], False),
        with_a_break=([True, True, False, True], False),
    ),
)
def test_a_rollout_is_stalled_if_no_host_could_make_room_for_half_a_minute(looks, expected):
    vacancies = Vacancies()
    for number, is_stalled in enumerate(looks):
        vacancies.follow_room(10.0 * number, can_vacate=False, is_stalled=is_stalled)
    assert vacancies.is_stalled(10.0 * (len(looks) - 1)) is expected


def test_a_host_waits_from_when_it_first_could_make_room_until_it_does():
    vacancies = Vacancies()
    for now in (5.0, 9.0):
        vacancies.follow_room(now, can_vacate=True, is_stalled=False)
    assert vacancies.waits_since == 5.0
    vacancies.add([worker(OLD)])
    assert vacancies.waits_since == math.inf
