"""Builds a factory's answers for tests, with plausible values for the fields that a test leaves out."""

from vacnet.api.answers import SpaceState
from vacnet.api.space import FactoryState, MachineState, TargetState
from vacnet.console.table import draw

VERSION = "0.1.0"
"""Fixed, so that the recorded screens do not change with each release."""
NOW = 1_795_521_781.0
"""2026-11-24 12:03:01 UTC."""

GIB = 1 << 30


def make_target(name, state="open", words="", **changes):
    values = {
        "name": name,
        "model": "process",
        "origin": "/etc/vacnet/vacnet.toml:12",
        "share": 0.5,
        "got": 0.5,
        "machines_running": 0,
        "machines_starting": 0,
        "processors": 0,
        "state": state,
        "words": words,
        "window_number": 3,
        "window_opener": "vac02.example.org",
        "window_length_seconds": 600.0,
        "back_off_left_seconds": 0.0,
        "streak": 1,
        "proofs": 0,
        "noworks": 0,
        "tickets_available": 1,
        "tickets_taken": 0,
        "here": "furthest below its share",
    }
    return TargetState(**values | changes)


def make_factory(name, **changes):
    values = {
        "name": name,
        "itself": False,
        "state": "live",
        "heard_seconds": 0.4,
        "address": "192.0.2.11:5995",
        "flags": (),
        "processors_total": 16,
        "processors_free": 2,
        "machines_running": 14,
        "machines_starting": 0,
        "load": 13.2,
        "memory_free_bytes": 20 * GIB,
        "disk_free_bytes": 310 * GIB,
        "deadline_seconds": None,
        "version": VERSION,
        "settings_differ": False,
        "note": "",
    }
    return FactoryState(**values | changes)


def make_machine(number, target_name, state, hours=2.0, ended=None, **changes):
    started = (ended or NOW) - 3600 * hours
    values = {
        "name": f"vac01-{number:02d}.example.org",
        "id": f"1795520000_{target_name}_{number:02d}",
        "uuid": f"00000000-0000-4000-8000-0000000000{number:02d}",
        "factory": "vac01.example.org",
        "target": target_name,
        "state": state,
        "processors": 1,
        "memory_bytes": 2 * GIB,
        "kind": "PR",
        "created": started,
        "started": started,
        "ended": ended,
        "hours": hours,
        "cpu_seconds": 7000.0,
        "cpu_efficiency": 0.97,
        "cpu_efficiency_recent": 0.99,
        "deadline": NOW + 79200,
        "proven": True,
        "ticket": -1,
        "outcome": "",
        "message": "",
        "by_vacnet": False,
        "directory": f"/var/lib/vacnet/machines/1795520000_{target_name}_{number:02d}",
    }
    return MachineState(**values | changes)


def make_view(factories=(), targets=(), **changes):
    """Return the answer of vac01.example.org to `GET /v1/space`."""
    values = {
        "space": "vac.example.org",
        "factory": "vac01.example.org",
        "time": NOW,
        "version": VERSION,
        "factories": factories,
        "targets": targets,
        "starts_last_minute": 12,
        "warnings": (),
    }
    return SpaceState(**values | changes)


def drawn(view, width, *, ascii_signs=False):
    """Return a view as text without colours."""
    return "".join(f"{line.plain}\n" for line in draw(view, width, ascii_signs=ascii_signs))
