"""The command that plants bugs, on a made-up rule whose test has a gap."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = pytest.mark.medium

ROOT = Path(__file__).parents[2]
RULE = """
def room(free, wanted, is_held):
    return 0 if is_held or free < 1 else min(free, wanted)
"""


def plant(folder, test, rule=RULE):
    (folder / "rule.py").write_text(rule)
    (folder / "test_rule.py").write_text(
        f"from rule import room\ndef test_room(request):\n    assert {test}\n"
    )
    return subprocess.run(
        [sys.executable, "-m", "tests.mutants", "rule.py", "--tests", "test_rule.py"],
        cwd=folder,
        env=os.environ | {"PYTHONPATH": str(ROOT), "PYTEST_PLUGINS": "tests.conftest"},
        capture_output=True,
        text=True,
        check=False,
    )


def test_only_the_bugs_that_a_test_misses_are_listed(tmp_path):
    done = plant(tmp_path, "room(free=4, wanted=2, is_held=False) == 2")
    assert done.stdout.strip().splitlines() == [
        "rule.py:3: is_held and free < 1",
        "rule.py:3: free <= 1  (boundary)",
        "caught 2 of 3 bugs",
        "caught 0 of 1 moved boundaries",
    ]


def test_a_test_that_always_fails_catches_nothing(tmp_path):
    done = plant(tmp_path, "room(free=4, wanted=2, is_held=False) == 3")
    assert done.returncode != 0
    assert "caught" not in done.stdout


def test_a_bug_in_one_of_two_generators_on_a_line_can_be_missed(tmp_path):
    rule = "def room(sizes):\n    return sum(one for one in sizes) - sum(one > 9 for one in sizes)\n"
    done = plant(tmp_path, "room([4]) > 0", rule)
    assert "caught 0 of 1 bugs" in done.stdout
