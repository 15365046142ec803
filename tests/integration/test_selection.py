"""Tiers, parts and the journal, on a few made-up tests that a real pytest runs with workers."""

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from tests.parts import PARTS

pytestmark = pytest.mark.medium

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


def test_the_quick_tier_runs_unmarked_tests_and_counts_the_others(tmp_path):
    code, ran, output = run(tmp_path, TIERS, "--tier=quick")
    assert (code, ran) == (0, ["plain", "drawn[1]"])
    assert "left out     2  medium: make test-medium\nleft out     2  slow: make test-all\n" in output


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
    for folder in ("simulation", "integration/testbed"):
        (tmp_path / "tests" / folder).mkdir(parents=True)
        name = f"test_{Path(folder).name}"
        (tmp_path / "tests" / folder / f"{name}.py").write_text(f"{HEAD}\ndef {name}(): pass")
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
