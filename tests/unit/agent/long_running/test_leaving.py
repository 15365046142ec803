"""Which of this host's workers are asked to leave, and why."""

import math

import pytest
from msgspec.structs import replace

from tests.unit.agent.long_running.builders import NEW, OLD, cases, clearly_worse, look, reporting, worker
from tests.unit.agent.long_running.site import FIRST, FIXED, LAST, Site, outdated
from tests.unit.agent.small_space import NOW
from vacnet.agent.long_running import leaving
from vacnet.agent.workers.activity import Activity
from vacnet.agent.workers.faults import Fault
from vacnet.api.rules import Rule
from vacnet.api.vetoes import VETOES, Veto
from vacnet.decide.host_failures import LocalBackOff
from vacnet.gossip.rows import Rollout

HOUR = 3600


def fixed(minimum, **options):
    return replace(FIXED, min_machines_running=minimum, **options)


def busy():
    return reporting(1, is_busy=True, is_free=False)


def reasons(site):
    return list(site.ask().values())


def uuids(machines):
    return [one.uuid for one in machines]


@pytest.mark.parametrize(
    ("change", "reason"),
    **cases(
        drained=(lambda site: site.set_facts(draining="repair"), VETOES[Veto.DRAINING].why_workers_leave),
        held=(lambda site: site.set_facts(holds={"t": "repair"}), leaving.NOT_WANTED[Rule.HOLD_HERE]),
        edited=(lambda site: site.local.define(replace(NEW, idle_seconds=0)), leaving.EDITED),
    ),
)
def test_all_workers_leave_a_host_that_is_to_have_none(change, reason):
    site = Site(fixed(2))
    site.add(2, activity=busy())
    assert reasons(site) == []
    change(site)
    assert reasons(site) == [reason] * 2


def test_a_hold_takes_a_host_out_of_the_floor_even_if_its_workers_have_gone():
    site = Site(fixed(1))
    (old,) = site.add(1, OLD)
    site.review()
    site.rollout.vacate([old])
    site.local.ask_to_leave(old, NOW)
    site.set_facts(holds={"t": "repair"})
    site.ask()
    assert site.rollout.row(site.local, NOW).at_start == 0


# --- caps and surplus ---------------------------------------------------------------------------------------


@pytest.mark.parametrize("cap", ["max_machines_running", "max_machines_per_factory"])
@pytest.mark.parametrize(("workers", "leave"), [(2, 0), (3, 1)])
def test_busy_workers_above_a_cap_leave(cap, workers, leave):
    site = Site(replace(NEW, **{cap: 2}))
    site.add(workers, activity=busy())
    site.keep(workers)
    assert reasons(site) == [leaving.OVER_CAP] * leave


@pytest.mark.parametrize(("waiting", "leaves"), [(0, 0), (1, 2)], ids=["the oldest", "the youngest"])
def test_among_equals_the_oldest_worker_leaves_unless_jobs_wait(waiting, leaves):
    site = Site(replace(NEW, max_machines_running=2))
    workers = site.add(3)
    site.keep(3, waiting)
    assert list(site.ask()) == [workers[leaves].uuid]


def test_idle_surplus_workers_leave_and_busy_ones_stay():
    site = Site()
    site.add(2, activity=busy())
    idle = site.add(1)
    site.keep(1)
    assert site.ask() == {idle[0].uuid: leaving.NOT_NEEDED}


@pytest.mark.parametrize(("idle_seconds", "seconds"), [(60, 600), (900, 900)])
def test_a_busy_worker_leaves_when_it_has_been_surplus_for_ten_minutes_and_idle_seconds(
    idle_seconds, seconds
):
    site = Site(fixed(1, idle_seconds=idle_seconds))
    site.add(2, activity=busy())
    site.ask()
    site.wait(seconds - 1)
    assert reasons(site) == []
    assert site.due == 1
    site.wait(1)
    assert reasons(site) == [leaving.NOT_NEEDED]


def test_the_worker_of_the_minimum_stays_although_it_is_first_in_line():
    site = Site(fixed(1))
    site.add(age=100)
    older = site.add(age=200)
    assert list(site.ask()) == uuids(older)


@pytest.mark.parametrize(
    ("other", "leave"),
    **cases(
        no_other_host=(None, 0),
        a_sound_host=({}, 1),
        a_doubted_host=({"doubted": True}, 0),
        a_silent_host=({"factory_row": {"silent_seconds": 1000}}, 0),
    ),
)
def test_an_idle_worker_stays_if_no_host_could_start_it_again(other, leave):
    site = Site(fixed(0))
    site.add()
    site.set_facts(engines_away={site.local.target.machine_model: "it does not answer"})
    if other is not None:
        site.hear(LAST, **other)
    assert len(site.ask()) == leave


@pytest.mark.parametrize(
    ("minimum", "failures", "irreplaceable"),
    **cases(new_ones_fail=(2, 1, True), new_ones_start=(2, 0, False), none_is_being_tried=(1, 1, False)),
)
def test_failures_keep_workers_only_while_more_are_tried(minimum, failures, irreplaceable):
    site = Site(fixed(minimum))
    site.add()
    site.local.back_off = LocalBackOff(count=failures)
    site.ask()
    assert bool(site.rollout.irreplaceable) is irreplaceable


# --- rollouts -----------------------------------------------------------------------------------------------


def site_with_a_pass(minimum=2, **activity):
    """Return a host with two outdated workers, after a successor has passed on another."""
    site = Site(fixed(minimum))
    site.add(2, OLD, **activity)
    site.hear(LAST, 1, rollout=Rollout(passed=1, has_lasted=True))
    return site


def test_a_busy_outdated_worker_leaves_for_a_successor_once_the_other_hosts_have_been_heard():
    site = site_with_a_pass(activity=busy())
    assert reasons(site) == []
    assert site.due == 5
    site.wait(5)
    assert reasons(site) == [leaving.OUTDATED]


@pytest.mark.parametrize(("minimum", "at_start"), [(2, 2), (1, 0)], ids=["replaced", "no longer needed"])
def test_only_replaced_workers_still_count_for_the_floor(minimum, at_start):
    site = site_with_a_pass(minimum)
    site.review()
    site.wait(5)
    site.ask()
    assert site.rollout.row(site.local, site.now).at_start == at_start


def test_a_full_host_asks_an_outdated_worker_to_make_room():
    site = Site(fixed(2), processors=2)
    site.add(2, OLD, activity=busy())
    site.review()
    site.wait(5)
    assert reasons(site) == [leaving.OUTDATED]


@pytest.mark.parametrize(
    ("activity", "other", "is_dismissed"),
    **cases(
        it_fails_jobs=(reporting(failed=9), outdated(3), True),
        no_outdated_worker_is_left=(reporting(failed=9), Rollout(), False),
        it_hangs_and_has_stopped_the_rollout=(Activity(), outdated(3), False),
        it_hangs_while_others_pass=(Activity(), outdated(3, passed=4), True),
    ),
)
def test_a_worker_that_has_failed_its_trial_stays_unless_it_does_harm(activity, other, is_dismissed):
    site = Site(fixed(4))
    site.hear(LAST, 3, rollout=outdated(3))
    site.review()
    site.add(age=0, activity=activity)
    for seconds in (0, 75):
        site.rollout.review(site.local, look(seconds, space={"comparison": clearly_worse()}))
    site.hear(LAST, 3, rollout=other)
    assert reasons(site) == [leaving.FAILED_TRIAL] * is_dismissed


@pytest.mark.parametrize(("others", "is_dismissed"), [(1, True), (0, False)])
def test_a_worker_of_an_abandoned_version_that_fails_all_jobs_leaves_unless_it_is_the_last(
    others, is_dismissed
):
    site = Site(fixed(1 + others))
    (failing,) = site.add(1, OLD, activity=reporting(failed=3))
    site.add(others, OLD)
    site.rollout.judge.unjudged.add(failing.uuid)
    assert site.ask() == ({failing.uuid: leaving.FAILED_TRIAL} if is_dismissed else {})


# --- age ----------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("deadline", ["its own", "the host's"])
@pytest.mark.parametrize(("age", "leave"), [(790, 0), (900, 1)])
def test_a_worker_leaves_in_the_last_fifth_before_a_deadline(deadline, age, leave):
    site = Site(fixed(1, outlives_deadline=False))
    deadline_at = NOW - age + 1000
    site.add(age=age, activity=busy(), deadline_at=deadline_at if deadline == "its own" else math.inf)
    site.set_facts(deadline_at=None if deadline == "its own" else deadline_at)
    assert reasons(site) == [leaving.OLD] * leave
    assert site.due <= 110


def site_with_an_old_worker(hours, **fields):
    """Return a host with a needed worker whose built-in age is ten hours."""
    site = Site(replace(NEW, outlives_deadline=True, max_wallclock_seconds=10 * HOUR))
    old = worker(site.local.target, age=hours * HOUR, deadline_at=NOW + (10 - hours) * HOUR, **fields)
    site.local.add(replace(old, uuid="a fixed lot"))
    site.keep(1)
    return site


@pytest.mark.parametrize(
    ("hours", "activity", "leave"),
    **cases(
        young=(7.9, reporting(), 0),
        idle=(9, reporting(), 1),
        busy=(17, busy(), 0),
        busy_for_another_life=(19, busy(), 1),
    ),
)
def test_a_worker_leaves_at_its_built_in_age_when_it_is_idle(hours, activity, leave):
    assert reasons(site_with_an_old_worker(hours, activity=activity)) == [leaving.OLD] * leave


def test_a_worker_that_was_busy_at_its_built_in_age_is_looked_at_again_after_some_minutes():
    site = site_with_an_old_worker(9, activity=busy())
    site.ask()
    due = site.due
    assert 300 <= due <= 600
    site.wait(5)
    site.keep(1)
    site.ask()
    assert site.due == pytest.approx(due - 5)


def test_no_worker_leaves_for_its_built_in_age_during_a_rollout_or_at_once_after_it():
    site = site_with_an_old_worker(9)
    site.hear(LAST, 1, rollout=outdated(1))
    site.keep(2)
    assert reasons(site) == []
    site.hear(LAST, 1)
    assert reasons(site) == []
    assert site.due <= HOUR


def test_the_worker_of_a_minimum_does_not_leave_for_its_built_in_age():
    site = Site(fixed(1, outlives_deadline=True))
    site.add(age=9 * HOUR, deadline_at=NOW)
    assert reasons(site) == []


# --- faulty workers -----------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("activity", "reason"),
    **cases(
        stuck=(reporting(is_overdue=True), Fault.STUCK),
        unhealthy_with_a_job=(reporting(1, is_unhealthy=True), Fault.UNHEALTHY),
    ),
)
def test_a_faulty_worker_is_replaced_after_five_seconds(activity, reason):
    site = Site(fixed(1))
    (faulty,) = site.add(activity=activity)
    assert reasons(site) == []
    assert site.due == 5
    site.wait(5)
    assert reasons(site) == [reason]
    assert faulty.fault is reason


@pytest.mark.parametrize(
    ("activity", "command", "is_readable", "hangs"),
    **cases(
        never_heard=(Activity(), (), True, True),
        heard=(reporting(), (), True, False),
        reports_cannot_be_read=(Activity(), (), False, False),
        it_sends_none=(Activity(), ("celery", "worker", "--without-heartbeat"), True, False),
    ),
)
def test_a_request_says_whether_the_worker_hangs_at_its_start(activity, command, is_readable, hangs):
    site = Site(fixed(0, command=command))
    (machine,) = site.add(activity=activity)
    site.target.watch.is_readable = is_readable
    site.ask()
    assert site.asked[0].hangs_at_start is hangs
    assert machine.fault is None


def test_the_host_ahead_gives_up_its_surplus_first():
    site = Site()
    site.add(2)
    site.hear(FIRST, 2)
    site.keep(1)
    assert reasons(site) == [leaving.NOT_NEEDED]


def test_a_busy_worker_leaves_the_reserve_once_an_own_host_has_had_room_for_a_minute():
    site = Site(overflow_after_seconds=60)
    site.add(activity=busy())
    site.hear(LAST, can_start=1, processors_possible=1)
    site.keep(1)
    assert reasons(site) == []
    for _ in range(6):
        site.wait(10)
        site.keep(1)
    assert reasons(site) == [leaving.NOT_NEEDED]
