"""The texts of the alerts: whoever is woken by one finds commands that there are, and where to type them."""

from __future__ import annotations

import re

import pytest

from tools.pages.monitoring import PLACEHOLDERS, RULES, Alert, alerts
from vacnet.cli.app import build
from vacnet.factory.metrics import METRICS

OTHERS = {"systemctl", "journalctl", "df", "dmesg", "uptime", "free"}
OUTSIDE = {
    "VacnetFactorySilent": "on any host",
    "VacnetNoWork": "vacnet why TARGET",
    "VacnetNothingDone": "on any host",
}
"""Alerts of the whole space: no host is named, for any will do."""
LABELS = {"HOST": "instance", "TARGET": "target", "ABOUT": "about"}
APP = build()
ALERTS = tuple(alerts())


def _commands(alert: Alert) -> list[list[str]]:
    return [quoted.split() for quoted in re.findall(r"`([^`]+)`", alert.runbook)]


@pytest.mark.parametrize("alert", ALERTS, ids=lambda alert: alert.name)
def test_a_runbook_begins_with_a_command_and_says_where(alert: Alert) -> None:
    assert alert.runbook.startswith("`")
    first, rest = alert.runbook[1:].split("`", 1)
    assert rest.lstrip().startswith("on HOST") or OUTSIDE.get(alert.name, "-") in first + rest, rest


@pytest.mark.parametrize("alert", ALERTS, ids=lambda alert: alert.name)
def test_every_command_is_one_that_there_is_with_options_it_has(alert: Alert) -> None:
    for command in _commands(alert):
        if command[0] == "vacnet":
            words = [re.sub(r"^\.\.\.$", "why", word) for word in command[1:]]
            found, *_ = APP.parse_args(words, exit_on_error=False, print_error=False)
            assert callable(found)
        else:
            assert command[0] in OTHERS, command


@pytest.mark.parametrize("alert", ALERTS, ids=lambda alert: alert.name)
def test_a_text_asks_prometheus_for_labels_that_its_query_leaves(alert: Alert) -> None:
    whole = re.search(r"\bby \(([^)]*)\)", alert.expression)
    for word in re.findall("|".join(PLACEHOLDERS.values()), alert.summary + alert.runbook):
        assert word == "COUNT" or whole is None or LABELS[word] in whole[1], word


@pytest.mark.parametrize("alert", ALERTS, ids=lambda alert: alert.name)
def test_a_query_groups_by_labels_that_its_metrics_have(alert: Alert) -> None:
    """Else Prometheus takes the label for empty and puts together what is apart, such as two spaces."""
    named = {row.name: row.labels for row in METRICS if row.name in alert.expression}
    there = {"job", "instance", "le", *(label for labels in named.values() for label in labels)}
    for labels in re.findall(r"\bby \(([^)]*)\)", alert.expression):
        assert set(labels.split(", ")) <= there


def test_the_rules_leave_no_word_to_prometheus_that_the_document_has_none_for() -> None:
    assert len(ALERTS) == RULES.read_text().count("alert:")
    assert all("{{" not in alert.summary + alert.runbook for alert in ALERTS)


def test_no_word_of_the_document_that_stands_for_something_is_in_the_rules() -> None:
    assert not re.search(rf"\b(?:{'|'.join(PLACEHOLDERS.values())})\b", RULES.read_text())


def test_a_summary_is_short_enough_for_the_head_of_a_message() -> None:
    assert all(len(alert.summary) <= 110 for alert in ALERTS)
