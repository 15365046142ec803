"""The findings of `vacnet doctor`, as JSON and as a table."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Literal

import msgspec

from vacnet import quantities
from vacnet.api.status import Status
from vacnet.console import model
from vacnet.console.health import Finding
from vacnet.console.model import Cell, Column, Row, Span, Table, Tone, View, cell
from vacnet.problems import Problem

DoctorVerdict = Literal["good", "warning", "bad"]
_VERDICTS: Mapping[Status, DoctorVerdict] = {
    Status.OK: "good",
    Status.WARNING: "warning",
    Status.CRITICAL: "bad",
}


def good(code: str, text: str) -> Finding:
    """Return a finding for something that is as it should be. The subject of `code` names the check."""
    return Finding(Status.OK, code.partition(".")[0], Problem(code, text))


def warning(code: str, text: str, remedy: str) -> Finding:
    """Like `good`, for something that works, but not as well as it could."""
    return Finding(Status.WARNING, code.partition(".")[0], Problem(code, text, remedy))


def bad(code: str, text: str, remedy: str) -> Finding:
    """Like `good`, for something that does not work."""
    return Finding(Status.CRITICAL, code.partition(".")[0], Problem(code, text, remedy))


class DoctorFinding(msgspec.Struct, frozen=True, kw_only=True):
    """The result of one check."""

    about: str
    """The stable name of the check: `settings`, `key`, `host`, `clock`, `memory`, `disk`, `selinux`,
    `cgroups`, `unit`, `shutdown`, `buffers`, `neighbours`, `cvmfs`, `process`, `ipv6`, `project`,
    `factory`, `sockets` or `peers`."""
    verdict: DoctorVerdict
    """`warning`: something works less well than it could; `bad`: something does not work."""
    words: str
    """What was found."""
    remedy: str = ""
    """What to do; empty if there is nothing to do."""
    code: str = ""
    """What was found, for programs, such as `clock.unsynchronised`."""


class Diagnosis(msgspec.Struct, frozen=True, kw_only=True):
    """What `vacnet doctor --json` prints."""

    schema: int = 1
    findings: tuple[DoctorFinding, ...]

    @classmethod
    def from_findings(cls, findings: Iterable[Finding]) -> Diagnosis:
        rows = (
            DoctorFinding(
                about=one.name,
                verdict=_VERDICTS[one.status],
                words=one.problem.text,
                remedy=one.problem.remedy,
                code=one.problem.code,
            )
            for one in findings
        )
        return cls(findings=tuple(rows))

    def count(self, verdict: DoctorVerdict) -> int:
        return sum(finding.verdict == verdict for finding in self.findings)


DOCTOR_COLUMNS = (
    Column(key="about", title="CHECK"),
    Column(key="verdict", title="verdict"),
    Column(key="words", title="found", drop=8, below=True, width=44),
    Column(key="remedy", title="", drop=9, below=True, width=44),
)
_GLYPHS = {
    "good": (model.LIVE, Tone.GOOD),
    "warning": (model.DRAINING, Tone.WARN),
    "bad": (model.ERROR, Tone.BAD),
}


def doctor_view(diagnosis: Diagnosis) -> View:
    """Return the view of all findings, in the order of the checks."""
    counts = (
        f"{quantities.plural(len(diagnosis.findings), 'check')}, {diagnosis.count('bad')} failed, "
        f"{quantities.plural(diagnosis.count('warning'), 'warning')}"
    )
    rows = tuple(map(_doctor_row, diagnosis.findings))
    return View(facts=(cell(counts, Tone.STRONG),), tables=(Table(columns=DOCTOR_COLUMNS, rows=rows),))


def _doctor_row(finding: DoctorFinding) -> Row:
    glyph, tone = _GLYPHS[finding.verdict]
    cells = {
        "about": cell(model.clean(finding.about), Tone.STRONG),
        "verdict": Cell((Span(glyph, tone), Span(f" {finding.verdict}"))),
        "words": cell(model.clean(finding.words)),
        "remedy": cell(model.clean(f"do: {finding.remedy}" if finding.remedy else "")),
    }
    return Row(cells=cells)
