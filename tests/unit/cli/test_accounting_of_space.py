"""`vacnet accounting --space`: its period, its parts, and how it says that factories are missing."""

import csv
import json
import time
from datetime import datetime

import pytest
from msgspec.structs import replace

from tests import wording
from tests.support.answer_builders import drawn
from tests.support.canned_factory import answering
from tests.unit.accounting.test_accounting_formats import MACHINE, OWNER
from vacnet.accounting.report import space_report
from vacnet.api.accounting import Promise, SpaceAccounting, Usage
from vacnet.api.answers import Accounting, ErrorAnswer
from vacnet.cli.accounting import LISTED_MAX, space_period
from vacnet.command_errors import UsageError
from vacnet.console.accounting import space_accounting_view
from vacnet.exits import Exit
from vacnet.problems import Problem

NOVEMBER = tuple(int(datetime.fromisoformat(f"2025-{month}-01T00:00Z").timestamp()) for month in (11, 12))


def usage(target, group, month, benchmark, score):
    times = {
        "wall_seconds": 9e7,
        "processor_seconds": 3.6e8,
        "cpu_seconds": 3e8,
        "score_seconds": score * 3.6e8,
    }
    return Usage(target=target, group=group, month=month, benchmark=benchmark, machines=900, **times)


ANSWER = SpaceAccounting(
    factory=OWNER.factory,
    time=0,
    owner=OWNER,
    usage=(
        usage("atlas-prod", "/atlas", "2025-10", "HEPscore23", 20),
        usage("atlas-prod", "/atlas", "2025-11", "HS06", 10),
        usage("gone", "gone", "2025-11", "HS06", 10),
    ),
    promises=(Promise("atlas-prod", "/atlas", 3), Promise("idle", "/atlas", 2), Promise("off", "off", 0)),
    counted={OWNER.factory: 1, "vac02": 1},
    missing={"vac03": "remote.departed", "vac04": "remote.too-old", "vac05": "remote.unheard"},
    without_benchmark=("vac02",),
)


@pytest.mark.parametrize(
    ("by", "targets", "parts"),
    [
        ("target", (), {"atlas-prod": (0.75, 0.6), "gone": (0.25, 0), "idle": (0, 0.4)}),
        ("target", ("atlas-prod",), {"atlas-prod": (0.75, 0.6)}),
        ("group", (), {"/atlas": (0.75, 1), "gone": (0.25, 0)}),
        ("month", ("atlas-prod",), {"2025-10": (1, 0.6), "2025-11": (0.5, 0.6)}),
    ],
)
def test_parts_are_of_the_whole_site(by, targets, parts):
    report = space_report(ANSWER, {}, NOVEMBER, by, targets)
    assert {one.name: (one.part, one.promised) for one in report.sums} == parts


@pytest.mark.parametrize("width", [70, 120])
def test_recorded_screen(width):
    view = space_accounting_view(space_report(ANSWER, {}, NOVEMBER, "target", ()), "target")
    wording.check_named(f"accounting-space-{width}", drawn(view, width))


def test_dates_are_in_utc_and_the_period_begins_with_its_month():
    assert space_period("2025-11-01", "2025-12-01") == space_period("", "2025-12-01") == NOVEMBER
    assert space_period("2025-11-01T09:00+09:00", "2025-12-01") == NOVEMBER
    with pytest.raises(UsageError):
        space_period("2025-12-01", "2025-11-01")


def test_csv_says_that_it_is_incomplete(vacnet, short_path):
    with answering(short_path / "s", {"/v1/space/accounting": ANSWER}) as socket:
        done = vacnet("accounting", "--space", "--format", "csv", socket=socket)
    assert done.returncode == Exit.OK
    assert {row["complete"] for row in csv.DictReader(done.stdout.splitlines())} == {"false"}
    assert all(name in done.stderr for name in ANSWER.missing)


def test_a_factory_that_stops_before_it_lists_its_machines_is_not_counted(vacnet, short_path):
    page = Accounting(factory="", time=0, owner=OWNER, machines=(replace(MACHINE, ended=time.time()),))
    answers = {
        "/v1/space/accounting": replace(ANSWER, missing={}),
        f"/v1/factories/{OWNER.factory}/accounting": page,
        "/v1/factories/vac02/accounting": ErrorAnswer(error="", problem=Problem("remote.no-answer", "")),
    }
    with answering(short_path / "s", answers) as socket:
        told = json.loads(vacnet("accounting", "--space", "--by", "machine", "--json", socket=socket).stdout)
    assert (told["complete"], told["counted"], told["missing"]) == (False, 1, {"vac02": "remote.no-answer"})
    assert told["total"]["machines"] == len(told["machines"]) == 1


def test_too_many_machines_are_refused_before_they_are_read(vacnet, short_path):
    answers = {"/v1/space/accounting": replace(ANSWER, counted={"vac02": LISTED_MAX + 1})}
    with answering(short_path / "s", answers) as socket:
        done = vacnet("accounting", "--space", "--format", "apel", socket=socket)
    assert (done.returncode, done.stdout) == (Exit.FAILED, "")
    wording.check_named("accounting-space-too-many", done.stderr)
