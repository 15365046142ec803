import pytest
from msgspec.structs import replace

from tests import wording
from tests.support import scenes
from tests.support.answer_builders import drawn, make_view
from vacnet.api.answers import Flaw
from vacnet.console.factories import HostLook, factory_row
from vacnet.console.machines import machine_row, machines_view
from vacnet.console.model import CROSSED
from vacnet.console.peers import peers_view
from vacnet.console.space import space_view
from vacnet.console.targets import OUTCOMES, targets_view


def test_a_fresh_answer_has_no_warning():
    assert space_view(scenes.HEALTHY, scenes.NOW + 1).warnings == ()


@pytest.mark.parametrize(
    ("view", "state"),
    [
        (space_view, scenes.HEALTHY),
        (machines_view, scenes.MACHINES["working"]),
        (peers_view, scenes.PEERS["one-silent"]),
    ],
)
def test_an_old_answer_says_how_old_it_is(view, state):
    assert "2m05s" in view(state, scenes.NOW + 125).warnings[0].text


def test_the_age_of_the_answer_adds_to_the_heard_column():
    assert factory_row(scenes.VAC02, 100.0, HostLook()).cells["heard"].text == "1m40s"


def test_a_clock_that_went_back_makes_nothing_old():
    assert space_view(scenes.HEALTHY, scenes.NOW - 3600).warnings == ()


def test_a_machine_that_never_started_ran_for_no_time_also_if_the_clock_was_set_since():
    failed = replace(scenes.ENDED[0], started=None, created=scenes.NOW - 2190 * 86400)
    assert machine_row(failed, scenes.NOW).cells["ran"].text == "0s"


def test_numbers_of_a_silent_factory_are_marked_as_the_last_heard():
    row = factory_row(scenes.SILENT_04, 0.0, HostLook())
    assert not row.stale  # the worst line must not be the faintest
    assert (row.cells["processors"].text, row.cells["running"].text) == ("?/16", "16?")
    assert {sign for sign, _ in row.cells["bar"].bar.inks(8)} == {CROSSED}


def test_only_processors_of_live_factories_count_as_used():
    header = drawn(space_view(scenes.ONE_SILENT, scenes.NOW), 160).splitlines()[1]
    assert {"53%", "64", "34", "16"} <= set(header.split())


@pytest.mark.parametrize("flaw", ["refused", "bad_pipes"])
def test_an_empty_table_of_targets_says_why_it_is_empty(flaw):
    state = make_view((scenes.VAC01,), **{flaw: (Flaw(name="a", words="broken"),)})
    wording.check(drawn(targets_view(state, scenes.NOW), 160))


def test_the_note_of_a_draining_factory_is_not_preceded_by_its_status():
    own = replace(scenes.VAC01, flags=("draining",), note="NOTE")
    assert factory_row(own, 0.0, HostLook()).cells["note"].text == "NOTE"
    assert factory_row(replace(own, itself=False), 0.0, HostLook()).cells["note"].text == "NOTE"


def test_every_kind_of_outcome_has_a_sign_of_its_own():
    assert len({sign.glyph for sign in OUTCOMES.values()}) == len(OUTCOMES)


def test_factory_states_differ_without_colours():
    factories = (scenes.VAC02, scenes.SILENT_04, scenes.DRAINING_02)
    shown = {
        (
            factory_row(factory, 0.0, HostLook()).cells["name"].text[0],
            factory_row(factory, 0.0, HostLook()).cells["note"].text,
        )
        for factory in factories
    }
    assert len(shown) == 3
