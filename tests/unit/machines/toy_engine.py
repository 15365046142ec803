"""An engine in memory: what it runs outlives the managers that asked for it, as a real engine's would."""

import asyncio
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path

from msgspec.structs import replace

from vacnet.config.engines import PROCESS
from vacnet.machines.driver import MachineStatus, NameTakenError, StartFailedError, UnavailableError, Usage
from vacnet.problems import Problem


@dataclass
class ToyObject:
    """One object of the engine."""

    seen: MachineStatus
    directory: Path | None
    usage: Usage | None = None


@dataclass
class ToyEngine:
    """The engine itself; managers come and go, it stays."""

    objects: dict[str, ToyObject] = field(default_factory=dict)
    starts: list[str] = field(default_factory=list)
    stops: list[str] = field(default_factory=list)
    asked: list[str] = field(default_factory=list)
    graces: list[float] = field(default_factory=list)
    away: str = ""
    refusal: str = ""
    away_for_starts: str = ""
    strangers: frozenset[str] = frozenset()
    """Names that somebody else's objects have."""
    forgets: bool = True
    forget_fails: str = ""
    keeps_ended: bool = True
    """False: what was stopped is gone at once."""
    grace_over: asyncio.Event | None = None
    """When set, machines outlive the request to stop, and are killed when it comes."""
    cancelled_stops: list[str] = field(default_factory=list)
    looks: int = 0
    on_start: Callable[[str], None] = lambda _: None
    wall: float = 1000.0
    gate: asyncio.Event | None = None
    """When set, a start waits for it, and so does the answer to a request to leave."""
    _listeners: list[asyncio.Queue[str]] = field(default_factory=list)

    def end(self, machine_id, *, message="", **changes):
        """End a machine as if it had ended itself."""
        found = self.objects[machine_id]
        if message and found.directory is not None:
            (found.directory / "joboutputs" / "shutdown_message").write_text(message)
        ended = {"running": False, "ended_wall": self.wall, "exit_code": 0, **changes}
        found.seen = replace(found.seen, **ended)
        self.say(machine_id)

    def vanish(self, machine_id):
        """Remove an object as a foreign hand would."""
        del self.objects[machine_id]
        self.say(machine_id)

    def say(self, machine_id):
        """Tell all listeners that something changed."""
        for queue in self._listeners:
            queue.put_nowait(machine_id)

    @property
    def running(self):
        """Return the ids of what runs."""
        return [machine_id for machine_id, found in self.objects.items() if found.seen.running]


class ToyRuntime:
    """The Runtime protocol on a toy engine."""

    traits = replace(PROCESS, name="toy")
    leftovers = frozenset()
    undeleted = frozenset()

    def __init__(self, engine):
        self.engine = engine

    async def probe(self):
        return Problem("toy.away", self.engine.away) if self.engine.away else None

    async def start(self, spec):
        await asyncio.sleep(0)
        if self.engine.gate is not None:
            await self.engine.gate.wait()
        self._answer()
        if self.engine.away_for_starts:
            raise UnavailableError("toy.away", self.engine.away_for_starts)
        if spec.name in self.engine.strangers:
            raise NameTakenError("toy.name-taken", f"{spec.name} is taken")
        if self.engine.refusal:
            raise StartFailedError("toy.refused", self.engine.refusal)
        if spec.id not in self.engine.objects:
            self.engine.starts.append(spec.id)
            self.engine.objects[spec.id] = ToyObject(
                MachineStatus(
                    machine_id=spec.id,
                    labels=spec.labels(),
                    reference=f"toy-{spec.id}",
                    running=True,
                    started_wall=self.engine.wall,
                ),
                spec.directory,
            )
            self.engine.on_start(spec.id)
        return f"toy-{spec.id}"

    async def stop(self, machine_id, grace_seconds):
        await asyncio.sleep(0)
        self._answer()
        self.engine.stops.append(machine_id)
        self.engine.graces.append(grace_seconds)
        if self.engine.grace_over is not None:
            await self.engine.grace_over.wait()
        found = self.engine.objects.get(machine_id)
        if found is not None and found.seen.running:
            self.engine.end(machine_id, exit_code=143)
            if not self.engine.keeps_ended:
                self.engine.vanish(machine_id)

    async def ask_to_leave(self, machine_id):
        await asyncio.sleep(0)
        self._answer()
        self.engine.asked.append(machine_id)
        if self.engine.gate is not None:
            await self.engine.gate.wait()

    def cancel_start(self, machine_id):
        pass

    async def cancel_stop(self, machine_id):
        await asyncio.sleep(0)
        self._answer()
        self.engine.cancelled_stops.append(machine_id)

    async def remove(self, machine_id):
        await asyncio.sleep(0)
        self._answer()
        found = self.engine.objects.get(machine_id)
        assert found is None or not found.seen.running, "forgets what runs"
        if self.engine.forget_fails:
            raise UnavailableError("toy.away", self.engine.forget_fails)
        if self.engine.forgets:
            self.engine.objects.pop(machine_id, None)

    async def list_machines(self):
        shown = {machine_id: found.seen for machine_id, found in self.engine.objects.items()}
        await asyncio.sleep(0)
        self.engine.looks += 1
        self._answer()
        return shown

    async def events(self):
        queue = asyncio.Queue()
        self.engine._listeners.append(queue)
        try:
            while True:
                yield await queue.get()
        finally:
            self.engine._listeners.remove(queue)

    async def measure(self, machine_ids):
        self._answer()
        objects = self.engine.objects.items()
        return {name: found.usage for name, found in objects if name in machine_ids and found.usage}

    def _answer(self):
        if self.engine.away:
            raise UnavailableError("toy.away", self.engine.away)
