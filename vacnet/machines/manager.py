"""Manages all machines of one factory: the daemon calls it to start and stop them, and it reports events.

When a factory starts, `adopt` takes over the machines that the previous process left running. From then on,
`run` reports every change of a machine. When `run` is cancelled, the machines keep running for the next
process to adopt. `worker` handles each single machine, and `reconcile` polls the engines.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from pathlib import Path

from msgspec.structs import replace

from vacnet.agent.events import AskToLeave, MachineRevised, Notify, PastEnd, RestoredMachine, StartMachine
from vacnet.agent.events import Event as AgentEvent
from vacnet.api.space import MachineState
from vacnet.config.engines import Model
from vacnet.decide.placement import Allocation
from vacnet.gossip.activity import ENDS_KEPT
from vacnet.gossip.rows import initial_window
from vacnet.machines import directory
from vacnet.machines.driver import Driver, NoDriver, SendsLogs
from vacnet.machines.expiry import Expiry
from vacnet.machines.health import HealthChecks
from vacnet.machines.kills import Kills
from vacnet.machines.lifecycle import Event, State
from vacnet.machines.machine import AVOIDED_SECONDS, Machine, MachineContext, MachineEvent
from vacnet.machines.pinning import choose_cpus
from vacnet.machines.reconcile import Reconciler, RemainingMachines, find_remaining, repeat
from vacnet.machines.rows import (
    describe_ended,
    describe_past_end,
    describe_unfinished,
    machine_state,
    read_outcome,
    restore_machine,
)
from vacnet.machines.spec import (
    CONSOLE,
    Clock,
    Epilogs,
    HostIdentity,
    Prologs,
    Repositories,
    Sources,
    Spec,
    encode_spec,
    machine_name,
    parse_machine_id,
)
from vacnet.machines.steps import Steps
from vacnet.machines.worker import MachineWorker, Workers
from vacnet.problems import Problem, ProblemError
from vacnet.record.store import Record

GB = 1_000_000_000
CHECKS_MAX = 10
"""How many machines are checked before other tasks get a turn."""
ADOPT_SECONDS = 8.0
"""Timeout of the first poll, so that an engine that hangs does not keep the factory from starting."""
FREED_MAX = 100_000
"""More servers than a project replaces in an hour."""
CHECK_SECONDS = 1.0
"""How often deadlines, proof files, heartbeat files and console logs are checked."""
TOKEN_SECONDS = 5.0
KEEP_USAGE_SECONDS = 300.0
EXPIRY_SECONDS = 600.0
ROOM_SECONDS = 30.0
"""How often to check whether the disk is so full that old directories have to go early."""


class MachineManager:
    """Starts, watches and stops the machines of one factory."""

    def __init__(
        self,
        *,
        record: Record,
        drivers: Sequence[Driver],
        state_directory: Path,
        host: HostIdentity,
        sources: Sources,
        send_to_agent: Callable[[AgentEvent], None],
        notify: Callable[[Notify], None],
        clock: Clock,
        on_step: Callable[[str], None] = lambda _point: None,
        is_model_used: Callable[[frozenset[Model]], bool] = bool,
        is_disk_low: Callable[[], bool] = bool,
        repositories: Repositories | None = None,
        prologs: Prologs | None = None,
        epilogs: Epilogs | None = None,
    ) -> None:
        """Set up a manager that does nothing until `adopt` is called.

        Args:
            record: the factory's database.
            drivers: its engines. If two support the same model, one of them only has the machines in its
            `leftovers`.
            state_directory: contains the machines' directories, in `machines/`.
            host: what machines get to know about the factory.
            sources: where user_data comes from.
            send_to_agent: sends an event to the agent; not called before `run`.
            notify: logs an event for admins.
            clock: wall time and time since boot.
            on_step: called with the name of each of `lifecycle.fault_points`, for tests.
            is_model_used: whether any target uses one of these models; if none does, a missing engine is not
            reported.
            is_disk_low: whether the state directory's disk is (almost) too full to start machines.
            repositories: confirms a machine's CernVM-FS repositories; without it, they are not checked.
            prologs: runs `prolog_command`; without it, that option is ignored.
            epilogs: the same for `epilog_command`.
        """
        self._context = MachineContext(
            record=record,
            host=host,
            sources=sources,
            machines_directory=state_directory / "machines",
            clock=clock,
            send_to_agent=send_to_agent,
            notify=notify,
            on_step=on_step,
            is_model_used=is_model_used,
            repositories=repositories,
            prologs=prologs,
            epilogs=epilogs,
            started_at=clock.boottime(),
        )
        self.kills = Kills(self._context)
        self._context.note_kills = self.kills.note
        self._workers = Workers(self._context)
        self.health = HealthChecks(self._workers, self._context)
        self._expiry = Expiry(self._context)
        self._is_disk_low = is_disk_low
        self._reconcilers = [self._reconciler(driver) for driver in drivers]
        self._log_senders = [driver for driver in drivers if isinstance(driver, SendsLogs)]
        self._no_engine = self._reconciler(NoDriver())

    async def adopt(self) -> tuple[RestoredMachine, ...]:
        """Take over the machines in the record and on the engines.

        Returns them for the agent, together with those that ended in the newest window of their target. What
        happened to each in the meantime is reported once `run` is called. If an engine does not respond, its
        machines keep their state; those that are missing from the record are adopted when it responds.
        """
        record = self._context.record
        context = self._context
        now = context.now()
        self._workers.begin_after(await record.newest_id())
        if any(one.driver.traits.is_remote for one in self._reconcilers):
            await self._avoid_freed_names(now.wall)
        for row in await record.machines(unfinished=True):
            machine = restore_machine(row, context.machines_directory / row.id, context.host, now)
            if stored := await asyncio.to_thread(directory.read_spec, machine.spec.directory):
                machine.spec = replace(machine.spec, leave=stored.leave, has_own_token=stored.has_own_token)
            written = await asyncio.to_thread(directory.has_deadline, machine.spec, context.host)
            machine.deadline_unwritten = not written
            self._add(machine)
        await asyncio.gather(*(one.poll(ADOPT_SECONDS) for one in self._reconcilers))
        unfinished = [worker.machine for worker in self._workers if worker.machine.state is not State.ENDED]
        for machine in unfinished:
            machine.known_to_agent = True
        await self.kills.load(self._unfinished_ids())
        await self.health.load()
        await self._resume_epilogs({machine.spec.id for machine in unfinished})
        return (*map(describe_unfinished, unfinished), *await self._ended_in_newest_windows())

    async def _avoid_freed_names(self, wall: float) -> None:
        """Avoid the names of the servers that the last factory has deleted lately."""
        for _, _, ended in await self._context.record.ended_after(wall - AVOIDED_SECONDS, 0, FREED_MAX):
            if machine_id := parse_machine_id(ended):
                self._context.avoid_number(machine_id.number)

    async def _resume_epilogs(self, unfinished: set[str]) -> None:
        """Start the epilogs that the last factory left behind."""
        if epilogs := self._context.epilogs:
            for machine_id in [one for one in await epilogs.saved() if one not in unfinished]:
                row = await self._context.record.machine(machine_id)
                spec = await epilogs.keeps_room(machine_id)
                free_room = self._context.keep_room(spec) if spec else None
                epilogs.start(machine_id, read_outcome(row) if row else None, free_room)

    def room_of_epilogs(self) -> dict[str, Allocation]:
        """By UUID, the room that ended machines keep until their epilogs have run."""
        now = self._context.clock.boottime()
        return {
            uuid: Allocation(spec.target, spec.processors, now, gpus=spec.gpus)
            for uuid, spec in self._context.being_cleaned.items()
        }

    async def last_ends(self) -> tuple[PastEnd, ...]:
        """The last machines of each target that ended, so that a restarted factory can show them."""
        now = self._context.now()
        return tuple(describe_past_end(end, now) for end in await self._context.record.last_ends(ENDS_KEPT))

    async def run(self) -> None:
        """Manage the machines until cancelled; they keep running afterwards."""
        rounds = (
            (CHECK_SECONDS, self.check),
            (KEEP_USAGE_SECONDS, self.keep_usage),
            (TOKEN_SECONDS, self.refresh_tokens),
            (EXPIRY_SECONDS, self._context.record.backfill_tallies),
        )
        async with asyncio.TaskGroup() as group:
            self._workers.run_in(group)
            group.create_task(self.health.run())
            for reconciler in self._reconcilers:
                group.create_task(reconciler.run())
            for seconds, do in rounds:
                group.create_task(repeat(seconds, do, self._context))
            # Expiry uses the wall clock, which may not be set yet if the host has just booted.
            await asyncio.sleep(EXPIRY_SECONDS)
            group.create_task(repeat(EXPIRY_SECONDS, self._expire, self._context))
            group.create_task(repeat(ROOM_SECONDS, self._make_room, self._context))

    # --- called by the daemon -----------------------------------------------------------------

    def start(self, effect: StartMachine) -> None:
        """Start a machine in the background; events report how it goes."""
        spec, problem = self._new_spec(effect)
        machine = Machine(spec=spec, state=State.ABSENT, created_at=self._context.clock.boottime())
        kind = Event.NOT_NOW if problem else Event.WANTED
        self._add(machine).post(MachineEvent(kind=kind, reason=str(problem or "")))

    def stop(self, uuid: str, reason: str) -> None:
        """Stop a machine if it still exists. The reason becomes part of its outcome.

        A stop for one of the `IDLE_REASONS` is ignored, or given up, if the machine has found work.
        """
        worker = self._workers.by_uuid(uuid)
        if worker is not None:
            worker.stop(reason)

    def ask_to_leave(self, effect: AskToLeave) -> None:
        """Bring a machine's `shutdowntime` forward for good, if it still exists. Its deadline stays."""
        worker = self._workers.by_uuid(effect.uuid)
        if worker is not None:
            worker.ask_to_leave(effect)

    def end_all(self, reason: str) -> None:
        """Stop all machines, including those found later. An empty reason revokes this."""
        self._context.stop_all_reason = reason
        for worker in self._workers:
            if reason and not worker.machine.start_unconfirmed:
                worker.stop(reason)

    def lower_deadline(self, at: float) -> None:
        """Limit the deadlines of all machines to `at` (CLOCK_BOOTTIME seconds).

        A later call can raise the limit, and infinity removes it. No machine gets a later deadline than the
        one it was created with.
        """
        self._context.host_deadline_at = at
        for worker in self._workers:
            worker.follow_host_deadline()

    def settings_changed(self, host: HostIdentity) -> None:
        """Use new settings for new machines; existing ones keep theirs."""
        self._context.host = host

    def revise(self, machine: Machine, revision: bytes) -> None:
        """Correct the revision that a machine was started with."""
        if revision != machine.spec.target.revision:
            spec = machine.spec = replace(
                machine.spec, target=replace(machine.spec.target, revision=revision)
            )
            self._context.record.change_machine_later(spec.id, spec=encode_spec(spec))
            self._context.send_to_agent(MachineRevised(spec.uuid, revision))

    def forget_failures(self, target: str) -> None:
        """Go back to the shortest wait after a machine that cannot be created."""
        self._context.clear_failures(target)

    @property
    def awaiting_image(self) -> set[str]:
        """The targets that pause because their image had not arrived. Whoever wakes one removes it."""
        return self._context.awaiting_image

    def unfinished(self) -> list[Machine]:
        return [worker.machine for worker in self._workers if worker.machine.state is not State.ENDED]

    def with_drivers(self) -> list[tuple[Machine, Driver]]:
        return [(worker.machine, worker.steps.driver) for worker in self._workers]

    def log_problems(self) -> list[Problem]:
        return [problem for driver in self._log_senders if (problem := driver.log_problem())]

    def start_unconfirmed(self, uuid: str) -> bool:
        """Whether it is unknown if a machine was started; see `Machine.start_unconfirmed`."""
        worker = self._workers.by_uuid(uuid)
        return worker is not None and worker.machine.start_unconfirmed

    def is_finished(self, machine_id: str) -> bool:
        """Whether a machine has ended, and its clean-up has run or failed."""
        return self._workers.by_id(machine_id) is None

    async def find_remaining(self) -> RemainingMachines:
        """Ask the engines which machines of this factory still exist."""
        unfinished = {
            worker.machine.spec.id for worker in self._workers if worker.machine.state is not State.ENDED
        }
        drivers = [reconciler.driver for reconciler in self._needed_engines()]
        return await find_remaining(drivers, self._context.host.owner, unfinished)

    def epilogs_left(self) -> tuple[int, int]:
        """How many epilogs of ended machines are on their first attempt, and how many have failed."""
        return self._context.epilogs.left() if self._context.epilogs else (0, 0)

    def models(self) -> set[Model]:
        """The models of all unfinished machines, whose engines are therefore needed."""
        return {worker.machine.spec.target.machine_model for worker in self._workers}

    def repositories(self) -> set[str]:
        """The CernVM-FS repositories that unfinished machines use from this host."""
        return {name for worker in self._workers for name in worker.machine.spec.target.host_repositories}

    def live(self) -> list[MachineState]:
        """All machines that have not ended, ordered by number."""
        now = self._context.now()
        machines = [worker.machine for worker in self._workers]
        shown = [machine for machine in machines if machine.state not in {State.ABSENT, State.ENDED}]
        return [
            machine_state(machine, now) for machine in sorted(shown, key=lambda machine: machine.spec.number)
        ]

    # --- repeated by `run` --------------------------------------------------------------------

    async def check(self) -> None:
        """Check every machine once, and trim console logs that are too long."""
        for number, worker in enumerate(self._workers, start=1):
            if self._context.stop_all_reason and worker.machine.state in {State.CREATED, State.STARTING}:
                worker.steps.driver.cancel_start(worker.machine.spec.id)
            if worker.machine.state in {State.RUNNING, State.STOPPING}:
                worker.check()
                if worker.machine.final_status is None and worker.machine.outcome is None:
                    self.kills.note(worker.machine)
                log = worker.machine.spec.directory / CONSOLE
                if directory.is_log_too_long(log):
                    try:
                        await asyncio.to_thread(directory.trim_log, log)
                    except OSError as error:
                        self._context.warn_throttled(
                            "machine.console-untrimmed", worker.machine, error=str(error)
                        )
            if number % CHECKS_MAX == 0:
                await asyncio.sleep(0)

    async def keep_usage(self) -> None:
        """Record the machines' resource usage, which cannot be measured for those that end without a factory.

        Raises:
            RecordError: the record cannot be written.
        """
        running = [worker for worker in self._workers if worker.machine.state is State.RUNNING]
        await asyncio.gather(*(worker.steps.record_usage() for worker in running))

    async def refresh_tokens(self) -> None:
        """Give every machine the newest token of its target, unless it has its own."""
        specs = ((worker, worker.machine.spec) for worker in self._workers)
        with_token = [worker for worker, spec in specs if spec.has_token and not spec.has_own_token]
        await asyncio.gather(*(worker.steps.refresh_token() for worker in with_token))

    async def _expire(self) -> None:
        may_miss_machines = any(reconciler.may_miss_machines for reconciler in self._needed_engines())
        await self._expiry.run_once(self._unfinished_ids, may_miss_machines=may_miss_machines)

    async def _make_room(self) -> None:
        await self._expiry.make_room(self._unfinished_ids(), self._is_disk_low)

    def _unfinished_ids(self) -> set[str]:
        return {worker.machine.spec.id for worker in self._workers}

    # --- creating workers -----------------------------------------------------------------------

    def _reconciler(self, driver: Driver) -> Reconciler:
        return Reconciler(driver, self._workers, self._context, self._add)

    def _needed_engines(self) -> list[Reconciler]:
        """The configured engines, and those no longer configured that still respond."""
        return [one for one in self._reconcilers if not (one.driver.leftovers and one.may_miss_machines)]

    def _find_engine(self, machine: Machine) -> Reconciler:
        """Find the engine that has a machine, or otherwise one that supports its model."""
        model = machine.spec.target.machine_model
        engines = [one for one in self._reconcilers if model in one.driver.traits.models]
        holding = (one for one in engines if machine.spec.id in one.driver.leftovers)
        current = (one for one in engines if not one.driver.leftovers)
        return next(holding, next(current, self._no_engine))

    def _add(self, machine: Machine, engine: Reconciler | None = None) -> MachineWorker:
        """Create the worker of a machine; `engine` is given if the machine was found on it."""
        engine = engine or self._find_engine(machine)
        if machine.earlier_boot and engine.driver.traits.is_remote:
            machine.earlier_boot = False
        worker = MachineWorker(Steps(machine, engine.driver, self._context, engine.poll_soon))
        self._workers.add(worker)
        return worker

    async def _ended_in_newest_windows(self) -> list[RestoredMachine]:
        """Machines that ended in the newest window of their target, for the agent to count."""
        record = self._context.record
        now = self._context.now()
        windows = await record.windows(now.boot)
        untried = initial_window(now.boot)
        rows = [
            row
            for target in await record.targets()
            for row in await record.machines_in_window(target, *windows.get(target, untried).identity)
        ]
        machines = self._context.machines_directory
        host = self._context.host
        return [describe_ended(row, machines / row.id, host, now) for row in rows]

    def _new_spec(self, effect: StartMachine) -> tuple[Spec, Problem | None]:
        """Build the spec of a new machine. There is a problem if no valid name can be made for it."""
        host = self._context.host
        now = self._context.now()
        target = effect.target
        machine_id = self._workers.new_id(int(now.wall), target.name)
        name = ""
        problem = None
        try:
            name = machine_name(host.machine_name_pattern, host.host, host.domain, machine_id.number)
        except ProblemError as error:
            problem = error.problem
        spec = Spec(
            id=str(machine_id),
            uuid=effect.uuid,
            name=name,
            number=machine_id.number,
            factory=host.factory,
            labelled=host.labelled,
            space=host.space,
            target=target,
            processors=effect.processors,
            memory_bytes=effect.processors * target.memory_bytes_per_processor,
            disk_bytes=effect.processors * target.disk_gb_per_processor * GB,
            directory=self._context.machines_directory / str(machine_id),
            created_wall=int(now.wall),
            deadline_at=effect.deadline_at,
            deadline_wall=int(now.wall_at(effect.deadline_at)),
            ticket_number=effect.ticket.number,
            window_number=effect.ticket.window_number,
            window_opener=effect.ticket.window_opener,
            has_own_token=bool(target.prolog_command),
            cpus=self._choose_cpus(effect.processors) if host.pinned_processors else (),
            gpus=effect.gpus,
        )
        return spec, problem

    def _choose_cpus(self, wanted: int) -> tuple[int, ...]:
        """Choose CPUs for a machine. Those of an ended one are free at once, unless it has an epilog."""
        context = self._context
        host = self._context.host
        specs = (
            one.spec for one in self.unfinished() if one.ended_at is None or context.has_epilog(one.spec)
        )
        used = (cpu for spec in (*specs, *context.being_cleaned.values()) for cpu in spec.cpus)
        return choose_cpus(host.factory, host.pinned_processors, wanted, used)
