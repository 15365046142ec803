"""A target keeps its colour, whatever happens to the others."""

from tests.support.answer_builders import make_target
from vacnet.api.positions import Positions
from vacnet.console.plot.colours import GREY, palette_of


def colours(positions, names):
    targets = positions.give([make_target(name) for name in names])
    palette = palette_of(targets)
    return {name: palette.entry(name) for name in names}


def test_a_target_keeps_its_colour_when_others_come_and_go():
    positions = Positions()
    first = colours(positions, "mr")
    assert first.items() < colours(positions, "bmr").items()
    assert colours(positions, "ar")["r"] == first["r"]
    assert first.items() < colours(positions, "abmr").items()


def test_colours_stay_after_a_restart():
    positions = Positions()
    positions.give([make_target("m")])
    before = positions.give([make_target("a"), make_target("m")])
    assert colours(Positions(before), "am") == colours(positions, "am") != colours(Positions(), "am")


def test_the_colours_of_targets_that_are_gone_are_used_again():
    positions = Positions()
    for name in "abcdefghijkl":
        found = colours(positions, f"z{name}")
        assert len({*found.values()} - {GREY}) == 2
