"""How many large machines may start while a target of small ones is still growing."""

import pytest

from tests.unit.agent.small_space import NOW, OPEN, SmallSpace, counted, make_target
from vacnet.agent.growth import RoomToGrow
from vacnet.decide.tickets import NO_CAP

PROCESSORS = 64


def make_space(**small):
    """Return an empty host, on which each target is due 32 processors: four large machines."""
    large = make_target("large", min_processors=8, max_processors=8)
    return SmallSpace(large, make_target("small", **small), window=OPEN, processors=PROCESSORS)


def machines_due(space, name="large", growing=("small",)):
    return RoomToGrow(space.capacity, [space[one] for one in growing], PROCESSORS, NOW).machines_due(
        space[name]
    )


@pytest.mark.parametrize(
    ("large", "small", "due"),
    [
        pytest.param(0, 1, 4, id="none yet"),
        pytest.param(3, 1, 1, id="one below its share"),
        pytest.param(4, 1, 0, id="at its share"),
        pytest.param(5, 1, 0, id="above its share"),
        pytest.param(0, 40, 4, id="the growing target is above its own"),
    ],
)
def test_large_machines_stop_at_their_share(large, small, due):
    space = make_space()
    space.add_machines("large", large)
    space.add_machines("small", small)
    space.update()
    assert machines_due(space) == due


@pytest.mark.parametrize(
    "cap", ["max_machines_running", "max_processors_running", "max_machines_per_factory"]
)
def test_large_machines_get_what_the_cap_of_the_growing_target_leaves(cap):
    space = make_space(**{cap: 16})
    space.update()
    assert machines_due(space) == 6


@pytest.mark.parametrize(
    ("name", "growing"),
    [
        pytest.param("large", (), id="nothing grows"),
        pytest.param("large", ("large",), id="only the target itself grows"),
        pytest.param("small", ("large",), id="only larger machines grow"),
    ],
)
def test_there_is_no_limit_if(name, growing):
    space = make_space()
    space.update()
    assert machines_due(space, name, growing) == NO_CAP


@pytest.mark.parametrize("held", ["small", "large"])
def test_there_is_no_limit_if_one_of_the_targets_cannot_start_here(held):
    space = make_space()
    space.set_facts(holds={held: "held"})
    space.update()
    assert machines_due(space) == NO_CAP


def test_there_is_no_limit_for_counted_jobs():
    space = make_space()
    space.update()
    space.set_status("large", demand=counted(8))
    assert machines_due(space) == NO_CAP


def test_there_is_no_limit_where_room_is_kept_for_the_target():
    space = make_space()
    space.update()
    space["large"].reservation.processors = 8
    assert machines_due(space) == NO_CAP
