"""When it is this host's turn, and for how many machines or for which ticket."""

import pytest

from tests.unit.agent.small_space import (
    NOW,
    OPEN,
    PROBING,
    QUEUE,
    TARGET,
    SmallSpace,
    counted,
    end_machine,
    make_queue,
    make_row,
)
from vacnet.agent.demand_source import TakeOver
from vacnet.agent.turns import Turns
from vacnet.api.rules import Rule
from vacnet.decide.backoff import WindowState
from vacnet.decide.demand import Demand, DemandKind
from vacnet.decide.host_order import Fitness
from vacnet.decide.tickets import Turn
from vacnet.gossip.worker_rows import Workers


def ahead(room, **fields):
    """Return the row's fields of a host that goes first, because other targets need it less."""
    return {"can_start": room, "unneeded": 10, **fields}


def behind(room, **fields):
    """Return the row's fields of a host that goes last, because it is doubted."""
    return {"can_start": room, "doubted": True, **fields}


def make_space(target, window, *others, room=32, **settings):
    """Return an empty host with 32 processors, which has announced so much `room`."""
    space = SmallSpace(target, window=window, processors=32, **settings)
    for number, fields in enumerate(others):
        space.add_factory(f"other-{number}", make_row(window, **fields))
    space.table.announced["t"] = make_row(window, can_start=room)
    space.update()
    return space


def turns(space, later=0.0, *, packs=True):
    """Return a look at a space of 200 processors, whose allowance is ten machines."""
    return Turns(space.capacity, space.table.announced, packs, 200, NOW + later)


# --- counted jobs -----------------------------------------------------------------------------------------


def with_jobs(demand, *others, target=QUEUE, **given):
    space = make_space(target, OPEN, *others, **given)
    space["t"].local.queue.record(demand.waiting, NOW)
    space.update()
    space.set_status("t", state=WindowState.OPEN, demand=demand)
    return space


def machines_for_jobs(space, later=0.0, **given):
    has_turn = turns(space, later, **given).for_counted_jobs(space["t"])
    assert has_turn is (space["t"].turn.machines > 0)
    return space["t"].turn.machines


@pytest.mark.parametrize(
    ("jobs", "others", "machines"),
    [
        pytest.param(5, [], 5, id="alone"),
        pytest.param(50, [], 32, id="more than fit"),
        pytest.param(5, [behind(8)], 5, id="first in line"),
        pytest.param(5, [ahead(3)], 2, id="what the host ahead leaves"),
        pytest.param(5, [ahead(5)], 0, id="the host ahead takes all"),
        pytest.param(5, [ahead(0)], 5, id="the host ahead is full"),
        pytest.param(5, [ahead(8, claim=0, claim_at=NOW, processors_claimed=1)], 4, id="it has had its turn"),
    ],
)
def test_machines_for_counted_jobs_are_dealt_out_along_the_line(jobs, others, machines):
    assert machines_for_jobs(with_jobs(counted(jobs), *others)) == machines


def test_a_host_starts_what_the_host_ahead_has_left_undone_after_a_turn():
    space = with_jobs(counted(5), ahead(5))
    machines_for_jobs(space)
    assert space["t"].turn.due == NOW + QUEUE.claim_wait_seconds
    assert machines_for_jobs(space, 0.9) == 0
    assert machines_for_jobs(space, 1.0) == 5


def test_no_more_machines_are_dealt_out_than_the_cap_allows():
    assert machines_for_jobs(with_jobs(counted(5), target=make_queue(max_machines_running=3))) == 3


@pytest.mark.parametrize(
    ("announced", "machines"),
    [pytest.param(2, 2, id="some"), pytest.param(0, 5, id="none, so that it is last anyway")],
)
def test_a_host_takes_no_more_than_the_room_that_the_others_know_of(announced, machines):
    assert machines_for_jobs(with_jobs(counted(5), room=announced)) == machines


@pytest.mark.parametrize(("packs", "machines"), [(True, 20), (False, 10)])
def test_a_burst_is_shared_evenly_unless_larger_machines_need_room(packs, machines):
    assert machines_for_jobs(with_jobs(counted(20), behind(32)), packs=packs) == machines


@pytest.mark.parametrize(
    ("fitness", "machines"), [(Fitness.FIT, 5), (Fitness.DOUBTED, 0), (Fitness.UNFIT, 0)]
)
def test_a_host_that_is_not_fit_goes_last_before_it_has_announced_that(fitness, machines):
    space = with_jobs(counted(5), {"can_start": 64})
    space["t"].local.fitness = fitness
    assert machines_for_jobs(space) == machines


def test_a_host_that_has_announced_a_doubt_goes_last_until_it_has_taken_that_back():
    space = with_jobs(counted(5), {"can_start": 64})
    space.table.announced["t"] = make_row(OPEN, can_start=32, doubted=True)
    assert machines_for_jobs(space) == 0


def test_a_factory_in_reserve_is_not_in_the_line_of_the_own_hosts():
    space = make_space(QUEUE, OPEN)
    space.add_factory("cloud", make_row(OPEN, **ahead(8)), overflow_after_seconds=60)
    space.update()
    space.set_status("t", state=WindowState.OPEN, demand=counted(5))
    assert machines_for_jobs(space) == 5


@pytest.mark.parametrize(("later", "machines"), [(0.9, 0), (1.0, 2)])
def test_a_factory_in_reserve_starts_its_overflow_once_its_tier_can_have_heard_of_it(later, machines):
    space = with_jobs(counted(5), overflow_after_seconds=60)
    overflow = space["t"].space.overflow
    overflow.machines = 2
    overflow.offered_at = NOW
    assert machines_for_jobs(space, later) == machines


@pytest.mark.parametrize(("later", "machines"), [(3.9, 0), (4.0, 1)])
def test_a_minimum_waits_until_all_hosts_are_heard_and_is_spread_over_them(later, machines):
    space = with_jobs(counted(2, for_minimum=2), behind(32))
    assert machines_for_jobs(space, later) == machines


@pytest.mark.parametrize(("takes_over", "machines"), [(None, 0), (TakeOver.FROM_CROWDED, 1)])
def test_a_worker_that_moves_goes_to_the_host_with_the_fewest(takes_over, machines):
    space = with_jobs(counted(1), ahead(8, workers=Workers(2, 2)))
    space["t"].space.source.takes_over = takes_over
    assert machines_for_jobs(space) == machines


@pytest.mark.parametrize(
    ("demand", "rule"),
    [
        (counted(5, 0), Rule.QUEUE_SERVED),
        (Demand(DemandKind.FIXED), Rule.MINIMUM_MET),
        (Demand(DemandKind.UNANSWERED), Rule.QUEUE_UNANSWERED),
    ],
)
def test_a_target_that_wants_no_machine_says_why(demand, rule):
    space = with_jobs(demand)
    assert machines_for_jobs(space) == 0
    assert space["t"].reason.rule == rule


# --- open targets without a count -------------------------------------------------------------------------


def may_start(space, later=0.0):
    return turns(space, later).for_open_target(space["t"])


@pytest.mark.parametrize(
    ("others", "has_turn"),
    [
        pytest.param([behind(32)], True, id="first in line"),
        pytest.param([ahead(32)], True, id="the host ahead takes only a batch"),
        pytest.param([ahead(32), ahead(32)], False, id="the hosts ahead fill the allowance"),
        pytest.param([ahead(32, unproven=2)], False, id="the host ahead fills what is left of it"),
        pytest.param([ahead(32, unproven=10)], True, id="none is left, so that the draw decides"),
    ],
)
def test_an_open_target_follows_the_line(others, has_turn):
    assert may_start(make_space(TARGET, OPEN, *others)) is has_turn


@pytest.mark.parametrize(("room", "has_turn"), [(0, True), (1, False)])
def test_any_host_may_start_an_open_target_unless_room_is_to_spare(room, has_turn):
    assert may_start(make_space(TARGET, OPEN, ahead(5), ahead(5), room=room)) is has_turn


def test_no_more_machines_are_dealt_out_than_are_due_beside_a_growing_target():
    space = make_space(TARGET, OPEN, ahead(2))
    space["t"].machines_due = 2
    assert not may_start(space)


def test_a_successor_need_not_wait_for_its_turn():
    space = make_space(TARGET, OPEN, ahead(32), ahead(32))
    end_machine(space["t"].local, 200)
    assert may_start(space)


def test_a_machine_for_which_room_is_kept_need_not_wait_for_its_turn():
    space = make_space(TARGET, OPEN, ahead(32), ahead(32))
    space["t"].reservation.processors = 1
    assert may_start(space)


@pytest.mark.parametrize(("launched", "has_turn"), [(0, True), (1, False)])
def test_the_wait_begins_again_while_the_hosts_ahead_start_machines(launched, has_turn):
    space = make_space(TARGET, OPEN, ahead(32), ahead(32))
    may_start(space)
    space.set_status("t", launched=launched)
    assert may_start(space, 4.0) is has_turn


# --- tickets ----------------------------------------------------------------------------------------------

ONE_PROOF = {"proofs": 1, "tickets": 0b1}
"""Tickets 1 and 2 are free."""


@pytest.mark.parametrize(
    ("others", "turn"),
    [
        pytest.param([behind(8, **ONE_PROOF)], Turn(1, rank=0), id="first in line"),
        pytest.param([ahead(1, **ONE_PROOF)], Turn(2, rank=0), id="second in line"),
        pytest.param([ahead(2, **ONE_PROOF)], Turn(2, rank=1), id="the host ahead has room for both"),
        pytest.param([ahead(1, **ONE_PROOF), ahead(1)], Turn(1, rank=1), id="more hosts than tickets"),
        pytest.param([behind(8, proofs=1, tickets=0b111)], None, id="no ticket is free"),
        pytest.param(
            [ahead(1, proofs=2, tickets=0b11, claim=2, claim_at=NOW)],
            Turn(3, rank=0),
            id="the host ahead is busy with a claim",
        ),
    ],
)
def test_the_free_tickets_of_a_growing_target_are_dealt_out_along_the_line(others, turn):
    space = make_space(TARGET, PROBING, *others)
    assert turns(space).for_tickets(space["t"]) == turn


@pytest.mark.parametrize(("due", "turn"), [(0, None), (1, Turn(1, rank=1)), (2, Turn(2, rank=0))])
def test_no_more_tickets_are_dealt_out_than_machines_are_due(due, turn):
    space = make_space(TARGET, PROBING, ahead(1, **ONE_PROOF))
    space["t"].machines_due = due
    assert turns(space).for_tickets(space["t"]) == turn
