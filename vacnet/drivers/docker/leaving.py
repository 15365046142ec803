"""Asks the worker in a container to leave; `drivers.process.leaving` chooses the process and the moment.

The engine signals only a container's first process, so the others are found in this host's /proc. What was
sent is noted in the machine's directory beforehand, and a restarted factory does not send it again.
"""

from __future__ import annotations

import os
import threading
import time
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

import msgspec

from vacnet.disk import write_atomically
from vacnet.drivers.docker.create import SAFE_MOMENT_LABEL
from vacnet.drivers.docker.status import Container
from vacnet.drivers.process import leaving, processes
from vacnet.drivers.process.safe_moment import TimedLeaving, Watch

if TYPE_CHECKING:
    from vacnet.drivers.docker.api import Api

SIGNALLED = "signalled.json"


class ContainerLeaving:
    """The request that one container leaves. All methods block."""

    def __init__(self, home: Path) -> None:
        """`home` is the machine's directory."""
        self._home = home
        self._busy = threading.Lock()
        self._done = read_signalled(home)
        self._watch = Watch()

    def advance(self, api: Api, container: Container) -> None:
        """Do what is due now. Errors of the Docker library are passed on."""
        with self._busy:  # an earlier call may have timed out, and still be waiting for the engine
            self._advance(api, container)

    def _advance(self, api: Api, container: Container) -> None:
        number = leaving.signal_number(container.stop_signal)
        done = dict(self._done)
        if first := _find_first(container):
            send = partial(self._send, api, container.id, done)
            if SAFE_MOMENT_LABEL in container.labels:
                TimedLeaving(number, send, done, str(self._home), self._watch).advance(first)
            else:
                leaving.Leaving(number, send, done, str(self._home)).advance(first)
        elif (
            container.pid
            and not done
            and abs(time.time() - (container.started_wall or 0.0)) >= leaving.BOOT_SECONDS
        ):
            # Its processes are hidden from us, as they are from a factory that is in a container itself.
            self._send_by_engine(api, container.id, 1, number, {container.id: 0.0})

    def _send(
        self, api: Api, container: str, done: dict[str, float], one: leaving.Candidate, number: int
    ) -> None:
        if _may_signal(one.process.pid):
            self._note(done)
            processes.send(one.process, number)
        else:
            self._send_by_engine(api, container, one.inner_pid, number, done)

    def _send_by_engine(
        self, api: Api, container: str, inner_pid: int, number: int, done: dict[str, float]
    ) -> None:
        """The first request shows that the engine answers, because the second can never be repeated."""
        if inner_pid == 1:
            api.inspect(container)
            self._note(done)
            api.kill(container, signal=int(number))
        else:
            created = api.exec_create(container, ["sh", "-c", f"kill -{number:d} {inner_pid}"], user="0")
            self._note(done)
            api.exec_start(created["Id"], detach=True)

    def _note(self, done: dict[str, float]) -> None:
        if done != self._done:
            self._done = dict(done)
            write_signalled(self._home, done)


def write_signalled(home: Path, done: dict[str, float]) -> None:
    """Note what is sent to the container of the machine with this directory."""
    with suppress(OSError):  # a full disk must not keep workers from leaving
        write_atomically(home / SIGNALLED, msgspec.json.encode(done), 0o600)


def read_signalled(home: Path) -> dict[str, float]:
    """Return what was sent to the container of the machine with this directory."""
    try:
        return msgspec.json.decode((home / SIGNALLED).read_bytes(), type=dict[str, float])
    except (OSError, msgspec.DecodeError):
        return {}


def _find_first(container: Container) -> processes.Process | None:
    first = processes.find_process(container.pid)
    return first if container.id in processes.text(f"/proc/{container.pid}/cgroup") else None


def _may_signal(pid: int) -> bool:
    try:
        os.kill(pid, 0)
    except OSError as error:
        return not isinstance(error, PermissionError)
    return True
