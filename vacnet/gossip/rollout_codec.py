"""Converts a target's `Rollout` for the wire, and back."""

from __future__ import annotations

from typing import Any

from msgspec import convert
from msgspec.structs import asdict, astuple

from vacnet.gossip.constants import CODE_MAX, U32_MAX
from vacnet.gossip.evidence_rows import Attempts, Concern, Evidence, OldWorkers
from vacnet.gossip.rows import NO_ROLLOUT, Rollout
from vacnet.gossip.wire_rows import WireEvidence, WireOldWorkers, WireRollout


def rollout_to_wire(rollout: Rollout) -> WireRollout | None:
    if rollout == NO_ROLLOUT:
        return None
    fields = _within_bounds(asdict(rollout)) | {
        "restarts": min(rollout.restarts, U32_MAX),
        "evidence": rollout.evidence and _evidence_to_wire(rollout.evidence),
    }
    return convert([fields[name] for name in WireRollout.__struct_fields__], WireRollout)


def rollout_from_wire(wire: WireRollout | None) -> Rollout:
    if wire is None:
        return NO_ROLLOUT
    fields: dict[str, Any] = asdict(wire) | {
        "fault": Concern(wire.fault),
        "waits_for": Concern(wire.waits_for),
        "evidence": wire.evidence and _evidence_from_wire(wire.evidence),
    }
    return Rollout(**fields)


def _evidence_to_wire(evidence: Evidence) -> WireEvidence:
    counters = (*astuple(evidence.new), *astuple(evidence.old), evidence.old_jobs)
    workers = convert(list(_within_bounds(asdict(evidence.old_workers)).values()), WireOldWorkers)
    record = (min(one, U32_MAX) for one in (evidence.record.succeeded, evidence.record.failed))
    return convert(
        [*(min(one, U32_MAX) for one in counters), workers, evidence.has_worked, *record], WireEvidence
    )


def _evidence_from_wire(wire: WireEvidence) -> Evidence:
    return Evidence(
        new=Attempts(wire.new_begun, wire.new_succeeded, wire.new_failed),
        old=Attempts(wire.old_begun, wire.old_succeeded, wire.old_failed),
        old_jobs=wire.old_jobs,
        old_workers=OldWorkers(**asdict(wire.old_workers)),
        has_worked=wire.has_worked,
        record=Attempts.of_ended(wire.record_succeeded, wire.record_failed),
    )


def _within_bounds(fields: dict[str, object]) -> dict[str, object]:
    return {name: _bounded(value) for name, value in fields.items()}


def _bounded(value: object) -> object:
    if isinstance(value, bool) or not isinstance(value, int):
        return value
    return max(0, min(int(value), CODE_MAX))
