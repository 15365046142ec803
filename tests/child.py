"""Running a command that must have time to clean up when it is interrupted."""

from __future__ import annotations

import signal
import subprocess
from collections.abc import Sequence


def run_to_end(command: Sequence[str]) -> tuple[int, bool]:
    """Return a command's exit code, and whether Ctrl-C or SIGTERM came while it ran."""
    child, received = subprocess.Popen(command), []

    def note(number, _frame):
        received.append(number)
        if number == signal.SIGTERM:  # Ctrl-C reaches it through the terminal
            child.terminate()

    signal.signal(signal.SIGINT, note)
    signal.signal(signal.SIGTERM, note)
    return child.wait(), bool(received)
