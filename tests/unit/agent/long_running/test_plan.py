"""How many long-running workers start and leave: the cases of `plan.py`, and its promises for any census."""

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from vacnet.agent.long_running.census import Census, Group, Size
from vacnet.agent.long_running.plan import Limits, Wanted, Why, plan
from vacnet.decide.rollout import Replacement

CURRENT, ON_TRIAL, OUTDATED = Group


def plan_for(need, *, current=0, on_trial=0, outdated=0, leaving=0, limits=Limits(), **progress):  # noqa: B008
    """Plan for workers of two processors each, if the jobs need `need` of them; None without an answer."""
    each = limits.slots_each
    census = Census(
        current=Size(current, current * each),
        on_trial=Size(on_trial, on_trial * each),
        outdated=Size(outdated, outdated * each),
        processors=2 * (current + on_trial + outdated),
        leaving=leaving,
    )
    rollout = Replacement(
        outdated=outdated,
        slots_outdated=outdated * each,
        slots_on_trial=on_trial * each,
        slots_largest=each * bool(outdated),
        passed=current * bool(outdated),
    )
    wanted = None if need is None else Wanted(need * each, need * each)
    return plan(census, wanted, limits, replace(rollout, **progress))


def leavers(planned, each=1):
    return {cut.group: min(cut.size.workers, cut.size.slots // each) for cut in planned.leave}


def vacating(planned, each=1):
    return min(planned.vacate.workers, planned.vacate.slots // each)


@pytest.mark.parametrize(
    "limits", [Limits(workers=3), Limits(processors=7), Limits(workers=3, processors=20)]
)
def test_busy_workers_above_a_cap_leave(limits):
    assert leavers(plan_for(12, current=12, limits=limits)) == {CURRENT: 9}


@pytest.mark.parametrize(("failed", "second"), [(0, OUTDATED), (9, CURRENT)])
def test_workers_on_trial_are_the_first_above_a_cap_and_the_worse_version_is_next(failed, second):
    planned = plan_for(20, current=4, on_trial=2, outdated=4, failed=failed, limits=Limits(workers=5))
    assert leavers(planned) == {ON_TRIAL: 2, second: 3}


def test_workers_that_are_leaving_count_towards_the_cap():
    planned = plan_for(9, current=2, leaving=2, limits=Limits(workers=5))
    assert planned.start == 1
    assert planned.slots_missing == 7


def test_a_rollout_begins_with_one_worker():
    planned = plan_for(12, outdated=12)
    assert planned.start == 1
    assert leavers(planned) == {}
    assert vacating(planned) == 1


def test_idle_outdated_workers_stay_while_the_first_new_one_is_on_trial():
    assert leavers(plan_for(0, outdated=12, on_trial=1)) == {}


@pytest.mark.parametrize("vacated", [0, 1])
def test_a_new_version_is_tried_beside_idle_outdated_workers(vacated):
    assert plan_for(0, outdated=12, slots_vacated=vacated).start == 1


def test_workers_on_trial_make_no_outdated_one_surplus():
    assert leavers(plan_for(10, outdated=9, current=3, on_trial=2, has_lasted=True)) == {OUTDATED: 2}


def test_the_floor_comes_from_the_workers_at_the_start():
    assert plan_for(99, outdated=8, current=2, at_start=12, has_lasted=True).vacate.workers == 1


@pytest.mark.parametrize(
    ("passed", "has_lasted", "batch"),
    [(1, False, 1), (2, False, 2), (4, False, 1), (5, False, 0), (9, True, 4)],
)
def test_the_batch_grows_with_the_workers_that_have_passed(passed, has_lasted, batch):
    planned = plan_for(20, outdated=20 - passed, current=passed, has_lasted=has_lasted, limits=Limits(3))
    assert planned.start == batch
    assert vacating(planned, each=3) == batch


@pytest.mark.parametrize(("current", "start"), [(0, 1), (5, 0)])
def test_without_an_answer_one_worker_is_enough_and_none_leaves(current, start):
    planned = plan_for(None, current=current)
    assert planned.start == start
    assert leavers(planned) == {}
    assert not planned.retires_old


def test_one_job_more_than_the_slots_starts_a_whole_worker():
    assert plan(Census(current=Size(1, 4)), Wanted(5, 5), Limits(slots_each=4), Replacement()).start == 1


def test_workers_that_were_busy_lately_stay_but_no_more_start():
    planned = plan(Census(current=Size(5, 5)), Wanted(least=2, most=8), Limits(), Replacement())
    assert planned.start == 0
    assert leavers(planned) == {}


@pytest.mark.parametrize("limits", [Limits(workers=9), Limits(processors=18)])
def test_below_a_cap_only_the_needed_workers_start(limits):
    assert plan_for(2, limits=limits).start == 2


@pytest.mark.parametrize("current", [3, 5])
def test_no_worker_starts_once_the_cap_is_reached(current):
    assert plan_for(9, current=current, limits=Limits(workers=3)).start == 0


def test_idle_workers_leave():
    assert leavers(plan_for(2, current=5)) == {CURRENT: 3}


def test_idle_workers_stay_while_no_new_one_can_start():
    assert leavers(plan_for(2, current=5, limits=Limits(can_start=False))) == {}


@pytest.mark.parametrize(
    ("outdated", "can_start", "retires"), [(0, True, True), (0, False, False), (1, True, False)]
)
def test_workers_leave_for_their_age_only_outside_a_rollout_and_if_new_ones_can_start(
    outdated, can_start, retires
):
    planned = plan_for(5, current=4, outdated=outdated, limits=Limits(can_start=can_start))
    assert planned.retires_old == retires


@pytest.mark.parametrize(("current", "passed"), [(1, 0), (0, 1)])
def test_idle_outdated_workers_leave_once_a_new_one_runs_or_has_passed(current, passed):
    planned = plan_for(1, outdated=5 - current, current=current, passed=passed, has_lasted=bool(passed))
    assert leavers(planned) == {OUTDATED: 4}


def test_idle_outdated_workers_get_no_replacement_once_the_new_version_works():
    assert plan_for(2, outdated=9, passed=1).start == 0


@pytest.mark.parametrize(("passed", "vacate"), [(0, 1), (1, 2)])
def test_the_last_idle_worker_vacates_only_once_a_new_one_has_passed(passed, vacate):
    assert plan_for(0, outdated=2, passed=passed, has_lasted=bool(passed)).vacate.workers == vacate


@pytest.mark.parametrize(
    ("outdated", "at_start", "leave"),
    [(12, 12, {OUTDATED: 3}), (10, 12, {OUTDATED: 1}), (9, 12, {}), (12, 4, {OUTDATED: 3})],
)
def test_at_most_a_quarter_of_the_workers_leave_until_a_new_one_has_lasted(outdated, at_start, leave):
    planned = plan_for(0, outdated=outdated, current=1, at_start=at_start)
    assert leavers(planned) == leave
    assert not planned.has_shrunk


def test_no_slots_are_missing_while_a_rollout_has_too_many():
    assert plan_for(2, outdated=9, current=1).slots_missing == 0


def test_idle_new_workers_leave_without_having_lasted_once_no_outdated_one_is_left():
    assert leavers(plan_for(0, current=2, passed=2)) == {CURRENT: 2}


@pytest.mark.parametrize(("leaving", "vacate"), [(0, 1), (1, 0)])
def test_no_worker_vacates_while_those_above_the_cap_are_still_leaving(leaving, vacate):
    assert vacating(plan_for(8, outdated=8, leaving=leaving, limits=Limits(workers=8))) == vacate


def test_in_a_stopped_rollout_only_new_workers_leave_for_idleness():
    planned = plan_for(0, outdated=6, current=2, on_trial=1, failed=1)
    assert {cut.group: cut.size for cut in planned.leave} == {ON_TRIAL: Size(1, 1), CURRENT: Size(2, 2)}


@pytest.mark.parametrize("vacated", [0, 1])
def test_a_stopped_rollout_replaces_no_worker(vacated):
    planned = plan_for(12, outdated=12, failed=1, slots_vacated=vacated)
    assert planned.start == 0
    assert vacating(planned) == 0


@pytest.mark.parametrize(("workers", "above"), [(1, 1), (3, 1), (7, 1), (8, 2), (12, 3)])
def test_the_floor_is_three_quarters_of_the_workers_or_all_but_one(workers, above):
    assert plan_for(workers, outdated=workers, at_start=workers).vacate.workers == above


def test_the_floor_rises_if_the_target_grows_during_the_rollout():
    assert plan_for(12, outdated=12, at_start=4).vacate.workers == 3


@pytest.mark.parametrize(("need", "cap"), [(8, 0), (20, 8)])
def test_the_floor_falls_with_the_need_and_the_cap(need, cap):
    assert plan_for(need, outdated=8, at_start=20, limits=Limits(workers=cap)).vacate.workers == 2


@pytest.mark.parametrize(("need", "has_shrunk"), [(11, True), (12, False), (None, False)])
def test_a_target_has_shrunk_if_it_needs_fewer_workers_than_at_the_start(need, has_shrunk):
    assert plan_for(need, outdated=12, at_start=12).has_shrunk == has_shrunk


@pytest.mark.parametrize("outdated", [9, 5])
def test_no_worker_vacates_at_or_below_the_floor(outdated):
    assert vacating(plan_for(12, outdated=outdated, at_start=12)) == 0


@pytest.mark.parametrize("progress", [{"slots_vacated": 1}, {"on_trial": 1}, {"on_trial": 2}])
def test_no_more_workers_vacate_while_the_batch_is_under_way(progress):
    assert vacating(plan_for(12, outdated=12, **progress)) == 0


def test_no_second_worker_starts_while_the_first_is_on_trial():
    assert plan_for(13, outdated=12, on_trial=1).start == 0


def test_all_vacated_room_is_filled_again_even_beyond_the_batch():
    assert plan_for(0, outdated=9, slots_vacated=3).start == 3


def test_a_version_whose_jobs_succeed_is_replaced_by_a_quarter_of_the_workers_at_the_start():
    assert plan_for(16, current=2, outdated=11, at_start=16, succeeded=2).vacate.slots == 4


def test_the_last_batch_is_only_as_large_as_the_outdated_workers():
    planned = plan_for(20, outdated=1, current=19, has_lasted=True)
    assert planned.start == 1
    assert vacating(planned) == 1


def test_a_small_target_replaces_its_second_worker_only_when_the_first_has_lasted():
    assert plan_for(3, outdated=2, current=1).start == 0
    assert plan_for(3, outdated=2, current=1, has_lasted=True).start == 1


def test_a_large_outdated_worker_is_replaced_by_enough_small_ones():
    rollout = Replacement(outdated=2, slots_outdated=8, slots_largest=4)
    assert plan(Census(outdated=Size(2, 8)), Wanted(8, 8), Limits(), rollout).start == 4


@st.composite
def cases(draw):
    count, few = st.integers(0, 40), st.integers(0, 4)
    limits = Limits(draw(st.integers(1, 4)), draw(count), draw(count), draw(st.booleans()))
    case = {"need": draw(st.none() | count), "current": draw(count), "leaving": draw(few), "limits": limits}
    if not draw(st.booleans()):
        return case | {"outdated": 0, "on_trial": 0, "at_start": 0, "failed": 0}
    return case | {
        "outdated": draw(st.integers(1, 40)),
        "on_trial": draw(few),
        "at_start": draw(count),
        "failed": draw(few),
        "slots_vacated": draw(few),
        "has_lasted": draw(st.booleans()),
    }


def cap_of(case):
    limits = case["limits"]
    return min(limits.workers or 999, limits.processors // 2 if limits.processors else 999)


@given(cases())
def test_no_plan_goes_below_the_floor(case):
    planned, each = plan_for(**case), case["limits"].slots_each
    leave, proven = leavers(planned, each), case["current"] + case["outdated"]
    least = min(999 if case["need"] is None else case["need"], cap_of(case), case["at_start"])
    floor = min(proven, least - max(1, least // 4))
    assert proven - leave.get(CURRENT, 0) - leave.get(OUTDATED, 0) >= floor
    assert proven - planned.vacate.workers >= floor


@given(cases())
def test_exactly_the_workers_above_the_cap_leave_for_it(case):
    workers = case["current"] + case["on_trial"] + case["outdated"]
    cuts = [cut for cut in plan_for(**case).leave if cut.why is Why.OVER_CAP]
    assert sum(cut.size.workers for cut in cuts) == max(0, workers - cap_of(case))


@given(cases())
def test_no_worker_starts_above_the_cap(case):
    workers = case["current"] + case["on_trial"] + case["outdated"] + case["leaving"]
    assert 0 <= plan_for(**case).start <= max(0, (case["limits"].workers or 999) - workers)


@given(cases())
def test_workers_that_cannot_be_replaced_leave_neither_for_idleness_nor_for_their_age(case):
    if case["outdated"]:
        planned, kept = plan_for(**case | {"failed": 99}), OUTDATED
    else:
        planned, kept = plan_for(**case | {"limits": replace(case["limits"], can_start=False)}), CURRENT
    assert kept not in [cut.group for cut in planned.leave if cut.why is Why.SURPLUS]
    assert not planned.vacate
    assert not planned.retires_old
