"""A harness to keep machines on in a test: a real record, a toy engine, a clock that the test sets."""

import asyncio
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from pathlib import Path

import pytest

from tests.unit.machines.toy_engine import ToyEngine, ToyRuntime
from tools.waiting import eventually
from vacnet.agent.events import Event, MachineEnded, MachinesRead, Notify, StartMachine, Ticket
from vacnet.config.engines import Model
from vacnet.config.model import Target
from vacnet.machines.driver import UnavailableError
from vacnet.machines.manager import MachineManager
from vacnet.machines.spec import HostIdentity, Template
from vacnet.record.store import Record

FAST = {
    "reconcile.POLL_SECONDS": 0.02,
    "reconcile.RECONNECT_SECONDS": 0.01,
    "reconcile.MEASURE_SECONDS": 0.02,
    "reconcile.MEASURE_YOUNG_SECONDS": 0.02,
    "manager.CHECK_SECONDS": 0.01,
    "manager.KEEP_USAGE_SECONDS": 0.02,
    "manager.EXPIRY_SECONDS": 0.02,
    "worker.RETRY_SECONDS": 0.01,
}

PROCESS = Target(name="grid-prod", machine_model=Model.PROCESS, user_data="script", fizzle_seconds=60)


@dataclass
class ToyClock:
    """Both times, moved by the test (and by the toy engine's word of them)."""

    boot: float = 500.0
    wall_ahead: float = 1_000_000.0

    def boottime(self):
        return self.boot

    def wall(self):
        return self.boot + self.wall_ahead


@dataclass
class ToySources:
    """User_data from memory."""

    body: bytes = b"#!/bin/sh\n# ##user_data_uuid##\n"
    away: str = ""
    files: dict[str, bytes] = field(default_factory=dict)
    gate: asyncio.Event | None = None
    """When set, fetching waits for it."""
    waiting: int = 0

    def close_gate(self):
        self.gate = asyncio.Event()
        return self.gate

    async def template(self, _target):
        await asyncio.sleep(0)
        if self.gate is not None:
            self.waiting += 1
            await self.gate.wait()
        if self.away:
            raise UnavailableError("toy.away", self.away)
        return Template(self.body, "https://example.org/user_data")

    async def file(self, _target, name):
        return self.files[name]


@dataclass
class Harness:
    """What outlives a manager, and what it reported."""

    state: Path
    record: Record
    engine: ToyEngine
    clock: ToyClock
    monkeypatch: pytest.MonkeyPatch | None = None
    """Shortens the intervals of managers."""
    sources: ToySources = field(default_factory=ToySources)
    wanted: bool = True
    """Some target has a model that the engine makes."""
    events: list[Event] = field(default_factory=list)
    readings: list[MachinesRead] = field(default_factory=list)
    """These come all the time, so they are kept apart from the events."""
    notes: list[Notify] = field(default_factory=list)
    host: HostIdentity = field(
        default_factory=lambda: HostIdentity(
            factory="wn01.example.org",
            space="vac.example.org",
            boot_id="boot-1",
            host="wn01",
            domain=".example.org",
        )
    )

    def _receive(self, event):
        (self.readings if isinstance(event, MachinesRead) else self.events).append(event)

    def new_manager(self, on_step=lambda _: None, intervals=(), drivers=()):
        if self.monkeypatch:
            for name, seconds in (FAST | dict(intervals)).items():
                self.monkeypatch.setattr(f"vacnet.machines.{name}", seconds)
        return MachineManager(
            record=self.record,
            drivers=drivers or [ToyRuntime(self.engine)],
            state_directory=self.state,
            host=self.host,
            sources=self.sources,
            send_to_agent=self._receive,
            notify=self.notes.append,
            clock=self.clock,
            on_step=on_step,
            is_model_used=lambda _models: self.wanted,
        )

    def prove(self, machine_id):
        """Let a machine say that it found work."""
        (self.state / "machines" / machine_id / "joboutputs" / "job_started").touch()

    async def lose_record(self):
        """Begin a new record, as after a database that had to be set aside."""
        await self.record.close()
        for path in self.state.glob("vacnet.db*"):
            path.unlink()
        self.record = await open_record(self.state, self.clock)

    @asynccontextmanager
    async def running(self, manager=None):
        """Adopt and run until the block ends."""
        manager = manager or self.new_manager()
        self.restored = await manager.adopt()
        task = asyncio.create_task(manager.run())
        try:
            yield manager
            assert not task.done(), task
        finally:
            task.cancel()
            await asyncio.gather(task, return_exceptions=True)

    async def started(self, manager, uuid="uuid-1", target=PROCESS):
        """Make a machine and return its id once it runs."""
        manager.start(self.request(uuid, target))
        await eventually(
            lambda: any(view.uuid == uuid and view.state == "running" for view in manager.live())
        )
        return next(view.id for view in manager.live() if view.uuid == uuid)

    def request(self, uuid="uuid-1", target=PROCESS, *, lives=3600.0):
        return StartMachine(
            uuid=uuid,
            target=target,
            processors=1,
            deadline_at=self.clock.boot + lives,
            ticket=Ticket(7, "wn02.example.org", 3),
        )

    async def ended(self, uuid="uuid-1"):
        """Return how a machine ended once that is told."""
        await eventually(lambda: self.ends(uuid) != [])
        return self.ends(uuid)[0]

    def ends(self, uuid):
        return [event for event in self.events if isinstance(event, MachineEnded) and event.uuid == uuid]

    def events_of(self, uuid):
        return [type(event).__name__ for event in self.events if getattr(event, "uuid", "") == uuid]


async def open_record(state, clock):
    """Open the record of the harness's factory."""
    return await Record.open(
        state / "vacnet.db",
        factory="wn01.example.org",
        wall=clock.wall,
        boottime=clock.boottime,
        boot_id="boot-1",
    )
