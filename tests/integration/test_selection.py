"""Tiers, parts and the journal, on a few made-up tests that a real pytest runs with workers."""

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from tests.parts import PARTS
from tests.unit.test_changes import commit_all

pytestmark = pytest.mark.slow

ROOT = Path(__file__).parents[2]
HEAD = """
import pathlib, pytest

@pytest.fixture(autouse=True)
def note(request):
    with open("ran", "a") as ran:
        print(request.node.name.removeprefix("test_"), file=ran)
"""
TIERS = """
def test_plain(): pass
@pytest.mark.parametrize("seed", [1, 2])
def test_drawn(seed): pass
@pytest.mark.medium
@pytest.mark.parametrize("size", [1, pytest.param(9, marks=pytest.mark.slow)])
def test_long(size): pass
@pytest.mark.engine("docker")
def test_engine(): pass
"""
FUZZ = """
@pytest.mark.parametrize("seed", [1, 2])
def test_drawn(seed): pass
@pytest.mark.fuzz(but=["1-3", "2-4"])
@pytest.mark.parametrize("size", [3, 4])
@pytest.mark.parametrize("kind", [1, 2])
def test_matrix(kind, size): pass
@pytest.mark.fuzz
def test_search(): pass
"""
TROUBLES = """
MENDED = pathlib.Path("mended").exists()

@pytest.fixture
def untidy():
    yield
    assert MENDED

def test_passes(): pass
def test_fails(): assert MENDED
def test_untidy(untidy): pass
def test_skipped(): MENDED or pytest.skip("no engine")
def test_interrupted():
    if not MENDED: raise KeyboardInterrupt
def test_last(): pass
"""
SHARED = """
@pytest.fixture(scope="module", autouse=True)
def guest():
    with open("ran", "a") as ran:
        print("boot", file=ran)

@pytest.mark.parametrize("number", range(6))
def test_in_guest(guest, number): pass
"""


def run(folder, source, *options, program=("pytest", "-n1", "--dist=loadgroup")):
    """Return the exit code, the tests that began, and the output."""
    (folder / "test_made_up.py").write_text(HEAD + source)
    (folder / "ran").write_text("")
    words = [sys.executable, "-m", *program, *options]
    environment = {"PATH": os.environ["PATH"], "PYTHONPATH": str(ROOT), "PYTEST_PLUGINS": "tests.conftest"}
    done = subprocess.run(words, cwd=folder, env=environment, capture_output=True, text=True, check=False)
    return done.returncode, (folder / "ran").read_text().split(), done.stdout


def run_all(folder, source, *options, tests="test_made_up.py"):
    return run(folder, source, *options, program=("tests.run_all", "--workers=1", tests))


def write_tests_of_two_parts(root):
    for folder in ("simulation", "integration/testbed"):
        (root / "tests" / folder).mkdir(parents=True)
        name = f"test_{Path(folder).name}"
        (root / "tests" / folder / f"{name}.py").write_text(f"{HEAD}\ndef {name}(): pass")


def test_the_quick_tier_runs_unmarked_tests_and_counts_the_others(tmp_path):
    code, ran, output = run(tmp_path, TIERS, "--tier=quick")
    assert (code, ran) == (0, ["plain", "drawn[1]"])
    assert "left out     2  medium: make test-medium\nleft out     1  slow: make test-all\n" in output
    assert "left out     1  fuzz: make fuzz\n" in output


@pytest.mark.parametrize(
    ("words", "expected"),
    [
        pytest.param([], ["drawn[1]", "matrix[1-3]", "matrix[2-4]"], id="usual tiers"),
        pytest.param(["--tier=fuzz"], ["drawn[2]", "matrix[1-4]", "matrix[2-3]", "search"], id="fuzz"),
        pytest.param(["test_made_up.py::test_drawn[2]"], ["drawn[2]"], id="named case"),
    ],
)
def test_searches_and_further_cases_run_only_if_they_are_selected(tmp_path, words, expected):
    assert run(tmp_path, FUZZ, "-n0", *words)[1] == expected


def test_keeping_a_case_that_does_not_exist_is_an_error(tmp_path):
    code, _, output = run(tmp_path, FUZZ.replace("2-4", "2-5"), "-n0")
    assert code != pytest.ExitCode.OK
    assert "test_matrix: fuzz(but=...) names ['2-5']" in output


def test_a_run_of_the_fuzz_tier_is_resumed_apart_from_the_usual_one(tmp_path):
    source = f"{FUZZ}\n@pytest.mark.fuzz\ndef test_fails(): 1 / 0"
    run_all(tmp_path, source, "--tier=fuzz")
    run_all(tmp_path, source)
    assert run_all(tmp_path, source, "--tier=fuzz", "--resume")[1] == ["fails"]


@pytest.mark.parametrize(("name", "expected"), [("routine", []), ("heavy", ["testbed"])])
def test_a_heavy_part_is_not_routine(tmp_path, name, expected):
    write_tests_of_two_parts(tmp_path)
    assert run_all(tmp_path, "", f"--part={name}", tests="tests/integration/testbed")[1] == expected


def test_a_part_begins_with_the_file_that_has_the_longest_time_limit(tmp_path):
    source = "def test_first(): pass\n@pytest.mark.timeout(900)\ndef test_long(): pass"
    (tmp_path / "test_z.py").write_text(HEAD + source)
    assert run_all(tmp_path, "def test_short(): pass", "--part=unit", tests=".")[1] == [
        "first",
        "long",
        "short",
    ]


def test_a_run_since_a_commit_has_only_the_tests_of_the_changed_files(tmp_path):
    write_tests_of_two_parts(tmp_path)
    (tmp_path / ".gitignore").write_text("/ran\n/test_made_up.py\n.pytest_cache\n.hypothesis\n__pycache__\n")
    commit_all(tmp_path)
    (tmp_path / "conf/ansible").mkdir(parents=True)
    (tmp_path / "conf/ansible/new.yml").touch()
    _, ran, output = run_all(tmp_path, "", "--since=HEAD", tests="tests")
    assert ran == ["testbed"]
    assert "conf/ansible/new.yml\n    -> tests/integration/testbed\n" in output


@pytest.mark.slow
def test_a_resumed_run_leaves_out_what_passed_until_a_run_is_complete(tmp_path):
    code, _, output = run_all(tmp_path, TROUBLES)
    assert code == pytest.ExitCode.INTERRUPTED
    assert "RESUME=1" in output
    (tmp_path / "mended").touch()
    assert run_all(tmp_path, TROUBLES, "--subject=last")[:2] == (0, ["last"])

    rest = ["fails", "untidy", "skipped", "interrupted", "last"]
    assert run_all(tmp_path, TROUBLES, "--resume")[:2] == (0, rest)
    assert run_all(tmp_path, TROUBLES, "--resume")[:2] == (0, ["passes", *rest])


def test_a_run_without_resume_starts_from_the_beginning(tmp_path):
    assert [run_all(tmp_path, TROUBLES)[1][0] for _ in range(2)] == ["passes"] * 2


def test_a_subject_matches_the_engine_of_a_test(tmp_path):
    assert "test_engine\n" in run(tmp_path, TIERS, "--collect-only", "-q", "-k", "docker")[2]


def test_each_test_runs_in_one_part_and_a_failed_part_does_not_stop_the_next(tmp_path):
    write_tests_of_two_parts(tmp_path)
    code, ran, output = run_all(
        tmp_path, "def test_unit(): 1 / 0", "--part=unit", "--part=testbed", tests="."
    )
    assert code == pytest.ExitCode.TESTS_FAILED
    assert ran == ["unit", "testbed"]
    journal = (tmp_path / output.split()[-1]).read_text()
    assert re.findall(r"^\d+\.\d\t(\w+)\t", journal, re.MULTILINE) == ["failed", "passed"]


def test_the_table_of_parts_counts_the_tests_that_this_run_skipped(tmp_path):
    source = "def test_skipped(): pytest.skip()\ndef test_fails(): 1 / 0"
    run_all(tmp_path, source)
    assert re.search(r"^unit .* min, 1 skipped$", run_all(tmp_path, source, "--resume")[2], re.MULTILINE)


def test_selecting_no_test_is_an_error(tmp_path):
    assert run_all(tmp_path, TIERS, "--part=testbed")[0] == pytest.ExitCode.NO_TESTS_COLLECTED


def test_every_path_of_a_part_exists():
    assert [path for part in PARTS for path in part.paths if not (ROOT / path).exists()] == []


def test_a_fixture_of_a_file_is_built_by_one_worker(tmp_path):
    assert run(tmp_path, SHARED, "-n2")[1].count("boot") == 1


@pytest.mark.parametrize(("options", "expected"), [((), ["small"]), (("--tier=largest",), ["large"])])
def test_the_largest_sites_run_only_if_their_tier_is_selected(tmp_path, options, expected):
    source = "def test_small(): pass\n@pytest.mark.largest\ndef test_large(): pass"
    assert run(tmp_path, source, *options)[1] == expected
