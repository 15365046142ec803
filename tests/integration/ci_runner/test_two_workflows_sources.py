"""The slowest test of a guest does not fail for want of a file."""

import subprocess
import sys

from tests.integration.ci_runner import two_workflows
from tools.space.space import CHECKOUT


def test_the_program_needs_only_the_sources_that_a_guest_gets(tmp_path):
    for source in two_workflows.SOURCES:
        (tmp_path / source).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / source).symlink_to(CHECKOUT / source)
    command = [sys.executable, "-S", "-E", "-c", f"import {two_workflows.__name__}"]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
