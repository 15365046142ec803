"""Why a worker is faulty."""

from __future__ import annotations

import enum


class Fault(enum.StrEnum):
    """Each is also the reason with which the worker is asked to leave, and which the record keeps."""

    UNHEALTHY = "worker_health_command fails"
    CUT_OFF = "its host cannot reach the queue"
    SILENT = "it has stopped reporting, and jobs wait"
    STUCK = "it takes no jobs"


def fault_in(reason: str) -> Fault | None:
    """Return the fault for which a worker was asked to leave; None if the reason is another."""
    return next((fault for fault in Fault if fault == reason), None)
