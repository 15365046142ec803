"""Times as admins write them."""

import time
from datetime import datetime

import pytest

from tests import wording
from vacnet.cli.output import TimeError, parse_time


@pytest.fixture(autouse=True)
def berlin(monkeypatch):
    monkeypatch.setenv("TZ", "CET-1CEST,M3.5.0,M10.5.0/3")
    time.tzset()
    yield
    monkeypatch.undo()
    time.tzset()


@pytest.mark.parametrize(
    ("text", "meant"),
    [
        ("18:00", "2026-11-24T18:00:00+01:00"),
        ("9:30", "2026-11-25T09:30:00+01:00"),
        ("12:03:30", "2026-11-24T12:03:30+01:00"),
        ("2h", "2026-11-24T14:03:01+01:00"),
        ("1h30m", "2026-11-24T13:33:01+01:00"),
        ("90m", "2026-11-24T13:33:01+01:00"),
        ("3d", "2026-11-27T12:03:01+01:00"),
        ("45s", "2026-11-24T12:03:46+01:00"),
        ("2026-11-24T18:00", "2026-11-24T18:00:00+01:00"),
        ("2026-11-24 18:00", "2026-11-24T18:00:00+01:00"),
        ("2026-11-24T18:00Z", "2026-11-24T19:00:00+01:00"),
        ("2026-11-25", "2026-11-25T00:00:00+01:00"),
        ("2027-06-01T12:00", "2027-06-01T12:00:00+02:00"),
    ],
)
def test_future_times(text, meant):
    now = datetime.fromisoformat("2026-11-24T12:03:01+01:00")
    assert parse_time(text, now, past=False) == datetime.fromisoformat(meant).timestamp()


def test_a_time_of_day_is_by_the_rules_of_its_own_day():
    """Summer time ends in the night of 25 October 2026."""
    now = datetime.fromisoformat("2026-10-24T22:00:00+02:00")
    assert (
        parse_time("21:00", now, past=False)
        == datetime.fromisoformat("2026-10-25T21:00:00+01:00").timestamp()
    )


@pytest.mark.parametrize(
    ("text", "now", "past", "meant"),
    [
        ("02:30", "2026-10-25T02:10:00+02:00", False, "2026-10-25T02:30:00+02:00"),
        ("02:30", "2026-10-25T02:40:00+02:00", False, "2026-10-25T02:30:00+01:00"),
        ("02:30", "2026-10-25T02:10:00+01:00", False, "2026-10-25T02:30:00+01:00"),
        ("2026-10-25T02:30", "2026-10-25T02:10:00+01:00", False, "2026-10-25T02:30:00+01:00"),
        ("02:30", "2026-10-25T02:40:00+01:00", False, "2026-10-26T02:30:00+01:00"),
        ("02:30", "2026-10-25T02:40:00+01:00", True, "2026-10-25T02:30:00+01:00"),
        ("02:30", "2026-10-25T02:10:00+01:00", True, "2026-10-25T02:30:00+02:00"),
        ("02:30", "2026-03-29T01:10:00+01:00", False, "2026-03-29T03:30:00+02:00"),
    ],
)
def test_which_time_is_meant_in_a_night_in_which_the_clocks_change(text, now, past, meant):
    """The hour from 02:00 comes twice on 25 October 2026, and not at all on 29 March."""
    told = parse_time(text, datetime.fromisoformat(now), past=past)
    assert told == datetime.fromisoformat(meant).timestamp()


@pytest.mark.parametrize(
    ("text", "now", "meant"),
    [
        ("09:00", "2026-11-24T12:03:01+01:00", "2026-11-24T09:00:00+01:00"),
        ("18:00", "2026-11-24T12:03:01+01:00", "2026-11-23T18:00:00+01:00"),
        ("18:00", "2026-11-24T18:00:00+01:00", "2026-11-24T18:00:00+01:00"),
        ("18:00", "2026-10-25T12:00:00+01:00", "2026-10-24T18:00:00+02:00"),
        ("18:00", "2026-03-29T12:00:00+02:00", "2026-03-28T18:00:00+01:00"),
        ("24h", "2026-10-25T12:00:00+01:00", "2026-10-24T12:00:00+01:00"),
        ("2026-10-24", "2026-10-25T12:00:00+01:00", "2026-10-24T00:00:00+02:00"),
        ("yesterday", "2026-10-25T12:00:00+01:00", "2026-10-24T00:00:00+02:00"),
        ("today", "2026-10-25T12:00:00+01:00", "2026-10-25T00:00:00+02:00"),
    ],
)
def test_past_times(text, now, meant):
    """Summer time ends on 25 October 2026 and begins on 29 March."""
    told = parse_time(text, datetime.fromisoformat(now), past=True)
    assert told == datetime.fromisoformat(meant).timestamp()


@pytest.mark.parametrize(
    "text", ["", "soon", "25:00", "12:60", "2", "h", "-2h", "1.5h", "2 h", "٢h", "18:00pm"]
)
def test_an_invalid_time_is_refused(text):
    with pytest.raises(TimeError) as caught:
        parse_time(text, datetime.fromisoformat("2026-11-24T12:03:01+01:00"), past=False)
    assert caught.value.problem.code == "time.invalid"


@pytest.mark.parametrize("text", ["2026-11-24T12:00", "2026-11-24", "0h"])
def test_a_time_that_has_passed_is_refused(text):
    with wording.raises(TimeError, "time.not-future"):
        parse_time(text, datetime.fromisoformat("2026-11-24T12:03:01+01:00"), past=False)
