"""Polls the engines and passes what they report to the workers of their machines.

An event from an engine only triggers a poll. The facts always come from the complete list of machines
(`Driver.list_machines`), so a lost or repeated event does no harm. Nothing is concluded from an engine that
does not respond, except that machines of an earlier boot have ended. Polls are numbered when they begin, so
that a worker can ignore those that began before it last changed its machine.

Objects on an engine belong to this factory only if their labels name it. All others are left alone.
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import Awaitable, Callable, Iterable, Mapping
from contextlib import suppress
from functools import partial
from pathlib import Path

import msgspec
from msgspec.structs import replace

from vacnet.agent import cpu_use
from vacnet.agent.events import GpusFound, MachinesMeasured, MachinesRead, Notify, Reading
from vacnet.agent.starts import OPEN_TICKET
from vacnet.config.engines import Model
from vacnet.config.model import Target
from vacnet.machines import directory
from vacnet.machines.directory import read_job_counts
from vacnet.machines.driver import Driver, MachineStatus, Usage
from vacnet.machines.lifecycle import Event, State
from vacnet.machines.machine import Machine, MachineContext, MachineEvent
from vacnet.machines.rows import restore_machine
from vacnet.machines.spec import LABEL_PREFIX, Spec, gpus_in, parse_machine_id
from vacnet.machines.worker import MachineWorker, Workers
from vacnet.record.rows import ENDED

POLL_SECONDS = 10.0
"""Longest time between polls of an engine; events trigger one sooner."""
RECONNECT_SECONDS = 2.0
"""Wait before reconnecting to an engine's event stream."""
MEASURE_SECONDS = 30.0
MEASURE_YOUNG_SECONDS = cpu_use.MEASURE_SECONDS
"""For young machines that need evidence, because the agent waits for it to start more."""
ANSWER_SECONDS = 8.0
"""How long `find_remaining` waits for an engine; Docker can take seconds when it is busy."""

BOOT_SECONDS = 600.0
"""How long an engine may take to respond, perhaps because it is starting, before machines are given up."""
ENGINE_GONE = "the machine's engine is gone, and a different engine is configured"


async def repeat(seconds: float, do: Callable[[], Awaitable[None]], context: MachineContext) -> None:
    """Call `do` until cancelled, with a pause after each call, and log exceptions."""
    while True:
        try:
            await do()
        except Exception as error:  # noqa: BLE001 (the next call may succeed)
            fields = {"error": f"{type(error).__name__}: {error}"}
            context.notify(Notify("keeper.round-failed", fields, warning=True))
        await asyncio.sleep(seconds)


class Reconciler:
    """Polls one engine and posts what it reports to the workers of its machines."""

    def __init__(
        self,
        driver: Driver,
        workers: Workers,
        context: MachineContext,
        add: Callable[[Machine, Reconciler], MachineWorker],
    ) -> None:
        """`add` creates a worker for a machine that was found on this engine."""
        self.driver = driver
        self._workers = workers
        self._context = context
        self._add = add
        self._wake = asyncio.Event()
        self._why_away = ""
        """Why the engine did not respond to the last poll; empty if it did."""
        self._answered_at = context.started_at
        self.may_miss_machines = True
        """The engine did not respond to the last poll, or could not be understood completely."""

    def poll_soon(self) -> None:
        """Poll the engine without waiting for the interval to pass."""
        self._wake.set()

    async def run(self) -> None:
        """Poll the engine, follow its events and measure usage until cancelled."""
        async with asyncio.TaskGroup() as group:
            group.create_task(self._listen())
            group.create_task(repeat(0.0, self._wait_and_poll, self._context))
            for seconds, young in ((MEASURE_SECONDS, False), (MEASURE_YOUNG_SECONDS, True)):
                group.create_task(repeat(seconds, partial(self._measure, young=young), self._context))

    async def poll(self, seconds: float | None = None) -> None:
        """Poll the engine once, with a timeout, and post the result to each machine's worker."""
        serial = self._context.next_serial()
        try:
            async with asyncio.timeout(seconds):
                listed = await self.driver.list_machines()
        except Exception as error:  # noqa: BLE001 (whatever the error, nothing is known of the machines)
            default = f"no answer within {seconds:g} s" if seconds else type(error).__name__
            self._report_away(str(error) or default)
            self.may_miss_machines = not getattr(error, "not_installed", False)
            self._end_abandoned_machines()
            for worker in self._workers.on(self.driver):
                worker.machine.out_of_sight = self.driver.traits.is_remote
                worker.machine.image_check = None
            return
        self._answered_at = self._context.clock.boottime()
        self._take_over(listed)
        self._report_away("")
        for worker in self._workers.on(self.driver):
            worker.machine.out_of_sight = False
            status = listed.get(worker.machine.spec.id)
            if status is not None and worker.machine.spec.target.gpus and not worker.machine.spec.gpus:
                self._learn_gpus(worker.machine, status)
            if status is not None and status.running and worker.machine.final_status is None:
                worker.machine.stop_signal = status.stop_signal
                worker.machine.image_check = status.image_check
            if status is None or not status.start_unconfirmed:
                worker.post(_event(status, serial))
        unknown = [status for status in listed.values() if self._workers.by_id(status.machine_id) is None]
        unread = {status.machine_id: await self._adopt(status, serial) for status in unknown}
        self._report_unread(unread)
        self.may_miss_machines = any(unread.values())

    def _learn_gpus(self, machine: Machine, status: MachineStatus) -> None:
        """Read the GPUs of a machine from its labels, which is where older releases kept them."""
        if gpus := gpus_in(status.labels):
            machine.spec = replace(machine.spec, gpus=gpus)
            self._context.send_to_agent(GpusFound(machine.spec.uuid, gpus))

    def _end_abandoned_machines(self) -> None:
        """End machines that can no longer be running, although their engine does not respond.

        Either the host has been rebooted since they started, or their engine has been replaced in the
        settings.
        """
        if self._context.clock.boottime() < self._answered_at + BOOT_SECONDS:
            return
        reason = ENGINE_GONE if self.driver.leftovers else ""
        for worker in self._workers.on(self.driver):
            if (worker.machine.earlier_boot or reason) and not worker.machine.end_seen:
                worker.post(MachineEvent(kind=Event.GONE, reason=reason))

    def _take_over(self, listed: Iterable[str]) -> None:
        """Take over machines of the previously configured engine: it may be this one under a new address."""
        for machine_id in listed:
            worker = self._workers.by_id(machine_id)
            if worker is not None and worker.steps.driver.leftovers and not self.driver.leftovers:
                worker.steps.driver = self.driver
                worker.steps.poll_soon = self.poll_soon

    async def _adopt(self, status: MachineStatus, serial: int) -> str:
        """Create a worker for an unknown object if it belongs to this factory; return any error."""
        try:
            machine = await machine_of_object(status, self.driver, self._context)
            if machine is not None and self._workers.by_id(status.machine_id) is None:
                machine.changed_at_poll = serial
                self._add(machine, self).post(_event(status, serial))
        except Exception as error:  # noqa: BLE001 (one unreadable object must not hide the others)
            return f"{type(error).__name__}: {error}"
        return ""

    async def _measure(self, *, young: bool) -> None:
        """Measure the young machines that need evidence, or all other running ones, and tell the agent."""
        machines = self._machines_to_measure(young=young)
        if not machines:
            return
        usages = await self.driver.measure([machine.spec.id for machine in machines])
        now = self._context.clock.boottime()
        cpu_seconds = {}
        readings = {}
        for machine in machines:
            usage = usages.get(machine.spec.id, Usage())
            machine.meter.sample(usage, now)
            if usage.cpu_seconds is not None and machine.needs_evidence:
                cpu_seconds[machine.spec.uuid] = machine.meter.cpu_seconds
            used = None if usage.cpu_seconds is None else machine.meter.cpu_seconds
            readings[machine.spec.uuid] = Reading(used, read_job_counts(machine.spec))
        self._context.send_to_agent(MachinesRead(readings))
        if cpu_seconds:
            self._context.send_to_agent(MachinesMeasured(cpu_seconds))

    def _machines_to_measure(self, *, young: bool) -> list[Machine]:
        now = self._context.clock.boottime()
        machines = (worker.machine for worker in self._workers.on(self.driver))
        running = (machine for machine in machines if machine.state is State.RUNNING)
        return [machine for machine in running if (machine.needs_evidence and machine.is_young(now)) == young]

    async def _listen(self) -> None:
        while True:
            with suppress(Exception):
                async for _machine_id in self.driver.events():
                    self.poll_soon()
            await asyncio.sleep(RECONNECT_SECONDS)

    async def _wait_and_poll(self) -> None:
        # Not wait_for: in Python 3.11 it can swallow a cancellation that arrives together with the wake-up.
        with suppress(TimeoutError):
            async with asyncio.timeout(POLL_SECONDS):
                await self._wake.wait()
        self._wake.clear()
        await self.poll()

    def _report_unread(self, unread: dict[str, str]) -> None:
        """Warn about objects that could not be read, but repeat the same warning only every ten minutes."""
        for machine_id, why in unread.items():
            fields = {"id": machine_id, "engine": self.driver.traits.name, "why": why}
            if why and self._context.is_warning_due("machine.unread", machine_id, fields):
                self._context.notify(Notify("machine.unread", fields, warning=True))

    def _report_away(self, why: str) -> None:
        """Log when an engine that is needed stops responding, and when it responds again."""
        wanted = not self.driver.leftovers and self._context.is_model_used(self.driver.traits.models)
        needed = wanted or any(self._workers.on(self.driver))
        if why and not needed:
            return
        if bool(why) != bool(self._why_away):
            fields = {"engine": self.driver.traits.name, "why": why}
            name = "engine.away" if why else "engine.back"
            self._context.notify(Notify(name, fields, warning=bool(why)))
        self._why_away = why


def _event(status: MachineStatus | None, poll: int) -> MachineEvent:
    if status is None:
        return MachineEvent(kind=Event.GONE, poll=poll)
    return MachineEvent(kind=Event.FOUND if status.running else Event.OVER, status=status, poll=poll)


# --- objects without a worker ---------------------------------------------------------------------


async def machine_of_object(status: MachineStatus, driver: Driver, context: MachineContext) -> Machine | None:
    """Turn an object found on an engine into a machine; None if the object does not belong to this factory.

    Leftovers come back as ended machines, so that they are removed: objects whose machine is recorded as
    ended, objects that accounting knows (the engine could not remove them before their row expired), and
    objects that are not in the record and never ran. Anything else was created before the record was lost. It
    is adopted with a warning and runs until its deadline, like any machine.
    """
    machine_id = status.machine_id
    if (
        status.labels.get(f"{LABEL_PREFIX}factory") != context.host.owner
        or parse_machine_id(machine_id) is None
    ):
        return None
    row = await context.record.machine(machine_id)
    if row is not None:
        home = context.machines_directory / row.id
        return restore_machine(row, home, context.host, context.now()) if row.state == ENDED else None
    never_ran = not status.running and not status.began
    if never_ran or await context.record.accounted(machine_id):
        return _machine_without_record(status, driver, context, State.ENDED)
    machine = _machine_without_record(status, driver, context, State.ABSENT)
    if machine is not None:
        machine.set_started(status.began_wall, context.now())
        fields = {"engine": driver.traits.name, "reference": status.reference}
        context.log_event("machine.adopted", machine, warning=True, **fields)
    return machine


def _machine_without_record(
    status: MachineStatus, driver: Driver, context: MachineContext, state: State
) -> Machine | None:
    """Rebuild a machine from `spec.json` in its directory, or else from its labels; None if neither works."""
    home = context.machines_directory / status.machine_id
    now = context.now()
    spec = directory.read_spec(home)
    if spec is None or spec.id != status.machine_id:
        spec = _spec_from_labels(status, driver, home)
    if spec is None:
        return None
    created_at = min(now.at(spec.created_wall), now.boot)
    return Machine(
        spec=replace(
            spec, directory=home, deadline_at=now.at(spec.deadline_wall), gpus=gpus_in(status.labels)
        ),
        deadline_unwritten=True,
        state=state,
        created_at=created_at,
        earlier_boot=created_at < 0.0 and not status.running,
        reference=status.reference,
        silent=directory.is_silent(home, spec.target),
        known_to_agent=False,
    )


def _spec_from_labels(status: MachineStatus, driver: Driver, home: Path) -> Spec | None:
    """Rebuild a machine's spec, except `deadline_at`, from its labels; None if any is missing or invalid."""
    labels = {key.removeprefix(LABEL_PREFIX): value for key, value in status.labels.items()}
    machine_id = parse_machine_id(status.machine_id)
    model = min(driver.traits.models, default=None)
    if machine_id is None or model is None:
        return None
    try:
        window, ticket, opener = labels["ticket"].split(":", 2)
        return Spec(
            id=status.machine_id,
            uuid=labels["uuid"],
            name=labels["name"],
            number=machine_id.number,
            factory=labels["factory"],
            space=labels["space"],
            target=Target(name=labels["target"], machine_model=model),
            processors=_number(labels["processors"]),
            memory_bytes=status.memory_limit_bytes,
            disk_bytes=0,
            directory=home,
            created_wall=_number(labels["created"]),
            deadline_at=0.0,
            deadline_wall=_number(labels["deadline"]),
            ticket_number=OPEN_TICKET if ticket == str(OPEN_TICKET) else _number(ticket),
            window_number=_number(window),
            window_opener=opener,
        )
    except (KeyError, ValueError):
        return None


def _number(label: str) -> int:
    """Parse a number from a label. Its length is limited, because anybody can set labels.

    Raises:
        ValueError: this is not a number that vacnet would have written.
    """
    if re.fullmatch(r"[0-9]{1,12}", label) is None:
        raise ValueError(label)
    return int(label)


# --- can this host be switched off? ---------------------------------------------------------------


class RemainingMachines(msgspec.Struct, frozen=True):
    """Which machines are left on this host."""

    ids: frozenset[str]
    """Ids of machines that are running, unfinished or not yet deleted in a cloud."""
    unreachable: Mapping[Model, str]
    """Why each model's engine does not respond. Its machines may still be running."""


async def find_remaining(
    drivers: Iterable[Driver], owner: str, unfinished: Iterable[str]
) -> RemainingMachines:
    """Ask every engine what is running, and add the ids in `unfinished`, which are left in any case."""
    left = set(unfinished)
    away = dict[Model, str]()
    for driver in drivers:
        try:
            async with asyncio.timeout(ANSWER_SECONDS):
                listed = await driver.list_machines()
        except Exception as error:  # noqa: BLE001 (whatever the error, nothing is known of the machines)
            if not getattr(error, "not_installed", False):
                why = str(error) or f"{driver.traits.name} did not answer within {ANSWER_SECONDS:g} s"
                away |= dict.fromkeys(driver.traits.models, why)
        else:
            ours = (one for one in listed.values() if one.labels.get(f"{LABEL_PREFIX}factory") == owner)
            left |= {status.machine_id for status in ours if status.running} | driver.undeleted
    return RemainingMachines(frozenset(left), away)
