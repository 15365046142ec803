"""The names of events: what the source logs is what the page lists."""

from __future__ import annotations

import ast
import re
from collections.abc import Iterator, Mapping
from pathlib import Path

import pytest

from tools.pages.events import WORDS
from vacnet.agent.inbox import MEMBER_NEWS
from vacnet.api.conditions import TOPICS
from vacnet.factory.health.warnings import INFO_TOPICS

ROOT = Path(__file__).parents[3]
TROUBLES = tuple(topic for topic in TOPICS if topic not in INFO_TOPICS)
ROOMS = ("agent", "drivers", "factory", "fetch", "machines")
LOGGERS = frozenset(
    {
        "Notify",
        "note",
        "_report",
        "warn_throttled",
        "_warn",
        "log_event",
        "log_failure",
        "report_bug",
        "_report_bug",
        "ReportBug",
        "_notify_of",
        "_tell",
        "info",
        "warning",
        "debug",
        "notify_of",
        "_set_drains",
        "_members_changed",
    }
)
"""What is called with the name of an event first, or second after `self`'s own state."""
_NAME = re.compile(r"[a-z]+(\.[a-z]+(-[a-z]+)*)+")

ENGINES = ("docker", "libvirt", "openstack")
"""Names of drivers, before what `drivers.engine` tells of any."""


def names_in_source() -> set[str]:
    """Return the names of all events that the source tells."""
    trees = [
        ast.parse(path.read_text(encoding="utf-8"))
        for room in ROOMS
        for path in (ROOT / "vacnet" / room).rglob("*.py")
    ]
    constants = {name: value for tree in trees for name, value in _constants(tree)}
    found = {name for tree in trees for node in _names_given(tree) for name in _named(node, constants)}
    told = {f"{topic}.{end}" for topic in TROUBLES for end in ("bad", "good")}
    engines = {
        f"{engine}.{what}" for engine in ENGINES for what in ("abandoned", "abandoned-removed", "stuck")
    } - {"openstack.stuck"}  # that driver never calls `_end_stuck`
    members = {name for name, _ in MEMBER_NEWS.values()}
    return found | engines | members | told.union(*INFO_TOPICS.values())


def _constants(tree: ast.Module) -> Iterator[tuple[str, ast.expr]]:
    """Yield every name that is given an event's name, wherever that is."""
    for node in ast.walk(tree):
        if isinstance(node, ast.Assign) and isinstance(node.targets[0], ast.Name) and _texts(node.value):
            yield node.targets[0].id, node.value


def _names_given(tree: ast.Module) -> Iterator[ast.expr]:
    for node in ast.walk(tree):
        if isinstance(node, ast.Call) and _called(node.func) in LOGGERS:
            yield from node.args[:2]


def _called(function: ast.expr) -> str:
    return function.attr if isinstance(function, ast.Attribute) else getattr(function, "id", "")


def _named(node: ast.expr, constants: Mapping[str, ast.expr]) -> set[str]:
    if isinstance(node, ast.Name) and node.id in constants:
        return _texts(constants[node.id])
    return _texts(node)


def _texts(node: ast.expr) -> set[str]:
    """Return the names that an expression gives: a text, or one of two."""
    if isinstance(node, ast.IfExp):
        return _texts(node.body) | _texts(node.orelse)
    text = node.value if isinstance(node, ast.Constant) else None
    return {text} if isinstance(text, str) and _NAME.fullmatch(text) else set()


@pytest.mark.medium
def test_the_page_lists_every_event_of_the_source_and_no_other():
    assert set(WORDS) == names_in_source()


def test_names_are_found_however_they_are_told():
    told = ('A = "a.b"', "notify(Notify(A))", 'log.info("c.d-e")', 'log_event("f.g" if x else "h.i")')
    tree = ast.parse("\n".join(told))
    constants = dict(_constants(tree))
    found = {name for node in _names_given(tree) for name in _named(node, constants)}
    assert found == {"a.b", "c.d-e", "f.g", "h.i"}
