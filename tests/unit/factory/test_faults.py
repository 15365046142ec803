"""Faults of the log reach `vacnet health`, those of an engine that restarts do not, and all of them end."""

import io

import pytest

from tests import wording
from vacnet.api.conditions import FAULT_SHOWN_SECONDS
from vacnet.factory import logs
from vacnet.factory.health import faults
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
    clock[0] += 600.0
    _fail(name, **fields)
    assert len(recent_faults(clock[0] + 600.0)) == 1
    assert recent_faults(clock[0] + FAULT_SHOWN_SECONDS) == []


@pytest.mark.parametrize("name", ["machine.step-failed", "loop.stalled"])
def test_what_may_happen_once_is_shown_if_it_goes_on(clock, name):
    _fail(name, step="engine.forget", seconds=3.0)
    assert recent_faults(clock[0]) == []
    clock[0] += 600.0
    _fail(name, step="engine.forget", seconds=4.0)
    (problem,) = recent_faults(clock[0])
    wording.check(problem)


def test_what_is_no_fault_is_not_kept_and_a_flood_is_bounded(clock):
    logs.log_event("machine.started", {"id": "1_atlas_00"})
    assert recent_faults(clock[0]) == []
    for number in range(1000):
        _fail("machine.broken", id=number)
    assert len(recent_faults(clock[0])) == FAULTS_MAX
