"""Killing a manager at a chosen fault point, and what must then be true of every machine.

A *story* leads a manager along one row of the life-cycle table; `play` kills the manager the first time it
passes a given point, throws it away, lets the next one adopt, brings everything to an end and returns what
is wrong. The engine keeps the truth: what ran, and how it ended.
"""

import asyncio
import random
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import dataclass, field

from msgspec import structs
from msgspec.structs import replace

from tests.unit.machines.harness import PROCESS, Harness
from tests.unit.machines.invariants import untold_deadlines, what_is_wrong
from tools.waiting import eventually
from vacnet.agent.events import RestoredMachine
from vacnet.gossip.rows import BackoffWindow
from vacnet.machines.manager import MachineManager

TARGET = structs.replace(PROCESS, exit_codes={3: 300}, fizzle_seconds=60)
"""A machine that ends without a word and without our doing has fizzled, unless it says 3."""


class Crash(BaseException):
    """Stands for kill -9: nothing in the manager may catch it."""


Script = Callable[["Stage"], Awaitable[None]]


async def _nothing(_stage):
    """Do nothing."""


@dataclass(frozen=True, kw_only=True)
class Story:
    """How to bring a manager to a row of the table."""

    first: Script
    killed_at: str = ""
    """A point at which a first manager is killed; empty: it is cancelled after `first` if `then` is given."""
    down: Callable[["Stage"], Awaitable[None]] = _nothing
    """What happens while no manager is there."""
    then: Script | None = None
    """What is done with the second manager."""


@dataclass
class Stage:
    """A harness with a manager that may die."""

    harness: Harness
    manager: MachineManager
    points: list[str] = field(default_factory=list)
    """Where to die, one after the other."""
    steps_left: int = -1
    """After how many announcements to die, wherever that is; negative: never."""
    restored: list[RestoredMachine] = field(default_factory=list)
    truth: dict[str, str] = field(default_factory=dict)
    """Machine id to the message that its outcome must have, as far as the engine knows better."""
    record_lost: bool = False
    vanished: set[str] = field(default_factory=set)
    """Machines that a foreign hand removed."""
    wrong: list[str] = field(default_factory=list)
    patience_seconds: float = 10.0

    def on_step(self, point):
        self.steps_left -= 1
        if self.steps_left == 0:
            raise Crash(point)
        if self.points and point == self.points[0]:
            self.points.pop(0)
            raise Crash(point)

    async def start(self, uuid="uuid-1"):
        return await self.harness.started(self.manager, uuid, TARGET)

    def request(self, uuid="uuid-1"):
        self.manager.start(self.harness.request(uuid, TARGET))

    def end(self, machine_id, message="200 done"):
        """End a machine by itself, its proof and its message written in its last moment.

        The message may be an exit code that stands for one.
        """
        self.truth[machine_id] = message
        self.harness.prove(machine_id)
        if message == "300 exit code 3":
            self.harness.engine.end(machine_id, exit_code=3)
        else:
            self.harness.engine.end(machine_id, message=message)

    async def stopped(self, machine_id, uuid="uuid-1"):
        """Stop a machine and wait until the engine has ended it."""
        self.truth[machine_id] = "100 drain"
        self.manager.stop(uuid, "drain")
        await eventually(lambda: machine_id not in self.harness.engine.running)

    def stop_by_id(self, machine_id):
        """Stop a machine if the manager has it and is sure of it; a kill may come before that is written."""
        for view in self.manager.live():
            if view.id == machine_id and not self.manager.start_unconfirmed(view.uuid):
                self.manager.stop(view.uuid, "drain")

    def lower(self, _machine_id):
        self.manager.lower_deadline(self.harness.clock.boot + 300.0)

    def prove(self, machine_id):
        self.harness.prove(machine_id)

    def vanish(self, machine_id):
        self.vanished.add(machine_id)
        self.truth.pop(machine_id, None)
        self.harness.engine.vanish(machine_id)

    def pass_time(self, seconds):
        self.harness.clock.boot += seconds
        self.harness.engine.wall = self.harness.clock.wall()

    def step_clock(self, seconds):
        """Set the wall clock."""
        self.harness.clock.wall_ahead += seconds
        self.harness.engine.wall = self.harness.clock.wall()

    def reboot(self, down_seconds):
        """Boot the host again: all that runs ends with it, without a word, and another clock begins."""
        for machine_id in self.harness.engine.running:
            self.truth.pop(machine_id, None)
            self.harness.engine.end(machine_id, exit_code=137)
        clock, before = self.harness.clock, self.harness.host.boot_id
        clock.boot, clock.wall_ahead = 7.0, clock.wall() + down_seconds - 7.0
        self.harness.engine.wall = clock.wall()
        self.harness.host = replace(self.harness.host, boot_id=f"{before} and another")
        self.save_window()

    async def lose_record(self):
        """Lose the record, and with it what only it knew; what was told before is another agent's past."""
        self.record_lost = True
        self.truth.clear()
        self.restored.clear()
        self.harness.events.clear()
        self.harness.engine.starts = list(self.harness.engine.objects)
        await self.harness.lose_record()
        self.save_window()

    def save_window(self):
        """Let all machines be under the newest window, so that what ended untold is restored."""
        window = BackoffWindow(7, "wn02.example.org", self.harness.clock.boot, 60.0, 1)
        self.harness.record.save_window("grid-prod", window)

    # --- playing ------------------------------------------------------------------------------

    async def perform(self, script, *, settle):
        """Run a manager and a script beside it, until both are done or the manager dies."""
        self.manager = self.harness.new_manager(on_step=self.on_step)
        self.restored += await self.manager.adopt()
        running = asyncio.create_task(self.manager.run())
        acting = asyncio.create_task(self._act(script, settle=settle))
        await asyncio.wait({running, acting}, return_when=asyncio.FIRST_COMPLETED)
        try:
            await _put_away(acting)
        except TimeoutError:
            self.wrong.append("it did not come to its end")
        await _put_away(running)
        await self._check_that_the_record_knows_what_runs()

    async def _act(self, script, *, settle):
        await script(self)
        if settle:
            await eventually(self._settled, seconds=self.patience_seconds)

    def _settled(self):
        return not self.manager.live() and not self.harness.engine.objects

    async def _check_that_the_record_knows_what_runs(self):
        for machine_id in self.harness.engine.objects:
            if await self.harness.record.machine(machine_id) is None and not self.record_lost:
                self.wrong.append(f"{machine_id} exists but is not in the record")


async def _put_away(task):
    """Drop a task as a kill would, if it is not done; what it raised is raised but for the kill itself."""
    task.cancel()
    with suppress(asyncio.CancelledError):
        try:
            await task
        except BaseExceptionGroup as group:
            rest = group.split(Crash)[1]
            if rest is not None:
                raise rest from None


async def play(harness, story, point, seed, patience_seconds=10.0):
    """Play a story with a kill at a point and return the stage after everything has come to its end."""
    points = [story.killed_at, point] if story.killed_at else [point]
    stage = Stage(harness, harness.new_manager(), points, patience_seconds=patience_seconds)
    stage.save_window()
    alone, crowded = story.first, _with_bystanders(story.then or story.first, seed)
    if story.then is not None:
        await stage.perform(alone, settle=bool(story.killed_at))
        await story.down(stage)
    await stage.perform(crowded, settle=True)
    if stage.points:
        stage.wrong.append(f"never came to {stage.points}")
    return await to_the_end(stage)


async def to_the_end(stage):
    """Bring everything to an end with a manager that nobody kills, and look for what is wrong then."""
    stage.points, stage.steps_left = [], -1
    await stage.perform(_calm, settle=True)
    for machine_id in stage.vanished.intersection(stage.harness.engine.starts) if stage.record_lost else ():
        if await stage.harness.record.machine(machine_id) is None:  # gone before any manager could see it
            stage.harness.engine.starts.remove(machine_id)
    stage.wrong += await what_is_wrong(stage)
    return stage


def _with_bystanders(script, seed):
    """Let other machines live and end beside the story's own, at moments that the seed chooses."""
    lot = random.Random(seed)

    async def bystander(stage, uuid):
        await asyncio.sleep(lot.random() * 0.02)
        stage.request(uuid)
        await asyncio.sleep(lot.random() * 0.05)
        found = next((view.id for view in stage.manager.live() if view.uuid == uuid), "")
        if found not in stage.harness.engine.running:
            stage.manager.stop(uuid, "drain")
        elif lot.random() < 0.3:
            await stage.stopped(found, uuid)
        else:
            stage.end(found, lot.choice(["200 done", "300 exit code 3", "600 no proxy"]))

    async def everything(stage):
        async with asyncio.TaskGroup() as group:
            for number in range(2 if seed else 0):
                group.create_task(bystander(stage, f"bystander-{number}"))
            await script(stage)

    return everything


def _all_known(stage):
    """Tell whether the manager has, or has dealt with, all that runs: also what its record did not have."""
    known = {view.id for view in stage.manager.live() if view.state != "created"}
    return known.issuperset(stage.harness.engine.running)


async def _calm(stage):
    """Let everything be had again and end what runs."""
    harness = stage.harness
    harness.engine.away = harness.engine.refusal = harness.sources.away = ""
    harness.engine.away_for_starts = harness.engine.forget_fails = ""
    harness.engine.gate = harness.sources.gate = None
    await eventually(
        lambda: _all_known(stage) and not untold_deadlines(stage), seconds=stage.patience_seconds
    )
    unfinished = {row.id for row in await harness.record.machines(unfinished=True)}
    for machine_id in unfinished.intersection(harness.engine.running):
        if stage.truth.get(machine_id) == "100 drain":
            # Asked to stop and killed before that was written: it ran on, as it should.
            del stage.truth[machine_id]
        stage.end(machine_id, stage.truth.get(machine_id, "200 done"))
