"""Which of the targets that are ready go first, take part in the draw, and with which odds."""

from random import Random

import pytest

from tests.unit.agent.small_space import (
    NOW,
    OPEN,
    TARGET,
    SmallSpace,
    counted,
    end_machine,
    make_queue,
    make_target,
)
from vacnet.agent.draws import Draws
from vacnet.api.rules import Rule
from vacnet.decide.backoff import WindowState
from vacnet.decide.demand import Demand, DemandKind

GIB = 1 << 30
FORTY_HOSTS = tuple(f"host-{number}" for number in range(40))


class Dice(Random):
    """Always draws the same number."""

    def __init__(self, number):
        super().__init__()
        self.number = number

    def random(self):
        return self.number


def draws(space, *, number=0.5, pause=0.1, later=0.0):
    processors = space.settings.processors
    members = space.scheduler.members(NOW)
    return Draws(space.capacity, members, Dice(number), pause, processors, processors, NOW + later)


def make_space(*targets, version=None, **settings):
    space = SmallSpace(*targets, window=OPEN, **settings)
    if version:
        space.add_factory("older", rule_version=version, processors_total=0)
    space.update()
    return space


def count_jobs(space, **jobs):
    for name, waiting in jobs.items():
        space.set_status(name, state=WindowState.OPEN, demand=counted(waiting))


def all_of(space):
    return list(space.scheduler.targets.values())


def names(targets):
    return "".join(target.name for target in targets)


# --- no draw at all ---------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("second", "jobs", "has_room"),
    [
        pytest.param(make_queue("b"), {"a": 4, "b": 4}, True, id="jobs for all room"),
        pytest.param(make_queue("b"), {"a": 4, "b": 5}, False, id="one job more"),
        pytest.param(make_queue("b", max_machines_running=9), {"a": 1, "b": 1}, False, id="a cap"),
        pytest.param(make_target("b"), {"a": 1}, False, id="a target without a count"),
    ],
)
def test_shares_do_not_matter_if_the_space_has_room_for_all_counted_jobs(second, jobs, has_room):
    space = make_space(make_queue("a"), second)
    count_jobs(space, **jobs)
    assert draws(space).has_room_for_all(all_of(space), space_free=8) is has_room


@pytest.mark.parametrize(("jobs", "has_room"), [(2, True), (3, False)])
def test_there_is_no_room_for_all_if_memory_runs_out(jobs, has_room):
    space = make_space(make_queue("a"), make_queue("b"), memory_bytes=8 * GIB)
    count_jobs(space, a=2, b=jobs)
    assert draws(space).has_room_for_all(all_of(space), space_free=8) is has_room


def test_the_room_of_other_hosts_counts_if_processors_run_out_first():
    space = make_space(make_queue("a"), make_queue("b"))
    count_jobs(space, a=20, b=20)
    assert draws(space).has_room_for_all(all_of(space), space_free=40)


# --- who goes first ---------------------------------------------------------------------------------------


def lacks_its_minimum(space, name):
    space.set_status(name, demand=counted(1, for_minimum=1))


def has_room_kept(space, name):
    space[name].reservation.processors = 1


def is_in_its_slice(space, name):
    space[name].starvation.since = NOW
    space[name].starvation.slice_until = NOW + 10


def waits_for_its_turn(space, name):
    space[name].starvation.since = NOW - 100
    space[name].starvation.rest_until = NOW


def is_overdue(space, name):
    count_jobs(space, **{name: 1})
    space[name].starvation.since = space[name].starvation.waits_from = NOW - 1000


def is_almost_overdue(space, name):
    count_jobs(space, **{name: 1})
    space[name].starvation.since = space[name].starvation.waits_from = NOW - 900


def rests(space, name):
    space[name].starvation.since = NOW
    space[name].starvation.rest_until = NOW + 10


def is_a_resting_worker(space, name):
    rests(space, name)
    space[name].has_long_running = True


def is_a_worker(space, name):
    space[name].has_long_running = True


def is_ordinary(space, name):
    pass


@pytest.mark.parametrize(
    ("a", "b", "first"),
    [
        (is_ordinary, is_ordinary, "abc"),
        (lacks_its_minimum, has_room_kept, "a"),
        (lacks_its_minimum, is_overdue, "a"),
        (is_overdue, has_room_kept, "a"),
        (has_room_kept, is_almost_overdue, "a"),
        (has_room_kept, is_in_its_slice, "a"),
        (is_in_its_slice, waits_for_its_turn, "a"),
        (waits_for_its_turn, is_a_resting_worker, "ac"),
        (waits_for_its_turn, rests, "abc"),
        (waits_for_its_turn, is_a_worker, "abc"),
        (is_ordinary, is_a_resting_worker, "abc"),
        (rests, is_a_resting_worker, "abc"),
    ],
)
def test_room_goes_to_a_minimum_then_to_an_overdue_turn_then_to_whom_it_was_kept_for_then_by_time_slices(
    a, b, first
):
    space = make_space(*map(make_target, "abc"))
    a(space, "a")
    b(space, "b")
    assert names(draws(space).first_in_line(all_of(space))) == first


def test_a_target_that_has_not_given_way_does_not_stay_back():
    space = make_space(make_target("a"), make_target("b"))
    assert names(draws(space).not_staying_back(all_of(space))) == "ab"


# --- who takes part ---------------------------------------------------------------------------------------


def one_of_forty(version=None, **fields):
    """Return a space where forty candidates share an allowance of four machines."""
    space = make_space(TARGET, version=version)
    space.set_status("t", candidates=FORTY_HOSTS, **fields)
    return space


@pytest.mark.parametrize(
    ("fields", "number", "takes_part"),
    [
        pytest.param({}, 0.09, True, id="drawn"),
        pytest.param({}, 0.11, False, id="not drawn"),
        pytest.param({"unproven": 4}, 0.0, False, id="the allowance is used up"),
        pytest.param({"state": WindowState.GROWING}, 0.99, True, id="it has a ticket"),
        pytest.param({"demand": counted(1)}, 0.99, True, id="its jobs are dealt out"),
    ],
)
def test_an_open_target_takes_part_at_random(fields, number, takes_part):
    space = one_of_forty(**fields)
    assert draws(space, number=number).takes_part(space["t"]) is takes_part


@pytest.mark.parametrize(
    ("later", "number", "takes_part"), [(0.5, 0.04, True), (0.5, 0.06, False), (60, 0.11, False)]
)
def test_the_odds_grow_with_the_time_since_the_last_draw_up_to_a_second(later, number, takes_part):
    space = one_of_forty()
    draws(space).takes_part(space["t"])
    assert draws(space, number=number, later=later).takes_part(space["t"]) is takes_part


def test_a_host_that_has_its_turn_in_the_line_draws_for_those_behind_it():
    space = one_of_forty()
    space["t"].turn.machines = 1
    assert draws(space, number=0.99).takes_part(space["t"])


@pytest.mark.parametrize(
    ("version", "demand", "takes_part"),
    [
        pytest.param(2, Demand(), True, id="no count"),
        pytest.param(1, Demand(), False, id="the first rules"),
        pytest.param(3, Demand(DemandKind.VERSION_3, 1, wanted=1), False, id="a count"),
    ],
)
def test_a_successor_needs_no_draw(version, demand, takes_part):
    space = one_of_forty(version, demand=demand)
    end_machine(space["t"].local, 200)
    assert draws(space, number=0.99).takes_part(space["t"]) is takes_part


@pytest.mark.parametrize(("wanted", "rule"), [(0, Rule.QUEUE_SERVED), (1, Rule.OPEN_NOT_DRAWN)])
def test_beside_older_factories_hosts_draw_only_for_jobs_without_a_machine(wanted, rule):
    space = one_of_forty(3, demand=Demand(DemandKind.VERSION_3, 5, wanted=wanted))
    assert not draws(space, number=0.99).takes_part(space["t"])
    assert space["t"].reason.rule == rule


@pytest.mark.parametrize(
    ("fields", "turn", "seconds"),
    [
        pytest.param({"proven_running": 160}, 0, 0.25, id="four machines a second"),
        pytest.param({}, 100, 0.1, id="at the next choice"),
        pytest.param({}, 0, 1.0, id="seldom"),
        pytest.param({"unproven": 4}, 0, 1.0, id="never"),
    ],
)
def test_a_target_that_was_not_drawn_is_tried_again_when_it_is_likely_to_be(fields, turn, seconds):
    space = one_of_forty(**fields)
    space["t"].turn.machines = turn
    assert draws(space).seconds_to_start(space["t"]) == pytest.approx(seconds)


# --- the odds ---------------------------------------------------------------------------------------------


def dues(space, **given):
    return {lot.target: lot.due for lot in draws(space, **given).by_share(all_of(space)).lots}


@pytest.mark.parametrize(("number", "chosen"), [(0.74, "a"), (0.76, "b")])
def test_on_an_empty_host_the_odds_are_the_shares(number, chosen):
    space = make_space(make_target("a", target_share=3), make_target("b"))
    assert draws(space, number=number).by_share(all_of(space)).chosen == chosen


def test_a_target_that_has_its_share_is_not_drawn():
    space = make_space(make_target("a"), make_target("b"))
    space.add_machines("a", 4)
    space.update()
    assert draws(space, number=0.0).by_share(all_of(space)).chosen == "b"


def test_shares_are_of_what_the_largest_machines_can_fill_in_two_seconds():
    space = make_space(make_target("a"), make_target("b", max_processors=4), processors=64)
    assert dues(space, pause=1.0) == {"a": 4, "b": 4}


def heavy_and_light(version=None, **light):
    """Return 64 processors with 48 GiB. A machine of `a` needs 4 GiB, and one of `b` 2 GiB."""
    heavy = make_target("a", memory_bytes_per_processor=4 * GIB)
    return make_space(heavy, make_target("b", **light), version=version, processors=64, memory_bytes=48 * GIB)


@pytest.mark.parametrize(
    ("version", "jobs", "ratio"),
    [
        pytest.param(6, {"a": 100}, 2, id="with a count"),
        pytest.param(6, {}, 1, id="among pilots"),
        pytest.param(5, {"a": 100}, 1, id="beside older factories"),
    ],
)
def test_if_memory_runs_out_first_a_target_that_needs_half_is_due_twice_the_processors(version, jobs, ratio):
    space = heavy_and_light(version)
    count_jobs(space, **jobs)
    assert dues(space)["b"] == pytest.approx(ratio * dues(space)["a"])


@pytest.mark.parametrize(
    ("pause", "processors"),
    [pytest.param(0.01, 24, id="as far as memory lasts"), pytest.param(1.0, 8, id="in two seconds")],
)
def test_shares_of_memory_are_of_what_the_lightest_and_largest_machines_can_fill(pause, processors):
    space = heavy_and_light(max_processors=4)
    count_jobs(space, a=100)
    assert sum(dues(space, pause=pause).values()) == pytest.approx(processors)


def worker_beside_pilot(workers, pilots, version=None):
    """Return 16 processors, of which the long-running workers `a` and the pilots `b` are due eight each."""
    space = make_space(make_queue("a", idle_seconds=60), make_target("b"), version=version, processors=16)
    space.add_machines("a", workers)
    space.add_machines("b", pilots)
    space.update()
    space.set_status("a", state=WindowState.OPEN, demand=counted(100), work_possible=16)
    space.set_status("b", work_possible=16)
    return space


@pytest.mark.parametrize(
    ("workers", "pilots", "version", "drawn"),
    [
        pytest.param(7, 7, 6, "ab", id="both below their shares"),
        pytest.param(8, 7, 6, "b", id="the workers at theirs"),
        pytest.param(7, 8, 6, "ab", id="the pilots at theirs"),
        pytest.param(8, 8, 6, "ab", id="both at theirs"),
        pytest.param(8, 7, 5, "ab", id="beside older factories"),
    ],
)
def test_workers_that_would_have_to_give_their_processors_back_are_left_out(workers, pilots, version, drawn):
    assert "".join(dues(worker_beside_pilot(workers, pilots, version))) == drawn


def test_workers_that_are_starved_are_never_left_out():
    space = worker_beside_pilot(8, 7)
    space["a"].starvation.since = NOW
    assert "a" in dues(space)


@pytest.mark.parametrize(
    ("ended", "credited"),
    [
        pytest.param({"a": 1}, ["a"], id="just now"),
        pytest.param({"a": 1, "b": 0.5}, ["b"], id="the last of two"),
        pytest.param({"a": 2}, [], id="the others know by now"),
        pytest.param({}, [], id="none"),
    ],
)
def test_a_surge_of_ends_elsewhere_is_credited_to_the_target_whose_machine_ended_here(ended, credited):
    space = make_space(make_target("a"), make_target("b"))
    space["a"].space.turnover.add(10, NOW)
    for name, seconds in ended.items():
        end_machine(space[name].local, 200, at=NOW - seconds)
    lots = draws(space).by_share(all_of(space)).lots
    assert [lot.target for lot in lots if lot.ending] == credited
