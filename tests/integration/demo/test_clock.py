"""The demo's clock beside real competitors."""

import os
import subprocess
import time
from contextlib import ExitStack

import pytest

from tools.demo.clock import Clock


@pytest.mark.medium
def test_the_clock_slows_down_but_does_not_stop_beside_busy_processes():
    with ExitStack() as stack:
        processors = os.sched_getaffinity(0)
        stack.callback(os.sched_setaffinity, 0, processors)
        os.sched_setaffinity(0, [min(processors)])
        for _ in range(7):
            busy = stack.enter_context(subprocess.Popen(["sh", "-c", "while :; do :; done"]))
            stack.callback(busy.kill)
        began, clock = time.monotonic(), Clock()
        for _ in range(5):
            clock.tick()
        assert 0 < clock.now() < (time.monotonic() - began) / 2
