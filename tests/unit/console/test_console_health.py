"""The line of the monitoring plugin: severities, thresholds, and what a monitor can read of it."""

from __future__ import annotations

import re

import pytest

from tests import wording
from tests.support import past
from vacnet.api.answers import Condition
from vacnet.api.conditions import CONDITION_KINDS
from vacnet.api.status import Status
from vacnet.console.health import LINE_BYTES_MAX, MORE, Limits, Thresholds, judge, line, unanswered
from vacnet.problems import Problem

DATUM = re.compile(r"(\w+)=(\d+)(B|s|c|%)?(;[\d:]*){0,4}")
PLAIN = Thresholds()
EXPECTED = {
    "healthy": Status.OK,
    "one-silent": Status.WARNING,
    "draining": Status.WARNING,
    "back-off": Status.OK,
    "partitioned": Status.WARNING,
    "black-hole": Status.WARNING,
    "empty": Status.OK,
    "in-need": Status.CRITICAL,
}


@pytest.mark.parametrize("scene", past.HEALTHS)
def test_a_state_has_its_status_and_its_line(scene):
    verdict = judge(past.HEALTHS[scene], PLAIN)
    assert verdict.status is EXPECTED[scene]
    wording.check_named(f"health-{scene}", line(verdict) + "\n")


@pytest.mark.parametrize("scene", past.HEALTHS)
def test_the_line_is_one_with_one_bar_and_performance_data_that_can_be_read(scene):
    text = line(judge(past.HEALTHS[scene], PLAIN))
    assert len(text.splitlines()) == 1
    words, performance = text.split(" | ")
    assert words.startswith(f"VACNET {EXPECTED[scene].name}: ")
    assert all(DATUM.fullmatch(datum) for datum in performance.split(" "))


def test_the_worst_comes_first():
    found = [finding.status for finding in judge(past.HEALTHS["in-need"], PLAIN).findings]
    assert found == sorted(found, reverse=True)
    assert len(set(found)) > 1


def test_a_condition_set_to_ok_is_still_shown():
    verdict = judge(past.HEALTHS["draining"], Thresholds(severities={"draining": Status.OK}))
    assert verdict.status is Status.OK
    assert "new DIMMs" in line(verdict)


def test_a_condition_that_is_not_in_the_table_is_a_warning():
    assert judge(past.health(("novel", "never seen before")), PLAIN).status is Status.WARNING


@pytest.mark.parametrize(
    ("limits", "value", "status", "ranges"),
    [
        (Limits(1, 3), 0, Status.OK, "0;2"),
        (Limits(1, 3), 1, Status.WARNING, "0;2"),
        (Limits(1, 3), 3, Status.CRITICAL, "0;2"),
        (Limits(1, None), 99, Status.WARNING, "0;"),
        (Limits(None, None), 99, Status.OK, ";"),
        (Limits(10, 5, below=True), 10, Status.OK, "10:;5:"),
        (Limits(10, 5, below=True), 9.9, Status.WARNING, "10:;5:"),
        (Limits(10, 5, below=True), 4.9, Status.CRITICAL, "10:;5:"),
    ],
)
def test_a_threshold_and_its_range_say_the_same(limits, value, status, ranges):
    assert (limits.status(value), limits.ranges()) == (status, ranges)


def test_of_many_silent_peers_a_few_are_named_and_all_are_counted():
    names = tuple(f"vac{n:02}.example.org" for n in range(20))
    text = line(judge(past.health(counted=past.numbers(peers_silent=names)), PLAIN))
    wording.check(text)


def test_a_remedy_of_two_findings_is_shown_once():
    problems = [Problem("a.b", text, "REMEDY") for text in ("FIRST", "SECOND")]
    conditions = tuple(Condition(name="pipes", words=str(one), problem=one) for one in problems)
    text = line(judge(past.health(conditions=conditions), PLAIN))
    assert [text.count(part) for part in ("FIRST", "SECOND", "REMEDY")] == [1, 1, 1]


def test_a_factory_of_an_older_version_sends_no_numbers():
    text = line(judge(past.health(numbers=None), PLAIN))
    wording.check(text)


@pytest.mark.parametrize("encoding", ["utf-8", "ascii", "latin-1"])
@pytest.mark.parametrize("length", [10, 300, 5000])
def test_whatever_is_wrong_the_line_fits_and_has_its_performance_data(encoding, length):
    wrong = tuple((name, f"{name}: " + "é€" * length) for name in CONDITION_KINDS)
    verdict = judge(past.health(*wrong, counted=past.numbers(disk_total_bytes=1 << 60)), PLAIN)
    text = line(verdict, encoding)
    assert len(text.encode(encoding)) <= LINE_BYTES_MAX
    assert text.endswith(f"; {MORE} | {verdict.performance}")
    assert text.startswith(f"VACNET CRITICAL: {verdict.findings[0].name}: ")
    assert verdict.findings[1].name in text
    alone = line(unanswered(Status.UNKNOWN, Problem("a.b", "é€" * length)), encoding)
    assert len(alone.encode(encoding)) <= LINE_BYTES_MAX


def test_words_from_outside_cannot_end_the_words_or_the_line():
    text = line(unanswered(Status.CRITICAL, Problem("a.b", "a | b\nc \x1b[2J")))
    assert text == r"VACNET CRITICAL: a / b\nc \x1b[2J"
