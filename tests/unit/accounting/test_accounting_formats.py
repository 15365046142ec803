"""The formats of accounting records: field names, sums, and clocks that were changed."""

import csv
import io
import json
import time

import pytest
from msgspec.structs import replace

from vacnet.accounting import apel, auditor
from vacnet.accounting.sums import Sum, as_csv, sums
from vacnet.api.history import AccountedMachine, AccountingOwner

OWNER = AccountingOwner(
    site="UKI-EXAMPLE",
    space="vac.example.org",
    factory="vac01.example.org",
    benchmark_name="HEPscore23",
    benchmark_per_processor=18.5,
)
MACHINE = AccountedMachine(
    serial=1,
    uuid="6c1a5c0e-3f0e-4f6e-9d5c-8f3a53b7a001",
    name="vac01-00.example.org",
    target="atlas-prod",
    accounting_fqan="/atlas/Role=production",
    processors=8,
    memory_bytes=16 << 30,
    memory_peak_bytes=5 << 30,
    benchmark_name="HEPscore23",
    benchmark_per_processor=17.2,
    started=1_796_054_400.0,
    ended=1_796_058_000.4,
    wall_seconds=3600.4,
    cpu_seconds=20_000.6,
    outcome="ok",
    code=200,
)
LEVELS = {
    ("HEPscore23", apel.V03): ["ServiceLevelType: HEPscore23", "ServiceLevel: 17.2"],
    ("HS06", apel.V03): ["ServiceLevelType: hepspec", "ServiceLevel: 17.2"],
    ("HEPscore23", apel.V04): ["ServiceLevel: {HEPscore23: 17.2}"],
    ("HS06", apel.V04): ["ServiceLevel: {hepspec: 17.2}"],
    ("", apel.V03): ["ServiceLevelType: HEPscore23", "ServiceLevel: 18.5"],
    ("", apel.V04): ["ServiceLevel: {HEPscore23: 18.5}"],
}


def test_a_job_record_has_the_fields_of_apel():
    assert apel.job_records([MACHINE], OWNER).splitlines() == [
        "APEL-individual-job-message: v0.3",
        "Site: UKI-EXAMPLE",
        "SubmitHost: vac.example.org/vacnet-vac01.example.org",
        "MachineName: vac01-00.example.org",
        "Queue: atlas-prod",
        "LocalJobId: 6c1a5c0e-3f0e-4f6e-9d5c-8f3a53b7a001",
        "LocalUserId: vac01.example.org",
        "GlobalUserName: /DC=org/DC=example/DC=vac01",
        "FQAN: /atlas/Role=production",
        "WallDuration: 3600",
        "CpuDuration: 20001",
        "Processors: 8",
        "NodeCount: 1",
        "StartTime: 1796054400",
        "EndTime: 1796058000",
        "InfrastructureDescription: APEL-VACNET",
        "InfrastructureType: grid",
        "MemoryReal: 5242880",
        "ServiceLevelType: HEPscore23",
        "ServiceLevel: 17.2",
        "%%",
    ]


@pytest.mark.parametrize(("benchmark", "version"), LEVELS)
def test_the_benchmark_score_has_the_format_of_each_version(benchmark, version):
    text = apel.job_records([replace(MACHINE, benchmark_name=benchmark)], OWNER, version)
    assert text.startswith(f"APEL-individual-job-message: {version}\n")
    assert [line for line in text.splitlines() if line.startswith("ServiceLevel")] == LEVELS[
        benchmark, version
    ]


def test_a_clock_that_was_set_back_puts_no_end_before_its_start():
    text = apel.job_records([replace(MACHINE, ended=MACHINE.started - 86_400)], OWNER)
    fields = dict(line.split(": ", 1) for line in text.splitlines() if ": " in line)
    assert int(fields["EndTime"]) - int(fields["StartTime"]) == int(fields["WallDuration"]) == 3600


def test_an_end_in_the_future_is_now_for_apel():
    text = apel.job_records([replace(MACHINE, ended=time.time() + 30 * 86_400)], OWNER)
    fields = dict(line.split(": ", 1) for line in text.splitlines() if ": " in line)
    assert int(fields["EndTime"]) <= time.time() + 1
    assert int(fields["EndTime"]) - int(fields["StartTime"]) == 3600


def test_without_any_benchmark_a_processor_counts_as_1():
    machine, owner = (
        replace(one, benchmark_name="", benchmark_per_processor=0.0) for one in (MACHINE, OWNER)
    )
    assert "ServiceLevelType: HEPscore23\nServiceLevel: 1\n" in apel.job_records([machine], owner)
    ((cores, *_),) = (one["components"] for one in json.loads(auditor.records([machine], owner)))
    assert cores["scores"] == [{"name": "HEPscore23", "value": 1.0}]


def test_ssmsend_can_send_the_name_of_any_site():
    owner = replace(OWNER, site="Universität")
    assert "Site: Universit?t\n" in apel.job_records([MACHINE], owner)
    assert "Site: Universit?t\n" in apel.sync_record(owner, 2026, 11, 1)


def test_a_sync_record_has_the_fields_of_apel():
    assert apel.sync_record(OWNER, 2026, 11, 17).splitlines() == [
        "APEL-sync-message: v0.1",
        "Site: UKI-EXAMPLE",
        "SubmitHost: vac.example.org/vacnet-vac01.example.org",
        "NumberOfJobs: 17",
        "Month: 11",
        "Year: 2026",
        "%%",
    ]


def test_auditor_gets_what_its_own_client_makes():
    """The fields, names and times as `to_json` of python-auditor 0.10 prints them."""
    (record,) = json.loads(auditor.records([MACHINE], OWNER))
    assert record == {
        "record_id": MACHINE.uuid,
        "meta": {
            "site_id": ["UKI-EXAMPLE"],
            "group_id": ["/atlas/Role=production"],
            "user_id": ["vac01.example.org"],
            "submithost": ["vac.example.org"],
            "target": ["atlas-prod"],
            "outcome": ["ok"],
        },
        "components": [
            {"name": "Cores", "amount": 8, "scores": [{"name": "HEPscore23", "value": 17.2}]},
            {"name": "TotalCPU", "amount": 20_001, "scores": []},
            {"name": "Memory", "amount": 16_384, "scores": []},
        ],
        "start_time": "2026-11-30T16:00:00Z",
        "stop_time": "2026-11-30T17:00:00Z",
        "runtime": 3600,
    }


@pytest.mark.parametrize(
    ("own", "scores"),
    [
        ("", {"HEPscore23": 18.5}),
        ("HS06", {"HS06": 17.2, "HEPscore23": 18.5}),
        ("HEPscore23", {"HEPscore23": 17.2}),
    ],
)
def test_auditor_always_gets_the_benchmark_of_today(own, scores):
    """Its APEL plugin ends at a record without the one benchmark that the site reports."""
    (record,) = json.loads(auditor.records([replace(MACHINE, benchmark_name=own)], OWNER))
    cores = record["components"][0]
    assert {one["name"]: one["value"] for one in cores["scores"]} == scores


def test_sums_are_by_target_group_or_month():
    later = replace(MACHINE, target="atlas-test", ended=MACHINE.ended + 86_400, benchmark_name="")
    assert [one.name for one in sums([later, MACHINE], "target")] == ["atlas-prod", "atlas-test"]
    assert [(one.name, one.machines) for one in sums([later, MACHINE], "group")] == [
        (MACHINE.accounting_fqan, 2)
    ]
    assert [one.name for one in sums([later, MACHINE], "month")] == ["2026-11", "2026-12"]
    (total,) = sums([MACHINE], "target")
    assert total.processor_seconds == 8 * 3600.4
    assert total.score_seconds == pytest.approx(8 * 3600.4 * 17.2)


def test_machines_that_had_one_name_after_another_are_not_added_up():
    next_one = replace(MACHINE, ended=MACHINE.ended + 2)
    assert [one.machines for one in sums([MACHINE, next_one], "machine")] == [1, 1]


@pytest.mark.parametrize("name", ["=1+1", "+1", "-1", "@SUM(A1)", "\t=1", "plain", 'a "quoted", one'])
def test_text_stays_text_in_a_spreadsheet(name):
    ((_, row),) = [list(csv.reader(io.StringIO(as_csv([Sum(name=name)], Sum))))]
    assert row[0] == (f"'{name}" if name[0] in "=+-@\t" else name)
