"""Since when a target has had jobs and no machine, and when its turn comes."""

import math

import pytest
from msgspec.structs import replace

from tests.unit.agent.room.full_host import OPEN, batch, pilots, workers
from vacnet.agent.room.starvation import Starvation
from vacnet.decide.demand import Demand, DemandKind
from vacnet.decide.target_status import status_of


def status(target=None, waiting=5, set_aside=0, **fields):
    target = target or workers("t")
    demand = Demand(DemandKind.COUNTED, waiting, set_aside=set_aside) if target.has_count else Demand()
    return replace(status_of(target, OPEN, (), 0.0), demand=demand, **fields)


SERVED = status(workers=1, machines_running=1)
LAST_ONE_LEAVING = status(machines_running=1)
STARVED = status()


def after(*story):
    starvation = Starvation()
    for now, one in story:
        starvation.follow(one, now, may_have_work=True)
    return starvation


@pytest.mark.parametrize(
    ("seen", "is_starved"),
    [
        pytest.param(STARVED, True, id="jobs and no worker"),
        pytest.param(SERVED, False, id="a worker"),
        pytest.param(LAST_ONE_LEAVING, True, id="only a worker that was asked to leave"),
        pytest.param(status(batch("t"), machines_starting=1), False, id="a machine that boots"),
        pytest.param(status(waiting=0), False, id="no job"),
        pytest.param(status(set_aside=5), False, id="only jobs that workers do not take"),
        pytest.param(status(batch("t"), jobs_set_aside=5), False, id="only jobs that machines missed"),
        pytest.param(status(set_aside=4), True, id="one job beside those"),
    ],
)
def test_a_target_is_starved_while_it_has_jobs_and_no_machine(seen, is_starved):
    assert after((10, seen)).is_starved is is_starved


@pytest.mark.parametrize("may_have_work", [True, False])
def test_pilots_are_starved_if_they_may_have_work(may_have_work):
    starvation = Starvation()
    starvation.follow(status(pilots("t")), 10, may_have_work=may_have_work)
    assert starvation.is_starved is may_have_work


def test_it_lasts_from_the_first_sight_until_there_is_a_machine():
    assert after((10, STARVED), (20, STARVED)).since == 10
    assert after((10, STARVED), (20, SERVED)).since == math.inf


@pytest.mark.parametrize(
    ("first", "ended_at", "waits_from"),
    [
        pytest.param(LAST_ONE_LEAVING, 100, 100, id="from the end of its last job"),
        pytest.param(LAST_ONE_LEAVING, 5000, 910, id="at most 15 minutes later"),
        pytest.param(status(machines_running=1, machines_silent=1), 100, 10, id="not for a silent host"),
    ],
)
def test_the_wait_for_a_turn_begins_when_the_last_worker_has_left(first, ended_at, waits_from):
    assert after((10, first), (ended_at, STARVED), (ended_at + 50, STARVED)).waits_from == waits_from


@pytest.mark.parametrize(
    ("before", "rest_until"),
    [pytest.param(SERVED, 310, id="has had one"), pytest.param(status(waiting=0), -math.inf, id="new jobs")],
)
def test_only_a_target_that_has_had_its_turn_rests(before, rest_until):
    starvation = after((0, before), (10, STARVED))
    starvation.set_times(300, 900)
    assert starvation.rest_until == rest_until


@pytest.mark.parametrize(("seconds", "until"), [(900, 1000), (0, 10)], ids=["turns", "no turns"])
def test_only_turns_explain_a_wait(seconds, until):
    starvation = after((10, LAST_ONE_LEAVING), (100, STARVED))
    starvation.set_times(0, seconds)
    assert starvation.explained_until == until


@pytest.mark.parametrize(
    ("seen", "now", "keeps_room"),
    [
        pytest.param(STARVED, 399, True, id="its machine ends during the slice"),
        pytest.param(STARVED, 400, False, id="after the slice"),
        pytest.param(SERVED, 399, False, id="it still has a machine"),
    ],
)
def test_a_slice_begins_with_the_machine_and_keeps_its_room(seen, now, keeps_room):
    starvation = Starvation(next_slice_seconds=300)
    for at, one in (10, STARVED), (100, SERVED), (200, SERVED), (now, seen):
        starvation.follow(one, at, may_have_work=True)
    assert starvation.keeps_room(now) is keeps_room
