"""Runs in a server: gives a container's worker its one signal, by the same code as on a host.

Arguments: the PID of the container's first process, the signal, and any word if that needs a safe moment.
Without them, it only shows that it works there. It is packed with the modules in `launch.PACKED`, which must
run with Python 3.9.
"""

from __future__ import annotations

import os
import sys
import time

from vacnet.drivers.process import leaving, processes, system_calls
from vacnet.drivers.process.safe_moment import TimedLeaving


def main(words: list[str]) -> None:
    """Follow the container until it has ended."""
    os.close(system_calls.pidfd_open(os.getpid()))  # fails before Linux 5.3
    first = processes.find_process(int(words[0])) if words else None
    if first is None:
        return
    number = leaving.signal_number("".join(words[1:2]))
    began = time.monotonic()
    kind = TimedLeaving if any(words[2:]) else leaving.Leaving
    request = kind(number, lambda one, sent: processes.send(one.process, sent), {})
    while (now := processes.find_process(first.pid)) and now.alive and now.start == first.start:
        request.advance(now)
        # Less and less often, because a job can take hours.
        time.sleep(min(leaving.POLL_SECONDS * (1 + time.monotonic() - began), 1.0))


if __name__ == "__main__":
    main(sys.argv[1:])
