"""Warnings are logged when they come and when their topic is clear again, and their number is limited."""

import pytest

from vacnet.config.file_problems import FileProblem, Place
from vacnet.factory.health.warnings import WARNINGS_MAX, Warnings
from vacnet.problems import Problem

MANY = [Problem("test.many", str(number)) for number in range(100)]
A, B, C = MANY[:3]


def test_each_warning_is_logged_once():
    events = []
    warnings = Warnings(events.append)
    warnings.replace("settings", [A, B])
    warnings.replace("settings", [B, C])
    warnings.replace("peers", [])
    assert [(event.name, event.fields) for event in events] == [
        ("settings.bad", {"why": str(problem)}) for problem in (A, B, C)
    ]
    assert warnings.current() == warnings.about("settings") == (B, C)


@pytest.mark.parametrize(
    ("topic", "logged"),
    [
        ("restart", [("settings.waiting", False), ("settings.waits-no-more", False)]),
        ("override", [("override.in-force", False), ("override.gone", False)]),
        ("peers", [("peers.bad", True), ("peers.good", False)]),
    ],
)
def test_a_topic_begins_and_ends_with_an_event(topic, logged):
    events = []
    warnings = Warnings(events.append)
    warnings.replace(topic, [A])
    warnings.replace(topic, [])
    assert [(event.name, event.warning) for event in events] == logged
    assert warnings.current() == ()


def test_a_problem_in_a_file_keeps_its_place_and_remedy():
    warnings = Warnings(lambda _event: None)
    warnings.replace("settings", [FileProblem("a.b", "WHY", "REMEDY", place=Place("f", 3), key="k")])
    assert warnings.current() == (Problem("a.b", "f:3: k: WHY", "REMEDY"),)


def test_a_file_of_garbage_does_not_fill_the_header():
    warnings = Warnings(lambda _event: None)
    warnings.replace("settings", MANY)
    assert len(warnings.current()) == WARNINGS_MAX


def test_a_temporary_warning_expires_and_is_not_logged(monkeypatch):
    events, now = [], 100.0
    monkeypatch.setattr("vacnet.factory.health.warnings.boot_seconds", lambda: now)
    warnings = Warnings(events.append)
    for problem in MANY:
        warnings.show_for(10.0, problem)
    assert len(warnings.current()) == WARNINGS_MAX
    now += 5.0
    warnings.show_for(10.0, MANY[-1])
    now += 6.0
    assert warnings.current() == warnings.temporary() == (MANY[-1],)
    assert events == []
