"""The text of an alert. Its first line can serve as the subject of a mail."""

from __future__ import annotations

import time
from collections.abc import Collection, Sequence

from vacnet.api.causes import some_names
from vacnet.api.conditions import Measure, general_meaning
from vacnet.config.text import clean
from vacnet.factory.alerts.faults import Fault
from vacnet.factory.alerts.ledger import News

LINES_MAX = 10
"""Of each kind. Chat services refuse long messages."""


def alert(
    news: Sequence[News],
    still_open: Sequence[Fault],
    space: str,
    sender: str,
    ahead: float,
    removed: Collection[str] = (),
) -> str:
    """Return the message; `ahead` is Unix time minus the clock of `news`."""
    began = _alike([one for one in news if one.ended_at is None])
    ended = _alike([one for one in news if one.ended_at is not None])
    earlier = _alike([News(fault, 0.0) for fault in still_open])
    first = _words(began[0]) if began else f"over: {_words(ended[0])}"
    if not began and all(one.fault.host in removed for one in ended[0]):
        first = f"removed from the space: {some_names(sorted(removed))}"
    more = len(began) + len(ended) - 1
    lines = [
        f"vacnet {space}: {first}" + (f" (and {more} more)" if more else ""),
        "",
        *_limited([f"Problem: {_words(group)} ({_period(group, ahead)})" for group in began]),
        *_limited([f"Over: {_words(group)} ({_period(group, ahead)})" for group in ended]),
        *([f"Removed from the space: {some_names(sorted(removed))}"] if removed else []),
        *_limited([f"Still open: {_words(group)}" for group in earlier]),
        "",
        f"Sent by {sender}. `vacnet health --space` shows the details, and what to do.",
    ]
    return "".join(f"{clean(line)}\n" for line in lines)


def trial_alert(space: str, sender: str) -> str:
    return f"vacnet {space}: this is a test\n\nSent by {sender}. Its alert_command works.\n"


def _alike(news: Sequence[News]) -> list[list[News]]:
    """Return the faults that share a line, dead servers and hosts first."""
    groups: dict[tuple[bool, str, str], list[News]] = {}
    for one in news:
        fault = one.fault
        is_dead = bool(fault.outage) or fault.condition == Measure.SILENT
        groups.setdefault((not is_dead, fault.condition, fault.outage), []).append(one)
    return [groups[key] for key in sorted(groups)]


def _words(group: Sequence[News]) -> str:
    fault = group[0].fault
    names = some_names([one.fault.target or one.fault.host for one in group])
    if fault.outage:
        return fault.outage
    if fault.condition == Measure.SILENT:
        return f"{names} {'is' if len(group) == 1 else 'are'} unreachable"
    return f"{names}: {general_meaning(fault.condition).partition('. ')[0]}"


def _period(group: Sequence[News], ahead: float) -> str:
    began = _time(min(one.began_at for one in group) + ahead)
    ends = [one.ended_at for one in group if one.ended_at is not None]
    return f"from {began} to {_time(max(ends) + ahead)}" if ends else f"since {began}"


def _time(unix_seconds: float) -> str:
    return time.strftime("%-d %b %H:%M %Z", time.localtime(unix_seconds))


def _limited(lines: list[str]) -> list[str]:
    return lines if len(lines) <= LINES_MAX else [*lines[:LINES_MAX], f"(and {len(lines) - LINES_MAX} more)"]
