"""What this factory's row of a target says, and when the others need it at once."""

import pytest
from msgspec.structs import replace

from tests.unit.agent.small_space import NOW, OPEN, QUEUE, SmallSpace, counted, make_row, running
from vacnet.agent.own_rows import is_urgent, row_of, without_offers
from vacnet.decide.demand import Demand
from vacnet.decide.versions import pushed
from vacnet.gossip.rows import NO_CLAIM, RESERVATION


def own_row(space):
    return row_of(space.scheduler, space["t"], NOW)


@pytest.mark.parametrize(
    ("processors", "holds", "can_start"),
    [
        pytest.param(8, {}, 8, id="what fits"),
        pytest.param(300, {}, 255, id="at most a byte"),
        pytest.param(8, {"t": "held"}, 0, id="nothing under a constraint"),
    ],
)
def test_a_row_offers(processors, holds, can_start):
    space = SmallSpace(processors=processors, memory_bytes=1 << 50)
    space.set_facts(holds=holds)
    space.update()
    assert own_row(space).can_start == can_start


@pytest.mark.parametrize(
    ("kept_at", "claims", "claim", "claim_at"),
    [
        pytest.param(None, False, NO_CLAIM, None, id="neither"),
        pytest.param(NOW - 9, False, RESERVATION, NOW - 9, id="a reservation"),
        pytest.param(NOW - 9, True, 0, NOW, id="a claim in kept room"),
    ],
)
def test_a_row_has_one_field_for_a_claim_and_a_reservation(kept_at, claims, claim, claim_at):
    space = SmallSpace()
    if claims:
        space.decide()
    space["t"].reservation.kept_at = kept_at
    assert own_row(space).claim == claim
    assert own_row(space).claim_at == claim_at


@pytest.mark.parametrize(
    ("versions", "processors", "runs"),
    [
        pytest.param({"t": pushed(1, 1)}, 8, True, id="pushed"),
        pytest.param({"t": pushed(1, 1)}, 0, False, id="too small a host"),
        pytest.param({}, 8, False, id="never changed"),
    ],
)
def test_a_row_says_whether_its_host_can_run_a_changed_version(versions, processors, runs):
    space = SmallSpace(processors=processors)
    space.set_facts(versions=versions)
    assert own_row(space).runs_version is runs


@pytest.mark.parametrize(("trials", "wants_trial"), [({"t"}, True), ({"another"}, False)])
def test_a_row_passes_on_the_order_of_a_trial(trials, wants_trial):
    space = SmallSpace()
    space.set_facts(trials=frozenset(trials))
    assert own_row(space).wants_trial is wants_trial


BEFORE = make_row(OPEN, can_start=1, waiting_at=NOW - 5)
ANSWER = {"waiting_at": NOW}
START = {"jobs_served": 1}


def space_with(demand, candidates=("other",), **settings):
    """Return a space of 80 processors, of which 10 are free."""
    space = SmallSpace(QUEUE, window=OPEN, **settings)
    space.update()
    space.set_status("t", demand=demand, candidates=candidates)
    space.scheduler.space_processors = 80
    space.scheduler.space_free = 10
    space.table.me.targets["t"] = BEFORE
    return space


def is_sent_at_once(space, change):
    return is_urgent(space.scheduler, space["t"], replace(BEFORE, **change))


@pytest.mark.parametrize(
    ("demand", "change", "is_sent"),
    [
        pytest.param(counted(5), {}, False, id="no change"),
        pytest.param(counted(5), ANSWER, True, id="an answer with jobs for machines"),
        pytest.param(counted(5, 0), ANSWER, False, id="an answer whose jobs have machines"),
        pytest.param(counted(20), START, True, id="a start"),
        pytest.param(counted(21), START, False, id="a start with jobs enough for all hosts"),
        pytest.param(counted(21), {"jobs_set_aside": 1}, True, id="jobs are set aside"),
        pytest.param(counted(5), {"can_start": 0}, False, id="room"),
        pytest.param(Demand(), START, False, id="machines are not dealt out"),
    ],
)
def test_a_row_is_urgent_if_it_changes_which_machines_fall_to_others(demand, change, is_sent):
    assert is_sent_at_once(space_with(demand), change) is is_sent


def test_an_answer_is_not_urgent_if_no_other_host_has_room():
    assert not is_sent_at_once(space_with(counted(5), candidates=()), ANSWER)


def test_the_first_row_is_left_to_gossip():
    space = space_with(counted(5))
    del space.table.me.targets["t"]
    assert not is_sent_at_once(space, START)


@pytest.mark.parametrize(("can_start", "is_sent"), [(0, True), (2, False)])
def test_in_reserve_it_is_urgent_whether_there_is_an_offer_at_all(can_start, is_sent):
    space = space_with(counted(5), overflow_after_seconds=60)
    assert is_sent_at_once(space, {"can_start": can_start}) is is_sent


def test_a_row_without_offers_keeps_only_the_machines():
    row = make_row(can_start=3, claim=2, processors_claimed=1, processors_awaited=4, **running(2))
    assert without_offers(row) == make_row(asks_last=True, **running(2))
