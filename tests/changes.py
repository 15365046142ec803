"""Which tests concern the files that changed since a commit. `python -m tests.changes COMMIT` prints them.

Most slow tests run whole factories, so imports say little about the source that they test. `TESTS_OF` names
the tests that are meant for each folder instead. A helper in `tests/` selects the tests that import it.
"""

from __future__ import annotations

import re
import subprocess
import sys
from collections import defaultdict
from collections.abc import Iterable, Iterator
from functools import cache
from pathlib import Path

from tests.parts import integration

ALL = ("tests",)
SIMULATION = ("tests/simulation",)
FACTORY = integration("factory")
PAGES = integration("pages")
PUSHES = integration("hosts", "deploy", "pages")
QUEUES = integration("queues", "applications")
PROCESSES = integration("process", "as_is", "faults", "private", "programs")
ENGINES = (*PROCESSES, *integration("apptainer", "docker", "metadata"))
PACKAGES = integration("test_deb.py", "test_rpm.py", "hosts", "pages", "guest")
TOOLS = ("tests/unit/tools",)

TESTS_OF = {
    # A room also selects its folder in tests/unit/.
    "vacnet/accounting": FACTORY,
    "vacnet/agent": (*SIMULATION, *FACTORY, *integration("storms", "chaos")),
    "vacnet/agent/long_running": (*SIMULATION, *FACTORY, *integration("queues", "deploy", "chaos")),
    "vacnet/agent/workers": (*SIMULATION, *integration("queues")),
    "vacnet/api": (*FACTORY, *integration("hosts")),
    "vacnet/brokers": QUEUES,
    "vacnet/cli": (*FACTORY, *PAGES),
    "vacnet/cli/checks": (*FACTORY, *PAGES, *integration("queues", "examples")),
    "vacnet/cli/config": (*FACTORY, *PAGES, *integration("compose")),
    "vacnet/cli/delivery": PUSHES,
    "vacnet/cli/hosts": PUSHES,
    "vacnet/cli/push": PUSHES,
    "vacnet/config": (*FACTORY, *PAGES, *integration("examples")),
    "vacnet/config/compose": integration("compose"),
    "vacnet/config/libraries": (*QUEUES, *integration("compose", "examples")),
    "vacnet/console": (*FACTORY, *integration("demo")),
    "vacnet/decide": (*SIMULATION, *FACTORY, *integration("storms")),
    "vacnet/drivers": ENGINES,
    "vacnet/drivers/apptainer": integration("apptainer", "as_is", "faults", "process"),
    "vacnet/drivers/docker": integration("docker", "as_is", "compose"),
    "vacnet/drivers/libvirt": integration("libvirt", "metadata"),
    "vacnet/drivers/openstack": integration("openstack", "docker", "metadata", "queues"),
    "vacnet/drivers/process": (*PROCESSES, *integration("apptainer", "guest/test_cgroup_v2.py")),
    "vacnet/drivers/process/services": integration("private", "ci_runner", "guest"),
    "vacnet/factory": (*FACTORY, *integration("faults", "hostile", "storms", "chaos")),
    "vacnet/factory/reports": (*FACTORY, *integration("queues")),
    "vacnet/factory/revisions": (*FACTORY, *integration("deploy", "docker")),
    "vacnet/factory/site_commands": (*FACTORY, *integration("ci_runner")),
    "vacnet/fetch": (*FACTORY, *PAGES, *integration("apptainer")),
    "vacnet/gossip": (*SIMULATION, *FACTORY, "tests/fuzz", *integration("hostile", "observer", "protocol")),
    "vacnet/host": (*FACTORY, *integration("hosts")),
    "vacnet/machines": (*FACTORY, *ENGINES),
    "vacnet/one_off": integration("as_is"),
    "vacnet/record": (*FACTORY, *integration("faults")),
    "vacnet/simulate": (*SIMULATION, *integration("pages/test_watching_pages.py")),
    "vacnet/site": PUSHES,
    "vacnet/view": (*SIMULATION, *FACTORY, *integration("chaos")),
    **dict.fromkeys(
        (
            *("vacnet/__init__.py", "vacnet/command_errors.py", "vacnet/disk.py", "vacnet/exits.py"),
            *("vacnet/outcomes.py", "vacnet/paths.py", "vacnet/problems.py", "vacnet/quantities.py"),
            *("vacnet/passwords.py", "vacnet/tasks.py", "vacnet/throttle.py"),
        ),
        ("tests/unit", *FACTORY),
    ),
    "vacnet/ports.py": ("tests/unit", *integration("hostile", "metadata")),
    "vacnet/py.typed": (),
    "conf": (*FACTORY, *PACKAGES),
    "conf/alerts": (*FACTORY, *PAGES),
    "conf/ansible": integration("testbed"),
    "conf/demo": integration("demo"),
    "conf/examples": (*PAGES, *integration("examples", "ci_runner", "pilots")),
    "conf/machines.nft": (*PAGES, *integration("libvirt")),
    "conf/scenarios": (*SIMULATION, *PAGES),
    # A page also selects the tests that name it.
    "docs": PAGES,
    "docs/development": integration("pages/test_page_rules.py", "pages/test_site.py"),
    "README.md": (*PAGES, *integration("queues/test_image_pages.py")),
    "CONTRIBUTING.md": integration("pages/test_page_rules.py", "pages/test_site.py"),
    "protocol": ("tests/unit/protocol", *integration("observer", "protocol")),
    "tests/run_all.py": integration("test_selection.py"),
    "tests/wording": ("tests/unit",),
    "tools/__init__.py": TOOLS,
    "tools/bench": TOOLS,
    "tools/bootstrap": integration("test_bootstrap.py"),
    "tools/deb": PACKAGES,
    "tools/demo": (*TOOLS, *integration("demo")),
    "tools/engine.py": integration("docker", "demo", "testbed"),
    "tools/lock": (),
    "tools/package": PACKAGES,
    "tools/pages": (*TOOLS, *PAGES),
    "tools/rpm": integration("test_rpm.py"),
    "tools/site": integration("pages/test_site.py"),
    "tools/space": (*TOOLS, "tests/integration"),
    "testbed": integration("testbed"),
    "tools/testbed": (*TOOLS, *integration("testbed")),
    "tools/waiting.py": ALL,
    "pyproject.toml": ALL,
    "requirements": ALL,
    "Makefile": integration("test_bootstrap.py", "test_selection.py"),
    ".ci": (),
    ".gitignore": (),
    ".python-version": ALL,
    "LICENSE": (),
}
"""The tests of each file or folder. The nearest entry counts."""


class NoRuleError(LookupError):
    """Nothing says which tests concern a file."""


def changed_since(commit: str) -> list[Path]:
    """Return the files that differ from a commit, also uncommitted, new and deleted ones."""
    listed = _git("diff", "-z", "--name-only", "--no-renames", commit, "--")
    listed += _git("ls-files", "-z", "--others", "--exclude-standard")
    return sorted({Path(name) for name in listed.split("\0") if name})


def _git(*words: str) -> str:
    done = subprocess.run(["git", *words], capture_output=True, encoding="utf-8", check=False)
    if done.returncode:
        sys.exit(f"`git {' '.join(words)}` failed: {done.stderr.strip()}")
    return done.stdout


def tests_of(file: Path) -> set[str]:
    """Return the test files and folders that concern a file. Paths are relative to the working directory.

    Raises:
        NoRuleError: the file needs an entry in `TESTS_OF`.
    """
    entry = next((str(place) for place in (file, *file.parents) if str(place) in TESTS_OF), None)
    if entry is None and file.is_relative_to("tests"):
        return _tests_that_use([file])
    if entry is None:
        raise NoRuleError(file)
    tests = set(TESTS_OF[entry])
    if file.is_relative_to("vacnet") and (unit := Path("tests/unit", file.parts[1])).is_dir():
        tests.add(str(unit))
    if file.is_relative_to("docs"):
        name = f"{file.parent.name}/{file.name}"
        tests |= _tests_that_use(one for one, text in _test_code(Path.cwd()).items() if name in text)
    return tests


def _tests_that_use(files: Iterable[Path]) -> set[str]:
    """Follow files in `tests/` to the tests that import them, directly or not."""
    importers = _importers(Path.cwd())
    tests, seen = set(), set()
    waiting = list(files)
    while waiting:
        if (file := waiting.pop()) in seen:
            continue
        seen.add(file)
        waiting += importers.get(file, ())
        if file.match("test_*.py"):
            tests |= {str(file)} if file.exists() else set()
        elif file.name == "conftest.py":
            tests |= {str(file.parent)} if file.parent.exists() else set()
        elif file not in importers:  # data or a script, which the code around it reads or runs
            waiting += _code_around(file)
    return tests


def _code_around(file: Path) -> list[Path]:
    """Return the other modules of the nearest folder that has tests or imported helpers."""
    importers = _importers(Path.cwd())
    for folder in file.parents[:-2]:
        modules = [one for one in _modules_in(Path.cwd(), folder) if one != file]
        if any(one in importers or one.match("test_*.py") for one in modules):
            return modules
    return []


@cache
def _modules_in(root: Path, folder: Path) -> list[Path]:
    return [one for one in _test_code(root) if one.parent == folder]


@cache
def _test_code(root: Path) -> dict[Path, str]:
    return {file.relative_to(root): file.read_text(encoding="utf-8") for file in root.glob("tests/**/*.py")}


@cache
def _importers(root: Path) -> dict[Path, list[Path]]:
    """Return, for each module in `tests/` that is imported, those that import it."""
    importers = defaultdict(list)
    for file, text in _test_code(root).items():
        for name in set(_imported_names(text)):
            place = name.replace(".", "/")
            importers[Path(f"{place}.py")].append(file)
            importers[Path(place, "__init__.py")].append(file)
    return dict(importers)


def _imported_names(text: str) -> Iterator[str]:
    """Yield all that may be a module of `tests`. Parsing all tests instead would take seconds."""
    for package, names in re.findall(r"^ *from (tests[\w.]*) import (\([^)]*|.*)", text, re.MULTILINE):
        yield package
        yield from (f"{package}.{name}" for name in re.findall(r"\b[a-z_]\w*", names))
    yield from re.findall(r"^ *import (tests[\w.]*)", text, re.MULTILINE)


def select(commit: str) -> list[str]:
    """Print which changes since a commit select which tests, and return the tests."""
    files_by_tests = defaultdict(list)
    for file in changed_since(commit):
        try:
            files_by_tests[_outermost(tests_of(file))].append(str(file))
        except NoRuleError:
            files_by_tests[ALL].append(f"{file} (not listed in tests/changes.py)")
    for tests, files in files_by_tests.items():
        print(*files, sep="\n")
        print(*(f"    -> {test}" for test in tests or ["no test"]), sep="\n")
    return list(_outermost({test for tests in files_by_tests for test in tests}))


def _outermost(tests: set[str]) -> tuple[str, ...]:
    """Leave out what is in a folder that is selected too."""
    return tuple(sorted(test for test in tests if tests.isdisjoint(map(str, Path(test).parents))))


if __name__ == "__main__":
    if len(sys.argv[1:]) != 1:
        sys.exit("usage: python -m tests.changes COMMIT")
    select(sys.argv[1])
