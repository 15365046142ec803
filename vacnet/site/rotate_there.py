"""The part of `vacnet key rotate` on each host: it holds a lock, and runs that host's `vacnet` when asked.

It is sent to hosts of any release, so it imports nothing of vacnet.
"""

from __future__ import annotations

import fcntl
import json
import os
import signal
import subprocess
import sys
import time
from pathlib import Path

LOCK = ".rotate-lock"
BUSY = -1000
LOCK_SECONDS = 15.0
"""A run that was interrupted ends after its current command."""
IDLE_SECONDS = 1800
"""If the network is cut, nothing else ends this program and frees the lock."""


def take_lock(config: str) -> bool:
    descriptor = os.open(Path(config, LOCK), os.O_RDONLY | os.O_CREAT | os.O_NOFOLLOW, 0o600)
    end = time.monotonic() + LOCK_SECONDS
    while time.monotonic() < end:
        try:
            fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            time.sleep(0.1)
        else:
            return True
    return False


def main() -> None:
    vacnet, config = sys.argv
    is_locked = take_lock(config)
    os.environ.pop("VACNET_SOCKET", None)  # it would take precedence over --config
    signal.alarm(IDLE_SECONDS)
    for line in sys.stdin.buffer:
        signal.alarm(IDLE_SECONDS)
        request = json.loads(line)
        answer = {"code": BUSY, "stdout": "", "stderr": ""}
        if is_locked:
            command = (vacnet, *request["words"], "--json", f"--config={config}")
            done = subprocess.run(  # noqa: S603 (the admin's own request)
                command, input=request["stdin"], capture_output=True, encoding="utf-8", check=False
            )
            answer = {"code": done.returncode, "stdout": done.stdout, "stderr": done.stderr}
        sys.stdout.write(f"{json.dumps(answer)}\n")
        sys.stdout.flush()


if __name__ == "__main__":
    main()
