"""Remembers log lines that report a fault, so that `vacnet health` can show them."""

from __future__ import annotations

from collections.abc import Mapping, MutableMapping

import msgspec
from structlog.typing import WrappedLogger

from vacnet.api.conditions import FAULT_SHOWN_SECONDS
from vacnet.factory.host import boot_seconds
from vacnet.problems import Problem

FAULTS_MAX = 20
FAULT_REMEDY = "if this persists, look for the cause in `journalctl -u vacnet`"


class FaultKind(msgspec.Struct, frozen=True):
    """A failure after which vacnet tries again, and which `vacnet health` shows."""

    template: str
    """The message, with the fields of the event as placeholders."""
    delay_seconds: float = 0.0
    """How long the fault must last before it is shown. When an engine restarts, a few steps always fail."""


FAULTS: Mapping[str, FaultKind] = {
    "decision.failed": FaultKind("a bug in vacnet has paused new {target} machines on this host: {error}"),
    "decision.unexplained": FaultKind("a decision cannot be explained, because of a bug in vacnet: {error}"),
    "engine.round-failed": FaultKind("{engine} machines: vacnet could not {doing}: {error}"),
    "keeper.round-failed": FaultKind("this host's machines could not be checked: {error}"),
    "loop.stalled": FaultKind(
        "the factory stalls for seconds at a time, and starts no machines for a while after each stall, "
        "because the host is overloaded or its disk hangs",
        delay_seconds=300.0,
    ),
    "machine.broken": FaultKind("machine {id} hit a bug in vacnet: {error}"),
    "machine.step-failed": FaultKind("machine {id}: the step {step} failed: {error}", delay_seconds=300.0),
    "machine.unread": FaultKind("{engine} lists machine {id}, but its details cannot be read: {why}"),
    "metadata.failed": FaultKind(
        "virtual machines may get no user_data, because of a bug in vacnet: {error}"
    ),
    "metadata.site-unreadable": FaultKind("{file}: {why}"),
    "record.not-replayed": FaultKind(
        "part of {target}'s history was skipped at start-up, because of a bug in vacnet: {error}"
    ),
}
"""The fault for each log event. Other warnings in the log have their own conditions, or need no action."""


class _Fault(msgspec.Struct, frozen=True):
    first: float
    last: float
    delay_seconds: float


_faults: dict[Problem, _Fault] = {}
"""Global, like the log."""


def note_fault(
    _logger: WrappedLogger, _method: str, line: MutableMapping[str, object]
) -> MutableMapping[str, object]:
    """Remember a log line if it reports a fault."""
    name = str(line.get("event"))
    if kind := FAULTS.get(name):
        problem = Problem(name, kind.template.format_map(line), FAULT_REMEDY)
        now = boot_seconds()
        before = _faults.pop(problem, None)
        first = before.first if before and now < before.last + FAULT_SHOWN_SECONDS else now
        _faults[problem] = _Fault(first, now, kind.delay_seconds)
        while len(_faults) > FAULTS_MAX:
            del _faults[next(iter(_faults))]
    return line


def recent_faults(now: float) -> list[Problem]:
    """Return current and recent faults; `now` is in seconds of CLOCK_BOOTTIME."""
    return [
        problem
        for problem, fault in _faults.copy().items()
        if now < fault.last + FAULT_SHOWN_SECONDS and fault.last - fault.first >= fault.delay_seconds
    ]
