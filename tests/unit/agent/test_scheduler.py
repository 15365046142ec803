"""One decision, from the rows to a claim or a start; and targets that come and go."""

import math

import pytest
from msgspec.structs import replace

from tests.unit.agent.small_space import (
    BACK_OFF,
    NEVER_TRIED,
    NOW,
    OPEN,
    PROBING,
    QUEUE,
    TARGET,
    WORKERS,
    SmallSpace,
    end_machine,
    make_queue,
    make_row,
    make_target,
    running,
)
from vacnet.agent.events import AskQueue, AskToLeave, QueueAnswered
from vacnet.agent.saved_target import SavedTarget
from vacnet.api.rules import Rule
from vacnet.decide.host_order import Fitness
from vacnet.decide.tickets import priority
from vacnet.gossip.rows import BackoffWindow

RIVALS = [f"rival-{number}" for number in range(20)]
FIRST = min(RIVALS, key=lambda name: priority("t", PROBING, name, 0))
LAST = max(RIVALS, key=lambda name: priority("t", PROBING, name, 0))
LARGE = make_target("large", min_processors=8, max_processors=8)


def tickets(space):
    return [order.ticket.number for order in space.started()]


def started(space):
    return [order.target.name for order in space.started()]


def rule(space, name="t"):
    return space[name].reason.rule


def count_jobs(space, at=NOW, **jobs):
    """Let this factory ask the queues, and get their answers."""
    space.decide(at)
    for name, waiting in jobs.items():
        space[name].space.source.record_answer(QueueAnswered(name, waiting), at)
        space[name].space.mark_changed()


# --- tickets ----------------------------------------------------------------------------------------------


def test_a_factory_that_is_alone_starts_one_probe_at_once():
    space = SmallSpace()
    space.run(10)
    assert tickets(space) == [0]
    assert space["t"].local.unfinished()[0].created_at == NOW
    assert rule(space) == Rule.TICKET_NONE_FREE


def test_no_probe_starts_before_the_back_off_has_ended():
    space = SmallSpace(window=BACK_OFF)
    space.decide()
    assert rule(space) == Rule.WINDOW_BACK_OFF
    assert space.scheduler.wake_at == BACK_OFF.ends_at()


def test_a_decision_that_comes_late_sees_that_the_back_off_has_ended():
    space = SmallSpace(window=BACK_OFF)
    space.decide()
    assert space.decide(NOW + 100).chosen == "t"


def test_the_next_decision_is_due_with_the_first_back_off_that_ends():
    space = SmallSpace(TARGET, make_target("later"), window=NEVER_TRIED)
    space["t"].local.adopt(BACK_OFF)
    space["later"].local.adopt(replace(BACK_OFF, length_seconds=600.0))
    space.decide()
    assert space.scheduler.wake_at == BACK_OFF.ends_at()


@pytest.mark.parametrize(
    ("window", "seconds"), [pytest.param(OPEN, 0, id="a start"), pytest.param(PROBING, 0.5, id="a claim")]
)
def test_a_decision_follows_at_once_on_a_start_so_that_the_row_has_it(window, seconds):
    space = SmallSpace(window=window)
    space.add_factory("other")
    space.decide()
    assert space.scheduler.wake_at == NOW + seconds


def test_a_host_that_hears_nobody_counts_the_delay_of_its_probe_while_it_lacks_room():
    space = SmallSpace(TARGET, make_target("busy"))
    space.add_factory(FIRST, silent_seconds=60)
    space.add_machines("busy", 8)
    space.decide()
    assert space["t"].claim.alone_since == NOW


@pytest.mark.parametrize(
    ("rival", "seconds"), [pytest.param(LAST, 1, id="first in line"), pytest.param(FIRST, 3, id="second")]
)
def test_a_probe_starts_after_the_wait_for_its_rank_and_that_of_its_claim(rival, seconds):
    space = SmallSpace()
    space.add_factory(rival, make_row(can_start=1))
    space.run(10)
    assert [machine.created_at for machine in space["t"].local.unfinished()] == [NOW + seconds]


@pytest.mark.parametrize(
    ("rival", "fields", "expected"),
    [
        pytest.param(LAST, {"claim": 0, "claim_at": NOW}, [0], id="a worse claim"),
        pytest.param(FIRST, {"claim": 0, "claim_at": NOW}, [], id="a better claim"),
        pytest.param(LAST, {"tickets": 1}, [], id="the ticket is taken"),
    ],
)
def test_a_claimed_probe_starts_unless_another_factory_wins_its_ticket(rival, fields, expected):
    space = SmallSpace()
    space.add_factory(rival)
    space.decide()
    space.add_factory(rival, make_row(**fields))
    space.run(10)
    assert tickets(space) == expected


@pytest.mark.parametrize(("gain", "expected"), [(1, [1, 2]), (3, [1, 2, 3, 4])])
def test_a_proof_is_followed_by_one_more_machine_than_the_gain(gain, expected):
    space = SmallSpace(make_target(gain=gain))
    end_machine(space["t"].local, 200, 0)
    space.run(10)
    assert tickets(space) == expected


@pytest.mark.parametrize(("version", "gain"), [(1, 1), (2, 7)])
def test_slow_proofs_raise_the_gain_in_a_large_space_from_version_2(version, gain):
    space = SmallSpace()
    proof = make_row(proofs=1, tickets=1, proof_started_at=NOW - 600, proof_at=NOW)
    space.add_factory("other", proof, processors_total=56, rule_version=version)
    space.decide()
    assert space["t"].status.gain == gain


@pytest.mark.parametrize(
    ("version", "others", "rank"),
    [
        pytest.param(4, [LARGE], 1, id="beside larger machines"),
        pytest.param(4, [], 0, id="among equals"),
        pytest.param(3, [LARGE], 0, id="beside older factories"),
    ],
)
def test_tickets_follow_the_order_of_hosts_only_to_leave_room_for_larger_machines(version, others, rank):
    space = SmallSpace(TARGET, *others)
    space.set_facts(holds={"large": "held"})
    space.add_factory("other", make_row(proofs=1, tickets=1, can_start=8, unneeded=99), rule_version=version)
    space.decide()
    assert space["t"].claim.turn.rank == rank


def test_a_probe_never_follows_the_order_of_hosts():
    space = SmallSpace(TARGET, LARGE)
    space.set_facts(holds={"large": "held"})
    space.add_factory(LAST, make_row(can_start=8, unneeded=99))
    assert space.decide().chosen == "t"


# --- open targets -----------------------------------------------------------------------------------------


def test_an_open_target_fills_its_allowance_with_a_pause_between_two_starts():
    space = SmallSpace(window=OPEN)
    space.run(10)
    assert [machine.created_at - NOW for machine in space["t"].local.unfinished()] == [0, 0.5, 1, 1.5]
    assert rule(space) == Rule.OPEN_NOT_DRAWN


def test_a_decision_during_the_pause_starts_nothing():
    space = SmallSpace(window=OPEN)
    space.decide()
    assert not space.decide(NOW + 0.4).chosen
    assert rule(space) == Rule.CHOICE_PAUSE
    assert space.scheduler.wake_at == NOW + 0.5


def test_an_open_target_with_a_cap_starts_its_claimed_machines_after_the_wait():
    space = SmallSpace(make_target(max_machines_running=2), window=OPEN)
    space.add_factory("other")
    space.run(10)
    assert [machine.created_at - NOW for machine in space["t"].local.unfinished()] == [1, 1]
    assert rule(space) == Rule.CAP_SPACE


@pytest.mark.parametrize(("others", "chosen"), [([LARGE], ""), ([], "t")])
def test_an_open_target_follows_the_order_of_hosts_only_beside_larger_machines(others, chosen):
    space = SmallSpace(TARGET, *others, window=OPEN)
    space.set_facts(holds={"large": "held"})
    space.add_factory("other", make_row(OPEN, can_start=8, unneeded=99))
    assert space.decide().chosen == chosen


def test_the_turn_of_an_open_target_comes_when_the_host_ahead_does_nothing():
    space = SmallSpace(TARGET, LARGE, window=OPEN)
    space.set_facts(holds={"large": "held"})
    space.add_factory("other", make_row(OPEN, can_start=8, unneeded=99))
    space.run(4)
    assert started(space) == ["t"]


def test_a_host_that_loses_its_room_waits_for_its_turn_anew():
    space = SmallSpace(TARGET, LARGE, window=OPEN)
    space.add_factory("other", make_row(OPEN, can_start=8, unneeded=99))
    for later, held in enumerate([["large"], ["large", "t"], ["large"]]):
        space.set_facts(holds=dict.fromkeys(held, "held"))
        space.decide(NOW + later)
    assert space["t"].turn.due == NOW + 2 + 4


def test_a_target_that_was_ready_is_checked_again_after_a_claimed_machine_has_started():
    space = SmallSpace(make_target("open"), TARGET, starting_max=1)
    space["open"].local.adopt(OPEN)
    space.set_facts(holds={"open": "held"})
    space.decide()
    space.set_facts(holds={})
    space.decide(NOW + 0.5)
    assert started(space) == ["t"]


def test_if_no_target_is_drawn_the_next_decision_is_due_with_the_likeliest():
    space = SmallSpace(make_target("likely"), make_target("unlikely"), window=OPEN)
    space.add_machines("unlikely", 4, proved_at=None)
    space["likely"].drawn_at = NOW
    assert not space.decide().chosen
    assert space.scheduler.wake_at == NOW + 0.5


def test_a_constraint_is_the_reason_why_nothing_starts():
    space = SmallSpace(window=OPEN)
    space.add_machines("t", 8)
    assert [reason.rule for reason in space.decide().reasons] == [Rule.FIT_NONE]


def test_of_two_targets_one_is_chosen_and_the_other_is_told_so():
    space = SmallSpace(make_target("a"), make_target("b"), window=OPEN)
    space.add_machines("a", 4)
    assert space.decide().chosen == "b"
    assert rule(space, "a") == Rule.SHARE_OTHER


@pytest.mark.parametrize(
    ("version", "expected"),
    [pytest.param(4, Rule.SHARE_GROWING, id="from version 4"), pytest.param(3, Rule.CHOSEN, id="before")],
)
def test_large_machines_stop_at_their_share_while_the_first_probe_of_small_ones_runs(version, expected):
    space = SmallSpace(TARGET, LARGE, window=NEVER_TRIED, processors=32)
    space.add_factory(
        "other", make_row(NEVER_TRIED, tickets=1, unproven=1), processors_total=0, rule_version=version
    )
    space["large"].local.adopt(OPEN)
    space.add_machines("large", 2)
    space.decide()
    assert rule(space, "large") == expected


def test_the_next_ticket_is_dealt_as_soon_as_a_limit_on_growth_is_lifted():
    space = SmallSpace(TARGET, LARGE, window=NEVER_TRIED, processors=32)
    probe = make_row(NEVER_TRIED, tickets=1, unproven=1)
    space.add_factory("other", probe, make_row(NEVER_TRIED, "large", proofs=1, tickets=1), processors_total=0)
    space.add_machines("large", 2)
    space.run()
    space.set_facts(holds={"t": "held"})
    space.run(1, since=NOW + 1)
    assert started(space) == ["large"]


# --- counted jobs -----------------------------------------------------------------------------------------


def test_nothing_starts_before_the_first_answer_of_a_queue():
    space = SmallSpace(QUEUE, window=NEVER_TRIED)
    space.decide()
    assert space.scheduler.effects == [AskQueue(QUEUE)]
    assert rule(space) == Rule.QUEUE_UNANSWERED


def test_the_next_poll_is_that_of_the_queue_with_the_shortest_period():
    space = SmallSpace(make_queue("a", work_seconds=30), make_queue("b", work_seconds=5))
    space.decide()
    assert space.scheduler.ask_at == NOW + 5


def test_counted_jobs_with_room_start_at_once_and_those_that_are_hardest_to_place_first():
    large = make_queue("large", min_processors=4, max_processors=4)
    space = SmallSpace(QUEUE, large, window=NEVER_TRIED)
    count_jobs(space, t=2, large=1)
    space.run()
    assert started(space) == ["large", "t", "t"]


def test_counted_jobs_beyond_the_room_start_one_by_one():
    space = SmallSpace(QUEUE, window=NEVER_TRIED)
    count_jobs(space, t=20)
    space.run()
    assert started(space) == ["t"]


@pytest.mark.parametrize(("waiting", "decides"), [(0, False), (1, True)])
def test_an_answer_causes_a_decision_only_if_it_changes_the_demand(waiting, decides):
    space = SmallSpace(QUEUE, window=NEVER_TRIED)
    count_jobs(space, t=0)
    space.decide(NOW + 5)
    space["t"].space.source.record_answer(QueueAnswered("t", waiting), NOW + 5)
    space.scheduler.refresh(space["t"], NOW + 5)
    assert (space.scheduler.wake_at == NOW + 5) is decides


def test_missing_spare_machines_start_without_jobs():
    space = SmallSpace(make_queue(spare_machines=2), window=NEVER_TRIED)
    count_jobs(space, t=0)
    space.run()
    assert started(space) == ["t", "t"]


def test_the_minimum_of_long_running_workers_starts_without_jobs():
    space = SmallSpace(replace(WORKERS, min_machines_running=2), window=NEVER_TRIED)
    count_jobs(space, t=0)
    space.run(5)
    assert started(space) == ["t", "t"]


# --- room -------------------------------------------------------------------------------------------------


def full_of_pilots(version, **pilots):
    """Return a host that pilots fill, beside a queue with a job."""
    space = SmallSpace(make_target("pilots", **pilots), QUEUE, window=OPEN)
    space.add_factory("other", processors_total=0, rule_version=version)
    space.add_machines("pilots", 8, age=1000, deadline_at=NOW + 50_000)
    count_jobs(space, t=1)
    return space


@pytest.mark.parametrize(
    ("version", "yield_seconds", "asked"),
    [
        pytest.param(4, 60, 1, id="they yield"),
        pytest.param(4, 0, 0, id="they do not"),
        pytest.param(2, 60, 0, id="beside older factories"),
    ],
)
def test_processors_are_taken_back_from_machines_that_yield(version, yield_seconds, asked):
    space = full_of_pilots(version, yield_seconds=yield_seconds)
    space.run(10)
    assert sum(isinstance(effect, AskToLeave) for effect in space.scheduler.effects) == asked


@pytest.mark.parametrize(("version", "overdue", "leaving"), [(4, 59, 1), (4, 60, 0), (3, 60, 1)])
def test_a_machine_that_is_a_minute_late_is_not_expected_to_leave(version, overdue, leaving):
    space = SmallSpace(make_target(yield_seconds=60), window=BACK_OFF)
    space.add_factory("other", rule_version=version)
    space.add_machines("t", 1, is_leaving=True, leave_by=NOW - overdue)
    space.decide()
    assert space["t"].status.work_leaving == leaving


@pytest.mark.parametrize(
    ("targets", "possible"),
    [
        pytest.param([TARGET, LARGE], 0, id="only pilots"),
        pytest.param([QUEUE, make_target("pilots")], 0, id="a queue among equals"),
        pytest.param([QUEUE, LARGE], 8, id="a queue beside larger machines"),
        pytest.param([TARGET, make_target("pilots", yield_seconds=60)], 8, id="machines that yield"),
        pytest.param([TARGET, make_queue("spare", spare_machines=1)], 8, id="spare machines"),
    ],
)
def test_a_host_says_how_much_it_could_give_only_where_fair_shares_are_needed(targets, possible):
    space = SmallSpace(*targets, window=BACK_OFF)
    space.decide()
    assert space["t"].local.processors_possible == possible


def test_the_room_that_an_epilog_frees_is_offered_to_a_probe_again_in_time():
    space = SmallSpace()
    space["t"].others_first_until = NOW + 5
    space.run(10)
    assert [machine.created_at for machine in space["t"].local.unfinished()] == [NOW + 5]


# --- the cost of probes -----------------------------------------------------------------------------------

LONG_EMPTY = BackoffWindow(9, "other", NOW - 1000, length_seconds=80.0, streak=9)


@pytest.mark.parametrize(
    ("busy", "third", "version", "seconds"),
    [
        pytest.param(3, OPEN, 2, 240, id="others want the processors"),
        pytest.param(2, OPEN, 2, 80, id="there is room for the probe and one more"),
        pytest.param(3, OPEN, 1, 80, id="the first rules"),
        pytest.param(3, LONG_EMPTY, 2, 480, id="two targets share what probes may cost"),
        pytest.param(3, NEVER_TRIED, 2, 240, id="a new target is not known to be empty"),
    ],
)
def test_on_a_full_site_probes_are_further_apart_than_backoff_max_seconds(busy, third, version, seconds):
    """A probe has one of four processors for 60 s, and may take a sixteenth of the site."""
    space = SmallSpace(TARGET, make_target("busy"), make_target("third"), window=NEVER_TRIED, processors=4)
    space.add_factory("other", processors_total=0, rule_version=version)
    for name, window in {"t": LONG_EMPTY, "busy": OPEN, "third": third}.items():
        space[name].local.adopt(window)
    space.add_machines("busy", busy)
    space.update()
    end_machine(space["t"].local, 300, 0, lived=60)
    space["t"].space.mark_changed()
    space.decide()
    assert space["t"].local.window.length_seconds == seconds


@pytest.mark.parametrize("window", [BACK_OFF, LONG_EMPTY], ids=["is in a back-off", "needs a probe"])
def test_probes_cost_nothing_if_the_target_that_fills_the_site(window):
    space = SmallSpace(TARGET, make_target("busy"), window=NEVER_TRIED, processors=4)
    space["t"].local.adopt(LONG_EMPTY)
    space["busy"].local.adopt(window)
    space.add_machines("busy", 3)
    space.update()
    end_machine(space["t"].local, 300, 0, lived=60)
    space["t"].space.mark_changed()
    space.decide()
    assert space["t"].local.window.length_seconds == TARGET.backoff_max_seconds


# --- other factories --------------------------------------------------------------------------------------


@pytest.mark.parametrize(("later", "free"), [(0.9, 8), (1.0, 11)])
def test_free_processors_are_added_up_once_a_second(later, free):
    space = SmallSpace(window=BACK_OFF)
    other = space.add_factory("other")
    space.decide()
    other.row = replace(other.row, processors_free=3)
    space.decide(NOW + later)
    assert space.scheduler.space_free == free


def test_a_new_factory_counts_at_once():
    space = SmallSpace(window=BACK_OFF)
    space.decide()
    space.add_factory("other", processors_total=4, weight=0.5)
    space.decide()
    assert space.scheduler.space_processors == 12
    assert space.scheduler.space_capacity == 10


def test_the_tickets_of_a_silent_factory_are_used_after_ten_minutes():
    space = SmallSpace()
    space.add_factory("other")
    space.add_factory("silent", make_row(tickets=1), silent_seconds=590)
    space.run(20)
    assert [machine.created_at for machine in space["t"].local.unfinished()] == [NOW + 11]


@pytest.mark.parametrize(
    ("change", "decides"),
    [({"processors_free": 3}, False), ({"weight": 2.0}, True), ({"rule_version": 1}, True)],
    ids=["room", "weight", "rules"],
)
def test_only_a_new_weight_or_version_of_a_factory_needs_a_decision(change, decides):
    space = SmallSpace(window=BACK_OFF)
    other = space.add_factory("other", make_row(BACK_OFF, **running(1)))
    space.decide()
    other.row = replace(other.row, **change)
    assert space.scheduler.factory_changed(other) is decides


def test_a_factory_that_was_not_counted_yet_needs_no_decision_for_its_row():
    space = SmallSpace()
    assert not space.scheduler.factory_changed(space.add_factory("other"))


def test_a_host_is_less_needed_for_each_target_that_it_cannot_run():
    space = SmallSpace(TARGET, make_target("second"), window=BACK_OFF)
    space.decide()
    assert space["t"].local.jobs.unneeded == 0
    space.add_factory("other", make_row(target="elsewhere", share=1))
    space.decide()
    assert space["t"].local.jobs.unneeded == 10
    space.set_facts(holds={"second": "held"})
    space.decide()
    assert space["second"].local.fitness is Fitness.UNFIT
    assert space["t"].local.jobs.unneeded == 20


# --- bugs -------------------------------------------------------------------------------------------------


def test_a_target_is_left_out_for_a_minute_after_a_bug():
    space = SmallSpace(make_target("a"), make_target("b"))
    space["a"].pause_after_bug(NOW)
    space.run(60)
    assert started(space) == ["b", "a"]
    assert space["a"].local.unfinished()[0].created_at == NOW + 60


def test_a_factory_without_targets_follows_the_space():
    space = SmallSpace()
    space.scheduler.set_settings(replace(space.settings, targets=()), NOW)
    space.decide()
    assert space.scheduler.space_processors == 8
    assert space.scheduler.wake_at == math.inf


# --- targets that are not offered -------------------------------------------------------------------------


@pytest.mark.parametrize(("days", "is_kept"), [(29, True), (31, False)])
def test_the_record_of_a_target_that_is_not_offered_is_kept_for_a_month(days, is_kept):
    scheduler = SmallSpace().scheduler
    scheduler.restore("gone", SavedTarget(window=PROBING), NOW + days * 86_400)
    assert ("gone" in scheduler.saved_targets) is is_kept
