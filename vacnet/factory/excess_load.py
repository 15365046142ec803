"""How much of the host's load comes from machines that run more threads than they have processors.

Such threads only wait for each other, so they are no reason to keep another target from its share. They are
counted and averaged as the kernel does for the load. Threads that wait for a disk are not counted.

Sources: proc(5); the kernel's kernel/sched/loadavg.c and Documentation/scheduler/sched-bwc.rst.
"""

from __future__ import annotations

import math
import os
from collections.abc import Callable, Iterable
from contextlib import suppress
from functools import partial

from vacnet.agent.readiness import MARGIN, Host
from vacnet.drivers.process import processes
from vacnet.drivers.process.processes import Process
from vacnet.factory.host import boot_seconds
from vacnet.machines.driver import Driver, RunsProcesses
from vacnet.machines.machine import Machine
from vacnet.machines.spec import Spec
from vacnet.tasks import StillRunningError, Tasks, in_own_thread

AVERAGE_SECONDS = 60.0
"""The time constant of the kernel's load average."""
COUNT_SECONDS = 2.0
"""Reading /proc can hang with a disk, and the load must then be reported all the same."""
RUNNABLE = "R"

Running = Iterable[tuple[Machine, Driver]]


class ExcessLoad:
    """Follows the average. Nothing is counted while the load is too low for a veto."""

    def __init__(self, host: Host, running: Callable[[], Running]) -> None:
        self._host = host
        self._running = running
        self._average = 0.0
        self._measured_at = -math.inf  # after a restart, the first count stands for the last minutes
        self._counting = Tasks[None, float]()
        self._throttled: dict[str, tuple[float, float]] = {}
        """By machine: when it was last counted, and its `throttled_seconds` then."""

    async def measure(self, load: float) -> float:
        """Return the excess in the host's current `load`. Call this every few seconds."""
        excess = await self._count_in_time() if load > self._host.load_limit * (1 - MARGIN) else 0.0
        now = boot_seconds()
        kept = math.exp((self._measured_at - now) / AVERAGE_SECONDS)
        self._average = min(load, self._average * kept + excess * (1 - kept))
        self._measured_at = now
        return self._average

    async def _count_in_time(self) -> float:
        machines = [
            (machine, driver)
            for machine, driver in self._running()
            if is_excused(machine.spec) and isinstance(driver, RunsProcesses)
        ]
        job = partial(in_own_thread, partial(self._count, machines), "count threads")
        with suppress(StillRunningError, OSError, RuntimeError):  # the last if no thread can be started
            return await self._counting.run(None, job, COUNT_SECONDS) if machines else 0.0
        return 0.0

    def _count(self, machines: Iterable[tuple[Machine, RunsProcesses]]) -> float:
        """Return how many threads add to the load at this moment, beyond their machines' processors."""
        table = processes.table()
        now = boot_seconds()
        excess = 0.0
        children = processes.by_parent(table)
        before = self._throttled
        self._throttled = {}
        for machine, driver in machines:
            spec = machine.spec
            tree = driver.process_tree(machine.spec.id)
            if tree is None or tree.root not in table:
                continue
            threads = sum(map(runnable_threads, (table[tree.root], *processes.below(tree.root, children))))
            throttled = throttled_seconds(tree.cgroups)
            self._throttled[spec.id] = now, throttled
            then, throttled_then = before.get(spec.id, (machine.created_at, 0.0))
            # Threads that a quota holds back look runnable, but the kernel leaves them out of the load.
            cpus_held = (throttled - throttled_then) / max(now - then, 1.0)
            threads_each = max(1.0, threads / len(spec.cpus or os.sched_getaffinity(0)))
            excess += max(0.0, threads - cpus_held * threads_each - spec.processors)
        return excess


def is_excused(spec: Spec) -> bool:
    """Return False for a pilot that may use all CPUs. Grid sites rely on its load to stop further starts."""
    return bool(spec.cpus) or spec.target.has_count or spec.target.is_long_running


def runnable_threads(process: Process) -> int:
    if process.threads == 1:
        return int(process.state == RUNNABLE)
    folder = f"/proc/{process.pid}/task"
    try:
        lines = [processes.read(f"{folder}/{thread}/stat") for thread in os.listdir(folder)]  # noqa: PTH208 (faster)
    except OSError:  # it has ended
        return 0
    return sum(processes.parse_stat(process.pid, line).state == RUNNABLE for line in lines if line)


def throttled_seconds(cgroups: Iterable[str]) -> float:
    """Return for how long a quota has kept a machine off the CPUs, summed over the CPUs."""
    stats = [processes.fields(f"{cgroup}/cpu.stat") for cgroup in cgroups]
    seconds = (stat.get("throttled_usec", 0) / 1e6 or stat.get("throttled_time", 0) / 1e9 for stat in stats)
    return max(seconds, default=0.0)
