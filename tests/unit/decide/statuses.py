"""Rows of factories about one target, and the status that they add up to."""

from msgspec.structs import replace

from vacnet.config.model import Target
from vacnet.decide.target_status import TargetReport, status_of
from vacnet.gossip.rows import BackoffWindow, TargetRow

NOW = 10_000.0
PROBING = BackoffWindow(number=1, opener="f0", opened_at=0.0, length_seconds=10.0, streak=0)
OPEN = replace(PROBING, open=True)


def target(**options):
    return Target(name="t", target_share=1.0, **options)


def report(factory="f1", *, live=True, keeps_tickets=True, weight=1.0, window=PROBING, **row):
    return TargetReport(factory, live, keeps_tickets, TargetRow(target="t", window=window, **row), weight)


def status_with(*reports, definition=None, window=PROBING, **fields):
    """Return the sum of these rows, in which `fields` are then replaced."""
    return replace(status_of(definition or target(), window, reports, NOW), **fields)
