"""Detects when a factory works but its machines do nothing useful.

The results become warnings, which appear in the log, `vacnet health`, `vacnet space` and the metrics. An
empty queue is not a problem, and neither is a host that is drained, held, or has not tried any machine yet.
"""

from __future__ import annotations

import math
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path

from vacnet.agent.agent import Agent
from vacnet.api.conditions import (
    DONE_SECONDS,
    ENDING_SECONDS,
    STARTING_SECONDS,
    UNPROVEN_RECOVERY_SECONDS,
    TargetProblem,
    Topic,
)
from vacnet.api.space import MachineState
from vacnet.factory.health.faults import recent_faults
from vacnet.factory.health.warnings import Warnings
from vacnet.factory.host import boot_seconds, tick
from vacnet.machines.directory import SHUTDOWN_MESSAGE, modified_ns
from vacnet.machines.lifecycle import State
from vacnet.machines.spec import JOBOUTPUTS
from vacnet.problems import Problem
from vacnet.quantities import duration_in_words, plural
from vacnet.record.rows import MachineRecord, RecordError
from vacnet.record.store import Record
from vacnet.view.failing import backs_off_for_error, last_proved_at
from vacnet.view.failing_jobs import FailingJobs
from vacnet.view.long_running import IgnoredRequests, queues_that_stand_still
from vacnet.view.standstill import SAY_THE_SAME, Standstills
from vacnet.view.starving import TOLD_ANYWHERE, MissingWorkers
from vacnet.view.waiting import WaitingJobs
from vacnet.view.work import UselessTargets, failing_targets, startable_targets, why_idle
from vacnet.view.workers import faulty_workers

CHECK_SECONDS = 5.0
MACHINES_READ = 100
"""How many ended machines are searched for the last one of a failing target."""
MESSAGE_CHARACTERS_MAX = 200
KILLED_SECONDS = 60.0
"""A machine that is stopped is killed after its grace period, and should end long before this much more."""
DONE = "done"
HOST_TOPICS = (Topic.STUCK, Topic.CRASHES)
"""Topics of warnings about this host, which other factories should know."""

COPYING_SECONDS = 600.0
SETTINGS_DIFFER = Problem(
    "settings.differ",
    f"the hosts have had different settings for over {duration_in_words(COPYING_SECONDS)}",
    "run `vacnet factories` to see the differences, then `vacnet config push` on the host with the correct "
    "settings",
)
USELESS = Problem("target.useless", "machines have done nothing useful on this host for hours")
FAILING = Problem("target.failing", "machines are failing on all hosts that tried them")
FAILING_HERE = Problem("target.failing-here", "machines keep failing on this host")


class WorkWatch:
    """Warns of targets whose machines fail wherever they are tried, and of machines that are stuck."""

    def __init__(
        self,
        agent: Callable[[], Agent],
        machines: Callable[[], Sequence[MachineState]],
        record: Record,
        warnings: Warnings,
        report_trouble: Callable[[Problem | None], None],
    ) -> None:
        """Check the targets of `agent`, the unfinished `machines`, and the ended ones in `record`.

        Problems of this host are also passed to `report_trouble`, for other factories.
        """
        self._agent = agent
        self._machines = machines
        self._record = record
        self._warnings = warnings
        self._report_trouble = report_trouble
        self._since: dict[tuple[str, str], float] = {}
        """When each machine was first seen in its state, by id and state."""
        self._useless = UselessTargets()
        self._jobs = WaitingJobs()
        self._failing_jobs = FailingJobs()
        self._missing = MissingWorkers()
        self._standstills = Standstills()
        self._requests = IgnoredRequests()
        self._differ_since = math.inf
        self._failing: dict[str, tuple[Problem, float]] = {}
        """By target: its warning, which does not change, and when its cause was last seen."""

    async def run(self) -> None:
        while True:
            self._warnings.replace(Topic.FAULTS, recent_faults(boot_seconds()))
            self.check_machines(time.monotonic())
            await self.check_targets(boot_seconds())
            self.check_settings(boot_seconds())
            await tick(CHECK_SECONDS)

    def check_machines(self, now: float) -> None:
        """Warn of stuck machines; `now` is in seconds of a clock that stops while the host is suspended."""
        machines = self._machines()
        states = [(one.id, _state(one)) for one in machines]
        self._since = {state: self._since.get(state, now) for state in states}
        stuck = [
            _stuck_warning(one, state[1], now - self._since[state])
            for one, state in zip(machines, states, strict=True)
        ]
        # Machines cannot end while the record cannot be written, which is reported separately.
        self._warnings.replace(Topic.STUCK, [] if self._record.problem else filter(None, stuck))
        problems = (problem for topic in HOST_TOPICS for problem in self._warnings.about(topic))
        self._report_trouble(self._record.problem or next(problems, None))

    async def check_targets(self, now: float) -> None:
        """Warn of failing targets; `now` is in seconds of CLOCK_BOOTTIME."""
        agent = self._agent()
        startable = startable_targets(agent)
        found = dict.fromkeys(self._useless.find(agent, now), USELESS) | {
            name: FAILING if everywhere else FAILING_HERE for name, everywhere in failing_targets(agent, now)
        }
        for name, cause in found.items():
            problem = self._failing[name][0] if name in self._failing else await self._describe(name, cause)
            self._failing[name] = problem, now
        self._failing = {name: one for name, one in self._failing.items() if name in startable}
        self._end_warnings(agent, now)
        self._warnings.replace(
            Topic.MACHINES,
            [
                problem if now < seen_at + ENDING_SECONDS else _between_failures(name)
                for name, (problem, seen_at) in self._failing.items()
            ],
        )
        self._warnings.replace(Topic.IDLE, why_idle(agent, now))
        self._warnings.replace(
            Topic.UNTAKEN, [*self._jobs.untaken(agent, now), *queues_that_stand_still(agent, now)]
        )
        names = {one.uuid: one.name for one in self._machines()}
        self._warnings.replace(Topic.WORKERS, faulty_workers(agent, names, now))
        failing_jobs = self._failing_jobs.find(agent, now)
        self._warnings.replace(Topic.JOBS, [one for one in failing_jobs if one.target not in self._failing])
        self._warnings.replace(Topic.LEAVING, self._requests.find(agent, now, names))
        self._warnings.replace(Topic.WAITING, self._jobs.beside_room(agent, now))
        told = (problem for topic in TOLD_ANYWHERE for problem in self._warnings.about(topic))
        for topic, problems in self._missing.find(agent, told, now).items():
            self._warnings.replace(topic, problems)
        told = (problem for topic in SAY_THE_SAME for problem in self._warnings.about(topic))
        self._warnings.replace(Topic.STANDSTILL, self._standstills.find(agent, told, now))

    def _end_warnings(self, agent: Agent, now: float) -> None:
        """Forget the failing targets that have recovered."""
        for name, (problem, seen_at) in list(self._failing.items()):
            target = agent.scheduler.targets[name]
            ends = agent.activity.ends.get(name, ())
            has_proved = last_proved_at(target, ends) >= seen_at
            # Evidence ends a streak of back-offs, even if it turns out to be wrong.
            if not has_proved and backs_off_for_error(target, ends):
                self._failing[name] = problem, now
            elif now >= seen_at + (ENDING_SECONDS if has_proved else UNPROVEN_RECOVERY_SECONDS):
                del self._failing[name]

    def check_settings(self, now: float) -> None:
        """Show that other hosts have other settings, once that has lasted for longer than copying takes."""
        table = self._agent().gossip.table
        digests = {member.row.settings_digest for member in table.live(now)} - {b""}
        self._differ_since = min(self._differ_since, now) if len(digests) > 1 else math.inf
        if now >= self._differ_since + COPYING_SECONDS:
            self._warnings.show_for(2 * CHECK_SECONDS, SETTINGS_DIFFER)

    async def _describe(self, target: str, cause: Problem) -> Problem:
        """Return a warning for a target, with the message of its last machine here, and what to do."""
        text = f"{target} {cause.text}"
        agent = self._agent()
        stays = (
            target in agent.scheduler.targets and agent.scheduler.targets[target].definition.is_long_running
        )
        with suppress(RecordError):  # reported by the record itself
            ended = await self._record.recent(MACHINES_READ)
            if last := next((one for one in ended if one.target == target), None):
                text += f": {describe_end(last, agent.settings.factory, stays=stays)}"
        fix = "fix the cause" if stays else f"fix the cause, or tell whoever maintains {target}"
        remedy = f"{fix}; `vacnet target hold {target} --space --reason ...` stops the retries"
        return TargetProblem(cause.code, text, remedy, target=target)


def _between_failures(target: str) -> Problem:
    text = (
        f"{target} machines have failed again and again; none is failing now, but none has proved work since"
    )
    remedy = f"`vacnet logs {target} --space` shows their output"
    return TargetProblem("target.kept-failing", text, remedy, target=target)


def describe_end(machine: MachineRecord, factory: str, *, stays: bool) -> str:
    """Return how a machine ended, and how to see its output. vacnet's code is omitted if it `stays`."""
    code = "" if stays and machine.by_vacnet else f"{machine.message_code} "
    message = f"{code}{machine.message_text}"[:MESSAGE_CHARACTERS_MAX].rstrip()
    return f"`{message}` (`vacnet logs {machine.id} --factory {factory}` shows its output)"


def _state(machine: MachineState) -> str:
    """Return a machine's state, or `DONE` if it still runs after writing its shutdown message."""
    joboutputs = Path(machine.directory, JOBOUTPUTS)
    is_done = machine.state == State.RUNNING and modified_ns(joboutputs, SHUTDOWN_MESSAGE) is not None
    return DONE if is_done else machine.state


def _stuck_warning(machine: MachineState, state: str, seconds: float) -> Problem | None:
    """Return a warning if a machine has been in a state for too long."""
    blocked = f"so {plural(machine.processors, 'processor')} cannot be used"
    stop = f"`vacnet stop {machine.id} --reason ...`"
    if state == State.STOPPING and seconds > machine.grace_seconds + KILLED_SECONDS:
        return Problem(
            "machine.stuck-stopping",
            f"machine {machine.id} is still running ({machine.message}) although it was killed, {blocked}",
            "check what its processes are waiting for (`ps axo pid,stat,wchan:30,args`), often a hung file "
            "server or disk; if you cannot fix that, reboot this host",
        )
    if state == DONE and seconds > DONE_SECONDS:
        return Problem(
            "machine.stuck-running",
            f"machine {machine.id} wrote its shutdown_message over {duration_in_words(DONE_SECONDS)} ago "
            f"but is still running, {blocked}",
            f"`vacnet logs {machine.id}` shows what it did last, and {stop} stops it",
        )
    if state in {State.CREATED, State.STARTING} and seconds > STARTING_SECONDS:
        return Problem(
            "machine.stuck-starting",
            f"machine {machine.id} has been starting for over {duration_in_words(STARTING_SECONDS)}, "
            f"{blocked}",
            f"see `vacnet events --target {machine.target}`, or run {stop} to cancel the start",
        )
    return None
