"""Notices when the supervisors of process machines end."""

from __future__ import annotations

import asyncio
import os
import select
from collections.abc import AsyncIterator, Callable

import msgspec

from vacnet.drivers.process import processes
from vacnet.drivers.process.plan import EngineFolder
from vacnet.machines.driver import MachineStatus


class WatchedSupervisor(msgspec.Struct, frozen=True):
    """A running supervisor."""

    machine: MachineStatus
    ended: asyncio.Event


class Exits:
    """Watches supervisors through pidfds, which report the end of a process within a millisecond."""

    def __init__(self, describe: Callable[[EngineFolder], MachineStatus]) -> None:
        self._describe = describe
        self._ended: asyncio.Queue[str] = asyncio.Queue()
        self._watched: dict[str, WatchedSupervisor] = {}
        self._handles: dict[int, str] = {}
        self._poll = select.epoll()

    def watch(self, folder: EngineFolder) -> asyncio.Event:
        """Watch a machine's supervisor, and return an event that is set once the supervisor has ended."""
        machine = folder.plan["machine"]
        if machine in self._watched:
            return self._watched[machine].ended
        event = asyncio.Event()
        # A supervisor that has recorded the end may linger, and its machine would be listed after a removal.
        handle = (
            None if folder.finished else processes.open_process(folder.number("pid"), folder.number("start"))
        )
        if handle is None:
            event.set()
            self._ended.put_nowait(machine)
            return event
        if not self._watched:
            asyncio.get_running_loop().add_reader(self._poll, self.collect)
        self._watched[machine] = WatchedSupervisor(self._describe(folder), event)
        self._handles[handle] = machine
        self._poll.register(handle, select.EPOLLIN)
        return event

    def running(self) -> dict[str, MachineStatus]:
        """Return the machines whose supervisors are running."""
        self.collect()
        return {machine_id: watched.machine for machine_id, watched in self._watched.items()}

    def collect(self) -> None:
        """Report the supervisors that have ended since the last call."""
        for handle, _ in self._poll.poll(0):
            machine = self._handles.pop(handle)
            os.close(handle)
            self._watched.pop(machine).ended.set()
            self._ended.put_nowait(machine)

    async def events(self) -> AsyncIterator[str]:
        while True:
            yield await self._ended.get()

    def close(self) -> None:
        if self._poll.closed:
            return
        asyncio.get_running_loop().remove_reader(self._poll)
        for handle in self._handles:
            os.close(handle)
        self._watched.clear()
        self._handles.clear()
        self._poll.close()
