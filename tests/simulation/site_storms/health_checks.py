"""Health must warn of a queue that stands still, and not while its jobs move. The jobs decide which it is."""

from __future__ import annotations

from tests.simulation.site_storms.checks import require
from tests.simulation.site_storms.faults import STANDSTILLS, Kind
from vacnet.view.shortage import Shortages
from vacnet.view.standstill import Standstills

LOOK_SECONDS = 10.0
STILL_SECONDS = 390.0
"""Five minutes, the minute for which a rate of jobs is shown, and some looks."""
ENDING_SECONDS = 60.0
OF_WORKERS = {
    Kind.FROZEN,
    Kind.QUIET,
    Kind.NOT_MADE,
    Kind.WAKES,
    Kind.STOPS,
    Kind.RESTART,
    Kind.MISSED_PUSH,
    Kind.OLDEST_JOB_FAILS,
}
"""The faults of a target that neither hide its jobs nor excuse it."""
OF_HOSTS = {Kind.DRAIN, Kind.KILL, Kind.POWER_CUT, Kind.SPLIT, Kind.LOSS, Kind.OLD_RULES}
"""These may do so for every target."""


class HealthChecks:
    """Watches the targets for which a storm has drawn a standstill."""

    def __init__(self, storm):
        self.storm = storm
        names = {one.target for one in storm.plan.faults if one.kind in STANDSTILLS}
        self._queues = {name: _Queue() for name in sorted(names)}
        self._watches = {}

    def begin(self):
        for look in range(1, int(self.storm.plan.seconds / LOOK_SECONDS) if self._queues else 0):
            self.storm.clock.at(look * LOOK_SECONDS, self._look)

    def _look(self):
        storm = self.storm
        watches = ((node, self._watches.setdefault(node.agent, Standstills())) for node in storm.up())
        warned = {one.target for node, watch in watches for one in watch.find(node.agent, (), node.now)}
        for name, queue in self._queues.items():
            queue.follow(storm.workloads[name].moves, self._is_clear(name), self._may_wait(name))
            late = 3 * storm.targets[name].work_seconds
            if queue.still_seconds >= STILL_SECONDS + late:
                require(name in warned, "health is OK during a standstill", name)
            if queue.moving_seconds >= ENDING_SECONDS + late:
                require(name not in warned, "health warns while jobs move", name)

    def _is_clear(self, name):
        """Return whether the factories can see the target's jobs."""
        kinds = {one.kind for one in self.storm.active if one.target == name or one.kind in OF_HOSTS}
        return kinds <= OF_WORKERS and self.storm.clock.now >= self.storm.whole_from

    def _may_wait(self, name):
        """Return whether no job waits, a worker has one or may seem to, or the target waits for its turn."""
        workload, nodes = self.storm.workloads[name], self.storm.up()
        if not workload.queue.jobs:
            return True
        for node in nodes:
            target = node.agent.scheduler.targets.get(name)
            if target and Shortages(node.agent.scheduler, node.now).awaits_turn(target):
                return True
            for machine in node.running(name):
                worker = node.workers[machine.uuid]
                if worker.jobs and (worker not in workload.frozen or machine.is_leaving):
                    return True
        return not workload.moves  # nothing shows yet that its workers can report


class _Queue:
    """For how long one target's jobs have stood still, or have moved at every look."""

    def __init__(self):
        self.still_seconds = self.moving_seconds = 0.0
        self._moves = 0

    def follow(self, moves, is_clear, may_wait):
        has_moved, self._moves = moves > self._moves, moves
        is_still = is_clear and not (has_moved or may_wait)
        self.still_seconds = self.still_seconds + LOOK_SECONDS if is_still else 0.0
        self.moving_seconds = self.moving_seconds + LOOK_SECONDS if is_clear and has_moved else 0.0
