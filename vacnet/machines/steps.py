"""Carries out the steps of the life-cycle table. Each step has a method of the same name.

Steps do not know their order. All are idempotent, because a step is repeated if it fails or if the factory is
killed while carrying it out.
"""

from __future__ import annotations

import asyncio
import math
import time
from collections.abc import Callable
from contextlib import suppress
from typing import Any

from msgspec.structs import replace

from vacnet.agent.events import MachineAdopted, MachineEnded, MachineNotMade, MachineProved, MachineStarted
from vacnet.disk import write_atomically
from vacnet.machines import directory
from vacnet.machines.directory import read_job_counts
from vacnet.machines.driver import (
    DOWNLOADING,
    PULLING,
    Driver,
    HasScreens,
    NameTakenError,
    TryAnotherError,
    UnavailableError,
)
from vacnet.machines.lifecycle import State, Step
from vacnet.machines.machine import FAULT_REASONS, IDLE_REASONS, Machine, MachineContext
from vacnet.machines.rows import build_finish, build_row, describe_unfinished, time_columns
from vacnet.machines.spec import JOBOUTPUTS
from vacnet.machines.user_data import check_program, fetch_sources, substitute
from vacnet.outcomes import judge
from vacnet.quantities import size
from vacnet.record.rows import Column

PROOF_SECONDS = 0.1
"""How often to look for the proof of a machine that is being stopped for having no work."""
HANDLER_DUE = "handler_due"
"""Tells `drivers.process.leaving` until when a worker without a handler may still be starting."""


def format_time(wall: float) -> str:
    """Format Unix seconds for an event, in local time."""
    return time.strftime("%Y-%m-%d %H:%M:%S%z", time.localtime(wall))


class Steps:
    """The steps for one machine on one engine."""

    def __init__(
        self, machine: Machine, driver: Driver, context: MachineContext, poll_soon: Callable[[], None]
    ) -> None:
        """`poll_soon` requests a poll of the engine without delay."""
        self.machine = machine
        self.driver = driver
        self.context = context
        self.poll_soon = poll_soon
        self._token_lock = asyncio.Lock()  # tokens are refreshed while other steps run
        self._may_have_token = machine.state is not State.ENDED

    async def run(self, step: Step) -> None:
        """Carry out one step.

        Raises:
            UnavailableError: something that the step needs is unavailable.
            StartFailedError: the engine refused to start the machine.
            NoProgramError: no host could start the machine.
        """
        await getattr(self, step.name.lower())()

    def is_refuted(self, stop_reason: str) -> bool:
        """Whether a reason to stop the machine does not hold, because it has found work after all."""
        machine = self.machine
        return stop_reason in IDLE_REASONS and (
            machine.proved_at is not None or directory.shows_proof(machine.spec)
        )

    # --- the record ---------------------------------------------------------------------------

    async def record_create(self) -> None:
        """Add the machine to the record, before anything else of it exists."""
        await self.context.record.create_machine(build_row(self.machine, self.context.host))

    async def record_started(self) -> None:
        """Record its start and the engine's name for it; not durably, because the engine knows both."""
        self._change_lazily(state=State.RUNNING, reference=self.machine.reference)

    async def record_proved(self) -> None:
        """Record new proof that it found work; not durably, because the machine's file remains."""
        if self.machine.newly_proved:
            self.machine.set_proved(self.context.now())
            self._change_lazily()

    async def record_deadline(self) -> None:
        await self._change()

    async def record_stop(self) -> None:
        """Record why the factory stops the machine."""
        self.machine.stop_reason = self.machine.reason
        await self._change(state=State.STOPPING, stop_reason=self.machine.stop_reason)

    async def record_running(self) -> None:
        await self._change(state=State.RUNNING)

    async def record_finish(self) -> None:
        """Determine the outcome and record it, with the figures for accounting."""
        machine = self.machine
        now = self.context.now()
        machine.set_ended(now)
        machine.outcome = judge(machine.ending(), machine.policy())
        finish = build_finish(machine, machine.outcome, now)
        machine.newly_ended = await self.context.record.finish_machine(machine.spec.id, finish=finish)

    async def record_forget(self) -> None:
        """Delete the row of a machine that was never created."""
        await self.context.record.forget_machine(self.machine.spec.id)

    async def record_usage(self) -> None:
        """Record its resource usage so far, for accounting in case the factory is killed."""
        meter = self.machine.meter
        await self._change(cpu_seconds=meter.cpu_seconds, memory_peak_bytes=meter.memory_peak_bytes)

    async def _change(self, **columns: Column) -> None:
        changes = {**time_columns(self.machine), **columns}
        await self.context.record.change_machine(self.machine.spec.id, **changes)

    def _change_lazily(self, **columns: Column) -> None:
        """Change columns like `_change`, but without waiting for the disk."""
        self.context.record.change_machine_later(
            self.machine.spec.id, **{**time_columns(self.machine), **columns}
        )

    # --- user_data and the directory ----------------------------------------------------------

    async def sources_fetch(self) -> None:
        """Fetch the user_data template and the files for it, and the target's token.

        The machine's CernVM-FS repositories are confirmed here too, because its job would fail without them.
        """
        machine = self.machine
        context = self.context
        if context.repositories and (names := machine.spec.target.host_repositories):
            await context.repositories.confirm(names)
        machine.user_data, machine.token = await fetch_sources(machine.spec, context.host, context.sources)

    async def directory_prepare(self) -> None:
        """Create the machine's directory with all files that the machine reads."""
        machine = self.machine
        user_data = None
        if machine.user_data is not None:  # only now is it known whether the machine has a token
            template, values = machine.user_data
            user_data = substitute(template, replace(values, spec=machine.spec))
        await asyncio.to_thread(directory.prepare, machine.spec, self.context.host, user_data, machine.token)
        machine.user_data = machine.token = None

    async def refresh_token(self) -> None:
        """Give the machine the newest token; if none is available, it keeps the old one."""
        spec = self.machine.spec
        with suppress(UnavailableError):
            token = await self.context.sources.token(spec.target)
            async with self._token_lock:
                if self._may_have_token:
                    await asyncio.to_thread(directory.write_token, spec, token)

    async def directory_deadline(self) -> None:
        """Write the new deadline to the files that the machine reads."""
        try:
            await asyncio.to_thread(directory.write_deadline, self.machine.spec, self.context.host)
        except OSError:
            self.machine.deadline_unwritten = True
            raise
        self.machine.deadline_unwritten = False

    async def directory_remove(self) -> None:
        """Remove the directory of a machine that was never created, because it holds secrets."""
        await asyncio.to_thread(directory.remove, self.machine.spec.directory)

    # --- the site's commands ------------------------------------------------------------------

    async def epilog_save(self) -> None:
        if self.machine.spec.target.epilog_command and self.context.epilogs:
            await self.context.epilogs.save(self.machine.spec)

    async def prolog_run(self) -> None:
        """Run the prolog. What it prints takes the place of the target's token."""
        machine = self.machine
        if machine.spec.target.prolog_command and self.context.prologs:
            token = await self.context.prologs.run(machine.spec)
            machine.token = token or machine.token
            machine.spec = replace(machine.spec, has_own_token=bool(token))

    async def epilog_start(self) -> None:
        machine = self.machine
        if machine.spec.target.epilog_command and self.context.epilogs:
            outcome = None if machine.not_made else machine.outcome
            self.context.epilogs.start(machine.spec.id, outcome, self.context.keep_room(machine.spec))

    # --- the engine ---------------------------------------------------------------------------

    async def engine_start(self) -> None:
        """Check that user_data can be executed, if it has to be, and start the machine."""
        machine = self.machine
        context = self.context
        spec = self.machine.spec
        check_program(spec)
        hardware: dict[str, Any] = {"cpus": spec.cpu_list, "gpus": spec.gpu_list}
        context.log_event(
            "machine.starting",
            machine,
            engine=self.driver.traits.name,
            image=spec.target.root_image or "none",
            processors=spec.processors,
            memory=size(spec.memory_bytes),
            disk=size(spec.disk_bytes) if spec.disk_bytes else "not limited",
            until=format_time(spec.deadline_wall),
            directory=str(spec.directory),
            **{name: numbers for name, numbers in hardware.items() if numbers},
        )
        try:
            machine.reference = await self.driver.start(spec)
        except TryAnotherError as error:
            if isinstance(error, NameTakenError):
                context.avoid_number(spec.number)
            context.clear_failures(spec.target.name)
            raise
        except UnavailableError as error:
            machine.awaits_image = error.problem.code in {PULLING, DOWNLOADING}
            raise
        machine.started_at = context.clock.boottime()
        machine.started_wall = context.clock.wall()

    async def engine_ask(self) -> None:
        """Have it asked to leave. Unless its room is needed, it has `fizzle_seconds` to set its handler."""
        spec = self.machine.spec
        started_at = self.machine.started_at
        if started_at is not None and spec.leave and not spec.leave.waiting_target:
            due = b"%d" % math.ceil(started_at + spec.target.fizzle_seconds)
            with suppress(OSError):  # a full disk must not keep workers from leaving
                await asyncio.to_thread(write_atomically, spec.directory / HANDLER_DUE, due, 0o600)
        await self.driver.ask_to_leave(self.machine.spec.id)
        self.machine.engine_asked = True

    async def engine_stop(self) -> None:
        """Stop it, then poll the engine for how it ended. Give up before the kill if it is reprieved."""
        spec = self.machine.spec
        reason = self.machine.stop_reason
        if self.is_refuted(reason):
            return
        with suppress(OSError):  # the signal must come within the grace period
            (spec.directory / HANDLER_DUE).unlink()
        stop = asyncio.create_task(self._stop(reason))
        try:
            while reason in IDLE_REASONS and not stop.done():
                await asyncio.wait([stop], timeout=PROOF_SECONDS)
                if not stop.done() and self.is_refuted(reason):
                    return
            await stop
        finally:
            stop.cancel()
        self.poll_soon()

    async def _stop(self, reason: str) -> None:
        spec = self.machine.spec
        if reason in FAULT_REASONS and isinstance(self.driver, HasScreens):
            await self.driver.keep_screen(spec.id)  # first, because a shutdown writes over it
        await self.driver.stop(spec.id, spec.target.grace_seconds)

    async def engine_cancel_stop(self) -> None:
        await self.driver.cancel_stop(self.machine.spec.id)

    async def engine_forget(self) -> None:
        """Remove the ended machine's credentials, and then the machine from its engine.

        After a kill, this step is repeated only if the engine still lists the machine.
        """
        with suppress(OSError):  # must not keep the machine on its engine; the second attempt reports it
            await self.credentials_remove()
        await self.driver.remove(self.machine.spec.id)
        await self.credentials_remove()

    async def credentials_remove(self) -> None:
        async with self._token_lock:
            self._may_have_token = False
        spec = self.machine.spec
        if spec.target.needs_credentials or spec.has_own_token:
            await asyncio.to_thread(directory.remove_credentials, spec)

    # --- what the machine wrote ---------------------------------------------------------------

    async def proof_read(self) -> None:
        """Check whether there is a first proof that it found work."""
        machine = self.machine
        machine.newly_proved = machine.proved_at is None and directory.shows_proof(machine.spec)

    async def message_read(self) -> None:
        self.machine.message = directory.read_message(self.machine.spec.directory / JOBOUTPUTS)

    # --- reporting to the agent ---------------------------------------------------------------

    async def tell_adopted(self) -> None:
        """Report a machine that the agent does not know yet, so that it counts the resources in use."""
        if not self.machine.known_to_agent:
            self.context.send_to_agent(MachineAdopted(describe_unfinished(self.machine)))

    async def tell_started(self) -> None:
        self.context.clear_failures(self.machine.spec.target.name)
        self.context.log_event("machine.started", self.machine, reference=self.machine.reference)
        self.machine.silent = directory.is_silent(self.machine.spec.directory, self.machine.spec.target)
        self.context.send_to_agent(MachineStarted(self.machine.spec.uuid, silent=self.machine.silent))

    async def tell_proved(self) -> None:
        """Report that it found work, the first time that this is proved."""
        if self.machine.newly_proved:
            self.context.log_event("machine.proved", self.machine)
            self.context.send_to_agent(MachineProved(self.machine.spec.uuid))

    async def tell_ended(self) -> None:
        """Report how it ended, unless that was done before."""
        machine = self.machine
        outcome = self.machine.outcome
        if outcome is None or not machine.newly_ended:
            return
        self.context.log_event(
            "machine.ended",
            machine,
            outcome=outcome.kind,
            message=str(outcome.message),
            by_vacnet=outcome.by_vacnet,
            lived_seconds=round(machine.lived_seconds, 1),
        )
        self.context.note_kills(machine)
        has_epilog = self.context.has_epilog(machine.spec)
        cpu_seconds = machine.meter.cpu_seconds if machine.meter.is_measured else None
        jobs = read_job_counts(machine.spec)
        self.context.send_to_agent(
            MachineEnded(machine.spec.uuid, outcome, machine.lived_seconds, has_epilog, cpu_seconds, jobs)
        )

    async def tell_not_made(self) -> None:
        """Report that it was not created, and when to try again."""
        machine = self.machine
        reason = self.machine.reason
        seconds = self.context.count_failure(machine.spec.target.name, machine.created_at)
        self.context.log_event(
            "machine.not-made", machine, warning=True, reason=reason, retry_seconds=seconds
        )
        if machine.awaits_image:
            self.context.awaiting_image.add(machine.spec.target.name)
        # No epilog follows for a machine that was never recorded.
        has_epilog = machine.state is not State.ABSENT and self.context.has_epilog(machine.spec)
        self.context.send_to_agent(
            MachineNotMade(machine.spec.uuid, reason, seconds, not machine.awaits_image, has_epilog)
        )
