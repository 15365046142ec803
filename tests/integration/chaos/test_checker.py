"""The checker of the chaos trial, on made-up histories: each figure can be missed."""

from itertools import chain, islice

import pytest

from tests.integration.chaos.checker import judge
from tests.integration.chaos.history import Answer, Harm, History, Record
from tests.integration.chaos.plan import HOSTS, Kind, rounds

SECONDS = 1500
WARNING = ("made-up",)


def job(queue, number, sent, began=None, *, seconds=5, host=1, ends=True):
    yield Record(sent, "sent", queue, number, seconds, 0)
    if began is not None:
        yield Record(began, "began", queue, number, seconds, host)
        if ends:
            yield Record(began + seconds, "ended", queue, number, seconds, host)


def singleton(begin=0, end=SECONDS, number=1):
    return [Record(at, "alive", "singleton", number, 0, 1) for at in (begin, end)]


def history(*jobs, singletons=None, warns=(0, 0), warning_hosts=HOSTS, of_space=WARNING, **more):
    """Return a site whose health is OK, but for the seconds from `warns[0]` to `warns[1]`."""
    answers = [
        Answer(at, host, of_space, WARNING)
        if warns[0] <= at < warns[1] and host in warning_hosts
        else Answer(at, host, (), ())
        for at in range(0, SECONDS, 10)
        for host in HOSTS
    ]
    records = sorted(chain(singletons or singleton(), *jobs))
    return History(records, answers, seconds=SECONDS, **more)


def missed(*jobs, **options):
    return {name for name, figure in judge(history(*jobs, **options)).items() if not figure.is_met}


def missed_in_trouble(*jobs, **options):
    return missed(*jobs, troubles=[(0, SECONDS)], **options)


def test_a_site_that_runs_its_jobs_meets_all_figures():
    assert missed(job("rq", 1, 100, 101), job("celery", 1, 200, 500), job("pilot", 1, 300, 310)) == set()


@pytest.mark.parametrize("queue", ["celery", "rq", "capped"])
def test_ok_beside_a_queue_that_is_stuck_for_six_minutes_is_missed(queue):
    assert missed_in_trouble(job(queue, 1, 100, 465)) == {"unseen"}
    assert missed_in_trouble(job(queue, 1, 100, 459)) == set()


def test_a_stuck_queue_needs_a_warning_about_the_space_from_every_host_to_its_end():
    stuck = list(job("rq", 1, 100, 600))
    assert missed_in_trouble(stuck, warns=(460, 600)) == set()
    assert missed_in_trouble(stuck, warns=(460, 590)) == {"unseen"}
    assert missed_in_trouble(stuck, warns=(460, 600), warning_hosts=(1, 2, 3)) == {"unseen"}
    assert missed_in_trouble(stuck, warns=(460, 600), of_space=()) == {"unseen"}


def test_a_queue_is_not_stuck_while_earlier_jobs_begin_or_end():
    assert missed_in_trouble(job("rq", 1, 100, 400), job("rq", 2, 101, 700)) == set()
    assert missed_in_trouble(job("rq", 1, 100, 100, seconds=75), job("rq", 2, 101, 530)) == set()


def test_the_jobs_of_another_queue_do_not_hide_a_stuck_one():
    assert missed_in_trouble(job("capped", 1, 100, 600), job("rq", 1, 300, 301)) == {"unseen"}


def test_a_job_that_was_passed_over_does_not_make_its_queue_stuck():
    assert missed(job("rq", 1, 100), job("rq", 2, 110, 111)) == {"lost"}


def test_health_need_not_know_of_the_pilots_queue():
    assert missed(job("pilot", 1, 100, 900), job("pilot", 2, 1000)) == set()


def test_a_queue_that_never_runs_again_is_missed_although_health_warns():
    assert missed(job("capped", 1, 100), warns=(400, SECONDS)) == {"left", "stuck"}


@pytest.mark.parametrize("options", [{}, {"warning_hosts": (3,), "of_space": ()}], ids=["all", "one host"])
def test_more_than_two_minutes_of_warnings_while_all_is_well_are_missed(options):
    assert missed(warns=(100, 230), **options) == {"wrong"}
    assert missed(warns=(100, 220), **options) == set()


def test_a_warning_is_right_in_a_round_and_for_two_minutes_after_it():
    assert missed(warns=(100, 740), troubles=[(100, 500)]) == set()
    assert missed(warns=(100, 750), troubles=[(100, 500)]) == {"wrong"}


def test_a_warning_is_right_from_five_minutes_of_a_standstill_to_a_minute_after_it():
    assert missed(job("rq", 1, 100, 450), warns=(400, 630)) == set()
    assert missed(job("rq", 1, 100, 450), warns=(400, 640)) == {"wrong"}
    assert missed(job("rq", 1, 100, 450), warns=(270, 450)) == {"wrong"}


CUT_SHORT = list(job("rq", 1, 100, 110, seconds=20, host=2, ends=False))
NEVER_BEGUN = [*job("rq", 1, 100), *job("rq", 2, 105, 110)]
PREFETCHED = [*job("celery", 1, 100), *job("celery", 2, 105, 110)]
OF_PILOT = list(job("pilot", 1, 100, 110, seconds=20, host=2, ends=False))


@pytest.mark.parametrize(
    ("records", "harm", "is_explained"),
    [
        pytest.param(CUT_SHORT, Harm(Kind.POWER_CUT, (2,), 120, 200), True, id="its host loses power"),
        pytest.param(CUT_SHORT, Harm(Kind.POWER_CUT, (3,), 120, 200), False, id="another host does"),
        pytest.param(CUT_SHORT, Harm(Kind.POWER_CUT, (2,), 150, 200), False, id="after it was due to end"),
        pytest.param(CUT_SHORT, Harm(Kind.WIPE, (2,), 50, 105), False, id="before it began"),
        pytest.param(CUT_SHORT, Harm(Kind.REDIS_DOWN, HOSTS, 120, 130), True, id="its worker loses Redis"),
        pytest.param(CUT_SHORT, Harm(Kind.CLOCK_JUMP, (2,), 50, 120), True, id="RQ's clock jumps in the job"),
        pytest.param(CUT_SHORT, Harm(Kind.CLOCK_JUMP, (2,), 50, 200), False, id="it is only wrong meanwhile"),
        pytest.param(OF_PILOT, Harm(Kind.REDIS_DOWN, HOSTS, 120, 130), False, id="a pilot needs no Redis"),
        pytest.param(NEVER_BEGUN, Harm(Kind.WORKERS_CUT_OFF, (3,), 10, 50), True, id="a broken connection"),
        pytest.param(NEVER_BEGUN, Harm(Kind.WORKERS_CUT_OFF, (3,), 10, 30), False, id="long after that"),
        pytest.param(NEVER_BEGUN, Harm(Kind.POWER_CUT, (3,), 150, 200), False, id="after its turn"),
        pytest.param(PREFETCHED, Harm(Kind.POWER_CUT, (3,), 150, 200), True, id="Celery may still hold it"),
    ],
)
def test_a_lost_job_is_missed_unless_a_fault_hit_it(records, harm, is_explained):
    assert missed(records) == {"lost"}
    assert missed(records, harms=[harm]) == (set() if is_explained else {"lost"})


@pytest.mark.parametrize("records", [CUT_SHORT, NEVER_BEGUN], ids=["cut short", "never begun"])
def test_faults_that_hit_only_vacnet_excuse_no_lost_job(records):
    kinds = (Kind.ROLLOUT, Kind.BAD_ROLLOUT, Kind.DRAIN, Kind.SPLIT, Kind.FACTORY_KILLED, Kind.CLOCK_JUMP)
    assert missed_in_trouble(records, harms=[Harm(kind, HOSTS, 0, SECONDS) for kind in kinds]) == {"lost"}


def test_a_calm_site_needs_exactly_one_singleton():
    assert missed(singletons=singleton(0, 500) + singleton(510, number=2)) == set()
    assert missed(singletons=singleton(0, 500) + singleton(570, number=2)) == {"singleton"}
    assert missed(singletons=singleton(0, 500) + singleton(490, number=2)) == {"caps"}


def test_a_calm_site_keeps_the_cap():
    jobs = [list(job("capped", number, 100, 101)) for number in (1, 2, 3)]
    assert missed(*jobs[:2]) == missed_in_trouble(*jobs) == set()
    assert missed(*jobs) == {"caps"}


def test_a_crash_is_missed():
    assert missed(crashes=["one"]) == {"crashes"}


def test_five_rounds_have_every_kind_of_fault_and_a_seed_gives_the_same_again():
    for seed in range(20):
        first, again = (list(islice(rounds(seed), 5)) for _ in range(2))
        assert first == again
        assert {fault.kind for fault in chain(*first)} == set(Kind)
