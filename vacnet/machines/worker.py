"""Each machine has a worker: a task that takes events from a mailbox and follows the life-cycle table.

No other task acts on the machine. So if a stop or an end arrives while the machine is starting, it simply
waits in the mailbox until the start is complete. If an engine was polled before the worker last changed the
machine, the result of that poll is outdated and ignored.
"""

from __future__ import annotations

import asyncio
import enum
import math
from collections.abc import Iterator, Mapping

from msgspec.structs import replace

from vacnet.agent.events import AskToLeave, MachineStarted, Notify
from vacnet.machines.directory import JOB_STARTED, SHUTDOWN_MESSAGE, is_silent, modified_ns, shows_proof
from vacnet.machines.driver import Driver, NoProgramError, Reaction, UnavailableError
from vacnet.machines.lifecycle import GRACE_SECONDS, Event, State, Step, Transition, fault_point, transition
from vacnet.machines.machine import (
    CLOCK_STEP_SECONDS,
    DEADLINE_REASON,
    IDLE_REASONS,
    NOT_FROM_POLL,
    MachineContext,
    MachineEvent,
)
from vacnet.machines.spec import JOBOUTPUTS, LeaveRequest, MachineId, lowest_free, parse_machine_id
from vacnet.machines.steps import Steps, format_time
from vacnet.outcomes import FOUND_NO_WORK
from vacnet.paths import exists
from vacnet.problems import Problem, ProblemError
from vacnet.record.disk_full import file_remedy

LINGERS_REASON = "it has written its last message, but some of its processes stay"
RETRY_SECONDS = 5.0
"""Wait before a failed step is retried."""
BROKEN_RETRY_SECONDS = 10.0
HANGS_REASON = "it hangs at its start"
DEADLINE_RETRY_SECONDS = 30.0
"""Time between attempts to write a deadline into a machine's files: a full disk stays full for a while."""
DEADLINE_CHANGE_SECONDS = 1.0
"""Smaller changes of a deadline are ignored: files hold whole seconds, and clocks are slewed."""

_ENDS = frozenset({Event.OVER, Event.GONE})


class OnFailure(enum.Enum):
    """What the worker does when a step fails."""

    NOT_NOW = enum.auto()
    """Continue with the event of this name."""
    REFUSED = enum.auto()
    """Continue with the event of this name."""
    LEAVE = enum.auto()
    """Skip the step."""
    RETRY = enum.auto()


ON_FAILURE: Mapping[Step, OnFailure] = {
    **dict.fromkeys((Step.RECORD_CREATE, Step.SOURCES_FETCH, Step.DIRECTORY_PREPARE), OnFailure.NOT_NOW),
    **dict.fromkeys((Step.EPILOG_SAVE, Step.PROLOG_RUN), OnFailure.NOT_NOW),
    Step.ENGINE_START: OnFailure.REFUSED,
    Step.ENGINE_ASK: OnFailure.LEAVE,
    **dict.fromkeys((Step.ENGINE_STOP, Step.ENGINE_CANCEL_STOP, Step.ENGINE_FORGET), OnFailure.LEAVE),
    **dict.fromkeys(
        (Step.DIRECTORY_DEADLINE, Step.DIRECTORY_REMOVE, Step.CREDENTIALS_REMOVE), OnFailure.LEAVE
    ),
    **dict.fromkeys((Step.PROOF_READ, Step.MESSAGE_READ), OnFailure.LEAVE),
    **dict.fromkeys((step for step in Step if step.startswith("tell.")), OnFailure.LEAVE),
}
"""All other steps write to the record and are retried until they succeed, so a full disk loses no outcome."""


class MachineWorker:
    """Takes one machine through its life cycle."""

    def __init__(self, steps: Steps) -> None:
        """The machine of `steps` can be in any state."""
        self.steps = steps
        self.machine = steps.machine
        self._context = steps.context
        self._mailbox: asyncio.Queue[MachineEvent] = asyncio.Queue()
        self._next_pending = self.machine.state is State.STOPPING
        """The current state has a `NEXT` event, which is due as soon as the mailbox is empty."""
        self._current: MachineEvent | None = None
        """The event being handled. It is kept until then, so that a bug on the way does not lose it."""
        self._announced_deadline = self.machine.spec.deadline_at
        """The deadline that was posted last; the event may still be in the mailbox."""
        self._announced_leave = self.machine.spec.leave
        self._host_deadline_at = math.inf
        """When the host's deadline ends a machine that outlives its own."""
        self._write_deadline_at = -math.inf
        self._firm_reason = ""
        """The first reason to stop it that holds even if it finds work."""
        self._hangs_at_start = False

    @property
    def done(self) -> bool:
        """Whether the machine has ended and no event is waiting."""
        return self.machine.state is State.ENDED and self._mailbox.empty()

    @property
    def _is_idle(self) -> bool:
        return self._current is None and self._mailbox.empty() and not self._next_pending

    def post(self, event: MachineEvent) -> None:
        """Put an event into the mailbox, unless the worker is idle and the event would have no effect.

        Each poll of an engine reports every machine, and for most of them nothing has changed.
        """
        self.machine.end_seen |= event.kind in _ENDS
        if not self._is_idle or transition(self.machine.state, event.kind) is not None:
            self._mailbox.put_nowait(event)

    # --- the task -----------------------------------------------------------------------------

    async def run(self) -> None:
        """Handle events until the machine is done. After an unexpected error, log it and try again."""
        while not self.done:
            try:
                self._current = self._current or await self._next_event()
                await self._handle(self._current)
                self._current = None
            except Exception as error:  # noqa: BLE001 (a bug that one machine triggers must not stop the others)
                fields = {"id": self.machine.spec.id, "error": f"{type(error).__name__}: {error}"}
                self._context.notify(Notify("machine.broken", fields, warning=True))
                await asyncio.sleep(BROKEN_RETRY_SECONDS)

    async def _next_event(self) -> MachineEvent:
        if self._next_pending and self._mailbox.empty():
            self._next_pending = False
            return MachineEvent(kind=Event.NEXT)
        return await self._mailbox.get()

    async def _handle(self, event: MachineEvent) -> None:
        from_poll = event.poll != NOT_FROM_POLL
        outdated = event.poll < self.machine.changed_at_poll or (self._next_pending and from_poll)
        if not outdated:
            await self._apply(event)
        elif event.kind in _ENDS:  # it may have ended during its start, which is announced only once
            self.steps.poll_soon()

    async def _apply(self, event: MachineEvent) -> None:
        row = transition(self.machine.state, event.kind)
        if row is None or (event.kind is Event.STOP and self.steps.is_refuted(event.reason)):
            return
        self.machine.apply(event, self._context.now())
        for step in row.steps:
            failure = await self._run_step(row, step)
            if failure is not None:
                await self._apply(failure)
                return
        if row.next is not self.machine.state:
            self._next_pending = transition(row.next, Event.NEXT) is not None
        self.machine.state = row.next
        self.machine.changed_at_poll = self._context.next_serial()
        if row.next is State.STOPPING and self.steps.is_refuted(self.machine.stop_reason):
            await self._reprieve()

    async def _reprieve(self) -> None:
        """Let the machine run on, and repeat the events that had no effect while it was stopping."""
        await self._apply(MachineEvent(kind=Event.REPRIEVED))
        spec = self.machine.spec
        deadline_at = self._announced_deadline
        leave = self._announced_leave
        if (deadline_at, leave) != (spec.deadline_at, spec.leave):
            self.post(MachineEvent(kind=Event.LOWERED, deadline_at=deadline_at, leave=leave))
        if self._firm_reason:
            self.stop(self._firm_reason)

    async def _run_step(self, row: Transition, step: Step) -> MachineEvent | None:
        """Run a step, and follow `ON_FAILURE` if it fails; return the event to continue with, if any."""
        if step.fault_point:
            self._context.on_step(fault_point(row, step, "before"))
        while True:
            try:
                await self.steps.run(step)
                break
            except Exception as error:  # noqa: BLE001 (`ON_FAILURE` covers every error)
                follows = ON_FAILURE.get(step, OnFailure.RETRY)
                reason = str(self._explain(step, error))
                if follows in {OnFailure.NOT_NOW, OnFailure.REFUSED}:
                    not_now = follows is OnFailure.NOT_NOW or isinstance(error, UnavailableError)
                    kind = Event.NOT_NOW if not_now else Event.REFUSED
                    no_program = isinstance(error, NoProgramError)
                    return MachineEvent(kind=kind, reason=reason, no_program=no_program)
                fields = {"step": f"{row.name}.{step}", "error": reason, "follows": follows.name.lower()}
                self._context.warn_throttled("machine.step-failed", self.machine, **fields)
            if follows is OnFailure.LEAVE:
                break
            await asyncio.sleep(RETRY_SECONDS)
        if step.fault_point:
            self._context.on_step(fault_point(row, step, "after"))
        return None

    def _explain(self, step: Step, error: Exception) -> Problem:
        """Explain to an admin why a step failed."""
        if step is Step.DIRECTORY_PREPARE and isinstance(error, OSError):
            text = f"{self.machine.spec.directory} cannot be written ({error.strerror})"
            return Problem("machine.directory-unwritable", text, file_remedy(error))
        if isinstance(error, OSError) and error.filename:
            text = f"{error.filename} cannot be used ({error.strerror})"
            return Problem("machine.file-unusable", text, file_remedy(error))
        if isinstance(error, ProblemError):
            return error.problem
        return Problem("machine.step-failed", f"{type(error).__name__}: {error}")

    # --- checked every second -----------------------------------------------------------------

    def check(self) -> None:
        """Check proof, heartbeat and deadlines. This has to be cheap: it makes only a few `stat` calls."""
        machine = self.machine
        context = self._context
        now = self._context.clock.boottime()
        spec = machine.spec
        has_new_proof = machine.proved_at is None and shows_proof(spec)
        if has_new_proof:
            self.post(MachineEvent(kind=Event.PROVED))
        if machine.state is not State.RUNNING:
            return
        if machine.silent and not is_silent(spec.directory, spec.target):
            machine.silent = False
            context.send_to_agent(MachineStarted(spec.uuid))
        self.follow_host_deadline()
        clock_set = abs(context.now().at(spec.deadline_wall) - spec.deadline_at) > CLOCK_STEP_SECONDS
        unwritten = machine.deadline_unwritten or clock_set
        if unwritten and self._mailbox.empty() and now >= self._write_deadline_at:
            self._write_deadline_at = now + DEADLINE_RETRY_SECONDS
            self.post(MachineEvent(kind=Event.LOWERED, deadline_at=self._announced_deadline))
        if machine.leave_reason and not machine.engine_asked and self._is_idle:
            self.post(MachineEvent(kind=Event.LEAVE))
        if context.stop_all_reason:  # it was still starting when all machines were stopped
            self.stop(context.stop_all_reason)
        if not machine.out_of_sight:  # a stop cannot reach it, and would overrule its own message
            self._stop_if_due(now, has_new_proof=has_new_proof)

    def _stop_if_due(self, now: float, *, has_new_proof: bool) -> None:
        machine = self.machine
        context = self._context
        spec = self.machine.spec
        if now >= (self._host_deadline_at if spec.target.outlives_deadline else spec.deadline_at):
            self.stop(DEADLINE_REASON)
        if not has_new_proof and machine.is_idle_too_long(context.started_at, now):
            self.stop(FOUND_NO_WORK)
        if machine.stop_reason in IDLE_REASONS and self._lingers():
            self.stop(LINGERS_REASON)
        if self._hangs_at_start and machine.stop_signal and machine.stop_signal.reaction is Reaction.IGNORED:
            self.stop(HANGS_REASON)
        if spec.target.heartbeat_file and machine.started_at is not None:
            stamp = modified_ns(spec.directory / JOBOUTPUTS, spec.target.heartbeat_file)
            machine.heartbeat.update(stamp, now)
            missed = machine.heartbeat.missed(spec.target, machine.started_at, context.started_at, now)
            if missed:
                self.stop(missed)

    def _lingers(self) -> bool:
        """Whether a reprieved machine is done, and only kept by a process that has outlived the signal."""
        outputs = self.machine.spec.directory / JOBOUTPUTS
        grace = self.machine.spec.target.grace_seconds
        proof, message = (modified_ns(outputs, name) for name in (JOB_STARTED, SHUTDOWN_MESSAGE))
        if proof is None or message is None or message < proof:
            return False
        return self._context.clock.wall() > message / 1e9 + grace

    def stop(self, reason: str) -> None:
        if reason not in IDLE_REASONS:
            self._firm_reason = self._firm_reason or reason
        self.post(MachineEvent(kind=Event.STOP, reason=reason))

    def ask_to_leave(self, request: AskToLeave) -> None:
        """Bring the machine's `shutdowntime` forward, unless it is ending or was asked to leave sooner."""
        machine = self.machine
        before = self._announced_leave
        is_ending = machine.state is State.STOPPING and machine.stop_reason not in IDLE_REASONS
        if is_ending or machine.state is State.ENDED or (before and before.by_at <= request.leave_by):
            return
        by_wall = int(self._context.now().wall_at(request.leave_by))
        leave = LeaveRequest(
            by_at=request.leave_by,
            by_wall=by_wall,
            waiting_target=request.waiting_target,
            reason=request.reason,
            by_signal=request.by_signal,
        )
        self._announced_leave = leave
        self._hangs_at_start = request.hangs_at_start
        self.post(MachineEvent(kind=Event.LOWERED, deadline_at=self._announced_deadline, leave=leave))
        if leave.by_signal or machine.spec.target.is_long_running:
            self.post(MachineEvent(kind=Event.LEAVE))
        self._context.log_event(
            "machine.asked-to-leave",
            machine,
            until=format_time(by_wall),
            waiting_target=request.waiting_target,
            reason=leave.why,
        )

    def follow_host_deadline(self) -> None:
        """Adapt the machine's deadline to the host's.

        The new deadline is never closer than `GRACE_SECONDS`, unless the old one already was. A machine with
        a longer grace period is stopped earlier, so that it gets all of it and does not hold up the host.
        """
        host_at = self._context.host_deadline_at
        machine = self.machine
        if host_at is None:
            return
        host_at -= max(0, machine.spec.target.grace_seconds - GRACE_SECONDS)
        own = machine.spec.deadline_at if machine.own_deadline_at is None else machine.own_deadline_at
        soonest = self._context.clock.boottime() + GRACE_SECONDS
        self._host_deadline_at = max(host_at, min(self._host_deadline_at, soonest))
        deadline_at = max(min(own, host_at), min(self._announced_deadline, soonest))
        if abs(deadline_at - self._announced_deadline) > DEADLINE_CHANGE_SECONDS:
            self._announced_deadline = deadline_at
            self.post(MachineEvent(kind=Event.LOWERED, deadline_at=deadline_at))


class Workers:
    """The workers of all unfinished machines.

    A machine has a worker, and occupies its number, until its end has been reported to the agent and it has
    been removed from its engine. Workers begin to run with `run_in`. Until then events wait in their
    mailboxes, because while the factory adopts machines there is no agent to report to.
    """

    def __init__(self, context: MachineContext) -> None:
        """Start without workers."""
        self._context = context
        self._by_id: dict[str, MachineWorker] = {}
        self._last_created: dict[tuple[str, int], int] = {}
        self._created_before = -1
        """The creation time of the newest machine in the record when this factory started."""
        self._group: asyncio.TaskGroup | None = None

    def __iter__(self) -> Iterator[MachineWorker]:
        """Iterate over a copy, because workers may finish meanwhile."""
        return iter(tuple(self._by_id.values()))

    def on(self, driver: Driver) -> Iterator[MachineWorker]:
        """Iterate over the workers whose machines are on one engine."""
        return (worker for worker in self if worker.steps.driver is driver)

    def by_uuid(self, uuid: str) -> MachineWorker | None:
        """Find a machine's worker; None if the machine is finished."""
        return next((worker for worker in self if worker.machine.spec.uuid == uuid), None)

    def by_id(self, machine_id: str) -> MachineWorker | None:
        """Find a machine's worker; None if the machine is finished."""
        return self._by_id.get(machine_id)

    def new_id(self, created: int, target: str) -> MachineId:
        """Choose the id of a new machine, with the lowest free number. No id is ever used twice."""
        taken = {worker.machine.spec.number for worker in self}
        number = lowest_free(taken | self._context.avoided_numbers())
        last = self._last_created.get((target, number), self._created_before)
        # The same number twice in one second, or after the wall clock was set back: use a later second.
        machine_id = MachineId(max(created, last + 1), target, number)
        while exists(self._context.machines_directory / str(machine_id)):  # the record was lost
            machine_id = replace(machine_id, created=machine_id.created + 1)
        return machine_id

    def begin_after(self, machine_id: str) -> None:
        """Make `new_id` choose later ids than this one, the newest in the record."""
        if (last := parse_machine_id(machine_id)) is not None:
            self._created_before = last.created

    def add(self, worker: MachineWorker) -> None:
        """Add a worker, and start it if `run_in` has been called."""
        machine_id = worker.machine.spec.id
        self._by_id[machine_id] = worker
        if (used := parse_machine_id(machine_id)) is not None:
            key = used.target, used.number
            self._last_created[key] = max(used.created, self._last_created.get(key, self._created_before))
        if self._group is not None:
            self._start(worker, self._group)

    def run_in(self, group: asyncio.TaskGroup) -> None:
        """Run all present and future workers as tasks of `group`."""
        self._group = group
        for worker in self:
            self._start(worker, group)

    def _start(self, worker: MachineWorker, group: asyncio.TaskGroup) -> None:
        running = self._run(worker)
        try:
            group.create_task(running)
        except RuntimeError:
            # The factory is shutting down. Nothing of the machine exists yet, so nothing is left behind.
            running.close()

    async def _run(self, worker: MachineWorker) -> None:
        await worker.run()
        self._by_id.pop(worker.machine.spec.id, None)
        if worker.steps.driver.traits.is_remote:
            self._context.avoid_number(worker.machine.spec.number)
