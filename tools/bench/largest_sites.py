"""The simulations that are too long for `make test-all`, which runs each of them on a smaller site."""

from __future__ import annotations

import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.journal import passed_in
from tools.bench.figure import Figure
from tools.space.space import CHECKOUT


def measure(_seconds: float) -> Iterator[Figure]:
    """Run the cases that are marked `largest`, print how each did, and measure how many miss a goal."""
    with tempfile.TemporaryDirectory() as directory:
        journal = Path(directory) / "journal"
        options = ("--tier=largest", f"--journal={journal}", "--timeout=0", "-nlogical", "--dist=loadgroup")
        command = (sys.executable, "-m", "pytest", "-q", *options, "tests/simulation")
        done = subprocess.run(command, cwd=CHECKOUT, check=False)
        if done.returncode != pytest.ExitCode.TESTS_FAILED:
            done.check_returncode()
        cases = journal.read_text(encoding="utf-8").splitlines()
        print(*cases, sep="\n")
        missed = len(cases) - len(passed_in(journal))
    yield Figure("largest sites that miss a goal", missed, f"of {len(cases)}", 0)
