"""How long a site of one factory takes from `vacnet run` to the first act of its first machine.

Most of it the factory waits by the clock, for others that might answer, so the limit is in seconds.
"""

from __future__ import annotations

import os
import subprocess
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

from tools.bench.figure import Figure, quantile
from tools.space import Space
from tools.waiting import until

RUNS = 5
SECONDS_MAX = 2.0
PATIENCE_SECONDS = 60.0
BEGAN = "began"
_SETTINGS = """
[targets.first]
target_share = 1
machine_model = "process"
user_data = "{payload}"
"""


def measure(_seconds: float) -> Iterator[Figure]:
    """Start a new site several times; the median counts."""
    own, by_hand = zip(*(_first_act() for _ in range(RUNS)), strict=True)
    how = f"median of {RUNS}, a site of one"
    yield Figure("vacnet run to the first machine", quantile(own, 0.5), "s", SECONDS_MAX, how)
    yield Figure("its payload by hand", quantile(by_hand, 0.5), "s", None, how)


def _first_act() -> tuple[float, float]:
    """Return the seconds to the payload's first act, by a new factory and by hand."""
    with tempfile.TemporaryDirectory(prefix="vn") as name:
        directory = Path(name)
        directory.chmod(0o711)
        payload = directory / "payload"
        payload.write_text(f'#!/bin/sh\n: >"$JOBOUTPUTS/{BEGAN}"\n', encoding="utf-8")
        payload.chmod(0o755)
        settings = _SETTINGS.format(payload=payload)
        with Space.make(directory / "s", 1, processors=1, fragment=settings) as space:
            member, began = space.member(1), time.time()
            member.start()
            pattern = f"machines/*/joboutputs/{BEGAN}"
            until(lambda: any(member.state.glob(pattern)), PATIENCE_SECONDS, "the first machine begins")
            own = next(member.state.glob(pattern)).stat().st_mtime - began
        began = time.time()
        subprocess.run([payload], env={**os.environ, "JOBOUTPUTS": name}, check=True)
        return own, time.time() - began
