"""Telling a worker that exits after some jobs from one that cannot work."""

import pytest

from tests.unit.agent.long_running.builders import NEW, cases, worker
from tests.unit.agent.small_space import NOW, PROBING, make_local, make_report
from vacnet.agent.long_running.exits import has_ended_well, has_worked


@pytest.mark.parametrize(
    ("crashed", "taken_ago", "expected"),
    **cases(
        after_five_seconds=(worker(age=5), 1, True),
        sooner=(worker(age=4), 1, False),
        never_started=(worker(age=10, started_at=None), 1, False),
        no_job_since_its_start=(worker(age=10), 11, False),
        a_job_two_minutes_ago=(worker(age=500), 120, True),
        no_job_for_longer=(worker(age=500), 121, False),
    ),
)
def test_a_worker_has_worked_if_jobs_were_taken_shortly_before_its_crash(crashed, taken_ago, expected):
    assert has_worked(crashed, make_local(NEW, PROBING, crashed), [], NOW - taken_ago, NOW) is expected


@pytest.mark.parametrize(
    ("age", "ages_here", "others", "expected"),
    **cases(
        half_of_the_hosts_workers_are_sound=(10, [500], [], False),
        most_are_young=(10, [500, 60], [], True),
        another_host_has_sound_ones=(10, [], [make_report("a", proven_running=1), make_report("b")], False),
        that_host_is_doubted=(10, [], [make_report("a", proven_running=1, doubted=True)], True),
        that_host_is_silent=(10, [], [make_report("a", proven_running=1, live=False)], True),
        it_had_a_proof=(40, [500], [], True),
    ),
)
def test_the_jobs_are_not_put_down_to_a_young_worker_if_others_may_have_taken_them(
    age, ages_here, others, expected
):
    crashed = worker(age=age)
    local = make_local(NEW, PROBING, crashed, *(worker(age=one) for one in ages_here))
    assert has_worked(crashed, local, others, NOW - 1, NOW) is expected


@pytest.mark.parametrize(
    ("code", "ended_at", "taken_at", "expected"),
    **cases(
        jobs_were_taken_in_its_time=(200, NOW, NOW - 30, True),
        only_before_it=(200, NOW, NOW - 31, False),
        with_an_error=(700, NOW, NOW, False),
        none_has_ended=(0, None, NOW, False),
    ),
)
def test_a_worker_has_ended_well_if_it_exited_without_an_error_after_jobs(code, ended_at, taken_at, expected):
    local = make_local(NEW)
    local.message_code = code
    local.message_at = ended_at
    assert has_ended_well(local, taken_at) is expected
