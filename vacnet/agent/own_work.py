"""What a target's machines have done on this host: their jobs, their CPU time, and the time without work.

This is only shown to people, and used for warnings.
"""

from __future__ import annotations

from collections import deque

import msgspec
from msgspec.structs import replace

from vacnet.agent.events import MachineEnded, Reading
from vacnet.agent.own_machine import OwnMachine
from vacnet.agent.workers.news import Results
from vacnet.agent.workers.throughput import Ended, Throughput
from vacnet.agent.workers.watch import WorkerWatch
from vacnet.gossip.worker_rows import NO_WORK, Work
from vacnet.outcomes import Blame, Kind

CPU_SECONDS = 45.0
"""The CPU efficiency is that of the readings in this time, which are two for a machine that runs on."""
CPU_CHANGE = 0.05
"""Others are told once it has changed by this part. So machines that work steadily cause no gossip."""


class _Last(msgspec.Struct):
    """What is already counted of a machine."""

    at: float
    cpu_seconds: float | None = 0.0
    jobs: Results | None = None


class OwnWork(msgspec.Struct):
    """One target."""

    of_machines: Throughput = msgspec.field(default_factory=Throughput)
    """The jobs that machines have counted in their file."""
    misses: int = 0
    has_run: bool = False
    """From then on, the row has counts even if all are zero, unlike that of an older release."""
    _inferred: Results = Results()
    """One job for each machine that has only left a message."""
    _empty_seconds: float = 0.0
    _cpu_percent: int | None = None
    _cpu: deque[tuple[float, float, float]] = msgspec.field(default_factory=deque)
    """For each reading: its time, the CPU time since the one before, and the most that this could be."""
    _last: dict[str, _Last] = msgspec.field(default_factory=dict)

    def read(self, machine: OwnMachine, reading: Reading, now: float, *, is_adopted: bool) -> None:
        """Count what a machine has done since its last reading. An adopted one has a past that is unknown."""
        started_at = now if machine.started_at is None else machine.started_at
        first = _Last(now, None, reading.jobs) if is_adopted else _Last(started_at)
        last = self._last.setdefault(machine.uuid, first)
        if reading.cpu_seconds is not None:
            if last.cpu_seconds is not None and now > last.at:
                used = max(0.0, reading.cpu_seconds - last.cpu_seconds)
                self._cpu.append((now, used, (now - last.at) * machine.processors))
            last.at = now
            last.cpu_seconds = reading.cpu_seconds
        if reading.jobs is not None:
            self.of_machines.add(_ended(reading.jobs).since(_ended(last.jobs or Results())), now)
            last.jobs = reading.jobs

    def end(self, machine: OwnMachine, event: MachineEnded, now: float, *, is_adopted: bool) -> None:
        """Count the rest of a machine, before the agent records its end."""
        self.read(machine, Reading(event.cpu_seconds, event.jobs), now, is_adopted=is_adopted)
        has_counted = self._last.pop(machine.uuid).jobs is not None
        self.update_cpu(now)
        outcome = event.outcome
        if outcome.kind is Kind.NOWORK:
            self._empty_seconds += event.lived_seconds * machine.processors
        elif not (has_counted or machine.definition.is_long_running):
            has_failed = machine.proved_at is not None and outcome.blame is Blame.TARGET
            succeeded = self._inferred.succeeded + (outcome.kind is Kind.OK)
            self._inferred = Results(succeeded, self._inferred.failed + has_failed)
            self.misses += outcome.kind is Kind.OK or machine.proved_at is not None

    def update_cpu(self, now: float) -> None:
        while self._cpu and self._cpu[0][0] < now - CPU_SECONDS:
            self._cpu.popleft()
        if not (possible := sum(one[2] for one in self._cpu)):
            self._cpu_percent = None
            return
        percent = round(100 * sum(one[1] for one in self._cpu) / possible)
        told = self._cpu_percent
        if told is None or abs(percent - told) > max(1, CPU_CHANGE * told):
            self._cpu_percent = percent

    def row(self, watch: WorkerWatch) -> Work | None:
        work = Work(misses=self.misses, empty_seconds=int(self._empty_seconds), cpu_percent=self._cpu_percent)
        if counters := watch.counters:
            ended = Ended.of_counters(counters.done, counters.failed)
            succeeded = max(0, ended.succeeded)
            return replace(
                work, succeeded=succeeded, failed=ended.failed, unjudged=ended.unjudged, is_whole_queue=True
            )
        workers = watch.of_workers
        work = replace(
            work,
            succeeded=workers.succeeded_total + self.of_machines.succeeded_total + self._inferred.succeeded,
            failed=(workers.failed_total or 0) + (self.of_machines.failed_total or 0) + self._inferred.failed,
            estimated=workers.estimated_total,
            unjudged=workers.unjudged_total,
        )
        return work if self.has_run or work != NO_WORK else None


def _ended(jobs: Results) -> Ended:
    return Ended.of_counters(jobs.succeeded + jobs.failed, jobs.failed)
