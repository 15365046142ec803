"""Remembers log lines that report a fault, so that `vacnet health` can show them.

A fault that lasts is logged as a warning only now and then. In between, each failure is logged at the level
`debug`, and those lines come here too, whatever the level of the log. So the end of a fault shows at once.
"""

from __future__ import annotations

from collections.abc import Mapping, MutableMapping

import msgspec
from msgspec.structs import replace
from structlog.typing import WrappedLogger

from vacnet.agent.capacity import BUG_PAUSE_SECONDS
from vacnet.api.conditions import ENDING_SECONDS, FAULT_SHOWN_SECONDS, RETURNS_WITHIN_SECONDS
from vacnet.factory.host import boot_seconds
from vacnet.problems import Problem
from vacnet.view.recurrence import Recurrence

FAULTS_MAX = 20
FAULT_REMEDY = "if this persists, look for the cause in `journalctl -u vacnet`"


class FaultKind(msgspec.Struct, frozen=True):
    """A failure after which vacnet tries again, and which `vacnet health` shows."""

    template: str
    """The message, with the fields of the event as placeholders."""
    delay_seconds: float = 0.0
    """How long the fault must last before it is shown. When an engine restarts, a few steps always fail."""
    shown_seconds: float = ENDING_SECONDS
    """How long each failure is shown."""
    returns_within_seconds: float = FAULT_SHOWN_SECONDS
    """The longest pause between two failures of one fault. Some tasks run only every ten minutes."""


def _not_retried(template: str) -> FaultKind:
    return FaultKind(template, shown_seconds=FAULT_SHOWN_SECONDS)


FAULTS: Mapping[str, FaultKind] = {
    "decision.failed": FaultKind(
        "a bug in vacnet has paused new {target} machines on this host: {error}",
        shown_seconds=BUG_PAUSE_SECONDS + ENDING_SECONDS,
    ),
    "decision.unexplained": _not_retried(
        "a decision cannot be explained, because of a bug in vacnet: {error}"
    ),
    "engine.round-failed": FaultKind("{engine} machines: vacnet could not {doing}: {error}"),
    "keeper.round-failed": FaultKind("this host's machines could not be checked: {error}"),
    "loop.stalled": FaultKind(
        "the factory stalls for seconds at a time, and starts no machines for a while after each stall, "
        "because the host is overloaded or its disk hangs",
        delay_seconds=300.0,
        returns_within_seconds=RETURNS_WITHIN_SECONDS,
    ),
    "machine.broken": FaultKind("machine {id} hit a bug in vacnet: {error}"),
    "machine.step-failed": FaultKind("machine {id}: the step {step} failed: {error}", delay_seconds=300.0),
    "machine.unread": FaultKind("{engine} lists machine {id}, but its details cannot be read: {why}"),
    "metadata.failed": _not_retried(
        "virtual machines may get no user_data, because of a bug in vacnet: {error}"
    ),
    "metadata.site-unreadable": _not_retried("{file}: {why}"),
    "record.not-replayed": _not_retried(
        "part of {target}'s history was skipped at start-up, because of a bug in vacnet: {error}"
    ),
}
"""The fault for each log event. Other warnings in the log have their own conditions, or need no action."""


class _Fault(msgspec.Struct):
    kind: FaultKind
    course: Recurrence
    first: float
    last: float

    def follow(self, now: float) -> None:
        if now >= (ended_at := self.last + self.kind.shown_seconds):
            self.course.note(ended_at, fails=False)

    def warning(self, problem: Problem, now: float) -> Problem | None:
        self.follow(now)
        if self.last - self.first < self.kind.delay_seconds:
            return None
        if self.course.keeps_returning(now):
            return Problem(problem.code, f"this keeps happening now and then: {problem.text}", problem.remedy)
        return problem if self.course.fails else None


_faults: dict[Problem, _Fault] = {}
"""Global, like the log."""


def note_fault(
    _logger: WrappedLogger, _method: str, line: MutableMapping[str, object]
) -> MutableMapping[str, object]:
    """Remember a log line if it reports a fault."""
    name = str(line.get("event"))
    if kind := FAULTS.get(name):
        problem = Problem(name, kind.template.format_map(line), FAULT_REMEDY)
        if isinstance(pause := line.get("retry_seconds"), float):
            kind = replace(kind, shown_seconds=pause + ENDING_SECONDS)
        now = boot_seconds()
        if fault := _faults.pop(problem, None):
            fault.follow(now)
        if fault is None or fault.course.is_forgotten(now):
            fault = _Fault(kind, Recurrence(kind.returns_within_seconds), now, now)
        fault.last = now
        fault.course.note(now, fails=True)
        _faults[problem] = fault
        while len(_faults) > FAULTS_MAX:
            del _faults[next(iter(_faults))]
    return line


def recent_faults(now: float) -> list[Problem]:
    """Return the faults that last or keep returning; `now` is in seconds of CLOCK_BOOTTIME."""
    return [shown for problem, fault in _faults.copy().items() if (shown := fault.warning(problem, now))]
