"""Reads the reports of this host's workers, whichever factory polls their queues.

A broker that cannot be read causes no warning here: the polls and `config check` say what is wrong.
"""

from __future__ import annotations

import asyncio
import time
from collections import defaultdict
from collections.abc import Awaitable, Callable, Iterable, Mapping
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING

import msgspec

from vacnet.agent.capacity import ScheduledTarget
from vacnet.agent.workers.news import REPORT_SECONDS, WorkersReported
from vacnet.brokers.counter import QueueVariables
from vacnet.brokers.workers.programs import Program, Reading, queue_with_reports
from vacnet.config.libraries.kinds import QueueKind
from vacnet.config.model import Target
from vacnet.config.queue import Queue, Server, Service
from vacnet.config.sections import FetchSettings
from vacnet.config.values import RefusedError
from vacnet.drivers.base import HangSafeReader
from vacnet.factory.host import boot_seconds, until_tick
from vacnet.factory.reports.heard import Heard
from vacnet.factory.reports.lingering import Lingering
from vacnet.factory.reports.own_machines import OwnMachines
from vacnet.factory.reports.tally import Tally
from vacnet.machines.machine import Machine
from vacnet.problems import ProblemError
from vacnet.tasks import Tasks

if TYPE_CHECKING:
    from vacnet.brokers.workers.source import Source

WAIT_SECONDS = 0.75
"""A round waits twice for this long at most: for variables, and for brokers."""

_ByMachine = Mapping[str, list[Program]]
_Place = tuple[QueueKind, str, str, str]
"""The kind, address, prefix and certificates that a source is made from."""


class _Watched(msgspec.Struct):
    """A target that has machines here, or had some in the last round."""

    target: Target
    queue: Queue
    variables: QueueVariables = msgspec.field(default_factory=QueueVariables)
    machines: dict[str, Machine] = {}
    ended: dict[str, Machine] = {}
    tallies: dict[str, Tally] = {}
    heard: Heard = msgspec.field(default_factory=Heard)
    names: tuple[str, ...] = ()
    is_rolling_out: bool = False
    places: list[_Place] | None = None
    """All its addresses on Redis, because a worker that has failed over stays there; None if unknown."""


class ReportReader:
    """Sends `WorkersReported`. What hangs is waited for only briefly, and its last result is used."""

    def __init__(
        self,
        machines: Callable[[], Iterable[Machine]],
        targets: Callable[[], Mapping[str, ScheduledTarget]],
        fetch: Callable[[], FetchSettings],
        tell: Callable[[WorkersReported], None],
    ) -> None:
        """`machines` returns the unfinished ones, and `targets` today's targets by name."""
        self._machines = machines
        self._targets = targets
        self._fetch = fetch
        self._tell = tell
        self._began_at = boot_seconds()
        self._own = OwnMachines()
        self._lingering = Lingering()
        self._watched: dict[str, _Watched] = {}
        self._sources: dict[_Place, Source] = {}
        self._jobs = Tasks[str | _Place, None]()
        self._imports = HangSafeReader()
        self._is_due = asyncio.Event()

    async def run(self) -> None:
        """Read for ever. Cancelling this closes the connections."""
        try:
            while True:
                with suppress(TimeoutError):
                    async with asyncio.timeout(until_tick(REPORT_SECONDS)):
                        await self._is_due.wait()
                self._is_due.clear()
                await self.report()
        finally:
            await self.close()

    def note_start(self) -> None:
        """Do a round at once if a rollout has begun, so that no result of its first worker is missed."""
        known = {name for name, one in self._watched.items() if one.is_rolling_out}
        targets = map(self._targets().get, {one.spec.target.name for one in self._machines()} - known)
        if any(one and _is_rolling_out(one) and queue_with_reports(one.definition) for one in targets):
            self._is_due.set()

    async def close(self) -> None:
        await self._jobs.close()
        await asyncio.gather(*(source.close() for source in self._sources.values()))

    async def report(self) -> None:
        """Do one round."""
        self._watch()
        await self._do({name: partial(self._locate, one) for name, one in self._watched.items()})
        places = {place for one in self._watched.values() for place in one.places or ()}
        places &= self._sources.keys()  # a late `_locate` may name one that was just closed
        for place in self._sources.keys() - places - self._jobs.running.keys():
            await self._sources.pop(place).close()
        wanted = {place for one in self._watched.values() if one.is_rolling_out for place in one.places or ()}
        for place in places:
            self._sources[place].wants_all_results = place in wanted
        await self._do({place: partial(self._sources[place].read, self._own) for place in places})
        programs = {place: _by_machine(self._sources[place].reading) for place in places}
        for watched in self._watched.values():
            if watched.places != []:
                news = self._news(watched, programs)
                self._tell(news)
                heard = None if news.reports is None else watched.tallies
                await watched.heard.follow(watched.machines, heard, time.monotonic())
        await self._lingering.follow(
            (one for by_machine in programs.values() for found in by_machine.values() for one in found),
            {uuid: machine for one in self._watched.values() for uuid, machine in one.machines.items()},
        )

    async def _do(self, jobs: Mapping[str | _Place, Callable[[], Awaitable[None]]]) -> None:
        if tasks := [
            self._jobs.start(key, job) for key, job in jobs.items() if key not in self._jobs.running
        ]:
            done, _ = await asyncio.wait(tasks, timeout=WAIT_SECONDS)
            for task in done:
                task.result()

    def _watch(self) -> None:
        machines = defaultdict[str, dict[str, Machine]](dict)
        for machine in self._machines():
            if machine.spec.target.queue:
                machines[machine.spec.target.name][machine.spec.uuid] = machine
        before = self._watched
        self._watched = {}
        if not (machines or before):
            return
        for name in machines.keys() | {name for name, last in before.items() if last.machines}:
            scheduled = self._targets().get(name)
            now = machines.get(name, {})
            if scheduled and (queue := queue_with_reports(target := scheduled.definition)):
                watched = self._watched[name] = before.get(name) or _Watched(target, queue)
                watched.ended = {uuid: one for uuid, one in watched.machines.items() if uuid not in now}
                watched.target = target
                watched.queue = queue
                watched.machines = now
                watched.is_rolling_out = _is_rolling_out(scheduled)
        self._own.use(one for each in self._watched.values() for one in (each.machines | each.ended).values())

    async def _locate(self, watched: _Watched) -> None:
        """Find the target's addresses, and make the sources that are missing."""
        try:
            queue = await watched.variables.expanded(watched.target, watched.queue)
            ca_file = self._fetch().ca_file
            servers = {
                (queue.kind, server.url, queue.prefix, ca_file): server
                for server in queue.servers()
                if server.service is Service.REDIS
            }
            watched.names = queue.names()
            for place in servers.keys() - self._sources.keys():
                make = partial(_make_source, queue, servers[place], ca_file)
                self._sources.setdefault(place, await self._imports.run("the client", make))
            watched.places = list(servers)
        except (ProblemError, RefusedError):
            watched.places = None

    def _news(self, watched: _Watched, programs: Mapping[_Place, _ByMachine]) -> WorkersReported:
        places = [place for place in watched.places or () if place in programs]
        sources = [self._sources[place] for place in places]
        readings = [source.reading for source in sources if source.reading]
        if not readings:
            return WorkersReported(watched.target.name, None)
        may_be_silent = not any(source.reading and source.is_just_back for source in sources)
        now = time.monotonic()
        before = watched.tallies
        watched.tallies = {}
        reports = []
        for uuid, machine in (watched.machines | watched.ended).items():
            found = [one for place in places for one in programs[place].get(uuid, ())]
            if found or uuid in before or (may_be_silent and uuid in watched.heard.missed):
                is_new = machine.created_at >= self._began_at
                tally = watched.tallies[uuid] = before.get(uuid) or Tally(uuid, is_new=is_new)
                tally.update(found)
                tally.add_results({place: self._sources[place].take_results(uuid) for place in places}, now)
                has_ended = uuid in watched.ended
                reports.append(
                    tally.last_report() if has_ended else tally.report(may_be_silent=may_be_silent)
                )
        held_seconds = max(reading.held_seconds(watched.names) for reading in readings)
        return WorkersReported(watched.target.name, tuple(reports), held_seconds)


def _is_rolling_out(target: ScheduledTarget) -> bool:
    return target.rollout.is_judging or target.rollout.is_stopped


def _by_machine(reading: Reading | None) -> _ByMachine:
    programs = defaultdict[str, list[Program]](list)
    for program in reading.programs if reading else ():
        programs[program.machine].append(program)
    return programs


def _make_source(queue: Queue, server: Server, ca_file: str) -> Source:
    """This blocks. The imports are late: most sites can save their time and memory."""
    from vacnet.brokers.libraries.parts import parts_of

    reports = parts_of(queue.kind).reports
    assert reports  # noqa: S101 (its library has reports, and a test compares the two)
    return reports(queue, server, ca_file)
