"""Runs `epilog_command` after each machine until it succeeds, and warns while it fails.

An epilog runs as soon as its machine has ended. Those that failed are tried again one at a time for each
target, so a server that is down gets few requests however many machines have ended.

The machine keeps its room until its epilog succeeds. So that a failing one does not stop the host, the room
is freed `ROOM_SECONDS` after the first attempt began, though never during an attempt.
"""

from __future__ import annotations

import asyncio
import math
import time
from collections.abc import Callable
from contextlib import suppress

import msgspec
from msgspec.structs import replace

from vacnet.agent.events import Notify
from vacnet.api.conditions import EPILOG_SECONDS, FAULT_SHOWN_SECONDS, TargetProblem, Topic
from vacnet.config.model import Target
from vacnet.factory.health.warnings import Warnings
from vacnet.factory.host import boot_seconds
from vacnet.factory.site_commands.pending import PendingEpilog, PendingEpilogs
from vacnet.factory.site_commands.prologs import TIMEOUT_SECONDS, variables_of
from vacnet.fetch.commands import CommandRunner, Output, program_of
from vacnet.machines.driver import UnavailableError
from vacnet.machines.spec import Spec, decode_spec, encode_spec, parse_machine_id
from vacnet.outcomes import Outcome
from vacnet.problems import Problem
from vacnet.quantities import duration_in_words

AT_ONCE = 16
"""Epilogs of one target that run side by side."""
RETRY_SECONDS_MIN = 5.0
RETRY_SECONDS_MAX = 300.0
ROOM_SECONDS = 30.0
"""Long enough for two retries of an epilog that fails at once."""
NOT_MADE = "not-made"
"""`VACNET_OUTCOME` of a machine that was never created."""


class _Backlog(msgspec.Struct):
    """The epilogs of one target."""

    runner: CommandRunner = msgspec.field(default_factory=lambda: CommandRunner("epilog", Output.REMARKS))
    turns: asyncio.Semaphore = msgspec.field(default_factory=lambda: asyncio.Semaphore(AT_ONCE))
    failed: dict[str, tuple[float, dict[str, str]]] = msgspec.field(default_factory=dict)
    """By machine, the next to be tried first: when its epilog first failed, and its outcome."""
    problem: Problem | None = None
    worded_at: float = 0.0
    is_retrying: bool = False
    attempt: asyncio.Lock = msgspec.field(default_factory=asyncio.Lock)
    """Held while a failed epilog is tried again."""


class Epilogs(msgspec.Struct):
    """The epilogs of all targets."""

    pending: PendingEpilogs
    warnings: Warnings
    targets: Callable[[], tuple[Target, ...]]
    notify: Callable[[Notify], None]
    seconds: float = TIMEOUT_SECONDS
    retry_seconds: float = RETRY_SECONDS_MIN
    give_up_seconds: float = EPILOG_SECONDS
    room_seconds: float = ROOM_SECONDS
    _free_room: dict[str, Callable[[], None]] = msgspec.field(default_factory=dict)
    """By machine, while it keeps its room."""
    _ended: asyncio.Queue[tuple[str, Outcome | None]] = msgspec.field(default_factory=asyncio.Queue)
    _untried: int = 0
    _backlogs: dict[str, _Backlog] = msgspec.field(default_factory=dict)

    async def save(self, spec: Spec) -> None:
        """Write to disk that a machine's epilog has to run; raises `OSError`."""
        target = spec.target
        epilog = PendingEpilog(
            target=target.name,
            command=target.epilog_command,
            variables=variables_of(spec),
            spec=encode_spec(spec).decode(),
        )
        await asyncio.to_thread(self.pending.save, spec.id, epilog)

    async def saved(self) -> list[str]:
        """Return the ids of the machines whose epilogs have yet to succeed."""
        return await asyncio.to_thread(self.pending.machine_ids)

    async def keeps_room(self, machine_id: str) -> Spec | None:
        """Return a machine whose epilog was saved, unless that has failed for too long to be waited for."""
        with suppress(OSError):  # the first attempt reports that
            epilog = await asyncio.to_thread(self.pending.read, machine_id)
            if epilog and time.time() < (epilog.failed_wall or math.inf) + self.room_seconds:
                return decode_spec(epilog.spec.encode())
        return None

    def left(self) -> tuple[int, int]:
        """Return how many epilogs are on their first attempt, and how many have failed."""
        return self._untried, sum(len(backlog.failed) for backlog in self._backlogs.values())

    def start(self, machine_id: str, outcome: Outcome | None, free_room: Callable[[], None] | None) -> None:
        """Run a machine's epilog in the background, if it was saved. No outcome: it was not made.

        `free_room` is called when the epilog has succeeded or failed for too long; None if no room is kept.
        """
        if free_room:
            self._free_room[machine_id] = free_room
        self._untried += 1
        self._ended.put_nowait((machine_id, outcome))

    async def run(self) -> None:
        """Run epilogs, for ever. Cancelling this kills the running ones; the next start repeats them."""
        async with asyncio.TaskGroup() as tasks:
            while True:
                tasks.create_task(self._run_first(*await self._ended.get(), tasks))

    async def _run_first(self, machine_id: str, outcome: Outcome | None, tasks: asyncio.TaskGroup) -> None:
        target = parsed.target if (parsed := parse_machine_id(machine_id)) else ""
        backlog = self._backlogs.setdefault(target, _Backlog())
        ending = {
            "VACNET_OUTCOME": outcome.kind.value if outcome else NOT_MADE,
            "VACNET_MESSAGE": str(outcome.message).replace("\0", "") if outcome else "",
        }
        async with backlog.turns:
            free_at = time.monotonic() + self.room_seconds
            has_succeeded = await self._try(backlog, machine_id, ending)
        self._untried -= 1
        if machine_id in self._free_room:
            tasks.create_task(self._free_anyway(backlog, machine_id, free_at))
        if not (has_succeeded or backlog.is_retrying):
            await self._retry(backlog, target)

    async def _free_anyway(self, backlog: _Backlog, machine_id: str, at: float) -> None:
        await asyncio.sleep(at - time.monotonic())
        async with backlog.attempt:
            self._free(machine_id)

    def _free(self, machine_id: str) -> None:
        if free_room := self._free_room.pop(machine_id, None):
            free_room()

    async def _retry(self, backlog: _Backlog, target: str) -> None:
        backlog.is_retrying = True
        pause = self.retry_seconds
        while backlog.failed:
            await asyncio.sleep(pause)
            machine_id, (_, ending) = next(iter(backlog.failed.items()))
            async with backlog.attempt:
                has_succeeded = await self._try(backlog, machine_id, ending)
            pause = 0.0 if has_succeeded else min(RETRY_SECONDS_MAX, max(self.retry_seconds, 2 * pause))
            if not has_succeeded:
                await self._give_up_old(backlog, target)
        backlog.is_retrying = False

    async def _try(self, backlog: _Backlog, machine_id: str, ending: dict[str, str]) -> bool:
        """Run an epilog once; return whether it is done with."""
        epilog = problem = None
        began_wall = time.time()
        try:
            if epilog := await asyncio.to_thread(self.pending.read, machine_id):
                problem = await self._run(backlog.runner, machine_id, epilog, ending)
        except OSError as error:
            text = f"{self.pending.folder / machine_id} cannot be used ({error.strerror})"
            problem = Problem(
                "epilog.file-unusable", text, "clean up after that machine by hand, and remove the file"
            )
        if problem is None:
            await self._remove(machine_id)
            backlog.failed.pop(machine_id, None)
            self._free(machine_id)
        else:
            failed_wall = await self._keep_failure(machine_id, epilog, ending, began_wall)
            backlog.failed[machine_id] = backlog.failed.pop(machine_id, (failed_wall, ending))
            if backlog.problem is None or boot_seconds() >= backlog.worded_at + FAULT_SHOWN_SECONDS:
                backlog.problem = problem
                backlog.worded_at = boot_seconds()
        self._warn()
        return problem is None

    async def _keep_failure(
        self, machine_id: str, epilog: PendingEpilog | None, ending: dict[str, str], began_wall: float
    ) -> float:
        """Write down when an epilog's first failed attempt began, and return that time."""
        if epilog and epilog.failed_wall is None:
            failed = replace(epilog, variables={**epilog.variables, **ending}, failed_wall=began_wall)
            with suppress(OSError):  # on a full disk, the file stays as it is
                await asyncio.to_thread(self.pending.save, machine_id, failed)
        return (epilog.failed_wall if epilog else None) or began_wall

    async def _run(
        self, runner: CommandRunner, machine_id: str, epilog: PendingEpilog, ending: dict[str, str]
    ) -> Problem | None:
        """Run the target's present command, so that a repair also helps machines from before it."""
        commands = (one.epilog_command for one in self.targets() if one.name == epilog.target)
        command = next(commands, "") or epilog.command
        variables = {
            "VACNET_GPUS": "",  # files of older releases lack it
            **ending,
            **epilog.variables,
            "VACNET_LATE": "" if machine_id in self._free_room else "1",
        }
        try:
            async with self.pending.lock(machine_id, self.seconds) as inherited:
                await runner.run(command, self.seconds, variables, inherited)
        except UnavailableError as error:
            return error.problem.about(f"epilog_command {program_of(command)}, for {machine_id}")
        return None

    async def _give_up_old(self, backlog: _Backlog, target: str) -> None:
        oldest = time.time() - self.give_up_seconds
        for machine_id in [one for one, (since, _) in backlog.failed.items() if since <= oldest]:
            del backlog.failed[machine_id]
            await self._remove(machine_id)
            fields = {"id": machine_id, "target": target, "why": str(backlog.problem)}
            self.notify(Notify("epilog.given-up", fields, warning=True))
        self._warn()

    async def _remove(self, machine_id: str) -> None:
        with suppress(OSError):  # the epilog then runs once more, at the next start
            await asyncio.to_thread(self.pending.remove, machine_id)

    def _warn(self) -> None:
        problems = []
        for name, backlog in self._backlogs.items():
            backlog.problem = problem = backlog.problem if backlog.failed else None
            if problem:
                text = f"the clean-up after {name} machines has failed: {problem.text}"
                remedy = f"{problem.remedy}; vacnet retries for {duration_in_words(EPILOG_SECONDS)}"
                problems.append(TargetProblem(problem.code, text, remedy, target=name))
        self.warnings.replace(Topic.EPILOGS, problems)
