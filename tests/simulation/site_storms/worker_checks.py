"""What must hold for long-running workers throughout a storm. They are counted on the hosts."""

from __future__ import annotations

import math
from collections import defaultdict

from tests.simulation.judge import needs_of
from tests.simulation.site_storms.checks import require
from tests.simulation.site_storms.faults import Flaw, Kind
from vacnet.agent import events
from vacnet.agent.long_running.leavers import STAYS_UNHEALTHY
from vacnet.agent.long_running.leaving import NOT_NEEDED, OLD, OUTDATED
from vacnet.agent.long_running.load import HELD_SECONDS
from vacnet.agent.workers.faults import Fault
from vacnet.config.libraries.recognise import may_drop_held_jobs
from vacnet.decide.backoff import WindowState

CAP_SECONDS = 30.0
"""A lowered cap must be reached in this time."""
HIDES_REPORTS = {
    Kind.FAILING_QUEUE,
    Kind.CUT_OFF,
    Kind.FROZEN,
    Kind.KILL,
    Kind.POWER_CUT,
    Kind.SPLIT,
    Kind.OLD_RULES,
    Kind.EDIT,
    Kind.MISSED_PUSH,
}
MISCOUNTS = {Kind.SLOW_QUEUE, Kind.FAILING_QUEUE, Kind.SILENT_QUEUE}


def slots_of(workers):
    return sum(one.definition.jobs_per_machine(one.processors) for one in workers)


def floor_of(count):
    return count - max(1, count // 4)


def _is_probing(node, name):
    return node.agent.scheduler.targets[name].status.state is WindowState.PROBING


class WorkerChecks:
    """Watches one site."""

    def __init__(self, storm):
        self.storm = storm
        self._at_start = {}
        """By target, its workers and slots since anything but a rollout last took some away."""
        self.gave_way_at = []
        self.probed_at = defaultdict(list)

    def disturbed(self):
        self._at_start.clear()

    def _serving(self, name, nodes=None):
        machines = (one for node in nodes or self.storm.nodes.values() for one in node.running(name))
        return [one for one in machines if one.definition.is_long_running and not one.is_leaving]

    def _agreed(self, name, seconds):
        """Return a target, if all factories have had it and heard each other for so long."""
        storm = self.storm
        defined = [one for node in storm.nodes.values() for one in node.settings.targets if one.name == name]
        is_quiet = storm.clock.now >= max(storm.whole_from, storm.checks.edited_at + seconds)
        return defined[0] if defined and is_quiet and all(one == defined[0] for one in defined) else None

    def see(self, node, what):
        """Check an effect before it is carried out."""
        if isinstance(what, events.MachineEnded) and not node.machines[what.uuid].is_leaving:
            self._at_start.pop(node.machines[what.uuid].target, None)
        if isinstance(what, events.StartMachine) and _is_probing(node, what.target.name):
            self.probed_at[what.target.name].append(self.storm.clock.now)
        if isinstance(what, events.Decided):
            self._note_rivals(node.agent.scheduler.targets.values())
        if isinstance(what, events.StopMachine) and what.reason == STAYS_UNHEALTHY:
            self._check_kill(node, what.uuid)
        if isinstance(what, events.AskToLeave) and what.by_signal and what.uuid in node.workers:
            self._check_request(node, what)

    def _check_request(self, node, what):
        worker = node.machines[what.uuid]
        known = node.agent.scheduler.targets[worker.target]
        vacating = {one.uuid for one in known.rollout.vacancies.machines}
        self.gave_way_at += [self.storm.clock.now] * bool(what.waiting_target)
        if what.waiting_target or what.reason == NOT_NEEDED:
            self._check_minimum(node, worker)
        if what.reason == NOT_NEEDED:
            self._check_held_job(node, worker)
        if what.reason == Fault.STUCK:
            self._check_stuck(node, worker)
        if what.uuid in vacating:
            self._check_room(node, known.definition, vacating)
        elif what.reason == OUTDATED or (what.reason == OLD and worker.definition.outlives_deadline):
            self._check_replaceable(node, worker)
        if what.reason == OUTDATED and (target := self._agreed(worker.target, 0)):
            self._check_floor(target, worker, known.space.source)
        else:
            self._at_start.pop(worker.target, None)

    def _note_rivals(self, targets):
        """A target that is below its share may take the room that workers have vacated."""
        for target in targets:
            if any(one.processors_kept for one in targets if one is not target):
                self._at_start.pop(target.name, None)

    def _check_minimum(self, node, worker):
        """A worker in reserve leaves before it comes back on one of the site's own hosts."""
        target = self._agreed(worker.target, CAP_SECONDS)
        if target and not node.settings.overflow_after_seconds:
            left = len(self._serving(target.name)) - 1
            require(left >= target.min_machines_running, "below the minimum", f"{target.name} has {left}")

    def _check_stuck(self, node, worker):
        """Jobs that nobody can take make any worker look stuck."""
        misleads = any(
            one.kind is Kind.STUCK_JOBS and one.target == worker.target for one in self.storm.plan.faults
        )
        is_sound = node.workloads[worker.target].is_listening(node.workers[worker.uuid])
        require(misleads or not is_sound, "a sound worker is called stuck", node.name)

    def _check_held_job(self, node, machine):
        """RabbitMQ would hand the job out again. No poll can show one that has only just been taken."""
        target, worker = self._agreed(machine.target, CAP_SECONDS), node.workers[machine.uuid]
        if (
            not (target and may_drop_held_jobs(target) and worker.jobs)
            or node.settings.overflow_after_seconds
        ):
            return
        held_seconds = self.storm.clock.now - node.workloads[target.name].busy_since[worker]
        is_shown = 2 * target.work_seconds < held_seconds < HELD_SECONDS
        is_hidden = any(one.kind in MISCOUNTS and one.target == target.name for one in self.storm.plan.faults)
        require(is_hidden or not is_shown, "a worker with a held job is taken for idle", node.name)

    def _check_kill(self, node, uuid):
        if (worker := node.workers.get(uuid)) and node.machines[uuid].definition.has_count:
            require(not worker.jobs, "a worker is killed during a job", node.name)

    def _check_room(self, node, target, vacating):
        free = node.whole
        for machine in node.running():
            if machine.uuid not in vacating:
                free = free.less(needs_of(machine.definition, machine.processors))
        require(free.hold(needs_of(target, target.min_processors)), "vacated in vain", node.name)

    def _check_replaceable(self, node, worker):
        target = self._agreed(worker.target, CAP_SECONDS)
        if target and target.revision != worker.definition.revision and node.facts.deadline_at is None:
            faults = [one for one in self.storm.active if one.kind is Kind.BROKEN_VERSION]
            lives = [one.detail for one in faults if one.target == target.name]
            is_broken = self.storm.suffer(Kind.BROKEN_VERSION, node.name, target.name)
            never_works = set(lives) == {1} or (
                set(lives) == {Flaw.HANGS} and self._is_hang_seen(node, worker)
            )
            require(not (is_broken and never_works), "retired without a replacement", node.name)

    def _is_hang_seen(self, node, worker):
        """A hang shows only beside old workers that report, and in reports that are read."""
        known = node.agent.scheduler.targets[worker.target]
        began = min(one.at for one in self.storm.active if one.detail is Flaw.HANGS)
        faults = (
            one for one in self.storm.plan.faults if one.at <= self.storm.clock.now and one.until > began
        )
        is_hidden = any(one.kind in HIDES_REPORTS for one in faults)
        return known.rollout.judge.space_evidence.old.did_report and not is_hidden

    def _check_floor(self, target, worker, demand):
        """The floor may also be kept in slots, by fewer and larger workers."""
        serving = self._serving(target.name)
        slots_needed = max(demand.need.slots, demand.keep.slots)
        outdated = [one for one in serving if one.definition.revision != target.revision]
        workers, slots = self._at_start.get(target.name, (len(outdated), slots_of(outdated)))
        needed = slots_needed * len(serving) // slots_of(serving)
        workers, slots = (
            min(workers, needed, target.max_machines_running or math.inf),
            min(slots, slots_needed),
        )
        self._at_start[target.name] = workers, slots
        left = [one for one in serving if one is not worker]
        holds = len(left) >= floor_of(workers) or slots_of(left) >= floor_of(slots)
        require(holds, "below the floor", f"{target.name} has {len(left)} of {workers} workers")

    def look(self):
        """Check that lowered caps have been reached."""
        for target in filter(None, (self._agreed(name, CAP_SECONDS) for name in self.storm.targets)):
            serving = self._serving(target.name)
            uses = {
                "max_machines_running": len(serving),
                "max_processors_running": sum(one.processors for one in serving),
                "max_machines_per_factory": max(
                    len(self._serving(target.name, [one])) for one in self.storm.up()
                ),
            }
            for option, use in uses.items():
                cap = getattr(target, option) or math.inf
                require(use <= cap, "cap not reached", f"{target.name} has {use}; {option} is {cap}")
