"""Dealing out GPUs that machines share."""

from itertools import product

import pytest

from vacnet.config.model import Target
from vacnet.decide import gpus
from vacnet.decide.placement import Allocation, Resources, fits, freed, machines_that_fit, without

ONE, TWO = Target(name="one", gpus=1), Target(name="two", gpus=2)


def host(cards, machines_per_gpu):
    return Resources(64, 1 << 60, 1 << 60, cards).sharing_gpus(machines_per_gpu)


def test_a_machine_gets_different_gpus_with_the_fewest_machines():
    assert gpus.choose(1, 3, []) == (0,)
    assert gpus.choose(1, 3, [0, 1, 2, 0, 2]) == (1,)
    assert gpus.choose(2, 3, [0, 0, 0, 1, 1]) == (1, 2)


def test_no_gpus_are_chosen_in_a_cloud():
    assert gpus.choose(1, 1 << 62, []) == ()


@pytest.mark.parametrize("wanted", [1, 2, 3, 5])
def test_as_many_machines_fit_as_can_be_placed_one_by_one(wanted):
    for places in product(range(4), repeat=4):
        left = list(places)
        placed = 0
        while sum(free > 0 for free in left) >= wanted:
            left = [free - (rank < wanted) for rank, free in enumerate(sorted(left)[::-1])]
            placed += 1
        assert gpus.machines_that_fit(wanted, places) == placed, places


def test_two_places_on_one_gpu_are_not_two_gpus():
    assert machines_that_fit(ONE, host(1, 4)) == 4
    assert fits(TWO, host(1, 4)) == 0
    machine = Allocation(ONE, 1, gpus=(0,))
    free = without(host(2, 2), [machine, machine])
    assert machines_that_fit(ONE, free) == 2
    assert fits(TWO, free) == 0
    assert machines_that_fit(TWO, freed(free, [machine])) == 1


def test_shared_gpus_do_not_lift_the_limit_of_processors():
    assert machines_that_fit(ONE, host(2, 100)) == 64


def test_each_machine_gets_a_gpu_of_its_own_where_they_are_not_shared():
    assert machines_that_fit(ONE, host(3, 1)) == 3
