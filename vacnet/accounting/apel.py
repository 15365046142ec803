"""Messages for APEL: individual job records (version 0.3 or 0.4) and sync records.

APEL rejects a whole message if one record breaks its rules (`_check_fields` in its `db/records/job.py`). A
record must not end before it starts. This could happen if the clock was set while the machine ran, so the
start is computed as the end minus the time that the machine ran. Nor may a record end in the future, which
could happen if the clock was fast.
"""

from __future__ import annotations

import time
from collections.abc import Iterable, Iterator, Mapping, Sequence

from vacnet.accounting.sums import benchmarks
from vacnet.api.history import AccountedMachine, AccountingOwner

V03 = "v0.3"
V04 = "v0.4"
KIB = 1024
RECORD_END = "%%"

SERVICE_LEVELS = {"HEPscore23": "HEPscore23", "HS06": "hepspec"}
"""APEL's names for the benchmarks in the settings."""


def job_records(machines: Iterable[AccountedMachine], owner: AccountingOwner, version: str = V03) -> str:
    """Return one message with a record for each machine."""
    records = ({**_fields(machine, owner), **_service_level(machine, owner, version)} for machine in machines)
    return _message(f"APEL-individual-job-message: {version}", records)


def join(messages: Sequence[str]) -> str:
    """Return one message with the records of one or more messages of the same version."""
    return messages[0] + "".join(message.partition("\n")[2] for message in messages[1:])


def sync_record(owner: AccountingOwner, year: int, month: int, jobs: int) -> str:
    """Return a message that says how many records APEL should have for a month."""
    fields = {
        "Site": owner.site,
        "SubmitHost": submit_host(owner),
        "NumberOfJobs": jobs,
        "Month": month,
        "Year": year,
    }
    return _message("APEL-sync-message: v0.1", [fields])


def submit_host(owner: AccountingOwner) -> str:
    """Return the host name for a factory's records; APEL counts records by it."""
    return f"{owner.space}/vacnet-{owner.factory}"


def _fields(machine: AccountedMachine, owner: AccountingOwner) -> Mapping[str, object]:
    wall_seconds = round(machine.wall_seconds)
    end = round(min(machine.ended, time.time()))
    return {
        "Site": owner.site,
        "SubmitHost": submit_host(owner),
        "MachineName": machine.name,
        "Queue": machine.target,
        "LocalJobId": machine.uuid,
        "LocalUserId": owner.factory,
        "GlobalUserName": "".join(f"/DC={label}" for label in reversed(owner.factory.split("."))),
        "FQAN": machine.accounting_fqan,
        "WallDuration": wall_seconds,
        "CpuDuration": round(machine.cpu_seconds),
        "Processors": machine.processors,
        "NodeCount": 1,
        "StartTime": end - wall_seconds,
        "EndTime": end,
        "InfrastructureDescription": "APEL-VACNET",
        "InfrastructureType": "grid",
        "MemoryReal": machine.memory_peak_bytes // KIB,
    }


def _service_level(machine: AccountedMachine, owner: AccountingOwner, version: str) -> Mapping[str, object]:
    """Return the fields for the benchmark score of a processor."""
    benchmark, score = next(iter(benchmarks(machine, owner).items()))
    name = SERVICE_LEVELS[benchmark]
    if version == V04:
        return {"ServiceLevel": f"{{{name}: {score:g}}}"}
    return {"ServiceLevelType": name, "ServiceLevel": f"{score:g}"}


def _message(head: str, records: Iterable[Mapping[str, object]]) -> str:
    """Return a message in ASCII. At any other character, ssmsend stops and sends no further messages."""
    text = "\n".join([head, *(line for fields in records for line in _lines(fields))]) + "\n"
    return text.encode("ascii", "replace").decode("ascii")


def _lines(fields: Mapping[str, object]) -> Iterator[str]:
    """Yield the lines of a record, without empty fields."""
    yield from (f"{key}: {value}" for key, value in fields.items() if value != "")
    yield RECORD_END
