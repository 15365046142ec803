"""Follows this host's revisions and images, and says how far it is with replacing outdated machines."""

from __future__ import annotations

import asyncio
import math
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from pathlib import Path

import msgspec
from msgspec.structs import replace

from vacnet.agent.agent import Agent
from vacnet.agent.capacity import ScheduledTarget
from vacnet.agent.constraints import CONSTRAINTS, StartCheck
from vacnet.agent.long_running.trials import Fault
from vacnet.api.conditions import ENDING_SECONDS, TargetProblem, Topic
from vacnet.api.rollouts import HostRollout
from vacnet.api.rules import Rule
from vacnet.factory.health.warnings import Warnings
from vacnet.factory.health.work import MACHINES_READ, describe_end
from vacnet.factory.host import HostMonitor, boot_seconds, tick
from vacnet.factory.revisions.images import Images
from vacnet.factory.revisions.old_images import OldImages
from vacnet.factory.revisions.trial_orders import TrialOrders, may_try
from vacnet.factory.revisions.versions import Versions
from vacnet.factory.revisions.watch import Revisions
from vacnet.factory.targets import TargetCatalog
from vacnet.gossip.evidence_rows import Concern
from vacnet.machines.rows import read_outcome
from vacnet.outcomes import Kind
from vacnet.problems import Problem
from vacnet.record.rows import MachineRecord, RecordError
from vacnet.view.faults import describe_fault, failing_trial, failing_version
from vacnet.view.long_running import keeps_taking_jobs

CHECK_SECONDS = 2.0
GOSSIP_SECONDS = 15.0
"""If a change lowers the version on all hosts, each may seem behind the others for so long."""


class _Stop(msgspec.Struct):
    revision: bytes
    problem: Problem
    machine: str = ""
    """The id of a machine that shows the problem."""
    seen_at: float = -math.inf


class Rollouts(msgspec.Struct):
    """The replacement of outdated machines on this host. The agent decides which machines start and leave."""

    revisions: Revisions
    images: Images
    agent: Callable[[], Agent]
    warnings: Warnings
    versions: Versions
    trials: TrialOrders
    _stops: dict[str, _Stop] = {}

    async def load(self, config: Path) -> None:
        await self.revisions.load()
        await self.versions.load(config)

    async def run(self, catalog: TargetCatalog) -> None:
        old_images = OldImages(self.revisions.record, catalog, self.revisions.manager, self.images.drivers)
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self.revisions.run())
            tasks.create_task(self.images.run())
            tasks.create_task(old_images.run())
            while True:
                self.versions.review()
                self.trials.expire(boot_seconds())
                await self._check(boot_seconds())
                await tick(CHECK_SECONDS)

    def _targets(self) -> list[ScheduledTarget]:
        known = self.agent().scheduler.targets
        return [known[name] for name in self.revisions.targets if name in known]

    def report(self) -> list[HostRollout]:
        """Return the state of each target."""
        self.versions.review()  # a push may have come a moment ago
        now = boot_seconds()
        return [self._report(target, now) for target in self._targets()]

    def _report(self, target: ScheduledTarget, now: float) -> HostRollout:
        name = target.name
        row = target.rollout.row(target.local, now)
        revision = self.revisions.targets[name]
        stop = self._stops.get(name)
        is_stopped = row.stopped and revision.is_settled
        stopped = stop.problem if stop and is_stopped and stop.revision == revision.saved.revision else None
        no_room = _no_room(target, now) if revision.is_settled else None
        stays = self._outdated_stays(target) if revision.is_settled else None
        may_catch_up = target.rollout.is_behind and now < revision.revised_at + GOSSIP_SECONDS
        check = StartCheck(target, self.agent().scheduler.capacity, now)
        return HostRollout(
            target=name,
            restarts=revision.saved.restarts_ordered,
            is_settled=revision.is_settled and not may_catch_up and (stopped is not None or not row.stopped),
            checked_ago=_ago(revision.checked_at, now),
            revised_ago=_ago(revision.revised_at, now),
            outdated=row.outdated,
            on_trial=row.on_trial,
            is_vacated=row.slots_vacated > 0,
            awaits_jobs=row.awaits_jobs,
            has_run=row.has_run,
            is_latest=self.versions.is_latest(name),
            may_try=may_try(check),
            is_too_large=bool(CONSTRAINTS[Rule.FIT_NEVER](check)),
            problem=self.images.failure(name) or stopped or no_room or self.revisions.problem(name) or stays,
            machine=stop.machine if stop and stopped else "",
        )

    def _outdated_stays(self, target: ScheduledTarget) -> Problem | None:
        outdated = filter(target.rollout.is_outdated, target.local.unfinished())
        if not (staying := {one.uuid for one in outdated if one.signal_watch.is_missed}):
            return None
        if (
            worker := next((one for one in self.revisions.manager.live() if one.uuid in staying), None)
        ) is None:
            return None
        # The command may be pasted on another host, and after a successor has got the name.
        arguments = f"{worker.id} --factory {self.agent().settings.factory}"
        return keeps_taking_jobs(target.name, worker.name, stop_arguments=arguments)

    async def _check(self, now: float) -> None:
        """Warn of what keeps machines outdated. A warning stays while failing successors are tried again."""
        stops = {}
        for target in self._targets():
            if target.name not in self.revisions.targets:  # removed while the record was read
                continue
            stop = self._stops.get(target.name)
            revision = target.definition.revision
            stop = stop if stop and stop.revision == revision else None
            if target.rollout.is_stopped and target.rollout.row(target.local, now).stopped:
                stops[target.name] = replace(stop or await self._explain(target), seen_at=now)
            elif stop and target.rollout.is_active and now < stop.seen_at + ENDING_SECONDS:
                stops[target.name] = stop
        self._stops = stops
        self.warnings.replace(Topic.ROLLOUT, filter(None, self._problems(now)))

    def _problems(self, now: float) -> Iterator[Problem | None]:
        yield from (stop.problem for stop in self._stops.values())
        yield from (_no_room(target, now) for target in self._targets())
        for target in self._targets():
            if target.name not in self._stops:
                yield failing_trial(target) or failing_version(target, now)
        for name in self.revisions.targets:
            yield from (self.images.failure(name), self.revisions.problem(name))

    async def _explain(self, target: ScheduledTarget) -> _Stop:
        name = target.name
        revision = target.definition.revision
        fault = target.rollout.verdicts.fault
        cause, machine = await (self._fault(fault) if fault else self._crash(target))
        remedy = (
            f"roll back with `vacnet config push --undo`, or try again with `vacnet target restart {name}`"
        )
        if fault and fault.concern is Concern.NO_REPORT:
            remedy += "; if the workers only start slowly, raise fizzle_seconds first"
        text = f"the rollout of {name} has stopped, because its new {cause}"
        return _Stop(revision, TargetProblem("rollout.stopped", text, remedy, target=name), machine)

    async def _fault(self, fault: Fault) -> tuple[str, str]:
        """Return the cause, and the id of the machine."""
        ids = [one.id for one in self.revisions.manager.live() if one.uuid == fault.uuid]
        ids = ids or [row.id for row in await self._ended() if row.uuid == fault.uuid]
        if not ids:
            return f"workers {describe_fault(fault)}", ""
        logs = f"`vacnet logs {ids[0]} --factory {self.agent().settings.factory}` shows its output"
        return f"workers {describe_fault(fault)} ({logs})", ids[0]

    async def _crash(self, target: ScheduledTarget) -> tuple[str, str]:
        if target.local.not_made_seconds:
            return f"machines keep failing: {target.local.not_made}", ""
        if (last := await self._last_failure(target)) is None:
            return "machines keep failing", ""
        end = describe_end(last, self.agent().settings.factory, stays=target.definition.is_long_running)
        return f"machines keep failing: {end}", last.id

    async def _ended(self) -> Sequence[MachineRecord]:
        with suppress(RecordError):  # reported by the record itself
            return await self.revisions.record.recent(MACHINES_READ)
        return ()

    async def _last_failure(self, target: ScheduledTarget) -> MachineRecord | None:
        """Return the last successor that ended with an error or, if none did, by itself."""
        since = self.revisions.targets[target.name].revised_at
        ended = await self._ended()
        own = (row for row in ended if row.target == target.name and row.created_boot >= since)
        failed = [row for row in own if not read_outcome(row).stopped]
        return min(failed, key=lambda row: row.outcome_kind != Kind.ERROR, default=None)


def new_rollouts(
    images: Images, agent: Callable[[], Agent], warnings: Warnings, host: HostMonitor
) -> Rollouts:
    revisions = images.revisions
    return Rollouts(
        revisions, images, agent, warnings, Versions(revisions, host), TrialOrders(host.set_trials)
    )


def _no_room(target: ScheduledTarget, now: float) -> Problem | None:
    if not (target.rollout.vacancies.is_stalled(now) and target.rollout.row(target.local, now).outdated):
        return None
    name = target.name
    text = (
        f"the rollout of {name} has stopped, because a new machine does not fit into the room that the old "
        "ones can spare"
    )
    remedy = (
        "add room, make the machines smaller, lower max_machines_running, or roll back with `vacnet config "
        f"push --undo`; to give up all old machines, run `vacnet target hold {name} --space` and release it"
    )
    return TargetProblem("rollout.no-room", text, remedy, target=name)


def _ago(at: float, now: float) -> float | None:
    return now - at if math.isfinite(at) else None
