"""A host on which everything fails spends few machines; sound hosts are left alone at any base rate."""

from __future__ import annotations

import math
from itertools import pairwise

import pytest

from tests.simulation.decide_space import target
from tests.simulation.hosts import Hosts
from vacnet.decide.host_failures import NOT_SUSPECTED, suspected

DAY = 86_400.0
HOUR = 3_600.0
PEERS = 99
PLACES = 10
RATES = (0.0, 0.02, 0.2)
BROKEN_AT = 1.5 * HOUR


def _upper_limit(alarms):
    """Return the upper 95 % limit of a Poisson mean of which so many were seen."""
    mean = float(alarms)
    while sum(math.exp(-mean) * mean**n / math.factorial(n) for n in range(alarms + 1)) > 0.05:
        mean += 0.05
    return mean


@pytest.mark.medium
@pytest.mark.parametrize("base", RATES)
@pytest.mark.parametrize(
    "days",  # at 10 machines an hour and host, 33 days are 800,000 machines
    [1 / 6, pytest.param(33, marks=pytest.mark.largest)],
)
def test_a_black_hole_is_found_by_itself_and_nobody_else_in_the_same_run(base, days):
    def course(host, now, rng):
        if host == 0 and now > BROKEN_AT:
            return 500, math.inf, 5.0
        if rng.random() < base:
            return 500, math.inf, rng.uniform(1, 60)
        return 200, 60.0, HOUR * rng.uniform(0.5, 1.5)

    space = Hosts(
        target("work", backoff=60), PEERS + 1, PLACES, course, days * DAY, seed=3, steady_from=HOUR
    ).run()
    wasted = [at for at in space.failures[0] if at > BROKEN_AT]
    assert 1 <= sum(later - at < HOUR / 2 for at, later in pairwise(wasted)) < 10  # then one each half hour
    alarms = sum(space.alarms.values()) - space.alarms[0]
    assert space.alarms[0] == 1
    assert alarms == 0 if days < 1 else _upper_limit(alarms) / (PEERS * days) < 1e-3
    assert space.blamed == 0


def test_a_suspicion_pauses_for_half_an_hour_each_time_and_keeps_its_beginning():
    suspicion, lengths, now = NOT_SUSPECTED, [], 0.0
    for _ in range(5):
        suspicion = suspected(suspicion, 9, 0.2, now)
        lengths.append((suspicion.until - now) / HOUR)
        now = suspicion.until
    assert lengths == [0.5] * 5
    assert suspicion.since == 0.0
