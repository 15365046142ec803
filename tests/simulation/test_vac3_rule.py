"""Vac 3's rule of poll and race: the reproduction that comparisons stand on.

It is held against figures of Vac's own rule that were found without this code: creators of a probe by
the length of a poll and the size of a space, what group shares come to, superslots, back-off and fizzle.
"""

from __future__ import annotations

from collections import Counter
from random import Random

import pytest

from vacnet.config.model import Target
from vacnet.simulate.site import Hosts, Payload, Periods, Site
from vacnet.simulate.vac3 import Placed, Polled, Vac3Space, is_eligible, order, place

fuzz = (pytest.mark.fuzz, pytest.mark.timeout(3600))
DAY = 86400


BACK_OFF_SECONDS = 240
"""Longer than it takes until all factories have seen their own machines end: then all wait for one moment."""
EMPTY_SECONDS = 30.0
"""A machine's life: longer than any poll, so that the first is still there when the last racer comes."""
STEP_SECONDS = 600.0
"""A race or two."""


def creators(factories, races, *, one_is_silent):
    """Return how many machines a race made on average, where one probe would do.

    All factories have room, and the only target has no work: each back-off ends in a race. Of N factories
    whose cycle is 60 s and a poll of p seconds, 1 + N x p / (60 + p) should make one before they could know.
    """
    empty = Target(name="empty", target_share=1.0, backoff_seconds=BACK_OFF_SECONDS, fizzle_seconds=120)
    site = Site(
        name="race",
        hosts=(Hosts(name="all", processors=4, count=factories),),
        targets=(empty,),
        payloads={"empty": Payload(empty_hours=Periods(((0.0, 1e9),)), empty_seconds=EMPTY_SECONDS)},
    )
    space = Vac3Space(site, 0, one_is_silent=one_is_silent)
    while len(probes := space.log.probes("empty")) <= races:  # the last one may not be over
        space.clock.run_until(space.clock.now + STEP_SECONDS)
    return sum(probes[:races]) / races


def target(name, share=1.0, **options):
    return Target(name=name, target_share=share, backoff_seconds=600, fizzle_seconds=300, **options)


@pytest.mark.medium
@pytest.mark.parametrize(
    ("factories", "one_is_silent", "expected", "races"),
    [
        (100, False, 4.3, 150),
        (100, True, 17.6, 30),
        (500, False, 17.0, 12),
        (500, True, 84.0, 6),
        # each race of 500 takes a second; over so many the figure no longer hangs on the seed
        pytest.param(100, False, 4.3, 1500, marks=fuzz),
        pytest.param(100, True, 17.6, 500, marks=fuzz),
        pytest.param(500, False, 17.0, 200, marks=fuzz),
        pytest.param(500, True, 84.0, 100, marks=fuzz),
    ],
)
def test_so_many_factories_make_the_one_probe(factories, *, one_is_silent, expected, races):
    assert creators(factories, races, one_is_silent=one_is_silent) == pytest.approx(expected, rel=0.15)


def test_a_group_of_two_gets_half_of_its_due():
    """Two of share 1 in a group beside one of share 2: 0.17, 0.17, 0.66 where 0.25, 0.25, 0.5 is due."""
    targets = [target("a", group="pair"), target("b", group="pair"), target("c", share=2.0)]
    have, rng = Counter[str](), Random(1)
    for _ in range(3000):
        seen = {one.name: Polled(running=have[one.name]) for one in targets}
        have[order(targets, seen, 0.0, rng)[0].name] += 1
    parts = {name: count / 3000 for name, count in have.items()}
    assert parts == {
        "a": pytest.approx(1 / 6, abs=0.01),
        "b": pytest.approx(1 / 6, abs=0.01),
        "c": pytest.approx(2 / 3, abs=0.01),
    }


@pytest.mark.parametrize(
    ("seen", "at", "eligible"),
    [
        (Polled(), 0.0, True),
        (Polled(aborted_at=0.0), 600.0, False),
        (Polled(aborted_at=0.0), 601.0, True),
        (Polled(aborted_at=0.0, young=True), 899.0, False),
        (Polled(aborted_at=0.0, young=True), 901.0, True),
        (Polled(running=1000.0, aborted_at=0.0), 599.0, False),
    ],
)
def test_an_abort_keeps_all_off_until_its_time_is_over_however_many_succeed(seen, at, *, eligible):
    assert is_eligible(target("any"), seen, at) is eligible


def test_what_has_no_share_is_never_made():
    assert order([target("none", share=0.0)], {"none": Polled()}, 0.0, Random(1)) == []


LARGE = target("large", min_processors=8, max_processors=8)
SMALL = target("small", min_wallclock_seconds=3600)


@pytest.mark.parametrize(
    ("eligible", "slots", "free", "expected"),
    [
        ([LARGE], {}, 8, Placed(LARGE, 8, DAY)),
        ([LARGE], {}, 7, None),
        ([LARGE, SMALL], {}, 7, Placed(SMALL, 1, DAY)),
        # a superslot that is not full is filled first, with its deadline
        ([SMALL], {7200.0: 3}, 20, Placed(SMALL, 1, 7200.0)),
        # and its room is kept although nothing fits
        ([LARGE], {7200.0: 3}, 12, None),
        ([LARGE], {7200.0: 3}, 13, Placed(LARGE, 8, DAY)),
        # too little time is left of it
        ([SMALL], {3000.0: 3}, 20, Placed(SMALL, 1, DAY)),
        ([SMALL], {7200.0: 8}, 0, None),
    ],
)
def test_machines_are_placed_by_superslots(eligible, slots, free, expected):
    assert place(eligible, slots, free, 8, 0.0) == expected
