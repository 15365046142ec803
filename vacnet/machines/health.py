"""Runs `worker_health_command` in long-running workers, and notes what the `HEALTHCHECK` of images says.

The rules are those of a Compose `healthcheck`, with `fizzle_seconds` as its start period. The command is that
of the present settings, so an edit replaces no worker. Verdicts are not stored: a new factory checks again.
"""

from __future__ import annotations

import asyncio
import random
from collections.abc import Iterator, Mapping
from contextlib import suppress
from functools import partial

import msgspec
from msgspec.structs import replace

from vacnet.agent.workers.news import WorkerChecked
from vacnet.api.conditions import TargetProblem
from vacnet.api.space import WorkerHealth
from vacnet.config.model import Target
from vacnet.config.text import clean
from vacnet.machines.driver import CheckResult, RunsChecks
from vacnet.machines.lifecycle import State
from vacnet.machines.machine import Health, Machine, MachineContext
from vacnet.machines.worker import MachineWorker, Workers
from vacnet.passwords import without_password
from vacnet.tasks import Tasks

TIMEOUT_SECONDS = 30.0
FAILURES_MIN = 3
"""After this many failures in a row, a worker is unhealthy."""
STARTING_PAUSE_SECONDS = 5.0
"""The longest pause between two checks while a worker is starting up."""
OUTPUT_CHARACTERS = 200
NOTE = "passed-image-check"
"""The key in the record."""


class _Check(msgspec.Struct):
    """The check of one worker, and how it has gone so far."""

    target: Target
    failures: int = 0
    is_healthy: bool | None = None
    """What the agent was told."""


class HealthChecks:
    """The health of one factory's machines."""

    def __init__(self, workers: Workers, context: MachineContext) -> None:
        self._workers = workers
        self._context = context
        self._checks: dict[str, _Check] = {}
        """By machine id."""
        self._tasks = Tasks[str, None]()
        self._passed: set[str] = set()
        """The targets of which a machine has passed its image's check."""

    async def load(self) -> None:
        with suppress(msgspec.DecodeError):  # there is none yet
            self._passed = msgspec.json.decode(await self._context.record.text(NOTE), type=set[str])

    async def run(self) -> None:
        """Wait until cancelled, and then end the running checks."""
        try:
            await asyncio.Event().wait()
        finally:
            await self._tasks.close()

    def follow(self, targets: Mapping[str, Target]) -> None:
        """Begin and end checks as machines and `targets` have changed. Call this every few seconds."""
        before = self._checks
        self._checks = {}
        for worker in self._workers:
            machine = worker.machine
            target = targets.get(machine.spec.target.name)
            check = before.get(machine.spec.id)
            if not _is_serving(machine):
                if machine.health.verdict is not WorkerHealth.UNHEALTHY:  # that may be why it leaves
                    machine.health = Health()
            elif target and _applies(target, machine):
                self._follow_own(worker, target, check)
            else:
                self._withdraw(machine, check)
                self._follow_image(machine)
        for machine_id, old in before.items():
            if self._checks.get(machine_id) is not old and (task := self._tasks.running.get(machine_id)):
                task.cancel()

    # --- worker_health_command ----------------------------------------------------------------

    def _follow_own(self, worker: MachineWorker, target: Target, check: _Check | None) -> None:
        machine = worker.machine
        if check is None or check.target.worker_health_command != target.worker_health_command:
            self._withdraw(machine, check)
            check = _Check(target)
            machine.health = Health(WorkerHealth.STARTING if self._is_starting(machine, check) else None)
        check.target = target
        self._checks[machine.spec.id] = check
        self._tasks.start(machine.spec.id, partial(self._repeat, worker, check))

    def _withdraw(self, machine: Machine, check: _Check | None) -> None:
        """Take back the verdict of a command that was edited or removed."""
        if check and check.is_healthy is False:
            self._context.send_to_agent(WorkerChecked(machine.spec.uuid, is_healthy=None))

    def _is_starting(self, machine: Machine, check: _Check) -> bool:
        age = self._context.clock.boottime() - (machine.started_at or machine.created_at)
        return check.is_healthy is None and age < check.target.fizzle_seconds

    async def _repeat(self, worker: MachineWorker, check: _Check) -> None:
        machine = worker.machine
        is_unknown = False
        # After a restart or an edit, all workers would otherwise be checked at the same moments.
        await asyncio.sleep(random.uniform(0, _pause(check.target, is_starting=True)))
        while isinstance(driver := worker.steps.driver, RunsChecks) and _is_serving(machine):
            is_starting = self._is_starting(machine, check)
            seconds = _timeout(check.target)
            command = [word.replace("$$", "$") for word in check.target.worker_health_command]
            try:
                result = await driver.run_check(machine.spec.id, command, seconds)
            except Exception as error:  # noqa: BLE001 (whatever the error, the worker is not to blame)
                if is_unknown:  # the first time, the worker has usually just ended
                    self._note_unknown(machine, str(error) or type(error).__name__)
                is_unknown = True
            else:
                is_unknown = False
                self._note(machine, check, describe_failure(result), counts=not is_starting)
            await asyncio.sleep(_pause(check.target, is_starting=self._is_starting(machine, check)))

    def _note_unknown(self, machine: Machine, why: str) -> None:
        self._context.warn_throttled("machine.unchecked", machine, why=why)
        if machine.health.verdict is not WorkerHealth.UNHEALTHY:
            machine.health = Health()

    def _note(self, machine: Machine, check: _Check, failure: str, *, counts: bool) -> None:
        check.failures = check.failures + counts if failure else 0
        is_healthy = check.is_healthy if failure and check.failures < FAILURES_MIN else not failure
        verdicts = {None: WorkerHealth.STARTING, True: WorkerHealth.HEALTHY, False: WorkerHealth.UNHEALTHY}
        machine.health = Health(verdicts[is_healthy], failure)
        if is_healthy is not None and is_healthy != check.is_healthy and _is_serving(machine):
            check.is_healthy = is_healthy
            self._log(machine)
            self._context.send_to_agent(WorkerChecked(machine.spec.uuid, is_healthy))

    def _log(self, machine: Machine) -> None:
        health = machine.health
        check = "image" if health.by_image else "worker_health_command"
        if health.verdict is WorkerHealth.HEALTHY:
            self._context.log_event("machine.healthy", machine, check=check)
        elif health.verdict is WorkerHealth.UNHEALTHY:
            self._context.log_event(
                "machine.unhealthy", machine, warning=not health.by_image, check=check, output=health.failure
            )

    # --- the image's HEALTHCHECK --------------------------------------------------------------

    def _follow_image(self, machine: Machine) -> None:
        before = machine.health
        reported = machine.image_check
        if reported is None:
            machine.health = Health()
            return
        failure = describe_failure(reported.last) if reported.last else ""
        machine.health = Health(reported.verdict, failure, by_image=True)
        if replace(before, failure=failure) != machine.health:
            self._log(machine)
            is_healthy = {WorkerHealth.HEALTHY: True, WorkerHealth.UNHEALTHY: False}.get(reported.verdict)
            self._context.send_to_agent(WorkerChecked(machine.spec.uuid, is_healthy, by_image=True))
        if reported.verdict is WorkerHealth.HEALTHY and machine.spec.target.name not in self._passed:
            self._passed.add(machine.spec.target.name)
            self._context.record.save_text(NOTE, msgspec.json.encode(self._passed).decode())

    def image_problems(self) -> Iterator[TargetProblem]:
        """Yield the warnings about images' checks. One that has never passed is probably a web server's."""
        for worker in self._workers:
            machine = worker.machine
            target = worker.machine.spec.target.name
            has_failed = machine.health.by_image and machine.health.verdict is WorkerHealth.UNHEALTHY
            if has_failed and target in self._passed and _is_serving(machine):
                yield TargetProblem(
                    "worker.fails-image-check",
                    f"a worker of {target} fails its image's HEALTHCHECK, which has passed before",
                    "`vacnet machines` shows the check's output; set worker_health_command to use another "
                    "check, or to have unhealthy workers replaced",
                    target=target,
                )


def _is_serving(machine: Machine) -> bool:
    return machine.state is State.RUNNING and not machine.leave_reason


def _applies(target: Target, machine: Machine) -> bool:
    """Whether a target's command suits a machine. One that comes with a deployment may need the new code."""
    started = machine.spec.target
    own, present = (list(map(without_password, one.worker_health_command)) for one in (started, target))
    return bool(present) and (started.revision == target.revision or own == present)


def _timeout(target: Target) -> float:
    return max(TIMEOUT_SECONDS, target.worker_health_seconds)


def _pause(target: Target, *, is_starting: bool) -> float:
    seconds = target.worker_health_seconds
    return min(seconds, STARTING_PAUSE_SECONDS) if is_starting else seconds


def describe_failure(result: CheckResult) -> str:
    """Return how a check has failed, with the end of its output, as one line; empty if it has passed."""
    if result.exit_code == 0:
        return ""
    how = "timed out" if result.exit_code is None else f"exit code {result.exit_code}"
    said = clean(without_password(" ".join(result.output.split())))
    cut = "..." if len(said) > OUTPUT_CHARACTERS else ""
    return f"{how}: {cut}{said[-OUTPUT_CHARACTERS:]}" if said else how
