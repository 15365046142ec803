"""Who takes which ticket, and how many a cap leaves."""

from collections import Counter

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from tests.unit.decide.statuses import NOW, OPEN, PROBING, status_with
from vacnet.config.model import Target
from vacnet.decide.backoff import WindowState
from vacnet.decide.demand import Demand, DemandKind
from vacnet.decide.target_status import Claim, TargetReport, status_of
from vacnet.decide.tickets import (
    NO_CAP,
    Growth,
    Turn,
    allowance,
    chance,
    choice_seconds,
    claims_before,
    free_tickets,
    is_capped,
    isolated_probe_delay,
    jobs_left,
    machines_left,
    must_yield,
    priority,
    processors_left,
    turn_of,
    wait_seconds,
)
from vacnet.gossip.rows import NO_CLAIM, BackoffWindow, TargetRow
from vacnet.view.why import first_in_line

TARGET = Target(name="t", target_share=1.0)
WINDOW = BackoffWindow(number=1, opener="f0", opened_at=0.0, length_seconds=0.0, streak=1)


def peer(name, *, can=1, tickets=0, proofs=0, claim=-1):
    row = TargetRow(
        target="t",
        window=WINDOW,
        can_start=can,
        tickets=tickets,
        proofs=proofs,
        claim=claim,
        claim_at=None if claim < 0 else 0.0,
    )
    return TargetReport(name, live=True, keeps_tickets=True, row=row)


def status(*peers):
    return status_of(TARGET, WINDOW, peers, now=1.0)


@given(st.integers(1, 30))
def test_ranks_of_all_candidates_are_a_permutation(count):
    names = [f"f{number}" for number in range(count)]
    here = status(*(peer(name) for name in names))
    turns = [turn_of(here, name) for name in names]
    assert sorted(turn.rank for turn in turns if turn) == list(range(count))


def test_ranks_do_not_depend_on_the_order_in_which_factories_are_known():
    names = [f"f{number}" for number in range(9)]
    one = status(*(peer(name) for name in names))
    other = status(*(peer(name) for name in reversed(names)))
    assert [turn_of(one, name) for name in names] == [turn_of(other, name) for name in names]


def test_taken_and_claimed_tickets_are_not_free():
    here = status(peer("f1", tickets=0b11, proofs=2), peer("f2", claim=3))
    assert list(free_tickets(here)) == [2, 4]
    assert list(free_tickets(here, except_factory="f2")) == [2, 3, 4]


def test_the_better_lot_wins_a_race_and_only_one_wins():
    here = status(peer("f1", claim=0), peer("f2", claim=0), peer("f3", claim=0))
    stays = [name for name in ("f1", "f2", "f3") if not must_yield(here, name, 0)]
    assert stays == [min(("f1", "f2", "f3"), key=lambda name: priority("t", WINDOW, name, 0))]


def test_a_claim_gives_way_to_a_bit():
    here = status(peer("f1", claim=0), peer("f2", tickets=1))
    assert must_yield(here, "f1", 0)


def test_a_claim_that_nobody_followed_up_ends_after_its_tail():
    peers = (peer("f1", claim=0), peer("f2"))
    assert list(free_tickets(status_of(TARGET, WINDOW, peers, 30.9))) == []
    assert list(free_tickets(status_of(TARGET, WINDOW, peers, 31.0))) == [0]


def test_a_silent_factory_is_no_candidate_and_its_claim_ends():
    silent = TargetReport("f1", live=False, keeps_tickets=True, row=peer("f1", claim=0).row)
    here = status(silent, peer("f2"))
    assert here.candidates == ("f2",)
    assert list(free_tickets(here)) == [0]


def test_rows_under_another_window_take_no_ticket():
    other = BackoffWindow(number=0, opener="", opened_at=0.0, length_seconds=0.0, streak=0)
    old = TargetReport(
        "f1", live=True, keeps_tickets=True, row=TargetRow(target="t", window=other, tickets=1, proofs=9)
    )
    here = status(old, peer("f2"))
    assert here.taken == 0
    assert here.proofs == 0


def test_with_many_free_tickets_each_factory_gets_its_own_at_once():
    names = [f"f{number}" for number in range(30)]
    here = status(peer("old", can=0, proofs=20), *(peer(name) for name in names))
    assert {turn_of(here, name) for name in names} == {Turn(ticket, 0) for ticket in range(30)}


def test_a_factory_with_a_claim_holds_up_nobody_behind_it():
    here = status(peer("old", can=0, proofs=1, tickets=1), peer("f1", claim=1), peer("f2"))
    other = status(peer("old", can=0, proofs=1, tickets=1), peer("f1"), peer("f2", claim=1))
    assert turn_of(here, "f2") == turn_of(other, "f1") == Turn(2, 0)


def test_the_first_in_line_is_the_one_whose_turn_it_is():
    here = status(*(peer(f"f{number}") for number in range(50)))
    assert turn_of(here, first_in_line(here)) == Turn(0, 0)


def test_waits_are_two_seconds_apart_up_to_rank_eight_and_grow_slowly_beyond():
    assert [wait_seconds(rank) for rank in (0, 1, 7, 8, 16, 8192)] == [0, 2, 14, 16, 17, 26]


@pytest.mark.medium
@pytest.mark.parametrize(("hosts", "most", "longest"), [(1, 1, 0), (2, 1, 1), (60, 1, 59), (1000, 17, 60)])
def test_hosts_that_hear_nobody_probe_apart(hosts, most, longest):
    names = {f"f{number}" for number in range(hosts)}
    waits = [isolated_probe_delay(status(), name, names - {name}) for name in names]
    assert max(waits) <= longest
    assert max(Counter(map(int, waits)).values()) <= most


NAMES = [f"f{n}" for n in range(12)]
GROWING = BackoffWindow(1, "f0", 0.0, 1.0, 1)


def _target(**caps):
    return Target(name="t", target_share=1.0, **caps)  # type: ignore[arg-type]


def _status(target, window, rows):
    peers = [
        TargetReport(
            name,
            live=True,
            keeps_tickets=True,
            row=TargetRow(target="t", window=window, claim_at=9.0, **row),  # type: ignore[arg-type]
        )
        for name, row in rows.items()
    ]
    return status_of(target, window, peers, 10.0)


@given(st.integers(1, 8), st.integers(0, 8), st.lists(st.integers(0, 9), min_size=1, max_size=12))
def test_of_claims_that_all_have_heard_as_many_stay_as_the_cap_leaves(cap, running, tickets):
    target = _target(max_machines_running=cap)
    rows = {name: {"claim": ticket} for name, ticket in zip(NAMES, tickets, strict=False)}
    rows["other"] = {"machines_running": running, "claim": NO_CLAIM}
    status = _status(target, GROWING, rows)
    stay = [
        claim.factory
        for claim in status.claims
        if machines_left(status, claims_before(status, claim.factory, claim.ticket)) > 0
    ]
    assert len(stay) == min(len(tickets), max(0, cap - running))


def test_one_without_a_claim_counts_all_of_others():
    status = _status(_target(), GROWING, {"f1": {"claim": 3}, "f2": {"claim": 0}})
    assert {claim.factory for claim in claims_before(status, "me", NO_CLAIM)} == {"f1", "f2"}
    assert {claim.factory for claim in claims_before(status, "me", 2)} == {"f2"}


@pytest.mark.parametrize(
    ("caps", "machines", "processors"),
    [
        ({}, NO_CAP, NO_CAP),
        ({"max_machines_running": 5}, 2, NO_CAP),
        ({"max_processors_running": 12}, 2, 4),
        ({"max_processors_running": 12, "max_processors": 4}, 1, 4),
        ({"max_processors_running": 12, "min_processors": 5, "max_processors": 5}, 0, 4),
        ({"max_processors_running": 10, "max_machines_running": 9, "max_processors": 4}, 1, 2),
        ({"max_processors_running": 9, "max_processors": 4}, 1, 1),
        ({"max_processors_running": 6}, 0, -2),
    ],
)
def test_what_is_left_beside_machines_and_claims(caps, machines, processors):
    rows = {
        "f1": {
            "machines_running": 1,
            "processors_running": 3,
            "machines_starting": 1,
            "processors_starting": 3,
        },
        "f2": {"claim": 0, "processors_claimed": 2},
    }
    target = _target(**{"max_processors": 2, **caps})
    status = _status(target, GROWING, rows)
    assert machines_left(status) == machines
    assert processors_left(status, status.claims) == processors


def test_a_claim_that_stands_behind_takes_no_processors():
    target = _target(max_processors_running=4)
    status = _status(target, GROWING, {"f1": {"claim": 5, "processors_claimed": 4}})
    assert processors_left(status, status.claims) == 0
    assert processors_left(status, claims_before(status, "me", 0)) == 4


def test_every_start_of_a_target_with_a_limit_in_the_space_is_claimed():
    assert is_capped(_target(max_machines_running=3))
    assert is_capped(_target(max_processors_running=3))
    assert not is_capped(_target(max_machines_per_factory=3))


def test_a_claim_on_several_machines_counts_as_many():
    target = _target(max_machines_running=10, max_processors=4)
    rows = {"f1": {"claim": 0, "processors_claimed": 12}, "f2": {"claim": 0, "processors_claimed": 3}}
    assert machines_left(_status(target, GROWING, rows)) == 6


@pytest.mark.parametrize(
    ("processors", "seconds"), [(1, 1.0), (4, 1.0), (8, 0.5), (64, 1 / 16), (128, 1 / 32), (4096, 1 / 32)]
)
def test_the_larger_a_host_the_shorter_its_pause_between_choices(processors, seconds):
    assert choice_seconds(processors) == seconds


def test_a_successor_counts_as_proven_until_its_own_verdict():
    window = BackoffWindow(1, "f0", 0.0, 1.0, 1, open=True)
    rows = {"f1": {"unproven": 40, "successors": 38, "proven_running": 2, "can_start": 9}}
    status = _status(_target(), window, rows)
    assert allowance(status, 100) == 40
    assert chance(status, 100) == 1
    assert chance(_status(_target(), window, {"f1": {"unproven": 40, "can_start": 9}}), 100) == 0


@pytest.mark.parametrize(("hosts", "step"), [(5, 1.0), (121, 0.5)])
def test_hosts_that_hear_nobody_probe_a_second_apart_and_all_within_a_minute(hosts, step):
    line = sorted((f"f{n}" for n in range(hosts)), key=lambda name: priority("t", WINDOW, name, 0))
    waits = [isolated_probe_delay(status(), name, set(line) - {name}) for name in line[:3]]
    assert waits == [0, step, 2 * step]


@pytest.mark.parametrize(
    ("processors", "fields", "machines"),
    [
        pytest.param(10, {}, 4, id="at least four"),
        pytest.param(1000, {}, 50, id="a twentieth of the space"),
        pytest.param(1000, {"proven_running": 30, "gain": 2}, 60, id="the gain for each machine with work"),
        pytest.param(1000, {"demand": Demand(DemandKind.COUNTED, waiting=2)}, 2, id="the counted jobs"),
    ],
)
def test_how_many_unproven_machines_an_open_target_may_have(processors, fields, machines):
    assert allowance(status_with(window=OPEN, **fields), processors) == machines


@pytest.mark.parametrize(
    ("fields", "seconds", "likely"),
    [
        pytest.param({}, 1.0, 0.2, id="together they fill the allowance in a second"),
        pytest.param({}, 0.5, 0.1, id="in half the time"),
        pytest.param({"unproven": 3}, 1.0, 0.05, id="what is left of it"),
        pytest.param(
            {"demand": Demand(DemandKind.VERSION_3, waiting=9, wanted=2)},
            1.0,
            0.4,
            id="four try for each job",
        ),
    ],
)
def test_the_chance_that_one_of_20_candidates_starts_a_machine(fields, seconds, likely):
    here = status_with(window=OPEN, candidates=tuple(f"f{n}" for n in range(20)), **fields)
    assert chance(here, 10, seconds) == pytest.approx(likely)


@pytest.mark.parametrize(
    ("kind", "jobs_per_processor", "claimed", "left"),
    [
        pytest.param(DemandKind.UNKNOWN, 0, 4, NO_CAP, id="no count"),
        pytest.param(DemandKind.COUNTED, 0, 4, 4, id="a claim takes one job"),
        pytest.param(DemandKind.COUNTED, 0, 40, 0, id="more claims than jobs"),
        pytest.param(DemandKind.COUNTED, 2, 3, 2, id="a large machine takes several"),
        pytest.param(DemandKind.COUNTED, 2, 8, 0, id="or all"),
        pytest.param(DemandKind.VERSION_3, 2, 3, 4, id="but not under older rules"),
    ],
)
def test_how_many_machines_the_jobs_need_beside_a_claim(kind, jobs_per_processor, claimed, left):
    definition = _target(max_processors=4, jobs_per_processor=jobs_per_processor)
    here = status_with(definition=definition, demand=Demand(kind, waiting=9, unserved=9, wanted=5))
    assert jobs_left(here, [Claim("f1", 0, NOW, claimed)]) == left


PROBE = status_with(unproven=1)


def with_proofs(proofs, seconds=100.0, **fields):
    return status_with(
        **{
            "state": WindowState.GROWING,
            "proofs": proofs,
            "proof_at": NOW,
            "proof_started_at": NOW - seconds,
            **fields,
        }
    )


@pytest.mark.parametrize(
    ("story", "seconds"),
    [
        pytest.param([status_with()], 0, id="no probe yet"),
        pytest.param([PROBE], 900, id="the first probe"),
        pytest.param([replace(PROBE, window=replace(PROBING, streak=1))], 0, id="a probe after a back-off"),
        pytest.param([PROBE, with_proofs(1)], 154, id="one and a half proofs, and two turns"),
        pytest.param([with_proofs(0, proven_running=70)], 154, id="machines without tickets"),
        pytest.param([with_proofs(1, 800.0)], 900, id="at most 15 minutes"),
        pytest.param([PROBE, with_proofs(1, 900.0)], 0, id="proofs that take longer than that"),
        pytest.param([with_proofs(1, proof_started_at=None)], 0, id="proofs of unknown length"),
        pytest.param([PROBE, with_proofs(1, state=WindowState.BACK_OFF)], 0, id="a back-off"),
        pytest.param([PROBE, with_proofs(1, state=WindowState.EMPTY)], 0, id="an empty queue"),
        pytest.param([PROBE, with_proofs(1, demand=Demand(DemandKind.COUNTED))], 0, id="counted jobs"),
    ],
)
def test_for_how_long_a_target_is_expected_to_go_on_growing(story, seconds):
    growth = Growth()
    for one in story:
        growth.note(one, NOW)
    assert not growth.goes_on(NOW + seconds)
    assert growth.goes_on(NOW + max(0, seconds - 1)) is (seconds > 0)


@pytest.mark.parametrize(
    ("first", "later", "goes_on"),
    [
        pytest.param(PROBE, PROBE, False, id="the same probe"),
        pytest.param(with_proofs(3), with_proofs(3), False, id="no more machines with work"),
        pytest.param(with_proofs(3), with_proofs(4), True, id="one more"),
    ],
)
def test_only_more_machines_with_work_prolong_the_growth(first, later, goes_on):
    growth = Growth()
    growth.note(first, NOW)
    growth.note(later, NOW + 1000)
    assert growth.goes_on(NOW + 1000) is goes_on


@pytest.mark.parametrize(
    ("fields", "machines"),
    [
        pytest.param({"proven_earlier": 30}, 10, id="machines of earlier windows do not count"),
        pytest.param({"machines_waiting": 5, "unproven": 20}, 40, id="an eighth wait"),
        pytest.param({"machines_waiting": 6, "unproven": 20}, 5, id="more than an eighth wait"),
        pytest.param({"machines_waiting": 10, "unproven": 20}, 0, id="half of the new ones wait"),
        pytest.param({"machines_waiting": 1, "unproven": 1}, 40, id="a single one waits"),
    ],
)
def test_the_allowance_follows_recent_evidence(fields, machines):
    assert allowance(status_with(window=OPEN, proven_running=40, **fields), 100) == machines
