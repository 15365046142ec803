"""Records for AUDITOR 0.7 or later, as a JSON list: the format in which its API accepts several at once."""

from __future__ import annotations

from collections.abc import Iterable
from datetime import UTC, datetime

import msgspec

from vacnet.accounting.sums import benchmarks
from vacnet.api.history import AccountedMachine, AccountingOwner

MIB = 1 << 20


def records(machines: Iterable[AccountedMachine], owner: AccountingOwner) -> str:
    """Return one record for each machine, with the machine's UUID as `record_id`."""
    return msgspec.json.encode([_record(machine, owner) for machine in machines]).decode() + "\n"


def join(lists: Iterable[str]) -> str:
    """Return one list with the records of several."""
    joined = [one for text in lists for one in msgspec.json.decode(text, type=list[msgspec.Raw])]
    return msgspec.json.encode(joined).decode() + "\n"


def _record(machine: AccountedMachine, owner: AccountingOwner) -> dict[str, object]:
    seconds = round(machine.wall_seconds)
    end = round(machine.ended)
    meta = {
        "site_id": owner.site,
        "group_id": machine.accounting_fqan or machine.target,
        "user_id": owner.factory,
        "submithost": owner.space,
        "target": machine.target,
        "outcome": machine.outcome,
    }
    return {
        "record_id": machine.uuid,
        "meta": {key: [text] for key, text in meta.items() if text},
        "components": [
            {"name": "Cores", "amount": machine.processors, "scores": _scores(machine, owner)},
            {"name": "TotalCPU", "amount": round(machine.cpu_seconds), "scores": []},
            {"name": "Memory", "amount": machine.memory_bytes // MIB, "scores": []},
        ],
        "start_time": _format_time(end - seconds),
        "stop_time": _format_time(end),
        "runtime": seconds,
    }


def _scores(machine: AccountedMachine, owner: AccountingOwner) -> list[dict[str, object]]:
    """Return all known scores. AUDITOR's plugin for APEL picks the benchmark that the site reports."""
    return [{"name": name, "value": score} for name, score in benchmarks(machine, owner).items()]


def _format_time(wall: int) -> str:
    return datetime.fromtimestamp(wall, UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
