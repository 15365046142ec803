"""A private systemd-journald, in name spaces that the caller has made. Needs root."""

from __future__ import annotations

import json
import os
import subprocess
from collections.abc import Sequence
from pathlib import Path

from tools.waiting import until

PROGRAM = Path("/lib/systemd/systemd-journald")
READY_SECONDS = 60
_PREPARE = """\
mount -t tmpfs none /run; mount -t tmpfs none /var/log
mkdir -p /run/systemd/journald.conf.d /run/etc/upper /run/etc/work
mount -t overlay none -o lowerdir=/etc,upperdir=/run/etc/upper,workdir=/run/etc/work /etc
echo 0123456789abcdef0123456789abcdef >/etc/machine-id
printf '[Journal]\\nReadKMsg=no\\nAudit=\\nRateLimitBurst=0\\n' >/run/systemd/journald.conf.d/test.conf
"""


def probe_journald() -> str:
    """Return why there can be no private journal here; empty when there can."""
    if os.geteuid():
        return "a private journal needs root"
    return "" if PROGRAM.exists() else "systemd is not installed"


class Journald:
    """One private journal."""

    def __init__(self, inside: Sequence[str]) -> None:
        """`inside` enters a mount and a network name space, in which /run is replaced."""
        self._inside = inside
        self.process: subprocess.Popen[bytes] | None = None
        subprocess.run([*inside, "sh", "-ec", _PREPARE], check=True)

    def start(self) -> None:
        self.process = subprocess.Popen([*self._inside, PROGRAM], stderr=subprocess.DEVNULL)
        started = f"_PID={self.process.pid}"
        until(lambda: self.entries(started), READY_SECONDS, "the journal has started")

    def stop(self) -> None:
        if self.process:
            self.process.terminate()
            self.process.wait()

    def entries(self, *matches: str) -> list[dict[str, str]]:
        command = [*self._inside, "journalctl", "--output=json", "--all", *matches]
        done = subprocess.run(command, capture_output=True, check=False)
        return [json.loads(line) for line in done.stdout.splitlines()]
