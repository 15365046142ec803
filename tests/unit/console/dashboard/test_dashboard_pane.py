"""How high panes are, and the lines of each: never too wide, and where a click says."""

from typing import Any

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from tests.support import past, scenes
from tests.support.answer_builders import make_factory, make_machine, make_target
from tests.support.scenes import NOW
from vacnet.api.history import EventState
from vacnet.console.dashboard.pane import (
    DETAILS,
    HEADING_LINES,
    OVERVIEW,
    ROWS_MIN,
    PaneRenderer,
    heights,
    panes_shown,
)
from vacnet.console.dashboard.rows import EVENTS, FACTORIES, KINDS, MACHINES, TARGETS, RowContext

MOMENT = RowContext(now=NOW)
WIDE = "界" * 30
HOSTILE = ("\x1b[2J\x1b]0;x\x07", "\u202egnorw\u202c", "a\nb\tc\r", "x" * 253, WIDE, "[red]no[/]", "\x9b31m")
THINGS: dict[str, tuple[Any, ...]] = {
    "targets": scenes.TARGETS,
    "factories": (scenes.VAC01, scenes.SILENT_04, scenes.DRAINING_02, scenes.VAC03),
    "machines": scenes.MACHINES["ended"].machines,
    "events": past.HAPPENED["back-off"] + past.HAPPENED["healthy"],
}
ODD: dict[str, tuple[Any, ...]] = {
    "targets": tuple(make_target(name, "open", f"said {name}") for name in HOSTILE),
    "factories": tuple(make_factory(name, note=name, flags=("draining",)) for name in HOSTILE),
    "machines": tuple(
        make_machine(number, "t", "running", name=name, id=name, message=name)
        for number, name in enumerate(HOSTILE)
    ),
    "events": tuple(
        EventState(serial=number, time=NOW, name="some", fields={name: name}, warning=True)
        for number, name in enumerate(HOSTILE)
    ),
}
kinds = st.sampled_from(list(KINDS))
widths, lines_given = st.integers(20, 250), st.integers(1, 60)


def filled(kind, things, at=0):
    listing = KINDS[kind].listing()
    listing.put(things)
    listing.select(at)
    return PaneRenderer(KINDS[kind], 1), listing


@given(kinds, widths, lines_given, st.booleans(), st.integers(0, 7), st.booleans())
def test_no_line_is_wider_than_the_pane_and_none_is_missing(kind, width, height, odd, at, chosen):
    renderer, listing = filled(kind, (ODD if odd else THINGS)[kind], at)
    lines = renderer.lines(listing, MOMENT, width, height, active=chosen, status=WIDE)
    assert len(lines) == height
    assert max(line.cell_len for line in lines) <= width
    assert all(line.plain.isprintable() for line in lines), "nothing in it acts on a terminal"


@given(kinds, widths, st.integers(3, 60), st.integers(0, 7))
def test_a_click_on_a_line_means_the_thing_that_is_drawn_there(kind, width, height, at):
    renderer, listing = filled(kind, THINGS[kind], at)
    drawn = renderer.lines(listing, MOMENT, width, height, active=True)
    places = [renderer.row_at(line) for line in range(-1, height + 2)][1:-2]
    assert places[:HEADING_LINES] == [None] * HEADING_LINES
    named = [place for place in places if place is not None]
    assert named == sorted(named)
    for line, place in enumerate(places):
        if place is not None and drawn[line].plain.startswith("> "):
            assert place == listing.at
        assert (place is None) == (line < HEADING_LINES or not drawn[line].plain.strip())
    assert listing.at in named
    assert set(named) == set(range(listing.top, listing.top + len(set(named))))


@pytest.mark.parametrize("kind", ["targets", "factories", "machines"])
def test_only_rows_with_long_text_get_a_second_line(kind):
    renderer, listing = filled(kind, THINGS[kind])
    wanted = renderer.lines_wanted(listing.shown, MOMENT, 80)
    lines = renderer.lines(listing, MOMENT, 80, HEADING_LINES + wanted, active=True)
    assert all(line.plain.strip() for line in lines), "as many lines as it said, and none of them empty"
    row = KINDS[kind].row_of
    for number, line in enumerate(lines[HEADING_LINES:], HEADING_LINES):
        place = renderer.row_at(number)
        assert place is not None
        first = renderer.row_at(number - 1) != place
        name = next(iter(row(listing.shown[place], MOMENT).cells.values())).text
        assert (name[:8] in line.plain) == first
    assert wanted > len(listing.shown)
    assert renderer.lines_wanted(listing.shown, MOMENT, 250) == len(listing.shown)


def test_second_lines_go_before_rows_do():
    renderer, listing = filled("targets", THINGS["targets"])
    lines = renderer.lines(listing, MOMENT, 80, HEADING_LINES + 5, active=True)
    assert [renderer.row_at(line) for line in range(2, 7)] == [0, 1, 2, None, None]
    assert "no work" in lines[4].plain, "its state keeps a place beside the rest"


def test_columns_stand_still_while_one_scrolls():
    factories = [make_factory(f"n{number}") for number in range(30)]
    factories[0] = make_factory("a-very-long-name.example.org", itself=True)
    renderer, listing = filled("factories", tuple(factories))
    first = renderer.lines(listing, MOMENT, 120, 10, active=True)[1].plain
    listing.move(29)
    assert renderer.lines(listing, MOMENT, 120, 10, active=True)[1].plain == first


def test_where_there_is_nothing_it_says_what_to_do_in_whole_words():
    renderer, listing = filled("targets", ())
    lines = renderer.lines(listing, MOMENT, 40, HEADING_LINES + 4, active=True)
    assert "vacnet config check" in " ".join(" ".join(line.plain for line in lines).split())
    lines = renderer.lines(listing, MOMENT, 80, 10, active=True, empty="Asking vac02 ...")
    assert lines[2].plain == "  Asking vac02 ..."


def test_the_heading_says_how_many_in_which_order_and_what_is_left_out():
    renderer, listing = filled("factories", THINGS["factories"])
    listing.set_filter("vac0 !silent")
    listing.sort()
    listing.reverse()
    text = renderer.lines(listing, MOMENT, 100, 5, active=True, status="of x")[0].plain
    assert text.startswith(" 1 Hosts  3 of 4  by name reversed  /vac0 !silent  of x ──")


def test_only_visible_rows_are_built():
    made = []

    def row_of(one, moment):
        made.append(one)
        return FACTORIES.row_of(one, moment)

    listing = FACTORIES.listing()
    listing.put([make_factory(f"node{number:04d}") for number in range(1_000)])
    renderer = PaneRenderer(replace(FACTORIES, row_of=row_of), 2)
    renderer.lines_wanted(listing.shown, MOMENT, 160)
    renderer.lines(listing, MOMENT, 160, 40, active=True)
    assert len(made) == 38


@pytest.mark.parametrize("kind", [TARGETS, FACTORIES, MACHINES, EVENTS], ids=lambda kind: kind.name)
def test_every_item_can_be_sorted_named_and_summarized(kind):
    listing = kind.listing()
    listing.put((*THINGS[kind.name], *ODD[kind.name]))
    for _ in listing.orders:
        listing.sort()
        assert len(listing.shown) == len(listing.all)
    for thing in listing.all:
        assert kind.name_of(thing)
        assert kind.summarize(thing).startswith(kind.name_of(thing) if kind is not EVENTS else thing.name)
        assert kind.name_of(thing) in listing.text_of(thing)


@pytest.mark.parametrize("age", [-1e12, -0.5, 0.0, 1e12, float("inf"), float("nan")])
def test_ages_that_nobody_can_have_are_drawn_all_the_same(age):
    odd = {
        "factories": make_factory("f", heard_seconds=age, load=age, deadline_seconds=age),
        "targets": make_target("t", "open", "w", share=age, got=age, last_ago_seconds=age),
        "machines": make_machine(1, "t", "running", deadline=age, created=age, started=age, hours=age),
        "events": EventState(serial=1, time=NOW, name="e", fields={"a": age}, warning=False),
    }
    for kind, thing in odd.items():
        renderer, listing = filled(kind, (thing, *THINGS[kind]))
        for _ in listing.orders:
            listing.sort()
            lines = renderer.lines(listing, RowContext(now=NOW, late_seconds=age), 160, 20, active=True)
            assert any(KINDS[kind].name_of(thing) in line.plain for line in lines)


def test_a_factory_with_more_processors_free_than_it_has_is_drawn_all_the_same():
    odd = msgspec.structs.replace(scenes.VAC01, processors_free=99, processors_total=0, memory_free_bytes=-5)
    renderer, listing = filled("factories", (odd,))
    assert "vac01" in renderer.lines(listing, MOMENT, 80, 5, active=True)[2].plain


ALL = (*OVERVIEW, *DETAILS)
lines = st.integers(-3, 200)
counts = st.integers(0, 2_000)
wishes = st.lists(st.tuples(counts, counts), min_size=1, max_size=4)


def placed(given_lines, asked):
    rows = {name: row for name, (row, _) in zip(ALL, asked, strict=False)}
    return heights(given_lines, rows, {name: more for name, (_, more) in zip(ALL, asked, strict=False)})


@given(lines, wishes)
def test_together_they_fill_the_screen_and_none_is_below_nothing(given_lines, asked):
    found = placed(given_lines, asked)
    assert sum(found.values()) == max(0, given_lines)
    assert min(found.values()) >= 0


@given(lines, wishes)
def test_only_the_last_pane_gets_more_than_it_can_fill(given_lines, asked):
    found = placed(given_lines, asked)
    for name, (rows, more) in list(zip(ALL, asked, strict=False))[:-1]:
        assert found[name] <= HEADING_LINES + rows + more


@given(lines, wishes)
def test_every_pane_gets_its_minimum(given_lines, asked):
    least = sum(HEADING_LINES + min(ROWS_MIN, rows) for rows, _ in asked)
    found = placed(given_lines, asked)
    if given_lines >= least:
        for name, (rows, _) in zip(ALL, asked, strict=False):
            assert found[name] >= HEADING_LINES + min(ROWS_MIN, rows)


@given(st.integers(-3, 200), st.integers(0, 500), st.sampled_from(ALL), st.booleans())
def test_the_chosen_pane_is_always_there(height, wanted, chosen, alone):
    shown = panes_shown(height, wanted, chosen, enlarged=alone)
    assert chosen in shown
    assert list(shown) == sorted(shown, key=ALL.index)
    assert not alone or shown == (chosen,)


def test_a_high_screen_has_all_and_a_low_one_the_overview():
    assert panes_shown(46, 100, "targets", enlarged=False) == ALL
    assert panes_shown(20, 14, "factories", enlarged=False) == OVERVIEW
    assert panes_shown(20, 8, "targets", enlarged=False) == ALL
    assert panes_shown(20, 14, "events", enlarged=False) == ("events",)


def test_the_text_of_targets_comes_before_the_hundredth_factory():
    assert heights(19, {"targets": 3, "factories": 200}, {"targets": 3, "factories": 0}) == {
        "targets": 8,
        "factories": 11,
    }
