"""The line of hosts, and how machines are dealt out along it."""

import pytest

from tests.unit.decide.statuses import report, target
from vacnet.decide.host_order import Line, even_part, in_tenths, line_of, place_of, processors_possible
from vacnet.decide.placement import Resources
from vacnet.gossip.worker_rows import Workers

GIB = 1 << 30


def place(factory="f1", *, has_started=False, spreads=False, can_start=4, **row):
    return place_of(report(factory, can_start=can_start, **row), has_started=has_started, spreads=spreads)


def places(*rooms):
    return [place(f"f{number}", can_start=room) for number, room in enumerate(rooms)]


@pytest.mark.parametrize(
    ("first", "second"),
    [
        pytest.param(place(has_started=True), place(can_start=0), id="one with room"),
        pytest.param(place(doubted=True), place(has_started=True), id="one that has not started its part"),
        pytest.param(place(), place(doubted=True, unneeded=9), id="a fit one"),
        pytest.param(
            place(spreads=True),
            place(spreads=True, workers=Workers(1, 1), unneeded=9),
            id="for a minimum, one without workers",
        ),
        pytest.param(
            place(workers=Workers(1, 1), unneeded=9), place(can_start=1), id="one that others need least"
        ),
        pytest.param(place(can_start=1), place(can_start=2), id="the fullest"),
    ],
)
def test_which_host_goes_first(first, second):
    assert first < second


def test_equal_hosts_still_have_an_order():
    assert place("f1") != place("f2")


@pytest.mark.parametrize(("unusable", "tenths"), [(0, 0), (0.26, 3), (50, 127)])
def test_how_little_a_host_is_needed_fits_into_a_row(unusable, tenths):
    assert in_tenths(unusable) == tenths


@pytest.mark.parametrize(
    ("options", "processors"),
    [
        pytest.param({}, 10, id="all"),
        pytest.param({"min_processors": 4, "max_processors": 4}, 8, id="whole machines"),
        pytest.param({"max_processors": 4}, 10, id="machines of any size"),
        pytest.param({"max_machines_per_factory": 2, "max_processors": 3}, 6, id="its cap"),
        pytest.param({"memory_bytes_per_processor": 8 * GIB}, 4, id="memory"),
        pytest.param({"gpus": 1}, 0, id="no GPU"),
    ],
)
def test_what_an_empty_host_could_give(options, processors):
    assert processors_possible(target(**options), Resources(10, 32 * GIB, 0, 0)) == processors


@pytest.mark.parametrize(
    ("wanted", "most", "parts"),
    [
        pytest.param(1, 99, [1], id="one machine"),
        pytest.param(5, 99, [2, 3], id="the fullest hosts are filled"),
        pytest.param(7, 3, [2, 3, 2], id="no host takes more than its part"),
    ],
)
def test_the_hosts_that_need_not_wait_start_exactly_the_wanted_machines(wanted, most, parts):
    hosts = places(2, 4, 8, 16)
    lines = {own.room: line_of(own, hosts, wanted, most) for own in hosts}
    assert [min(room, line.part) for room, line in lines.items() if not line.rank] == parts


def test_a_large_host_ahead_counts_for_one_turn_only():
    hosts = places(100, 200)
    assert line_of(hosts[1], hosts, 2, 8).rank == 1


@pytest.mark.parametrize(("ahead", "turns"), [(3, 0), (4, 1), (12, 2), (1020, 8)])
def test_even_hundreds_of_dead_hosts_cost_only_a_few_turns(ahead, turns):
    assert Line(wanted=4, ahead=ahead, most=8).wait_seconds(2.0) == 2.0 * turns


@pytest.mark.parametrize(
    ("wanted", "rooms", "part"),
    [
        pytest.param(3, (1, 1), 8, id="a few machines"),
        pytest.param(12, (50, 50, 50), 8, id="at least a batch"),
        pytest.param(60, (50, 50, 50), 20, id="even parts"),
        pytest.param(60, (2, 50, 50), 29, id="more beside a small host"),
        pytest.param(60, (10, 20), 60, id="all that fit, if room is short"),
    ],
)
def test_how_much_of_a_burst_one_host_takes(wanted, rooms, part):
    assert even_part(wanted, places(*rooms)) == part


def test_a_host_that_has_started_its_part_gets_no_second():
    assert even_part(40, [*places(50, 50), place("done", can_start=50, has_started=True)]) == 20


def test_for_other_machines_than_a_minimum_the_workers_of_a_host_do_not_count():
    assert place(workers=Workers(3, 3)) == place()
