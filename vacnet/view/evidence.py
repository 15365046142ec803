"""Reads from the agent what the CPU time and age of this host's machines show."""

from __future__ import annotations

import math

from vacnet.agent.capacity import ScheduledTarget
from vacnet.agent.own_machine import OwnMachine, Sign
from vacnet.api.evidence import Evidence, EvidenceFacts, EvidenceKind


def evidence_of(machine: OwnMachine, target: ScheduledTarget, now: float) -> Evidence | None:
    """Return the evidence that counts for a machine; None if it shows none, or has a proof."""
    comparison = target.local.evidence.comparison
    if comparison is None or machine.started_at is None or machine.proved_at is not None:
        return None
    age = now - machine.started_at
    cpu = machine.cpu
    # The comparison may have changed since the machine was judged. It is quoted only while it still holds.
    if machine.sign is Sign.WORKS:
        busy_seconds = 0.0 if cpu.busy_since is None else now - cpu.busy_since
        if comparison.empty_cpu_seconds and cpu.seconds > comparison.empty_cpu_seconds:
            return Evidence(EvidenceKind.CPU_TIME, cpu.seconds, comparison.empty_cpu_seconds)
        return Evidence(EvidenceKind.LASTING_USE, busy_seconds)
    if machine.has_outlived:
        return Evidence(EvidenceKind.AGE, age, comparison.empty_seconds * (age >= comparison.age_needed))
    if machine.sign is Sign.WAITS:
        return Evidence(EvidenceKind.WAITING, age, target.status.seconds_to_show_work)
    return None


def evidence_facts(target: ScheduledTarget, now: float) -> EvidenceFacts | None:
    """Return the evidence of a target; None if its jobs are counted, or beside an older factory."""
    if (comparison := target.local.evidence.comparison) is None:
        return None
    machines = sorted(target.local.unfinished(), key=lambda machine: machine.created_at)
    waiting_age = comparison.waiting_age_seconds
    return EvidenceFacts(
        shows_work=comparison.accepts_evidence,
        empty_seconds=comparison.empty_seconds,
        empty_cpu_seconds=comparison.empty_cpu_seconds,
        waiting_age_seconds=waiting_age if math.isfinite(waiting_age) else None,
        machines=tuple(filter(None, (evidence_of(machine, target, now) for machine in machines))),
    )
