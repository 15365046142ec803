"""Hurries a worker that was asked to leave, has signed off at its broker, and is still running.

RQ 3.1 often waits a minute for one of its own threads then, and holds up a rollout. A second signal makes it
exit. That can interrupt no job, and a script that wraps the worker gets no second signal.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Mapping
from contextlib import suppress

from vacnet.brokers.workers.programs import Program
from vacnet.disk import write_atomically
from vacnet.drivers.process.leaving import SIGNED_OFF
from vacnet.machines.machine import Machine


class Lingering:
    """Each worker has until the next round of reports to exit by itself."""

    def __init__(self) -> None:
        self._pids: dict[str, int] = {}
        """By machine."""

    async def follow(self, programs: Iterable[Program], machines: Mapping[str, Machine]) -> None:
        before = self._pids
        self._pids = {one.machine: one.signed_off_pid for one in programs if one.signed_off_pid}
        for uuid, pid in before.items():
            if (machine := machines.get(uuid)) and machine.spec.leave:
                with suppress(OSError):  # it then exits by itself
                    await asyncio.to_thread(
                        write_atomically, machine.spec.directory / SIGNED_OFF, b"%d" % pid, 0o600
                    )
