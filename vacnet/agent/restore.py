"""Gives a new scheduler what the record has kept."""

from __future__ import annotations

import math
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager

from vacnet.agent import events
from vacnet.agent.events import Restored
from vacnet.agent.long_running.demand import count_as_worker
from vacnet.agent.own_machine import OwnMachine
from vacnet.agent.saved_target import SavedTarget
from vacnet.agent.scheduler import Scheduler
from vacnet.agent.workers.faults import fault_in
from vacnet.config.model import Target
from vacnet.decide.host_failures import NOT_SUSPECTED
from vacnet.gossip.rows import NO_HOLD

_Report = Callable[[str, Exception, str], None]
_Step = tuple[float, Callable[[float], object]]
"""When something happened to a machine, and the function that records it."""


def restore(scheduler: Scheduler, restored: Restored, now: float, report_bug: _Report) -> None:
    """Restore the state of a factory, as far as the record has it."""
    scheduler.memory.ledger = restored.use
    scheduler.capacity.epilogs.update(restored.epilogs)
    last = {end.target: end for end in restored.ends}
    for name in {*restored.windows, *restored.suspicions, *restored.holds, *restored.restarts, *last}:
        saved = SavedTarget(
            window=restored.windows.get(name),
            suspicion=restored.suspicions.get(name, NOT_SUSPECTED),
            hold=restored.holds.get(name, NO_HOLD),
            restarts=restored.restarts.get(name, 0),
            message_code=last[name].code if name in last else 0,
            message_at=last[name].at if name in last else None,
        )
        with _skipped_on_error(name, report_bug):
            scheduler.restore(name, saved, now)
    replay(scheduler, restored.machines, now, report_bug)
    for name in restored.rollouts.keys() & scheduler.targets.keys():
        target = scheduler.targets[name]
        target.rollout.restore(restored.rollouts[name], target.local)


def replay(
    scheduler: Scheduler, machines: Sequence[events.RestoredMachine], now: float, report_bug: _Report
) -> None:
    """Record events in the order in which they happened, because a proof clears only earlier errors."""
    steps: list[tuple[float, Callable[[float], object], str]] = []
    for saved in machines:
        with _skipped_on_error(saved.target, report_bug):
            steps.extend((*step, saved.target) for step in _history(scheduler, saved, now))
    for at, enter, target in sorted(steps, key=lambda step: step[0]):
        with _skipped_on_error(target, report_bug):
            enter(at)
    for saved in machines:
        if saved.outcome is not None and saved.target in scheduler.targets:  # even if its end was skipped
            scheduler.targets[saved.target].local.release(saved.uuid)


@contextmanager
def _skipped_on_error(target: str, report_bug: _Report) -> Iterator[None]:
    try:
        yield
    except Exception as error:  # noqa: BLE001 (the same record would stop every start)
        report_bug("record.not-replayed", error, target)


def _history(scheduler: Scheduler, saved: events.RestoredMachine, now: float) -> Iterator[_Step]:
    """Yield what happened to a machine. A proof by age is worked out from the age that it reached."""
    definition = saved.definition or Target(name=saved.target)
    local = scheduler.target_of_machine(definition, now)
    machine = OwnMachine(
        uuid=saved.uuid,
        definition=definition,
        processors=saved.processors,
        ticket=saved.ticket,
        created_at=saved.created_at,
        started_at=saved.started_at,
        deadline_at=saved.deadline_at,
        over=saved.over,
        silent=saved.silent,
        is_leaving=saved.is_leaving,
        leave_by=now + local.target.yield_seconds if saved.is_leaving else None,
        jobs=local.target.jobs_per_machine(saved.processors) if local.target.has_count else 0,
        waits=bool((saved.definition or local.target).spare_machines),
        gpus=saved.gpus,
    )
    machine.guess_definition(local.target)
    if machine.definition.is_long_running:
        count_as_worker(machine)
        machine.note_fault(fault_in(saved.leave_reason), now)
        scheduler.targets[local.target.name].has_long_running = True
    scheduler.targets[local.target.name].has_spares |= machine.waits
    yield saved.created_at, lambda _at: local.add(machine)
    began = saved.created_at if saved.started_at is None else saved.started_at
    until = max(saved.created_at, now if saved.ended_at is None else saved.ended_at)
    of_age = math.inf if saved.started_at is None else began + local.age_needed()
    if saved.proved_at is not None:
        yield min(max(saved.created_at, saved.proved_at), until), lambda at: local.prove(machine, at)
    if saved.created_at <= of_age <= until:
        yield of_age, lambda at: local.prove_by_age(machine, at)
    if (outcome := saved.outcome) is not None:
        yield until, lambda at: local.end(machine, outcome, until - began, at)
