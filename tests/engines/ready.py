"""Waits until a daemon that a test has started answers."""

import subprocess
import time
from collections.abc import Sequence
from pathlib import Path


def wait_until_it_answers(
    ask: Sequence[str], daemon: subprocess.Popen[bytes], log: Path, seconds: float
) -> None:
    """Return when a question succeeds.

    Raises:
        OSError: the daemon ended, or did not answer in time; the text has the end of its log.
    """
    end = time.monotonic() + seconds
    while subprocess.run(ask, capture_output=True, check=False).returncode:
        if daemon.poll() is not None or time.monotonic() > end:
            words = "\n".join(log.read_text(errors="replace", encoding="utf-8").splitlines()[-10:])
            raise OSError(f"the daemon did not start; the end of {log}:\n{words}")
        time.sleep(0.05)  # polls: a daemon does not announce that it is ready
