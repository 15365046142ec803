"""The plot in a terminal: its colours, areas, axes and marks."""

import time
from xml.etree import ElementTree as ET

import pytest
from rich.console import Console

from tests import wording
from tests.support.timelines import SHARES, SINCE, eventful, steady
from vacnet.api.timeline import OTHERS, UPDATE, Mark, Point, Timeline, mark_of
from vacnet.console.plot import axes
from vacnet.console.plot.cells import GUTTER, plot_lines, points_for
from vacnet.console.plot.colours import COLOURS, GREY, Depth, Palette, palette_for
from vacnet.console.plot.stack import stack_of
from vacnet.console.plot.svg import plot_svg

MANY = {f"target-{number:03}": 1 + number for number in range(200)}


@pytest.fixture(autouse=True)
def in_berlin():
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("TZ", "CET-1CEST,M3.5.0,M10.5.0/3")
        time.tzset()
        yield
    time.tzset()


def drawn(timeline, width=80, height=10, depth=Depth.NONE, **options):
    return plot_lines(timeline, width, height, palette_for({}, timeline, depth), **options)


def first_column(lines):
    """Return the sign and the two colours of each cell, from the bottom."""
    styles = [(line.plain[GUTTER], line.get_style_at_offset(Console(), GUTTER)) for line in lines[-2::-1]]
    return [(sign, one.color and one.color.name, one.bgcolor and one.bgcolor.name) for sign, one in styles]


@pytest.mark.parametrize("by", ["target", "kind"])
def test_a_month_without_colour(by):
    wording.check([line.plain.rstrip() for line in drawn(eventful(), 100, 14, by=by, ascii_signs=True)])


def test_a_cell_is_divided_in_eighths_between_two_colours():
    timeline = steady(Point(by_target={"a": 11, "b": 10}, idle=11, drained=8, silent=8))
    blue, orange = COLOURS[0].full, COLOURS[1].full
    assert first_column(drawn(timeline, height=7, depth=Depth.FULL)) == [
        (" ", None, blue),
        ("\N{LOWER THREE EIGHTHS BLOCK}", blue, orange),
        ("\N{LOWER FIVE EIGHTHS BLOCK}", orange, None),
        ("\N{MIDDLE DOT}", None, None),
        ("\u2571", None, None),
        ("\u2573", None, None),
    ]


def test_one_machine_on_a_large_site_is_visible():
    lines = drawn(steady(Point(by_target={"a": 1}, idle=99_999)), depth=Depth.BASIC)
    assert first_column(lines)[0] == ("\N{LOWER ONE EIGHTH BLOCK}", "blue", None)


@pytest.mark.medium
@pytest.mark.parametrize("depth", Depth)
@pytest.mark.parametrize(("width", "height"), [(7, 2), (20, 3), (40, 4), (80, 6), (200, 30)])
def test_every_size_is_filled_exactly(width, height, depth):
    empty = Timeline(since=SINCE, step_seconds=0, points=())
    for timeline in (eventful(), eventful(3600, 7, MANY), steady(None), steady(Point()), empty):
        for ascii_signs in (False, True):
            lines = drawn(timeline, width, height, depth, cursor=timeline.until, ascii_signs=ascii_signs)
            assert [line.cell_len for line in lines] == [width] * height
            assert all(line.plain.isascii() for line in lines) is ascii_signs


def test_small_targets_are_folded_and_no_processor_is_lost():
    timeline = steady(Point(by_target={**MANY, OTHERS: 5000}))
    stack = stack_of(timeline, palette_for({}, timeline), "target", 10)
    assert [layer.name for layer in stack.layers] == [*list(MANY)[-len(COLOURS) :], ""]
    assert stack.top == sum(MANY.values()) + 5000
    assert stack.palette.entry("target-000") == GREY


def test_a_removed_target_does_not_change_the_colours_of_the_others():
    palette = palette_for(SHARES, steady(Point(by_target={"alice": 9})))
    assert palette.names == (*palette_for(SHARES).names, "alice")


def test_similar_names_get_different_letters():
    palette = Palette(("lhcb", "local", "l", "x1"))
    assert [palette.letter(name) for name in (*palette.names, "other")] == list("loab+")


def test_the_cursor_stands_in_the_column_of_its_time():
    lines = drawn(steady(Point(idle=8)), cursor=SINCE + 21_600, ascii_signs=True)
    assert {line.plain.rindex("|") for line in lines[:-1]} == {GUTTER + points_for(80) // 4}
    assert "21 Nov 02:00" in lines[-1].plain


def test_the_latest_update_is_readable_among_many_marks():
    marks = [Mark(SINCE + 600 * number, "drain", "\x1b[2J\u4e2d") for number in range(144)]
    lines = drawn(steady(Point(idle=8), marks=(*marks, Mark(SINCE + 86_000, UPDATE, "0.13"))))
    assert "0.13" in lines[0].plain
    assert (lines[0].cell_len, lines[0].plain.isprintable()) == (80, True)


def test_an_update_of_one_host_after_another_names_them_all():
    marks = tuple(mark_of(SINCE + 3600 * hour, UPDATE, [f"vac{hour}"], "2.0") for hour in (1, 2, 3))
    assert "vac1, vac2, vac3" in drawn(steady(Point(idle=8), marks=marks))[0].plain


def test_labels_stay_round_when_summer_time_ends():
    timeline = Timeline(since=1_792_879_200, step_seconds=3600, points=(None,) * 25)
    labels = [(round(25 * at), text) for at, text in axes.time_labels(timeline, 5, elapsed=False)]
    assert labels == [(0, "25 Oct"), (7, "06:00"), (13, "12:00"), (19, "18:00"), (25, "26 Oct")]


@pytest.mark.medium
@pytest.mark.parametrize("size", [(320, 320), (1100, 480)])
def test_svg_is_well_formed_whatever_the_names_and_the_data(size):
    name = '<b a="&">'
    odd = steady(Point(by_target={name: 8}), marks=(Mark(SINCE + 9, UPDATE, f"{name}\x00\uffff"),))
    empty = Timeline(since=SINCE, step_seconds=0, points=())
    for timeline in (eventful(shares=MANY), steady(None), steady(Point()), empty, odd):
        picture = ET.fromstring(plot_svg(timeline, palette_for({}, timeline), name, size=size))  # noqa: S314 (our own)
        assert not picture.findall(".//{*}b")
    assert f"{name} 100%" in picture.itertext()


def test_svg_leaves_a_gap_open():
    point = Point(by_target={"a": 8})
    timeline = Timeline(since=SINCE, step_seconds=60, points=(point, None, point))
    picture = ET.fromstring(plot_svg(timeline, palette_for({"a": 1}), "site"))  # noqa: S314 (our own)
    assert picture.find(f"{{*}}path[@fill='{COLOURS[0].full}']").get("d").count("M") == 2
