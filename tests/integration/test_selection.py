"""Tiers and `--resume`, on a few made-up tests that a real pytest runs with workers."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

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


def run(folder, source, *options):
    """Return the exit code, the tests that began, and the output."""
    (folder / "test_made_up.py").write_text(HEAD + source)
    (folder / "ran").write_text("")
    words = [sys.executable, "-m", "pytest", "-p", "tests.conftest", "-n1", "--dist=loadgroup", *options]
    environment = {"PATH": os.environ["PATH"], "PYTHONPATH": str(ROOT)}
    done = subprocess.run(words, cwd=folder, env=environment, capture_output=True, text=True, check=False)
    return done.returncode, (folder / "ran").read_text().split(), done.stdout


def test_the_quick_tier_runs_unmarked_tests_and_counts_the_others(tmp_path):
    code, ran, output = run(tmp_path, TIERS, "--tier=quick")
    assert (code, ran) == (0, ["plain", "drawn[1]"])
    assert "left out     2  medium: make test-medium\nleft out     2  slow: make test-all\n" in output


def test_a_resumed_run_leaves_out_what_passed_until_a_run_is_complete(tmp_path):
    code, _, output = run(tmp_path, TROUBLES, "--journal")
    assert code == pytest.ExitCode.INTERRUPTED
    assert "RESUME=1" in output
    (tmp_path / "mended").touch()
    assert run(tmp_path, TROUBLES, "--journal", "-k", "last")[:2] == (0, ["last"])

    rest = ["fails", "untidy", "skipped", "interrupted", "last"]
    assert run(tmp_path, TROUBLES, "--resume")[:2] == (0, rest)
    assert run(tmp_path, TROUBLES, "--resume")[:2] == (0, ["passes", *rest])


def test_a_run_without_resume_starts_from_the_beginning(tmp_path):
    assert [run(tmp_path, TROUBLES, "--journal")[1][0] for _ in range(2)] == ["passes"] * 2


def test_a_subject_matches_the_engine_of_a_test(tmp_path):
    assert "test_engine\n" in run(tmp_path, TIERS, "--collect-only", "-q", "-k", "docker")[2]
