"""What fits on a host and until when, who joins which superslot, and how much room may be kept."""

from __future__ import annotations

import math
from random import Random

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from tests.unit.decide.statuses import OPEN, status_with
from vacnet.config.model import Target
from vacnet.config.sections import GIB
from vacnet.decide.demand import Demand, DemandKind
from vacnet.decide.placement import (
    FAR_SECONDS,
    MARGIN_SECONDS,
    SPREAD_SECONDS_MAX,
    Allocation,
    Resources,
    Superslot,
    at_least,
    can_join,
    can_reuse,
    deadline_at,
    filled_by_workers,
    fits,
    frees_gradually,
    has_time,
    haste,
    keep_seconds,
    keeps_reservation,
    large_targets,
    machines_that_fit,
    patience_seconds,
    place,
    reservation_wait_seconds,
    room_at,
    startable,
    superslots,
    without,
)
from vacnet.decide.target_status import (
    RESERVATION_SECONDS_MAX,
    Reservation,
    TargetReport,
    TargetStatus,
    status_of,
)
from vacnet.decide.tickets import NO_CAP, machines_left, priority
from vacnet.gossip.rows import RESERVATION, TICKETS, BackoffWindow, TargetRow, initial_window

ROOM = Resources(processors=8, memory_bytes=16 * GIB, disk_bytes=100 * 10**9, gpus=0)


def test_a_machine_gets_as_many_processors_as_it_may_and_as_there_are():
    target = Target(name="t", min_processors=2, max_processors=6)
    assert fits(target, ROOM) == 6
    assert fits(target, Resources(3, 16 * GIB, 0, 0)) == 3
    assert fits(target, Resources(1, 16 * GIB, 0, 0)) == 0


def test_memory_and_disk_limit_it_too():
    target = Target(name="t", max_processors=8, memory_bytes_per_processor=4 * GIB)
    assert fits(target, ROOM) == 4
    assert fits(Target(name="t", max_processors=8, disk_gb_per_processor=40), ROOM) == 2


def test_a_target_with_gpus_needs_them():
    assert fits(Target(name="t", gpus=1), ROOM) == 0


def test_machines_beside_each_other():
    assert machines_that_fit(Target(name="t", min_processors=3, max_processors=4), ROOM) == 2
    assert machines_that_fit(Target(name="t", min_processors=9, max_processors=9), ROOM) == 0


def test_the_deadline_of_the_host_bounds_a_machine():
    target = Target(name="t", max_wallclock_seconds=1000, min_wallclock_seconds=500)
    soon = Resources(8, 16 * GIB, 0, 0, until=600.0)
    assert has_time(target, soon, 100.0)
    assert not has_time(target, soon, 101.0)
    assert deadline_at(target, soon, 0.0) == 600.0
    assert deadline_at(target, ROOM, 0.0) == 1000.0


NOW = 1000.0
HOUR = 3600
SHORT = Target(name="short", max_wallclock_seconds=12 * HOUR, min_wallclock_seconds=HOUR)
LONG = Target(name="long", max_wallclock_seconds=12 * HOUR, min_wallclock_seconds=12 * HOUR)
LARGE = Target(
    name="large",
    min_processors=4,
    max_processors=16,
    max_wallclock_seconds=12 * HOUR,
    min_wallclock_seconds=2 * HOUR,
)


def _room(processors, until=None):
    return Resources(processors, 1 << 60, 1 << 60, 0, until)


def _until(hours, processors=1):
    return Allocation(SHORT, processors, NOW + hours * HOUR)


def test_machines_of_one_deadline_are_a_superslot_until_it_is_full():
    machines = [_until(3), _until(3, 2), _until(1), _until(2, 8), Allocation(SHORT, 1, math.inf)]
    assert superslots(machines, 8) == (Superslot(NOW + HOUR, 7), Superslot(NOW + 3 * HOUR, 5))
    assert superslots(machines, 1) == ()


def test_a_machine_joins_the_first_superslot_in_which_it_has_time_and_ends_with_it():
    lacking = superslots([_until(0.5), _until(3), _until(5)], 8)
    found = place(SHORT, _room(21), lacking, 8, NOW)
    assert found.deadline_at == NOW + 3 * HOUR
    assert found.free.processors == 7


def test_one_that_needs_longer_gets_only_what_no_superslot_lacks():
    lacking = superslots([_until(3), _until(5, 2)], 8)
    assert fits(LONG, place(LONG, _room(13), lacking, 8, NOW).free) == 0
    found = place(LONG, _room(14), lacking, 8, NOW)
    assert found.deadline_at == NOW + 12 * HOUR
    assert found.free.processors == 1


def test_a_machine_is_no_larger_than_its_superslot_unless_it_has_to_be():
    assert fits(LARGE, place(LARGE, _room(16), (), 8, NOW).free) == 8
    assert fits(LARGE, place(LARGE, _room(16), (), 2, NOW).free) == 16
    assert fits(LARGE, place(LARGE, _room(16), (), 1, NOW).free) == 16
    joined = place(LARGE, _room(16), superslots([_until(3, 3)], 8), 8, NOW)
    assert joined.deadline_at == NOW + 3 * HOUR
    assert fits(LARGE, joined.free) == 5


@pytest.mark.parametrize("processors", [0, -5])
def test_where_nothing_is_free_there_is_no_spot(processors):
    lacking = superslots([_until(3)], 8)
    assert fits(SHORT, place(SHORT, _room(processors), lacking, 8, NOW).free) == 0


def test_a_host_that_has_a_deadline_gives_none_after_it():
    assert place(LONG, _room(8, until=NOW + HOUR), (), 8, NOW).deadline_at == NOW + HOUR


@given(
    st.integers(1, 64),
    st.integers(2, 16),
    st.lists(st.tuples(st.sampled_from([SHORT, LONG]), st.floats(0, 4 * HOUR), st.booleans()), max_size=60),
)
def test_a_host_has_at_most_as_many_deadlines_as_superslots(processors, size, story):
    running: list[Allocation] = []
    now = NOW
    for target, wait, ends_early in story:
        now += wait
        running = [one for one in running if one.ends_at > now]
        if ends_early and running:
            running.pop(0)
        found = place(target, without(_room(processors), running), superslots(running, size), size, now)
        if fits(target, found.free):
            running.append(Allocation(target, 1, found.deadline_at))
        assert len({one.ends_at for one in running}) <= math.ceil(processors / size)
        assert len(running) <= processors


EIGHT = Target(name="large", target_share=1.0, min_processors=8, max_processors=8)
SMALL = Target(name="small", target_share=99.0)
COUNTS = st.integers(0, 200)
NAMES = st.sets(st.sampled_from([f"f{n}" for n in range(30)]), min_size=1)


@given(NAMES, COUNTS)
def test_of_all_that_keep_room_exactly_so_many_stay_whatever_the_order(names: set[str], count: int) -> None:
    window = initial_window(0.0)
    left = [name for name in names if keeps_reservation("large", window, name, names - {name}, count)]
    assert len(left) == min(count, len(names))


@given(st.floats(0, 1e6), st.floats(0, 1e6), st.integers(1, 2000), st.integers())
def test_who_has_room_earlier_waits_less(one: float, other: float, factories: int, seed: int) -> None:
    sooner, later = sorted((one, other))
    first = reservation_wait_seconds(sooner, factories, Random(seed))
    assert (
        0
        <= first
        <= reservation_wait_seconds(later, factories, Random(seed))
        <= FAR_SECONDS + SPREAD_SECONDS_MAX
    )


@given(st.floats(0, allow_infinity=True, allow_nan=False))
def test_room_is_kept_for_a_bounded_time(room_in: float) -> None:
    assert MARGIN_SECONDS <= keep_seconds(room_in) <= RESERVATION_SECONDS_MAX


@given(st.lists(st.tuples(st.floats(0, 1e5), st.integers(1, 4)), max_size=20), st.integers(1, 40))
def test_room_is_there_when_so_many_have_ended_and_no_sooner(
    running: list[tuple[float, int]], total: int
) -> None:
    whole = Resources(total, 1 << 60, 1 << 60, 0)
    taken = [Allocation(SMALL, processors, ends_at) for ends_at, processors in running]
    at = room_at(EIGHT, whole, taken, 0.0)
    if at is None:
        assert total < 8
        return
    assert fits(EIGHT, without(whole, [one for one in taken if one.ends_at > at]))
    earlier = [one for one in taken if one.ends_at >= at]
    assert at == 0.0 or not fits(EIGHT, without(whole, earlier))


def test_room_too_late_for_the_hosts_deadline_is_none() -> None:
    target = Target(name="large", min_processors=8, max_processors=8, min_wallclock_seconds=600)
    whole = Resources(8, 16 * GIB, 0, 0, until=1000.0)
    assert room_at(target, whole, [Allocation(SMALL, 1, 300.0)], 0.0) == 300.0
    assert room_at(target, whole, [Allocation(SMALL, 1, 500.0)], 0.0) is None


HUNGRY = Target(name="hungry", memory_bytes_per_processor=10 * GIB)
GPU = Target(name="gpu", gpus=1, min_processors=2, max_processors=2)


@pytest.mark.parametrize(
    ("target", "taken", "bit_by_bit"),
    [
        (EIGHT, [(SMALL, 1)] * 12, True),
        (EIGHT, [(EIGHT, 8), (SMALL, 1)], False),
        (HUNGRY, [(SMALL, 1)] * 12, True),
        (HUNGRY, [(HUNGRY, 1), (SMALL, 1)], False),
        (GPU, [(SMALL, 1)] * 12, True),
        (GPU, [(GPU, 2), (SMALL, 1)], False),
        (GPU, [(Target(name="one", gpus=1), 1)], True),
    ],
)
def test_room_comes_bit_by_bit_only_if_machines_that_take_less_have_it(
    target: Target,
    taken: list[tuple[Target, int]],
    bit_by_bit: bool,  # noqa: FBT001
) -> None:
    whole = Resources(12, 16 * GIB, 0, gpus=1)
    assert frees_gradually(target, whole, [Allocation(*one) for one in taken]) is bit_by_bit


@pytest.mark.parametrize(
    ("more", "large"),
    [
        ({}, False),
        ({"min_processors": 2, "max_processors": 2}, True),
        ({"memory_bytes_per_processor": 4 * GIB}, True),
        ({"gpus": 1}, True),
    ],
)
def test_a_target_is_large_beside_one_that_needs_less(more: dict[str, int], large: bool) -> None:  # noqa: FBT001
    target = Target(name="t", target_share=1.0, **more)  # type: ignore[arg-type]
    assert (target.name in large_targets((target, SMALL))) is large
    assert target.name not in large_targets((target, Target(name="unused")))


# --- by rows ------------------------------------------------------------------------------------------------


def _peer(
    name: str, *, live: bool = True, kept_at: float | None = 0.0, window: BackoffWindow | None = None
) -> TargetReport:
    row = TargetRow(
        target="large",
        window=window or initial_window(0.0),
        processors_claimed=8,
        claim=RESERVATION,
        claim_at=kept_at,
    )
    return TargetReport(name, live=live, keeps_tickets=True, row=row, weight=2.0)


def _status(*peers: TargetReport, now: float = 10.0) -> TargetStatus:
    return status_of(EIGHT, initial_window(0.0), peers, now)


def test_reservations_count_for_as_long_as_their_factory_is_live_whatever_its_window() -> None:
    other = BackoffWindow(7, "x", 0.0, 0.0, 1)
    found = _status(_peer("f2"), _peer("f1", window=other), _peer("f3", live=False)).reservations
    assert found == (Reservation("f1", 8, 2.0, 0.0), Reservation("f2", 8, 2.0, 0.0))
    assert _status(_peer("f1"), now=RESERVATION_SECONDS_MAX).reservations == ()


def test_one_claims_no_ticket() -> None:
    assert _status(_peer("f1")).claims == ()
    assert startable(_status(_peer("f1")), 48, "f2") == 1


def test_in_back_off_nothing_could_start() -> None:
    window = BackoffWindow(1, "f1", 0.0, 100.0, 1)
    status = status_of(EIGHT, window, (), 10.0)
    assert startable(status, 48, "f1") == 0


def test_an_open_target_may_start_what_its_allowance_leaves() -> None:
    window = BackoffWindow(1, "f1", 0.0, 1.0, 1, open=True)
    busy = TargetReport(
        "f1", live=True, keeps_tickets=True, row=TargetRow(target="large", window=window, unproven=3)
    )
    assert startable(status_of(EIGHT, window, (busy,), 10.0), 40, "f1") == 1


@pytest.mark.parametrize(
    ("caps", "left"),
    [
        ({}, NO_CAP),
        ({"max_machines_running": 3}, 3),
        ({"max_processors_running": 24}, 2),
        ({"max_processors_running": 8}, 0),
    ],
)
def test_what_the_targets_own_limits_leave(caps: dict[str, int], left: int) -> None:
    target = Target(name="large", min_processors=8, max_processors=8, **caps)  # type: ignore[arg-type]
    status = status_of(target, initial_window(0.0), [_peer("f1")], 10.0)
    assert machines_left(status) == left
    assert machines_left(status, except_processors=8) == min(left + 1, NO_CAP if not caps else 3)


def test_nobody_waits_for_room_that_is_kept_for_another_target() -> None:
    running = Allocation(SHORT, 4, NOW + HOUR)
    kept = Allocation(LARGE, 4)
    assert room_at(LARGE, _room(8), [running], NOW) == NOW
    assert room_at(LARGE, _room(8), [running, kept], NOW) == NOW + HOUR
    assert room_at(LARGE, _room(4), [kept], NOW) is None


@pytest.mark.parametrize(("streak", "minutes"), [(0, 1), (1, 2), (3, 8), (9, 30), (4000, 30)])
def test_the_more_probes_found_no_work_the_later_room_is_kept_for_the_next(streak: int, minutes: int) -> None:
    window = BackoffWindow(1, "f1", 0.0, 1.0, streak)
    assert patience_seconds(status_of(EIGHT, window, (), 10.0)) == 60 * minutes
    busy = status_of(EIGHT, replace(window, open=True), (), 10.0)
    assert patience_seconds(busy) == 60
    assert patience_seconds(busy, is_filling=True) == 900


@pytest.mark.parametrize(("processors", "minutes", "serves"), [(8, 10, True), (8, 40, False), (4, 10, False)])
def test_a_probe_waits_for_room_that_others_keep_only_if_it_is_large_enough_and_new(
    processors, minutes, serves
):
    kept = Reservation("f1", processors, 1.0, 0.0)
    assert can_reuse(EIGHT, kept, 60.0 * minutes) == serves


def test_counted_jobs_get_room_without_patience_and_with_shorter_waits_between_hosts():
    counted = status_with(window=OPEN, demand=Demand(DemandKind.COUNTED, waiting=1, unserved=1))
    assert patience_seconds(counted) == 0
    assert haste(counted) < haste(status_with(window=OPEN)) == 1


@pytest.mark.parametrize("count", [0, 1, 3, 9])
def test_of_five_hosts_that_keep_room_only_as_many_go_on_as_are_allowed(count):
    names = set("abcde")
    kept = [name for name in names if keeps_reservation("large", OPEN, name, names - {name}, count)]
    assert len(kept) == min(count, 5)


def test_the_host_with_the_best_priority_goes_on_keeping_room():
    first, second = sorted("ab", key=lambda name: priority("large", OPEN, name, TICKETS))
    assert keeps_reservation("large", OPEN, first, [second], 1)


def test_a_host_whose_room_is_ten_times_nearer_waits_four_seconds_less():
    near, far = (reservation_wait_seconds(room_in, 10, Random(1)) for room_in in (360, 3600))
    assert far - near == pytest.approx(4, abs=0.1)


@pytest.mark.parametrize(
    ("room_in", "factories", "least", "most"),
    [
        pytest.param(-5, 1, 0, 0.1, id="overdue room on the only host"),
        pytest.param(math.inf, 1, 20, 20.1, id="room that is more than a day away"),
        pytest.param(0, 5000, 0, 10, id="a large space"),
    ],
)
def test_the_wait_before_room_is_kept_is_bounded(room_in, factories, least, most):
    assert least <= reservation_wait_seconds(room_in, factories, Random(1)) <= most


@pytest.mark.parametrize(("room_in", "seconds"), [(-500, 60), (HOUR, HOUR + 60), (math.inf, 24 * HOUR)])
def test_room_is_kept_until_a_minute_after_it_should_be_there_and_for_a_day_at_most(room_in, seconds):
    assert keep_seconds(room_in) == seconds


@pytest.mark.parametrize(("free", "most", "raised"), [(1, 9, 4), (1, 3, 3), (6, 9, 6)])
def test_free_room_is_raised_to_what_was_vacated_as_far_as_it_exists(free, most, raised):
    assert at_least(_room(free), _room(4), _room(most)) == _room(raised)


@pytest.mark.parametrize(
    ("hours", "useless"),
    [
        pytest.param(1, 7, id="ends too soon"),
        pytest.param(2, 3, id="what whole machines leave"),
        pytest.param(13, 7, id="ends too late"),
    ],
)
def test_which_processors_of_a_superslot_a_target_cannot_use(hours, useless):
    assert Superslot(NOW + hours * HOUR, 7).useless_to(LARGE, NOW) == useless


@pytest.mark.parametrize(
    ("target", "hours", "can"),
    [
        pytest.param(SHORT, 12, True, id="has time to spare"),
        pytest.param(LONG, 12, False, id="needs all of the time"),
        pytest.param(SHORT, 13, False, id="may not run for so long"),
    ],
)
def test_who_could_join_a_new_superslot(target, hours, can):
    assert can_join(target, Target(name="first", max_wallclock_seconds=hours * HOUR)) is can


@pytest.mark.parametrize(("workers", "free"), [(0, [2, 7]), (1, [1, 7]), (3, [6]), (99, [4])])
def test_workers_count_as_filling_what_a_target_cannot_use(workers, free):
    slots = [Superslot(NOW + HOUR, 2), Superslot(NOW + 3 * HOUR, 7)]
    assert [one.processors for one in filled_by_workers(slots, workers, LARGE, NOW)] == free
