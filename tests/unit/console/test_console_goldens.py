import itertools
import re
from functools import partial

import msgspec
import pytest

from tests import wording
from tests.support import scenes
from tests.support.answer_builders import drawn, make_target, make_view
from vacnet.console.factories import factories_view
from vacnet.console.machines import machines_view
from vacnet.console.model import ascii_only
from vacnet.console.peers import listed_view, peers_view
from vacnet.console.space import space_view
from vacnet.console.table import fit_columns, title_line
from vacnet.console.targets import targets_view
from vacnet.problems import Problem

OF_SPACE = {"space": space_view, "targets": targets_view, "factories": factories_view}
VIEWS = {
    **{
        f"{command}-{scene}": partial(view, state, scenes.NOW)
        for (command, view), (scene, state) in itertools.product(OF_SPACE.items(), scenes.SPACES.items())
    },
    **{
        f"machines-{scene}": partial(machines_view, state, scenes.NOW)
        for scene, state in scenes.MACHINES.items()
    },
    **{f"peers-{scene}": partial(peers_view, state, scenes.NOW) for scene, state in scenes.PEERS.items()},
    "peers-no-daemon": partial(
        listed_view, ("vac02.example.org", "vac03.example.org:5996"), "/etc/vacnet/peers.toml"
    ),
}
"""Called by the tests, because times are formatted in the zone that is set then."""
REPEATS = {"targets-one-silent", "targets-draining", "targets-partitioned", "factories-back-off"}
"""These scenes differ from `healthy` only in ways that the command does not show."""
WIDE = (
    "space-one-silent",
    "targets-black-hole",
    "factories-draining",
    "machines-working",
    "machines-ended",
    "peers-one-silent",
)
"""For each set of columns, a scene that fills them all."""


@pytest.mark.parametrize(
    ("name", "width"),
    [*((name, 80) for name in VIEWS if name not in REPEATS), *((name, 160) for name in WIDE)],
)
def test_recorded_screen(name, width):
    wording.check_named(f"{name}-{width}", drawn(VIEWS[name](), width))


@pytest.mark.parametrize("name", ["space-partitioned", "machines-ended"])
def test_recorded_screen_in_ascii(name):
    wording.check_named(f"{name}-80-ascii", drawn(VIEWS[name](), 80, ascii_signs=True))


@pytest.mark.parametrize("name", VIEWS)
def test_ascii_changes_only_the_signs(name):
    text = drawn(VIEWS[name](), 80, ascii_signs=True)
    assert text == ascii_only(drawn(VIEWS[name](), 80))
    assert max(map(len, text.splitlines())) <= 80


def test_a_bad_peers_file_is_reported_without_the_advice_to_add_peers():
    words = "/etc/vacnet/peers.toml:2: this is not valid TOML"
    text = drawn(listed_view((), "/etc/vacnet/peers.toml", (words,)), 80)
    assert f"! {words}" in text
    assert "peers add" not in text


@pytest.mark.parametrize("name", VIEWS)
@pytest.mark.parametrize("width", [40, 50, 60, 70, 80])
def test_no_heading_is_cut_however_narrow_the_terminal_is(name, width):
    for table in VIEWS[name]().tables:
        layout = fit_columns(table, width)
        line = title_line(layout).plain
        assert len(line) <= width
        assert re.split(" {2,}", line.strip()) == [
            column.title.strip() if len(column.title) <= room else column.short
            for column, room in layout.columns
            if column.title
        ]


def test_a_warning_says_that_the_factory_no_longer_answers():
    view = space_view(
        scenes.HEALTHY,
        scenes.NOW + 42,
        trouble=Problem("control.no-factory", "no factory is listening on /run/vacnet/control.sock"),
    )
    wording.check_named("space-no-daemon-80", drawn(view, 80))


def test_refused_senders_are_listed_above_the_peers():
    words = "datagrams from 192.0.2.9:8885 are refused: it uses a key this factory did not have"
    state = msgspec.structs.replace(scenes.PEERS["one-silent"], warnings=(words,))
    assert f"! {words}" in " ".join(drawn(peers_view(state, scenes.NOW), 80).split())


def test_a_warning_in_the_note_of_a_peer_is_not_repeated_above_the_table():
    state = msgspec.structs.replace(scenes.PEERS["one-silent"], warnings=("a", "b"), other_warnings=("b",))
    assert [cell.text for cell in peers_view(state, scenes.NOW).warnings] == ["! b"]


@pytest.mark.parametrize(
    ("factory", "marked"),
    [
        (scenes.VAC03, False),
        (scenes.VAC04, False),
        (msgspec.structs.replace(scenes.VAC04, flags=("veto",)), True),
    ],
    ids=["low", "high but allowed", "high"],
)
def test_the_legend_explains_the_mark_of_a_high_load_only_if_it_is_used(factory, marked):
    legend = space_view(make_view((scenes.VAC01, factory)), scenes.NOW).legend
    assert sum(cell.text[0] == "!" for cell in legend) == marked


@pytest.mark.parametrize("view", [targets_view, space_view])
def test_a_hold_on_this_host_is_shown_once(view):
    held = make_target("a", words="HOLD; SPACE", here="HOLD", here_rule="hold.here", held_here=True)
    shown = view(make_view((scenes.VAC01,), (held,)), scenes.NOW)
    assert drawn(shown, 200).count("HOLD") == 1


def test_the_state_is_not_repeated_from_the_older_decision():
    back_off = msgspec.structs.replace(
        scenes.SKA,
        here="back-off ends in 4m13s; vac02.example.org opened window 19",
        here_rule="window.back-off",
    )
    words = "held across the space for the last 9s by vac02.example.org: ticket 4711"
    held = msgspec.structs.replace(scenes.LHCB, state="held", words=words, here=words, here_rule="hold.space")
    text = " ".join(
        drawn(targets_view(scenes.space((scenes.VAC01,), (back_off, held)), scenes.NOW), 160).split()
    )
    assert "4m12s left" in text
    assert "4m13s" not in text
    assert text.count("ticket 4711") == 1
