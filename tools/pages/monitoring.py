"""Lists the health conditions, metrics and alerts in `docs/reference/metrics.md`."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from typing import Final, NamedTuple

from tools.pages.markdown import ROOT, table, with_blocks
from vacnet.api.conditions import CONDITION_KINDS
from vacnet.factory.metrics import METRICS
from vacnet.factory.scrape import DECISION_DESCRIPTION, DECISIONS

RULES: Final = ROOT / "conf/alerts/vacnet.rules.yml"
PLACEHOLDERS: Final[Mapping[str, str]] = {
    "{{ $labels.instance }}": "HOST",
    "{{ $labels.target }}": "TARGET",
    "{{ $labels.about }}": "ABOUT",
    "{{ $value }}": "COUNT",
}
"""What the page prints for each template of Prometheus."""
_FIELD = re.compile(r"^ {6,10}(?:- )?\w+:(.+(?:\n {12}.+)*)", re.MULTILINE)


class Alert(NamedTuple):
    """An alert rule, with its templates replaced."""

    name: str
    expression: str
    wait: str
    severity: str
    summary: str
    runbook: str


def alerts() -> Iterator[Alert]:
    """Read the alert rules. Their YAML uses only plain and folded scalars."""
    for rule in RULES.read_text(encoding="utf-8").split("      - alert:")[1:]:
        yield Alert(*(_as_text(value) for value in _FIELD.findall(f"      - alert:{rule}")))


def _as_text(value: str) -> str:
    text = " ".join(value.removeprefix(" >-").split())
    for template, placeholder in PLACEHOLDERS.items():
        text = text.replace(template, placeholder)
    return text


def metrics_page() -> str:
    """Return `docs/reference/metrics.md`."""
    conditions = [
        (f"`{name}`", trouble.status.name, trouble.meaning) for name, trouble in CONDITION_KINDS.items()
    ]
    metrics = [
        (f"`{row.name}`", row.kind, ", ".join(row.labels), row.description)
        for row in sorted(METRICS, key=lambda row: row.name)
    ]
    metrics.append((f"`{DECISIONS}`", "histogram", "le", DECISION_DESCRIPTION))
    rules = [(alert.name, alert.severity, alert.wait, alert.summary, alert.runbook) for alert in alerts()]
    return with_blocks(
        "docs/reference/metrics.md",
        table("condition | default | what it means", conditions),
        table("metric | type | labels | what it is", metrics),
        table("alert | severity | after | what it means | what to do", rules),
    )
