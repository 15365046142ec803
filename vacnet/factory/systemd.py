"""Reports the daemon's state to systemd, and lets systemd keep our listening sockets during a restart.

Without systemd these functions do nothing, and errors of systemd never stop a factory.

While a factory restarts, requests from machines wait in the kernel's queue of a kept socket. Otherwise they
would be refused, and a machine that powers off right after its last message would lose that message. Sockets
that are no longer needed are dropped, because clients would wait for an answer that never comes.

Sources: sd_notify(3) and its ``FDSTORE``; sd_listen_fds(3).
"""

from __future__ import annotations

import asyncio
import os
import socket
import subprocess
import time
from collections.abc import Callable
from contextlib import suppress

STATUS_SECONDS = 30.0
SYSTEMCTL_SECONDS = 10
FIRST_DESCRIPTOR = 3
"""The first descriptor that systemd passes."""
_VARIABLES = ("NOTIFY_SOCKET", "WATCHDOG_USEC", "WATCHDOG_PID")
_taken: dict[str, str] = {}


def take_variables() -> None:
    """Keep systemd's variables from child processes, some of which would report in the factory's name."""
    _taken.update({name: os.environ.pop(name) for name in _VARIABLES if name in os.environ})


def _variable(name: str, default: str = "") -> str:
    return _taken.get(name) or os.environ.get(name, default)


def is_service() -> bool:
    """Return whether systemd has started this process, and expects its reports."""
    return bool(_variable("NOTIFY_SOCKET"))


def ask_systemctl(*arguments: str) -> str:
    """Return what `systemctl` prints, whatever its exit code; an empty string if it does not answer."""
    command = ["systemctl", *arguments]
    try:
        done = subprocess.run(  # noqa: S603 (a fixed command of the system)
            command, capture_output=True, encoding="utf-8", timeout=SYSTEMCTL_SECONDS, check=False
        )
    except (OSError, subprocess.TimeoutExpired):
        return ""
    return done.stdout.strip()


def unit_property(unit: str, name: str) -> str:
    return ask_systemctl("show", "--value", f"--property={name}", unit)


def notify_systemd(*descriptors: int, **fields: str | int) -> None:
    """Send fields such as ``READY=1`` or ``STATUS=12 machines``, with the descriptors that they refer to."""
    path = _variable("NOTIFY_SOCKET")
    if not path:
        return
    # Remove line ends, which separate fields: a status may contain the reason that a user gave.
    text = "\n".join(f"{name}={' '.join(str(value).split())}" for name, value in fields.items())
    with suppress(OSError), socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK) as sock:
        sock.connect("\0" + path[1:] if path.startswith("@") else path)
        socket.send_fds(sock, [text.encode()], descriptors)


def notify_reloading() -> None:
    """Report that settings are being reloaded, until the next ``READY=1``."""
    notify_systemd(RELOADING=1, MONOTONIC_USEC=time.clock_gettime_ns(time.CLOCK_MONOTONIC) // 1000)


def watchdog_seconds() -> float | None:
    """Return how often to send ``WATCHDOG=1`` (half of the timeout), or None if there is no watchdog."""
    if _variable("WATCHDOG_PID", str(os.getpid())) != str(os.getpid()):
        return None
    microseconds = _variable("WATCHDOG_USEC")
    return int(microseconds) / 2e6 if microseconds.isdecimal() and int(microseconds) else None


async def feed_watchdog(status: Callable[[], str]) -> None:
    """Tell systemd regularly that the event loop runs. Without systemd, return at once."""
    while is_service():
        notify_systemd(WATCHDOG=1, STATUS=status())
        await asyncio.sleep(watchdog_seconds() or STATUS_SECONDS)


class KeptSockets:
    """The listening sockets that systemd keeps for this factory, by name."""

    def __init__(self, first: int = FIRST_DESCRIPTOR) -> None:
        """Take over the sockets of the previous run; `first` is the first descriptor that systemd passed."""
        names = _passed_names()
        self._left = {name: socket.socket(fileno=number) for number, name in enumerate(names, first)}
        self._kept = set(names)
        for left in self._left.values():
            left.set_inheritable(False)

    def take(self, name: str, address: str, port: int) -> socket.socket | None:
        """Return the kept socket with this name and address, or None if a new one must be created."""
        found = self._left.get(name)
        if found is None or found.getsockname() != (address, port):
            self.drop(name)
            return None
        return self._left.pop(name)

    def keep(self, name: str, listening: int) -> None:
        """Let systemd keep a descriptor under a name."""
        if name not in self._kept:
            self._kept.add(name)
            notify_systemd(listening, FDSTORE=1, FDNAME=name)

    def drop(self, name: str) -> None:
        """Make systemd drop the socket with this name, if it keeps one."""
        left = self._left.pop(name, None)
        if left is not None:
            left.close()
        if name in self._kept:
            self._kept.remove(name)
            notify_systemd(FDSTOREREMOVE=1, FDNAME=name)


def _passed_names() -> list[str]:
    """Return the names of the descriptors from systemd, and remove their variables for child processes."""
    pid, count, names = (os.environ.pop(f"LISTEN_{name}", "") for name in ("PID", "FDS", "FDNAMES"))
    return names.split(":") if pid == str(os.getpid()) and count != "0" else []
