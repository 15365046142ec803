"""Each queue library has all its parts, in two modules, and no other code names it."""

import ast
import re
from pathlib import Path

import pytest
from msgspec.structs import fields

from vacnet.brokers.libraries.parts import parts_of
from vacnet.brokers.redis_ages import Ages
from vacnet.brokers.redis_arrivals import AgesByArrival
from vacnet.brokers.redis_layout import Layout
from vacnet.config.libraries import kinds
from vacnet.config.libraries.kinds import LIBRARIES, QueueKind
from vacnet.config.queue import QUEUE, Queue

ROOT = Path(__file__).parent.parent / "vacnet"
FOLDERS = {
    ROOT / "config/libraries": {"__init__", "kinds", "library", "recognise", "schedulers"},
    ROOT / "brokers/libraries": {"__init__", "parts"},
}
"""With the modules that are no library's."""
NO_LIBRARIES = {QueueKind.LIST, QueueKind.RABBITMQ, QueueKind.POSTGRESQL, QueueKind.HTTP}
HELP_TEXTS = {
    "api/conditions.py",
    "cli/config/import_compose.py",
    "cli/files.py",
    "config/queue.py",
    "config/show.py",
    "console/rollouts.py",
}
"""Only these may mention a library in a longer text, as an example or an explanation."""
NAMES = set(LIBRARIES)


def test_each_kind_is_in_the_table_of_libraries_or_is_no_library():
    assert set(QueueKind) - NO_LIBRARIES == NAMES


@pytest.mark.parametrize("folder", FOLDERS, ids=lambda folder: folder.parent.name)
def test_each_library_has_a_module_and_each_module_a_kind(folder):
    assert {path.stem for path in folder.glob("*.py")} - FOLDERS[folder] == NAMES


@pytest.mark.parametrize("kind", LIBRARIES)
def test_a_library_is_listed_under_its_own_kind(kind):
    assert LIBRARIES[kind] is getattr(kinds, kind).LIBRARY


@pytest.mark.parametrize("kind", LIBRARIES)
def test_the_keys_of_a_library_are_fields_of_a_queue(kind):
    library = LIBRARIES[kind]
    assert {"name", *library.key_variables} <= set(library.keys) <= {one.name for one in fields(Queue)}


@pytest.mark.parametrize("kind", LIBRARIES)
def test_a_library_has_a_layout_with_keys_for_each_queue(kind):
    queue = QUEUE({"kind": kind, "url": "redis://broker", "name": ["one", "two"]})
    layout = parts_of(kind).layout(queue, queue.servers()[0], None)
    assert type(layout) is not Layout
    assert all(any(name in key for key in layout.entrances()) for name in queue.names())


@pytest.mark.parametrize("kind", LIBRARIES)
def test_a_library_has_reports_in_both_modules_or_in_neither(kind):
    library = LIBRARIES[kind]
    assert library.has_reports is (parts_of(kind).reports is not None)
    assert library.has_reports or not (library.reports_done_jobs or library.may_miss_signal)


@pytest.mark.parametrize("kind", LIBRARIES)
def test_a_library_notes_the_times_of_jobs_in_both_modules_or_in_neither(kind):
    assert LIBRARIES[kind].notes_job_times is (parts_of(kind).ages not in {Ages, AgesByArrival})


@pytest.mark.parametrize("kind", LIBRARIES)
def test_the_reports_of_a_library_lack_no_method(kind):
    assert not getattr(parts_of(kind).reports, "__abstractmethods__", None)


def test_no_other_code_names_a_library():
    """Give it a trait in `config/libraries/library.py` instead. Comments and docstrings may name it."""
    places = [
        f"{path.relative_to(ROOT)}:{line}"
        for path in sorted(ROOT.rglob("*.py"))
        if path.parent not in FOLDERS
        for line in _naming_lines(path.read_text(encoding="utf-8"), str(path.relative_to(ROOT)) in HELP_TEXTS)
    ]
    assert places == []


@pytest.mark.parametrize(
    ("code", "has_help_texts", "is_found"),
    [
        ("queue.kind is QueueKind.CELERY", True, True),
        ("queue.kind == 'rq'", True, True),
        ("def _check_sidekiq(): pass", True, True),
        ("class RqWorkers: pass", True, True),
        ("from vacnet.config.libraries.celery import LIBRARY", True, True),
        ("from vacnet.config.libraries import bullmq", True, True),
        (r"re.search(r'\bcelery .* worker', line)", False, True),
        ("variables.get(f'RQ_{name}')", False, True),
        ("print('such as Celery')", True, False),
        ("'Such as Celery.'  # or RQ", False, False),
        ("torque = 'irq'", False, False),
    ],
)
def test_what_names_a_library(code, has_help_texts, is_found):
    assert bool(_naming_lines(code, has_help_texts)) is is_found


def _naming_lines(code, has_help_texts):
    if not any(name in code.lower() for name in NAMES):  # parsing takes much longer
        return []
    nodes = list(ast.walk(ast.parse(code)))
    docstrings = {node.value for node in nodes if isinstance(node, ast.Expr)}
    return [
        node.lineno
        for node in nodes
        if node not in docstrings
        for _, text in ast.iter_fields(node)
        if isinstance(text, str) and _names_one(text)
        if not (has_help_texts and isinstance(node, ast.Constant) and re.search("[ /]", text))
    ]


def _names_one(text):
    """Words also end where a capital letter begins the next, and begin after an escape."""
    text = re.sub(r"\\\w", " ", text)
    words = (*re.findall("[A-Za-z]+", text), *re.findall("[A-Z]?[a-z]+|[A-Z]+(?![a-z])", text))
    return not NAMES.isdisjoint(word.lower() for word in words)
