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
