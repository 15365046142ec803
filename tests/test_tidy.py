"""The rules of the house that no linter checks. Ruff limits the statements of a function."""

import ast
import io
import re
import subprocess
import tokenize
import tomllib
from graphlib import CycleError, TopologicalSorter
from pathlib import Path

import grimp
import pytest
from packaging.version import Version

from tests.newcomer import first_commands

ROOT = Path(__file__).parent.parent
SOURCES = sorted((ROOT / "vacnet").rglob("*.py"))
TOOLS = sorted((ROOT / "tools").rglob("*.py"))

FILE_LINES_MAX = 800
JOINT_ASSIGNMENTS_MAX = 300
LAYOUT = {
    tokenize.COMMENT,
    tokenize.NL,
    tokenize.NEWLINE,
    tokenize.INDENT,
    tokenize.DEDENT,
    tokenize.ENDMARKER,
}


def test_no_file_is_longer_than_800_lines():
    lengths = {str(path.relative_to(ROOT)): len(path.read_text().splitlines()) for path in SOURCES}
    assert {path: n for path, n in lengths.items() if n > FILE_LINES_MAX} == {}


def test_the_size_of_the_house_is_told(record_property):
    lines = sum(_code_lines(path) for path in SOURCES)
    tools = sum(_code_lines(path) for path in TOOLS)
    record_property("told", f"size: vacnet {lines} code lines in {len(SOURCES)} files, tools {tools}")
    assert lines > tools > 0


def _code_lines(path):
    """Count the lines that are neither blank, comment nor docstring."""
    text = path.read_text(encoding="utf-8")
    documented = set()
    for node in ast.walk(ast.parse(text)):
        body = getattr(node, "body", None)
        for statement in body if isinstance(body, list) else ():
            if isinstance(statement, ast.Expr) and isinstance(statement.value, ast.Constant):
                documented.update(range(statement.lineno, statement.end_lineno + 1))
    code = set()
    for token in tokenize.generate_tokens(io.StringIO(text).readline):
        if token.type not in LAYOUT:
            code.update(range(token.start[0], token.end[0] + 1))
    return len(code - documented)


def test_few_lines_assign_several_values_at_once():
    """`a, b = x, y` is for facts that belong together, such as a swap."""
    places = [
        f"{path.relative_to(ROOT)}:{node.lineno}"
        for path in SOURCES
        for node in ast.walk(ast.parse(path.read_text(encoding="utf-8")))
        if isinstance(node, ast.Assign)
        and isinstance(node.targets[0], ast.Tuple)
        and isinstance(node.value, ast.Tuple)
    ]
    assert len(places) <= JOINT_ASSIGNMENTS_MAX


def test_no_modules_import_each_other_in_a_circle():
    """Imports inside functions and under `TYPE_CHECKING` count too."""
    graph = grimp.build_graph("vacnet", "tools", cache_dir=None)
    assert len(graph.modules) == len(SOURCES) + len(TOOLS), "a folder without __init__.py is not checked"
    importers = {module: graph.find_modules_that_directly_import(module) for module in graph.modules}
    try:
        TopologicalSorter(importers).prepare()
    except CycleError as error:
        pytest.fail(" imports ".join(error.args[1]))


def test_text_has_a_named_encoding():
    """Without one it is that of the locale: files of one host could not be read on the next."""
    places = [
        f"{path.relative_to(ROOT)}:{node.lineno}"
        for path in (*SOURCES, *TOOLS)
        for node in ast.walk(ast.parse(path.read_text(encoding="utf-8")))
        if isinstance(node, ast.Call) and _takes_the_locales_encoding(node)
    ]
    assert places == []


def _takes_the_locales_encoding(call: ast.Call):
    """Tell whether text is read or written here and nobody says in which encoding."""
    named = {keyword.arg: ast.unparse(keyword.value) for keyword in call.keywords}
    words = {argument.value for argument in call.args if isinstance(argument, ast.Constant)}
    match call.func:
        case ast.Attribute(attr="read_text" | "write_text"):
            is_text = True
        case ast.Attribute(attr="open" | "fdopen") | ast.Name(id="open"):
            is_text = bool(words & {"r", "w", "a", "x", "r+", "w+", "a+"})
        case _:
            is_text = named.get("text") == "True"
    return is_text and "encoding" not in named


def test_only_vacnet_paths_is_asked_whether_a_file_exists():
    places = [
        f"{path.relative_to(ROOT)}:{number}"
        for path in SOURCES
        for number, line in enumerate(path.read_text(encoding="utf-8").splitlines(), 1)
        if any(call in line for call in (".exists()", ".is_dir()", ".is_file()"))
    ]
    assert places == []


def test_no_address_of_a_package_registry_stands_in_the_tree():
    registries = ["pypi" + ".org", "python" + "hosted.org", "deb." + "debian.org", "npmjs" + ".org"]
    found = subprocess.run(
        ["git", "grep", "-lIF", *(word for host in registries for word in ("-e", host))],
        cwd=ROOT,
        capture_output=True,
        text=True,
        check=False,
    )
    assert found.stdout == ""


def test_the_lowest_versions_that_are_tested_are_the_lowest_that_are_allowed():
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    extras = project["optional-dependencies"]
    tested = dict(
        re.findall(r"^([\w-]+)==(\S+)", (ROOT / "requirements/lowest.txt").read_text(), re.MULTILINE)
    )
    for requirement in (*project["dependencies"], *extras["openstack"], *extras["web"]):
        name, lowest = requirement.split(">=")
        assert Version(tested[name]) == Version(lowest), f"{name}: run `make lock`"


def test_the_readme_says_how_to_try_and_how_to_test():
    assert first_commands((ROOT / "README.md").read_text()) == ["make demo", "make test"]


def test_no_wording_is_recorded_for_a_test_that_is_gone():
    tests = {
        (path.stem, name)
        for path in (ROOT / "tests").rglob("test_*.py")
        for name in re.findall(r"def (test_\w+)", path.read_text())
    }
    for path in (ROOT / "tests/wording").glob("*.txt"):
        recorded = set(re.findall(r"^=== (test_\w+): (test_\w+)", path.read_text(), re.MULTILINE))
        assert recorded - tests == set(), f"delete these entries from {path.name}"
