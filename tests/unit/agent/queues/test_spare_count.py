"""How many machines of a target are spare, how many are missing, and how many are surplus."""

import math

import pytest

from tests.unit.agent.small_space import NOW, OPEN, PROBING, counted, make_queue, make_row, make_status
from vacnet.agent.long_running.census import Group, Size
from vacnet.agent.long_running.plan import Plan
from vacnet.agent.queues.spare_count import SpareCount, plan_rollout, surplus_slots, with_spares_as_demand
from vacnet.decide.backoff import WindowState
from vacnet.decide.demand import DemandKind
from vacnet.decide.rollout import Replacement

THREE_SPARE = make_queue(spare_machines=3)
TWO_JOBS_EACH = make_queue(spare_machines=3, jobs_per_processor=2)


def apply(
    idle,
    waiting=0,
    *,
    count=None,
    target=THREE_SPARE,
    window=OPEN,
    unserved=0,
    later=0,
    is_fit=True,
    **fields,
):
    """Return the status of a target whose machines without a job have so many `idle` slots."""
    expected = fields.pop("expected", idle)
    replacement = fields.pop("replacement", Replacement())
    status = make_status(target, window, jobs_unproven=idle, demand=counted(waiting, unserved), **fields)
    return (count or SpareCount()).apply(status, expected, replacement, NOW + later, is_fit=is_fit)


@pytest.mark.parametrize(
    ("idle", "waiting", "given", "spare"),
    [
        pytest.param(3, 0, {}, 3, id="no jobs"),
        pytest.param(3, 1, {}, 2, id="one is for a job"),
        pytest.param(3, 5, {}, 0, id="all are for jobs"),
        pytest.param(3, 5, {"jobs_set_aside": 4}, 2, id="jobs that are set aside need none"),
        pytest.param(3, 2, {"jobs_set_aside": 4}, 3, id="more are set aside than wait"),
        pytest.param(3, 5, {"jobs_set_aside": 5, "count": SpareCount(retried=1)}, 2, id="one is retried"),
        pytest.param(3, 0, {"count": SpareCount(retried=1)}, 3, id="none is left to retry"),
        pytest.param(2, 1, {"expected": 3}, 2, id="one has taken the counted job"),
        pytest.param(2, 0, {"expected": 3}, 2, id="one has taken a job that was not counted"),
        pytest.param(6, 1, {"target": TWO_JOBS_EACH}, 2, id="whole machines"),
    ],
)
def test_machines_without_a_job_beyond_the_waiting_jobs_are_spare(idle, waiting, given, spare):
    assert apply(idle, waiting, **given).demand.spare == spare


@pytest.mark.parametrize(
    ("idle", "waiting", "given", "missing"),
    [
        pytest.param(1, 0, {}, 2, id="too few"),
        pytest.param(5, 0, {}, 0, id="too many"),
        pytest.param(0, 2, {"unserved": 2}, 0, id="jobs come first"),
        pytest.param(0, 0, {"window": PROBING}, 0, id="machines fail"),
        pytest.param(0, 2, {"window": PROBING, "jobs_set_aside": 2}, 3, id="they only missed jobs"),
        pytest.param(0, 0, {"count": SpareCount(paused_until=NOW + 1)}, 0, id="paused"),
        pytest.param(0, 0, {"count": SpareCount(paused_until=NOW)}, 3, id="the pause is over"),
        pytest.param(3, 0, {"jobs_doubted": 2}, 2, id="a fit host replaces those on doubted hosts"),
        pytest.param(3, 0, {"jobs_doubted": 2, "is_fit": False}, 0, id="a doubted host does not"),
        pytest.param(4, 1, {"jobs_doubted": 4}, 1, id="only one while jobs wait"),
        pytest.param(2, 1, {"jobs_doubted": 2}, 2, id="unless more are missing anyway"),
        pytest.param(3, 0, {"replacement": Replacement(outdated=3, slots_outdated=3)}, 1, id="a rollout"),
    ],
)
def test_spare_machines_are_missing(idle, waiting, given, missing):
    assert apply(idle, waiting, **given).demand.spare_wanted == missing


@pytest.mark.parametrize(
    ("waiting", "set_aside", "state"),
    [(2, 2, WindowState.OPEN), (2, 0, WindowState.PROBING), (0, 2, WindowState.PROBING)],
)
def test_spare_machines_take_the_place_of_probes_for_jobs_that_are_set_aside(waiting, set_aside, state):
    assert apply(0, waiting, window=PROBING, jobs_set_aside=set_aside).state is state


@pytest.mark.parametrize(
    ("counts", "proof_at", "since"),
    [
        pytest.param([0, 2, 2, 3], None, 1, id="the first job"),
        pytest.param([3, 3, 2, 2], None, 2, id="the last fall"),
        pytest.param([2, 2, 2], NOW + 1.5, 1.5, id="the last proof"),
        pytest.param([2, 0], None, math.inf, id="no job waits"),
        pytest.param([None, None], None, 0, id="the first time without an answer"),
        pytest.param([None, 0], None, math.inf, id="the queue was empty after all"),
    ],
)
def test_jobs_are_stuck_since(counts, proof_at, since):
    count = SpareCount()
    for second, waiting in enumerate(counts):
        if waiting is None:
            count.note_no_answer(NOW + second)
        else:
            apply(3, waiting, count=count, later=second, proof_at=proof_at)
    assert count.stuck_since == NOW + since


IDLE = make_row(jobs_unproven=1, message_code=200, message_at=NOW - 50)


@pytest.mark.parametrize(
    ("after", "seconds"),
    [
        pytest.param({"message_code": 300, "message_at": NOW}, 10, id="no work: backoff_seconds"),
        pytest.param({"message_code": 600, "message_at": NOW}, 80, id="an error: backoff_max_seconds"),
        pytest.param({"message_code": 600, "message_at": NOW, "jobs_unproven": 1}, 0, id="in a job"),
        pytest.param({"message_code": 200, "message_at": NOW}, 0, id="work done"),
        pytest.param({"message_code": 600, "message_at": NOW - 50}, 0, id="no new end"),
        pytest.param({"message_code": 300, "message_at": NOW - 40}, 0, id="a pause is not shortened"),
        pytest.param({"message_code": 600, "message_at": NOW - 90}, 0, id="nor by an error"),
        pytest.param({}, 0, id="no end at all"),
    ],
)
def test_no_spare_machine_starts_for_a_while_after_one_ended_without_a_job(after, seconds):
    count = SpareCount(paused_until=NOW)
    count.read_row(THREE_SPARE, IDLE, make_row(**after))
    assert count.paused_until == NOW + seconds


@pytest.mark.parametrize(
    ("later", "fields", "retried"),
    [
        pytest.param(81, {"jobs_set_aside": 1}, 1, id="no spare machine for backoff_max_seconds"),
        pytest.param(80, {"jobs_set_aside": 1}, 0, id="one may yet come"),
        pytest.param(81, {"jobs_set_aside": 1, "jobs_unproven": 1}, 0, id="one tries"),
        pytest.param(81, {}, 0, id="nothing is set aside"),
    ],
)
def test_a_job_that_is_set_aside_gets_a_machine_if_no_spare_one_tries_it(later, fields, retried):
    count = SpareCount(paused_until=NOW)
    count.review_retry(make_status(THREE_SPARE, **fields), NOW + later)
    assert count.retried == retried


@pytest.mark.parametrize(
    ("spare", "waiting", "set_aside", "is_in_reserve", "slots"),
    [
        pytest.param(5, 0, 0, False, 4, id="two too many"),
        pytest.param(2, 0, 0, False, 0, id="too few"),
        pytest.param(2, 0, 0, True, 4, id="none stays in reserve"),
        pytest.param(5, 1, 0, False, 0, id="a job waits"),
        pytest.param(5, 1, 1, False, 4, id="that job is set aside"),
    ],
)
def test_idle_machines_beyond_spare_machines_are_surplus(spare, waiting, set_aside, is_in_reserve, slots):
    status = make_status(TWO_JOBS_EACH, demand=counted(waiting, 0, spare=spare), jobs_set_aside=set_aside)
    assert surplus_slots(status, is_in_reserve=is_in_reserve) == slots


def test_in_a_rollout_the_outdated_spare_machines_are_the_surplus():
    status = make_status(THREE_SPARE, demand=counted(0, spare=4), workers=4, jobs_unproven=4)
    replacement = Replacement(outdated=3, outdated_serving=3, slots_outdated=3, passed=1)
    (cut,) = plan_rollout(status, replacement, is_in_reserve=False).leave
    assert cut.group is Group.OUTDATED
    assert cut.size == Size(workers=3, slots=1)


def test_without_a_count_no_spare_machine_is_replaced():
    status = make_status(THREE_SPARE, workers=3, jobs_unproven=3)
    replacement = Replacement(outdated=3, outdated_serving=3, slots_outdated=3)
    assert plan_rollout(status, replacement, is_in_reserve=False) == Plan()


@pytest.mark.parametrize(("missing", "allowed", "wanted"), [(3, 5, 3), (3, 1, 1), (3, 0, 0), (0, 5, 0)])
def test_missing_spare_machines_are_demand_as_far_as_this_host_allows(missing, allowed, wanted):
    status = make_status(THREE_SPARE, demand=counted(0, spare_wanted=missing))
    demand = with_spares_as_demand(status, allowed).demand
    assert demand.wanted == wanted
    assert demand.kind is (DemandKind.SPARE if wanted else DemandKind.COUNTED)
