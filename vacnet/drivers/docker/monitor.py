"""Observes containers directly, for what their engine does not report: usage, disks and missed ends.

Usage is read from the container's cgroups, because the engine's own `stats` take a second or two. The cgroups
are found through its first process in `/proc`, which works with every engine, driver and cgroup version. They
disappear when the container ends, so then only the last measurement is known.

A container's disk usage includes its writable layer (unless the engine limits that), the volumes that its
image declares, joboutputs and temporary binds. A payload may fill its disk and fail between two checks, or
fail because the kernel limited the size of a file. The exit code shows this only if SIGXFSZ killed the
payload, which does not happen to the first process of a container. So the disk of a container that failed by
itself is measured once more.

All functions here block, so they run in worker threads.

Sources: cgroups(7); `process.processes` and `process.limits` for the files themselves.
"""

from __future__ import annotations

import json
import os
import time
from collections.abc import Iterable
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, cast

import msgspec
import structlog

from vacnet.disk import write_atomically
from vacnet.drivers.docker.client import RESTART
from vacnet.drivers.docker.create import TMP_BINDS
from vacnet.drivers.docker.leaving import read_signalled
from vacnet.drivers.docker.status import UNKNOWN_EXIT, Container, ContainerEvidence
from vacnet.drivers.engine import read_stuck
from vacnet.drivers.host import MOUNTINFO
from vacnet.drivers.process import limits, processes
from vacnet.drivers.process.limits import deleted_bytes, disk_bytes
from vacnet.drivers.process.status import usage_with_kills
from vacnet.machines.driver import Usage
from vacnet.machines.spec import JOBOUTPUTS
from vacnet.paths import exists

if TYPE_CHECKING:
    from vacnet.drivers.docker.api import Api

MISSED_SECONDS = 60.0
"""When to assume that the engine has missed an end. It usually reports one within milliseconds or seconds."""
OVER_DISK = "over_disk.json"
_CONTROLLERS = ("cpu", "cpuacct", "memory", "")
"""Controllers of cgroup version 1. The empty name stands for version 2."""

log = structlog.get_logger(__name__)


class Observations(ContainerEvidence, kw_only=True):
    """The evidence about a container, with what we need to collect it."""

    cgroups: list[str] = msgspec.field(default_factory=list)
    pid: int = 0
    """The process that the cgroups belong to."""
    gone_at: float | None = None
    """When it was first seen without processes while reported as running (monotonic seconds)."""
    missed: bool = False
    """True if it was logged that the engine missed its end."""
    disk_checked: bool = False
    """True if its disk was measured after it failed."""
    oom_awaited: bool | None = None
    """True while the engine may still report an OOM kill; None if we have not started to wait for that."""
    oom_recalled: bool = False
    """True if it ended before the driver began, and the engine's past events have been considered."""


class Monitor:
    """Collects observations about the containers of a factory."""

    def __init__(self, machines: Path) -> None:
        """`machines` contains the directories of the machines."""
        self._machines = machines
        self._observations: dict[str, Observations] = {}
        self._sees_processes = False
        """True once we have found a container's process by its PID, so the engine runs on this host."""

    def of(self, machine_id: str) -> Observations:
        return self._observations.setdefault(machine_id, Observations())

    def drop(self, machine_id: str) -> None:
        self._observations.pop(machine_id, None)

    def correct(self, container: Container) -> Container:
        """Return a container, corrected if it has ended but the engine has missed that."""
        observed = self.of(container.machine_id)
        visible = self._sees_processes and container.running and container.pid > 0
        if not visible or not has_ended(container.pid, container.id):
            observed.gone_at = None
            return container
        now = time.monotonic()
        if observed.gone_at is None:
            observed.gone_at = now
        if now - observed.gone_at < MISSED_SECONDS:
            return container
        if not observed.missed:
            observed.missed = True
            remedy = f"the engine did not notice that this machine ended; if this happens again, {RESTART}"
            log.warning(
                "docker.end-missed", id=container.machine_id, container=container.id[:12], what=remedy
            )
        ended_wall = time.time() - (now - observed.gone_at)
        return replace(container, missed=True, exit_code=UNKNOWN_EXIT, ended_wall=ended_wall)

    def measure(self, container: Container) -> Usage:
        """Return what a container's cgroups show now, and keep its totals for when they are gone."""
        observed = self.of(container.machine_id)
        if observed.pid != container.pid or not observed.cgroups:
            observed.cgroups = cgroups_of(container.pid, container.id)
            observed.pid = container.pid
            self._sees_processes |= bool(observed.cgroups)
        counted = processes.counters(observed.cgroups)
        memory = next(filter(None, map(processes.memory_bytes, observed.cgroups)), 0)
        if not (counted or memory):
            return Usage()
        usage = usage_with_kills(cast("float | None", counted.get("cpu_seconds")), memory, counted)
        known = (one.cpu_seconds for one in (usage, observed.usage) if one.cpu_seconds is not None)
        observed.usage = msgspec.structs.replace(usage, cpu_seconds=max(known, default=None))
        peak, kills = (cast("int", counted.get(key, 0)) for key in ("memory_peak_bytes", "oom_kills"))
        observed.memory_peak_bytes = max(memory, peak, observed.memory_peak_bytes)
        if kills > observed.oom_kills:
            observed.oom_kills = kills
            observed.oom_wall = time.time()
        return usage

    # --- disks --------------------------------------------------------------------------------

    def disk_used(self, api: Api, container: Container) -> int:
        """Return a container's disk usage in bytes. Ask the engine if the factory cannot see all of it."""
        layer = 0
        if is_layer_hidden(container):
            # This takes a while, because the engine reads the whole layer.
            rows = api.containers(all=True, size=True, filters={"id": [container.id]})
            layer = int(rows[0].get("SizeRw") or 0) if rows else 0
        pids = processes.members(self.of(container.machine_id).cgroups)
        deleted = deleted_bytes(
            pids, self._disk_folders(container), with_root=not container.engine_limits_layer
        )
        return layer + deleted + self.disk_visible(container)

    def disk_visible(self, container: Container) -> int:
        """Return the part of a container's disk usage that the factory can see itself, in bytes."""
        layer = [container.layer] if container.layer and not container.engine_limits_layer else []
        return disk_bytes([*self._disk_folders(container), *layer])

    def _disk_folders(self, container: Container) -> list[Path]:
        home = self._machines / container.machine_id
        return [home / JOBOUTPUTS, home / TMP_BINDS, *container.volumes]

    def write_over_disk(self, container: Container, used: int) -> None:
        """Save that a machine is about to be ended for its disk usage, in case the factory restarts.

        Raises:
            OSError: the disk is full, or the directory was removed.
        """
        values = {"disk_used_bytes": used, "disk_limit_bytes": container.disk_bytes}
        path = self._machines / container.machine_id / OVER_DISK
        write_atomically(path, json.dumps(values).encode(), 0o600, durable=True)

    def read_reasons(self, containers: Iterable[Container]) -> None:
        """Read the saved reasons why we ended containers, and the signals that they got."""
        for container in containers:
            home = self._machines / container.machine_id
            observed = self.of(container.machine_id)
            observed.signalled = read_signalled(home)
            if not container.running:
                observed.stuck = read_stuck(home)
                if exists(home / OVER_DISK):
                    observed.over_disk = observed.over_limit = True


def is_layer_hidden(container: Container) -> bool:
    """Return True if the writable layer has no size limit and only the engine can measure it."""
    visible = container.layer is not None and os.access(container.layer, os.R_OK | os.X_OK)
    return not visible and not container.engine_limits_layer


def cgroups_of(pid: int, container: str) -> list[str]:
    """Return the folders of a container's cgroups, given its first process. Return none if that has ended.

    Engines put the container's id into the path. Without it, the cgroup also contains other processes,
    or the PID now belongs to another process.
    """
    inside = limits.parse_cgroups(processes.text(f"/proc/{pid}/cgroup"))
    mounted = processes.text(MOUNTINFO).split("\n")
    # Parse only the cgroup mounts: engines add mounts for each container, and parsing all of them is slow.
    mounts = limits.parse_cgroup_mounts("\n".join(line for line in mounted if " - cgroup" in line))
    names = [name for name in _CONTROLLERS if name in mounts and container in inside.get(name, "")]
    return [limits.own_cgroup_path(mounts[name], inside[name]) for name in names]


def has_ended(pid: int, container: str) -> bool:
    """Return True if a container's first process has ended, and so all others too (pid_namespaces(7)).

    This only works if the engine runs on this host, where we can see its processes.
    """
    first = processes.find_process(pid)
    if first is None:
        return True
    if first.alive:
        return container not in processes.text(f"/proc/{pid}/cgroup")  # if the PID was reused
    return first.threads <= 1  # other threads can outlive the first one
