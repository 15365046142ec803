"""The tables of `vacnet history` and the lines of `vacnet events`."""

import msgspec
import pytest

from tests import wording
from tests.support import past, scenes
from tests.support.answer_builders import drawn
from vacnet.console.history import DIMENSIONS, HOUR, history_view
from vacnet.console.machines import event_line
from vacnet.console.model import date_time
from vacnet.console.table import log_lines

DAY_AGO = scenes.NOW - 24 * HOUR


def screen(scene, by):
    view = history_view(past.HISTORIES[scene], scenes.NOW, by, DAY_AGO)
    return drawn(view, 80)


@pytest.mark.parametrize("scene", past.HISTORIES)
def test_recorded_history(scene):
    wording.check_named(f"history-{scene}-80", screen(scene, "target"))


@pytest.mark.parametrize("by", [by for by in DIMENSIONS if by not in {"target", "factory"}])
def test_recorded_history_by_other_dimensions(by):
    wording.check_named(f"history-by-{by}-80", screen("healthy", by))


def test_a_history_of_the_space_names_who_is_not_counted():
    view = history_view(past.SPACE_HISTORY, scenes.NOW, "factory", DAY_AGO)
    wording.check_named("history-by-factory-80", drawn(view, 80))


@pytest.mark.parametrize("scene", past.HAPPENED)
def test_recorded_events(scene):
    lines = [
        line.plain for event in past.HAPPENED[scene] for line in log_lines(event_line(event), 80, full=False)
    ]
    wording.check_named(f"events-{scene}-80", "".join(f"{line}\n" for line in lines))


def test_an_hour_in_which_nothing_ended_is_a_row_too():
    assert "11-24 09:00      0" in screen("healthy", "hour")


def test_a_rate_refers_to_the_time_covered():
    (cells,) = (
        row.cells
        for row in history_view(past.history(past.tally("a", 200, 10), hours=0.5), scenes.NOW, "target", 0)
        .tables[0]
        .rows
    )
    assert cells["rate"].text == "20.0"


def test_a_history_that_ends_earlier_says_until_when_and_has_rates_of_that_time():
    end = past.THIS_HOUR - HOUR
    counted = past.history(past.tally("a", 200, 10, hours_ago=2))
    view = history_view(counted, scenes.NOW, "target", 0, end)
    hours = (end - counted.since) / HOUR
    assert date_time(end) in drawn(view, 200)
    assert view.tables[0].rows[0].cells["rate"].text == f"{10 / hours:.1f}"
    by_hour = history_view(counted, scenes.NOW, "hour", 0, end).tables[0].rows
    assert by_hour[-2].cells["ended"].text == "10", "the last hour before the end is the last row"


def test_a_part_is_never_rounded_to_0_or_100_percent():
    assert "<1%" in screen("black-hole", "target")
    assert ">99%" in screen("black-hole", "target")


def test_a_code_with_an_unusual_outcome_has_its_own_row():
    """A machine without a last word gets 200 and is no success."""
    ends = past.history(past.tally("a", 200, 6), past.tally("a", 200, 4, outcome="neutral"))
    rows = history_view(ends, scenes.NOW, "code", 0).tables[0].rows
    assert [(row.cells["name"].text, row.cells["ended"].text) for row in rows] == [
        ("200", "6"),
        ("200 neutral", "4"),
        ("all", "10"),
    ]


def test_a_very_short_time_has_no_rate():
    brief = past.history(past.tally("a", 200, 1), hours=0.01)
    assert history_view(brief, scenes.NOW, "target", 0).tables[0].rows[0].cells["rate"].text == "-"


def test_a_shutdown_message_cannot_control_the_terminal():
    evil = past.history(past.tally("a", 200, 1, words="\x1b[2J"))
    assert "\x1b" not in drawn(history_view(evil, scenes.NOW, "target", 0), 80)


def test_an_old_history_has_a_warning():
    old = msgspec.structs.replace(past.HISTORIES["healthy"], time=scenes.NOW - 60)
    assert "1m00s" in history_view(old, scenes.NOW, "target", DAY_AGO).warnings[0].text
