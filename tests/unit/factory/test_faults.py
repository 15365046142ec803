"""Faults of the log reach `vacnet health`, those of an engine that restarts do not, and all of them end."""

import io

import pytest

from tests import wording
from vacnet.agent.events import ReportBug
from vacnet.drivers.base import FailureLog
from vacnet.factory import logs
from vacnet.factory.health import faults
from vacnet.factory.health.bug_log import BugLog
from vacnet.factory.health.faults import FAULTS, FAULTS_MAX, recent_faults


@pytest.fixture
def clock(monkeypatch):
    """Begin without any fault, at a time that the test sets."""
    now = [1000.0]
    monkeypatch.setattr(faults, "boot_seconds", lambda: now[0])
    monkeypatch.setattr(faults, "_faults", {})
    logs.set_up("json", io.StringIO())
    return now


def _fail(name, **fields):
    logs.log_event(
        name, {"engine": "docker", "id": "1_atlas_00", "error": "OSError: no", **fields}, warning=True
    )


@pytest.mark.parametrize("name", [name for name, kind in FAULTS.items() if not kind.delay_seconds])
def test_a_fault_is_shown_until_it_has_been_over_for_a_while(clock, name):
    fields = {"doing": "measure", "why": "no labels", "file": "/k", "target": "atlas"}
    _fail(name, **fields)
    (problem,) = recent_faults(clock[0])
    assert problem.code == name
    wording.check(problem)
    assert recent_faults(clock[0] + FAULTS[name].shown_seconds) == []


@pytest.mark.parametrize("name", ["machine.step-failed", "loop.stalled"])
def test_what_may_happen_once_is_shown_if_it_goes_on_and_ends_within_a_minute(clock, name):
    for _ in range(10):
        _fail(name, step="engine.forget", seconds=3.0)
        assert recent_faults(clock[0]) == []
        clock[0] += 30.0
    _fail(name, step="engine.forget", seconds=4.0)
    (problem,) = recent_faults(clock[0])
    wording.check(problem)
    assert recent_faults(clock[0] + 55.0) == []


def test_a_fault_is_shown_until_the_next_attempt_that_its_line_announces(clock):
    _fail("engine.round-failed", doing="pin machines", retry_seconds=600.0)
    assert [len(recent_faults(clock[0] + later)) for later in (600.0, 660.0)] == [1, 0]


def test_two_stalls_that_are_far_apart_are_no_warning(clock):
    _fail("loop.stalled")
    clock[0] += 600.0
    _fail("loop.stalled")
    assert recent_faults(clock[0]) == []


def test_a_rare_task_that_fails_each_time_is_shown_in_between_and_says_so(clock):
    for _ in range(3):
        _fail("keeper.round-failed")
        clock[0] += 600.0
    (problem,) = recent_faults(clock[0])
    wording.check(problem)
    assert recent_faults(clock[0] + 600.0) == []


def test_a_fault_that_is_logged_only_once_is_shown_as_long_as_it_lasts(clock):
    logs.set_up("json", written := io.StringIO())
    failures, bugs = FailureLog("docker"), BugLog()
    for _ in range(20):
        clock[0] += 10.0
        bugs.report(ReportBug("decision.failed", ValueError("no"), "atlas"))
        with failures.tolerate("measure"):
            raise OSError
    assert len(recent_faults(clock[0])) == len(written.getvalue().splitlines()) == 2
    assert [problem.code for problem in recent_faults(clock[0] + 55.0)] == ["decision.failed"]
    assert recent_faults(clock[0] + 115.0) == []  # its target was paused for a minute


def test_what_is_no_fault_is_not_kept_and_a_flood_is_bounded(clock):
    logs.log_event("machine.started", {"id": "1_atlas_00"})
    assert recent_faults(clock[0]) == []
    for number in range(1000):
        _fail("machine.broken", id=number)
    assert len(recent_faults(clock[0])) == FAULTS_MAX
