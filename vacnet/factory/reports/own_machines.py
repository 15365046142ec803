"""Finds the machine that a worker's report comes from."""

from __future__ import annotations

import socket
import time
from collections import defaultdict
from collections.abc import Iterable

from vacnet.drivers.process import processes
from vacnet.factory.host import boot_seconds
from vacnet.machines.machine import Machine
from vacnet.machines.spec import Spec

ANCESTORS_MAX = 32
"""How far above a worker its supervisor may be."""


class OwnMachines:
    """Most machines have a host name of their own. A process without a sandbox only has its PID."""

    def __init__(self) -> None:
        self._machines: dict[str, Machine] = {}
        self._by_name: dict[str, list[Machine]] = {}
        self._by_supervisor: dict[str, Machine] = {}
        self._by_pid: dict[int, Machine] = {}
        """A process may be gone by the time that its last report is read."""
        self._host_names: set[str] = set()
        self._boot_wall = 0.0

    def use(self, machines: Iterable[Machine]) -> None:
        newest_first = sorted(machines, key=lambda one: -one.created_at)
        self._machines = {one.spec.uuid: one for one in newest_first}
        self._by_name = defaultdict(list)
        for machine in newest_first:
            for name in _names(machine.spec):
                self._by_name[name].append(machine)
        self._by_supervisor = {
            one.reference: one for one in newest_first if one.spec.target.traits.uses_sandbox
        }
        self._by_pid = {pid: one for pid, one in self._by_pid.items() if one.spec.uuid in self._machines}
        host = socket.gethostname().lower()
        self._host_names = {host, host.partition(".")[0]}
        self._boot_wall = time.time() - boot_seconds()

    def __contains__(self, uuid: str) -> bool:
        return uuid in self._machines

    def find(self, host: str, pid: int, alive_wall: float) -> str | None:
        """See `Machines`. The time matters, because a new machine takes the name of one that has ended."""
        host = host.lower()
        candidates = self._by_name.get(host) or (self._with_process(pid) if host in self._host_names else [])
        return next(
            (one.spec.uuid for one in candidates if self._boot_wall + one.created_at <= alive_wall), None
        )

    def _with_process(self, pid: int) -> list[Machine]:
        process = processes.find_process(pid) if self._by_supervisor else None
        if process is None:
            return [self._by_pid[pid]] if pid in self._by_pid else []
        for _ in range(ANCESTORS_MAX):
            if not (process := processes.find_process(process.parent)):
                break
            if machine := self._by_supervisor.get(f"{process.pid}:{process.start}"):
                self._by_pid[pid] = machine
                return [machine]
        return []


def _names(spec: Spec) -> set[str]:
    """Guests and Celery's `%n` leave out the domain. The rest is unique if it has the host's name."""
    name = spec.name.lower()
    short = name.partition(".")[0]
    host = spec.factory.lower().partition(".")[0]
    return {name, spec.host_name.lower(), short if host in short else name} - {""}
