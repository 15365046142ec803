"""Whether a chosen target starts at once or claims first, and how many machines of which size."""

from random import Random

import pytest
from msgspec.structs import replace

from tests.unit.agent.small_space import (
    HERE,
    NO_TICKET,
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
    make_target,
    running,
)
from vacnet.agent.events import Ticket
from vacnet.agent.members import RULE_VERSION
from vacnet.agent.starts import Starts
from vacnet.api.rules import Rule
from vacnet.decide.backoff import WindowState
from vacnet.decide.demand import Demand, DemandKind
from vacnet.decide.rule_version import Rules
from vacnet.decide.tickets import OPEN_CLAIM, Turn, priority

RIVALS = [f"rival-{number}" for number in range(20)]
BETTER = min(RIVALS, key=lambda name: priority("t", OPEN, name, OPEN_CLAIM))
WORSE = max(RIVALS, key=lambda name: priority("t", OPEN, name, OPEN_CLAIM))


def starts(space, *, version=RULE_VERSION, pause=0.01, space_processors=1000, space_free=8):
    return Starts(
        capacity=space.capacity,
        effects=space.scheduler.effects,
        rng=Random(0),
        rules=Rules(version),
        pause=pause,
        space_processors=space_processors,
        space_free=space_free,
        now=NOW,
    )


def open_space(target=TARGET, demand=None, *, turn=0, **settings):
    """Return a space whose target is open; `turn` is how many machines fall to this host."""
    space = SmallSpace(target, window=OPEN, **settings)
    space.update()
    space.set_status("t", state=WindowState.OPEN, demand=demand or Demand())
    space["t"].turn.machines = turn
    return space


def sizes(space):
    return [order.processors for order in space.started()]


def version_3(jobs):
    return Demand(DemandKind.VERSION_3, jobs, wanted=jobs)


# --- start or claim ---------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("target", "demand", "claims"),
    [
        pytest.param(TARGET, None, False, id="no limit"),
        pytest.param(make_target(max_machines_running=5), None, True, id="a cap on machines"),
        pytest.param(make_target(max_processors_running=5), None, True, id="a cap on processors"),
        pytest.param(QUEUE, counted(1), False, id="a job that is dealt out"),
        pytest.param(QUEUE, version_3(7), True, id="older factories, and more room than jobs"),
        pytest.param(QUEUE, version_3(8), False, id="older factories, and jobs for all room"),
    ],
)
def test_an_open_target_claims_only_if_all_hosts_together_could_start_too_many(target, demand, claims):
    space = open_space(target, demand)
    starts(space, space_free=8).claim_or_start(space["t"])
    assert space["t"].claim.open is claims
    assert len(space.started()) == (0 if claims else 1)


def claim_ticket(space, ticket):
    space.update()
    space["t"].claim.turn = Turn(ticket, 0)
    starts(space).claim_or_start(space["t"])


def test_a_ticket_is_claimed_for_one_machine_before_it_starts():
    space = SmallSpace()
    claim_ticket(space, 2)
    assert space["t"].claim.machines == 1
    assert not space.started()


def test_a_claimed_machine_starts_on_its_ticket_and_ends_the_claim():
    space = SmallSpace()
    claim_ticket(space, 2)
    assert starts(space).start_claimed(space["t"])
    assert [order.ticket for order in space.started()] == [Ticket(*PROBING.identity, 2)]
    assert space["t"].claim.claimed_at is None


def test_a_machine_of_an_open_target_has_no_ticket():
    space = open_space()
    starts(space).claim_or_start(space["t"])
    assert [order.ticket.number for order in space.started()] == [NO_TICKET]


@pytest.mark.parametrize(
    "edited",
    [
        pytest.param({"processors": 1}, id="the host has shrunk"),
        pytest.param(
            {"targets": (make_target(min_processors=4, max_processors=4),)}, id="machines have grown"
        ),
    ],
)
def test_a_claim_is_given_up_if_its_machine_is_impossible_after_an_edit(edited):
    space = SmallSpace(make_target(min_processors=2, max_processors=2))
    claim_ticket(space, 0)
    space.scheduler.set_settings(replace(space.settings, **edited), NOW)
    assert not starts(space).start_claimed(space["t"])
    assert not space.started()
    assert space["t"].claim.claimed_at is None


# --- caps -------------------------------------------------------------------------------------------------

CAPPED = make_target(max_machines_running=100)


@pytest.mark.parametrize(
    ("target", "turn", "given", "machines"),
    [
        pytest.param(CAPPED, 0, {}, 8, id="as many as fit"),
        pytest.param(make_target(max_machines_running=3), 0, {}, 3, id="the cap"),
        pytest.param(replace(CAPPED, max_machines_per_factory=2), 0, {}, 2, id="the cap of the host"),
        pytest.param(CAPPED, 0, {"pause": 0.2}, 5, id="what would start during the wait"),
        pytest.param(CAPPED, 0, {"space_processors": 8}, 4, id="the allowance"),
        pytest.param(CAPPED, 6, {}, 6, id="its turn in the order of hosts"),
        pytest.param(make_target(max_machines_running=3), 6, {}, 3, id="a turn beyond the cap"),
        pytest.param(CAPPED, 0, {"version": 1}, 1, id="one under the first rules"),
        pytest.param(replace(CAPPED, max_processors=2), 0, {}, 4, id="machines of the largest size"),
        pytest.param(replace(CAPPED, max_processors=16), 0, {}, 1, id="one of a smaller size"),
    ],
)
def test_a_claim_under_a_cap_is_for_several_machines(target, turn, given, machines):
    space = open_space(target, turn=turn)
    starts(space, **given).claim_or_start(space["t"])
    assert space["t"].claim.machines == machines


def test_candidates_claim_equal_parts_of_what_a_cap_leaves():
    space = open_space(make_target(max_machines_running=6))
    space.set_status("t", candidates=(HERE, "second", "third"))
    starts(space).claim_or_start(space["t"])
    assert space["t"].claim.machines == 2


def test_a_claim_for_counted_jobs_is_for_no_more_machines_than_they_fill():
    target = make_queue(max_machines_running=100, max_processors=2, jobs_per_processor=1)
    space = open_space(target, counted(6), turn=6)
    starts(space).claim_or_start(space["t"])
    assert space["t"].claim.machines == 3


def rival_claims(space, rival, machines):
    space.add_factory(rival, make_row(OPEN, claim=OPEN_CLAIM, claim_at=NOW, processors_claimed=machines))
    space.update()


@pytest.mark.parametrize(
    ("rival", "claimed", "started"),
    [
        pytest.param(WORSE, 3, 3, id="a worse claim"),
        pytest.param(BETTER, 1, 2, id="a better claim on one"),
        pytest.param(BETTER, 3, 0, id="a better claim on all"),
    ],
)
def test_claimed_machines_start_as_far_as_better_claims_leave_the_cap(rival, claimed, started):
    space = open_space(make_target(max_machines_running=3))
    starts(space).claim_or_start(space["t"])
    rival_claims(space, rival, claimed)
    assert starts(space).start_claimed(space["t"]) is (started > 0)
    assert len(space.started()) == started
    assert space["t"].reason.rule == (Rule.CHOSEN if started else Rule.CLAIM_OUTBID)


def test_claimed_machines_start_only_for_the_jobs_that_still_wait():
    space = open_space(make_queue(max_machines_running=100), counted(5), turn=5)
    starts(space).claim_or_start(space["t"])
    space.set_status("t", demand=counted(2))
    starts(space).start_claimed(space["t"])
    assert len(space.started()) == 2


def test_a_machine_is_no_larger_than_the_cap_on_processors_leaves():
    space = SmallSpace(make_target(max_processors=8, max_processors_running=11), window=OPEN)
    space.add_factory("other", make_row(OPEN, **running(1, 8)))
    space.update()
    starts(space).claim_or_start(space["t"])
    assert space["t"].claim.processors == 3


# --- sizes ------------------------------------------------------------------------------------------------

FLEXIBLE = make_queue(min_processors=2, max_processors=6, jobs_per_processor=1)


@pytest.mark.parametrize(
    ("target", "demand", "processors"),
    [
        pytest.param(FLEXIBLE, None, 6, id="no count: the largest"),
        pytest.param(FLEXIBLE, version_3(100), 6, id="older factories: the largest"),
        pytest.param(replace(FLEXIBLE, jobs_per_processor=0), counted(1), 6, id="one job each: the largest"),
        pytest.param(FLEXIBLE, counted(9, 3), 3, id="for the jobs that lack a machine"),
        pytest.param(FLEXIBLE, counted(4, 0), 4, id="else for those that wait"),
        pytest.param(replace(FLEXIBLE, jobs_per_processor=2), counted(7), 4, id="rounded up"),
        pytest.param(FLEXIBLE, counted(1), 2, id="at least min_processors"),
        pytest.param(FLEXIBLE, counted(100), 6, id="at most max_processors"),
        pytest.param(FLEXIBLE, counted(5, for_minimum=1), 2, id="for a minimum: the smallest"),
        pytest.param(FLEXIBLE, counted(5, kind=DemandKind.FIXED), 2, id="a fixed number: the smallest"),
        pytest.param(FLEXIBLE, counted(5, kind=DemandKind.SPARE), 2, id="a spare machine: the smallest"),
    ],
)
def test_the_size_of_a_machine(target, demand, processors):
    space = open_space(target, demand)
    starts(space).claim_or_start(space["t"])
    assert sizes(space) == [processors]


def test_a_machine_is_sized_for_the_jobs_that_fall_to_this_host():
    space = open_space(FLEXIBLE, counted(100), turn=2)
    starts(space).claim_or_start(space["t"])
    assert sizes(space) == [4]


@pytest.mark.parametrize(
    ("target", "jobs", "turn", "expected"),
    [
        pytest.param(QUEUE, 5, 3, [1, 1, 1], id="its turn"),
        pytest.param(QUEUE, 2, 3, [1, 1], id="no more than the jobs"),
        pytest.param(QUEUE, 20, 20, [1] * 8, id="no more than fit"),
        pytest.param(FLEXIBLE, 8, 4, [6, 2], id="few large machines"),
    ],
)
def test_a_host_starts_all_machines_of_its_turn_at_once(target, jobs, turn, expected):
    space = open_space(target, counted(jobs), turn=turn)
    starts(space).start_turn(space["t"])
    assert sizes(space) == expected


# --- what a start leaves behind ---------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("code", "demand", "version", "is_successor"),
    [
        pytest.param(200, None, 2, True, id="after work"),
        pytest.param(300, None, 2, False, id="after no work"),
        pytest.param(200, counted(1), 4, False, id="for a counted job"),
        pytest.param(200, None, 1, False, id="under the first rules"),
    ],
)
def test_a_machine_in_a_vacant_place_is_a_successor(code, demand, version, is_successor):
    space = open_space(TARGET, demand)
    end_machine(space["t"].local, code)
    starts(space, version=version).claim_or_start(space["t"])
    (machine,) = space["t"].local.unfinished()
    assert machine.is_successor is is_successor


def test_a_machine_on_a_ticket_is_no_successor():
    space = SmallSpace()
    end_machine(space["t"].local, 200, 0)
    claim_ticket(space, 1)
    starts(space).start_claimed(space["t"])
    (machine,) = space["t"].local.unfinished()
    assert not machine.is_successor


@pytest.mark.parametrize(("share_factor", "kept"), [(1.0, 0), (2.0, 1)])
def test_a_start_ends_the_reservation_unless_the_target_is_behind(share_factor, kept):
    space = open_space()
    target = space["t"]
    target.share_factor = share_factor
    target.reservation.kept_at = NOW - 100
    target.reservation.processors = 1
    starts(space).claim_or_start(target)
    assert target.reservation.processors == kept


def test_machines_below_the_largest_size_are_claimed_one_by_one():
    space = open_space(replace(CAPPED, max_processors=4))
    space.set_facts(processors_max={"t": 2})
    starts(space).claim_or_start(space["t"])
    assert space["t"].claim.processors == 2


def test_a_claimed_machine_may_fill_the_host():
    space = SmallSpace(make_target(min_processors=8, max_processors=8))
    claim_ticket(space, 0)
    assert starts(space).start_claimed(space["t"])
