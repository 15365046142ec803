"""Numbers, bars and text of tables: exact, and harmless whatever they hold."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from vacnet import quantities
from vacnet.console import model
from vacnet.console.model import MARK, Bar, ascii_only, draw_bar


@pytest.mark.parametrize(
    ("seconds", "text"),
    [
        (-5, "0s"),
        (0, "0s"),
        (59.9, "59s"),
        (60, "1m00s"),
        (252, "4m12s"),
        (3600, "1h00m"),
        (7500, "2h05m"),
        (86399, "23h59m"),
        (86400, "1d00h"),
        (1e6, "11d13h"),
    ],
)
def test_a_duration_has_at_most_two_units(seconds, text):
    assert quantities.duration(seconds) == text


@given(st.floats(0, 1e9), st.floats(0, 1e9))
def test_a_longer_duration_never_reads_as_a_shorter_one(one, other):
    shorter, longer = sorted((one, other))
    assert _read(quantities.duration(shorter)) <= _read(quantities.duration(longer))


def _read(text):
    units = {"d": 86400, "h": 3600, "m": 60, "s": 1}
    total = number = 0
    for sign in text:
        number, total = (
            (0, total + number * units[sign]) if sign in units else (number * 10 + int(sign), total)
        )
    return total


@pytest.mark.parametrize(
    ("seconds", "text"), [(None, "-"), (0.34, "0.3s"), (9.99, "10.0s"), (10, "10s"), (-1, "0.0s")]
)
def test_short_ages_show_tenths(seconds, text):
    assert model.age(seconds) == text


@pytest.mark.parametrize(
    ("count", "text"),
    [
        (0, "0 B"),
        (1023, "1023 B"),
        (1024, "1.0 KiB"),
        (2 << 30, "2.0 GiB"),
        (310 << 30, "310 GiB"),
        (1 << 70, "1048576 PiB"),
    ],
)
def test_a_size_has_its_unit(count, text):
    assert quantities.size(count) == text


@pytest.mark.parametrize(
    ("count", "noun", "text"),
    [
        (1, "factory", "1 factory"),
        (2, "factory", "2 factories"),
        (0, "start", "0 starts"),
        (3, "key", "3 keys"),
    ],
)
def test_a_noun_agrees_with_its_count(count, noun, text):
    assert quantities.plural(count, noun) == text


@given(st.text())
def test_text_from_outside_can_move_no_cursor(text):
    shown = model.clean(text)
    assert shown.isprintable()
    assert "\x1b" not in shown


def test_text_that_is_harmless_stays_as_it_is():
    assert model.clean("300 nichts zu tun für LHCb ✓") == "300 nichts zu tun für LHCb ✓"


PARTS = st.floats(-1, 3)


@given(PARTS, st.none() | PARTS, st.integers(1, 40))
def test_a_bar_is_exactly_as_wide_as_its_column(part, mark, width):
    assert len(draw_bar(Bar(part, mark), width)) == width


@given(st.floats(0, 1), st.floats(0, 1), st.integers(1, 40))
def test_more_is_never_drawn_shorter(one, other, width):
    less, more = sorted((one, other))
    assert _eighths(draw_bar(Bar(less), width)) <= _eighths(draw_bar(Bar(more), width))


def _eighths(bar):
    return sum({" ": 0, "\u2588": 8}.get(sign, 0x2590 - ord(sign)) for sign in bar)


@given(st.floats(0, 1, exclude_min=True), st.integers(1, 40))
def test_a_little_is_never_drawn_as_nothing(part, width):
    assert draw_bar(Bar(part), width).strip()


@given(PARTS, st.floats(0, 1), st.integers(1, 40))
def test_the_mark_is_always_drawn(part, mark, width):
    assert draw_bar(Bar(part, mark), width).count(MARK) == 1


def test_the_mark_is_where_a_bar_of_that_length_ends():
    assert draw_bar(Bar(0.0, 0.5), 8) == "    \u2502   "
    assert draw_bar(Bar(0.5, 0.5), 8) == "\u2588\u2588\u2588\u2588\u2502   "


@given(PARTS, st.none() | PARTS, st.integers(1, 40))
def test_in_ascii_a_bar_keeps_its_width(part, mark, width):
    bar = ascii_only(draw_bar(Bar(part, mark), width))
    assert bar.isascii()
    assert len(bar) == width


@pytest.mark.parametrize(("names", "text"), [("abcd", "a, b, c, d"), ("abcde", "a, b, c and 2 more")])
def test_one_more_name_is_named_and_not_counted(names, text):
    assert model.summarize_names(list(names)) == text
