"""The first process of a node: it alone can reap what ended, so it has to while it waits for one to end."""

from __future__ import annotations

import subprocess

from tools.testbed.inside.init import reap
from tools.waiting import until


def test_who_has_ended_is_buried_and_gone_and_who_runs_is_not() -> None:
    runs, ends = subprocess.Popen(["sleep", "1000"]), subprocess.Popen(["true"])
    try:
        until(lambda: reap(ends.pid), 30, "it has ended")
        assert reap(ends.pid)
        assert not reap(runs.pid)
    finally:
        ends.returncode = 0  # Popen would wait for it in vain
        runs.kill()
        runs.wait()
