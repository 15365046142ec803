"""The answers of the control API, collected from the parts of a running factory.

These functions change nothing and do not rate problems: monitoring decides which of them are serious. The
names of conditions never change, but their messages may.
"""

from __future__ import annotations

import asyncio
import os
import sqlite3
import time
from collections.abc import AsyncGenerator, Callable, Iterable, Sequence
from contextlib import aclosing
from http import HTTPStatus
from pathlib import Path
from typing import TypeVar

import msgspec

from vacnet import __version__
from vacnet.agent.agent import Agent
from vacnet.api.accounting import SpaceAccounting
from vacnet.api.answers import (
    HISTORY_SECONDS_MAX,
    REMOTE_ENDED_MAX,
    Accounting,
    DecisionState,
    Events,
    FactoriesWith,
    Health,
    HealthNumbers,
    History,
    Machines,
    PastState,
    Peers,
    Readiness,
    RefusedError,
    SpaceHistory,
    SpaceMachines,
    SpaceState,
    TimelineState,
    WhyState,
    WorkState,
)
from vacnet.api.conditions import Topic
from vacnet.api.deliveries import Deliveries
from vacnet.api.positions import Positions
from vacnet.api.rollouts import HostRollout, SpaceRollout
from vacnet.api.space import FactoryState
from vacnet.config.show import restart_values
from vacnet.config.site import Settings
from vacnet.config.text import format_address
from vacnet.factory import peers as factory_peers
from vacnet.factory.absences import Absences
from vacnet.factory.accounting_export import accounting_owner
from vacnet.factory.alerts.watch import Alerts
from vacnet.factory.control.console_log import Selection, console_pieces, without_screen_codes
from vacnet.factory.control.machine_logs import WITH_CONSOLE, MachineLogs, output_stream
from vacnet.factory.control.orders import owning_factory, unknown_machine
from vacnet.factory.control.screens import MachineScreens
from vacnet.factory.health.conditions import DROPPED_SECONDS, conditions
from vacnet.factory.health.warnings import Warnings
from vacnet.factory.host import boot_seconds
from vacnet.factory.last_push import LastPush
from vacnet.factory.past.recorder import Recorder
from vacnet.factory.past.snapshots import Snapshots
from vacnet.factory.peers import OwnAddresses, Resolver
from vacnet.factory.queries.own_accounting import OwnAccounting
from vacnet.factory.queries.remote import RemoteFactories
from vacnet.factory.queries.space_accounting import accounting_of, space_accounting
from vacnet.factory.queries.space_history import Period
from vacnet.factory.queries.space_rollout import RolloutQuery
from vacnet.factory.queries.space_troubles import SpaceTroubles
from vacnet.factory.revisions.trial_orders import TrialOrders
from vacnet.factory.targets import TargetCatalog
from vacnet.gossip.liveness import Liveness
from vacnet.machines.manager import MachineManager
from vacnet.machines.rows import ended_machine_state
from vacnet.machines.spec import CONSOLE
from vacnet.paths import exists
from vacnet.problems import Problem
from vacnet.record.disk_full import disk_problem
from vacnet.record.rows import ENDED
from vacnet.record.store import Record
from vacnet.view.notices import name_conflict_addresses, why_unheard, wrong_key_warnings
from vacnet.view.rule_versions import rule_version_trouble
from vacnet.view.space import view_of, with_marks
from vacnet.view.why import why_of

ACCOUNTED_MAX = 5000
"""How many machines one answer may have, which is about 2 MB."""
TIMELINE_SECONDS = 86_400
TIMELINE_POINTS = 100
_Machines = TypeVar("_Machines", bound=Machines)


def numbers(
    factories: Iterable[FactoryState], unheard: Iterable[str], state: Path, dropped: int
) -> HealthNumbers:
    """Return the figures for monitoring; `unheard` are configured peers that were never heard from."""
    disk = os.statvfs(state)
    known = tuple(factories)
    others = tuple(factory for factory in known if not factory.itself)
    itself = next((factory for factory in known if factory.itself), None)
    return HealthNumbers(
        peers_live=sum(factory.is_live for factory in others),
        peers_silent=tuple(
            sorted(factory.name for factory in others if factory.is_silent and not factory.is_away)
        ),
        peers_unheard=tuple(sorted(unheard)),
        machines_running=itself.machines_running if itself else 0,
        machines_starting=itself.machines_starting if itself else 0,
        processors_total=itself.processors_total if itself else 0,
        processors_free=itself.processors_free if itself else 0,
        dropped_last_hour=dropped,
        disk_free_bytes=disk.f_bavail * disk.f_frsize,
        disk_total_bytes=disk.f_blocks * disk.f_frsize,
        peers_stopped=tuple(sorted(factory.name for factory in others if factory.is_overdue)),
        overflow_after_seconds=itself.overflow_after_seconds if itself else 0,
    )


def _period(since: int, until: int, now: float) -> tuple[float, float]:
    end = until or now
    begin = since or end - TIMELINE_SECONDS
    if begin >= end:
        text = f"since={since}: expected a time before until={end:.0f}"
        raise RefusedError(HTTPStatus.BAD_REQUEST, "request.bad-number", text)
    return begin, end


class FactoryAnswers(msgspec.Struct, frozen=True, kw_only=True):
    """Answers requests about one factory. A request that is refused raises `RefusedError`."""

    agent: Agent
    manager: MachineManager
    record: Record
    resolver: Resolver
    absences: Absences
    last_push: LastPush
    warnings: Warnings
    targets: TargetCatalog
    own_addresses: OwnAddresses
    remote: RemoteFactories
    troubles: SpaceTroubles
    alerts: Alerts
    rollouts: Callable[[], Sequence[HostRollout]]
    trials: TrialOrders
    positions: Positions
    recorder: Recorder
    snapshots: Snapshots
    settings: Callable[[], Settings]
    restricted: Callable[[], str]
    """Returns why no machine may start, or an empty string."""
    drained: Callable[[], str]
    """Returns the details of an ordered drain and of the site's downtime, or an empty string."""
    counters: Callable[[], dict[str, int]]
    started_at: float

    @property
    def screens(self) -> MachineScreens:
        return MachineScreens(
            agent=self.agent, manager=self.manager, record=self.record, settings=self.settings
        )

    async def space(self, *, in_words: bool = False) -> SpaceState:
        """Return the space; `in_words` is for somebody who looks, and asks others about their troubles."""
        if in_words:
            await self.troubles.look()
        now = boot_seconds()
        settings = self.settings()
        gossip = self.agent.gossip
        view = view_of(self.agent, now)
        notes = why_unheard(gossip, now, brief=True)
        unheard = factory_peers.unheard(
            self._peers(view.factories), notes, name_conflict_addresses(gossip, now)
        )
        reasons = (self.restricted(), self.drained(), self.record.trouble)
        rules = tuple(filter(None, (rule_version_trouble(view.rule_version),)))
        troubles, unreported = self.troubles.known(now)
        return SpaceState(
            space=settings.space.name,
            factory=settings.factory.name,
            time=time.time(),
            version=__version__,
            factories=(*view.factories, *unheard),
            targets=self.targets.with_pipes(self.positions.give(view.targets)),
            starts_last_minute=view.starts_last_minute,
            gossip_port=self.own_addresses.ports[0],
            rule_version=view.rule_version,
            processors=view.processors,
            warnings=(
                *filter(None, reasons),
                *map(str, self.warnings.current()),
                *map(str, wrong_key_warnings(gossip, now, brief=True).values()),
                *rules,
            ),
            troubles=troubles,
            unreported=unreported,
            notices=(*map(str, self.warnings.notices()), *rules),
            drain=self.drained(),
            refused=self.targets.refused(),
            bad_pipes=self.targets.bad_pipes(),
            flawed=self.targets.flawed(),
        )

    async def machines(self, ended: int) -> Machines:
        settings = self.settings()
        name = settings.factory.name
        home = Path(settings.state_directory, "machines")
        rows = await self.record.recent(ended) if ended else []
        # There may be thousands: use a thread, to keep the loop free, and pop rows, to save memory.
        last = await asyncio.to_thread(
            lambda: [
                ended_machine_state(row := rows.pop(), name, str(home / row.id)) for _ in range(len(rows))
            ]
        )
        ended_ids = {one.id for one in last}  # one may have ended while the record was read
        marked = with_marks(self.manager.live(), self.agent, boot_seconds())
        live = (one for one in marked if one.id not in ended_ids)
        return self._with_stays(Machines(factory=name, time=time.time(), machines=(*live, *last)))

    def _with_stays(self, found: _Machines) -> _Machines:
        """Mark long-running workers. Neither the record nor other factories say which they are."""
        names = {
            name for name, target in self.agent.scheduler.targets.items() if target.definition.is_long_running
        }
        marked = (msgspec.structs.replace(one, stays=one.target in names) for one in found.machines)
        return msgspec.structs.replace(found, machines=tuple(marked))

    async def machines_of(self, factory: str, ended: int) -> Machines:
        member = self.remote.find(factory)
        if member.itself:
            return await self.machines(ended)
        found = self._with_stays(await self.remote.machines(member, ended))
        return msgspec.structs.replace(found, asked_by=self.settings().factory.name)

    async def space_machines(self, ended: int) -> SpaceMachines:
        return self._with_stays(await self.remote.space_machines(await self.machines(ended), ended))

    async def factories_with(self, machine: str) -> FactoriesWith:
        own = Machines(factory=self.settings().factory.name, time=time.time(), machines=())
        if owner := owning_factory(machine, self.agent, self.settings()):
            return FactoriesWith(factory=own.factory, time=own.time, factories=(owner,))
        found = await self.remote.space_machines(own, REMOTE_ENDED_MAX, named=machine)
        names = sorted({one.factory for one in found.machines})
        return FactoriesWith(factory=own.factory, time=found.time, factories=tuple(names))

    async def peers(self) -> Peers:
        now = boot_seconds()
        gossip = self.agent.gossip
        factories = view_of(self.agent, now).factories
        notes = why_unheard(gossip, now)
        peers = factory_peers.peer_states(
            self._peers(factories),
            factories,
            gossip.table.factories,
            notes,
            name_conflict_addresses(gossip, now),
        )
        own = (
            *self.warnings.about(Topic.PEERS),
            *self.warnings.about(Topic.KEYS),
            *self.warnings.temporary(),
        )
        reports = wrong_key_warnings(gossip, now)
        noted = {peer.address for peer in peers if peer.state == Liveness.UNKNOWN}
        others = (report for sender, report in reports.items() if format_address(*sender) not in noted)
        return Peers(
            factory=self.settings().factory.name,
            time=time.time(),
            peers=peers,
            keys=factory_peers.key_states(gossip.keys, gossip.table, now),
            warnings=tuple(map(str, (*own, *reports.values()))),
            refused={format_address(*sender): str(notes[sender]) for sender in reports},
            other_warnings=tuple(map(str, (*own, *others))),
        )

    async def events(self, after: int, limit: int) -> Events:
        events = tuple(await self.record.events(after, limit))
        return Events(factory=self.settings().factory.name, time=time.time(), events=events)

    async def history(self, since: int) -> History:
        begin = max(float(since), time.time() - HISTORY_SECONDS_MAX)
        tallies = await self.record.tallies(begin)
        begins = await self.record.oldest_time()
        now = time.time()  # take the time after counting, which can take seconds
        return History(
            factory=self.settings().factory.name,
            time=now,
            since=max(begin, now if begins is None else begins),
            tallies=tuple(tallies),
        )

    async def accounting(self, after: int, since: int, until: int) -> Accounting:
        settings = self.settings()
        machines = await self.record.accounted_after(after, ACCOUNTED_MAX, since, until)
        return Accounting(
            factory=settings.factory.name,
            time=time.time(),
            owner=accounting_owner(settings),
            machines=tuple(machines),
        )

    async def accounting_of(self, factory: str, period: tuple[int, int], after: int) -> Accounting:
        return await accounting_of(self._own_accounting(), self.remote, factory, period, after)

    async def space_accounting(self, period: tuple[int, int], *, months: bool) -> SpaceAccounting:
        factories = (await self.space()).factories
        return await space_accounting(self._own_accounting(), self.remote, factories, period, months=months)

    def _own_accounting(self) -> OwnAccounting:
        return OwnAccounting(self.record, self.settings, self.targets.all)

    async def health(self) -> Health:
        settings = self.settings()
        now = boot_seconds()
        restricted = self.restricted()
        why = "; ".join(filter(None, (restricted, self.record.trouble)))
        factories = view_of(self.agent, now).factories
        unheard = factory_peers.unheard(
            self._peers(factories), conflicts=name_conflict_addresses(self.agent.gossip, now)
        )
        quiet = (peer.name for peer in unheard if not (peer.flags or peer.is_away))
        dropped = await self.record.dropped(time.time() - DROPPED_SECONDS)
        return Health(
            factory=settings.factory.name,
            time=time.time(),
            version=__version__,
            state=Readiness.RESTRICTED if why else Readiness.READY,
            words=why,
            up_seconds=now - self.started_at,
            pid=os.getpid(),
            counters=self.counters(),
            restrictions=(Problem("settings.restricted", restricted),) if restricted else (),
            trouble=self.record.trouble,
            trouble_code=self.record.problem.code if self.record.problem else "",
            conditions=tuple(conditions(self.agent, self.warnings, now)),
            numbers=numbers(factories, quiet, Path(settings.state_directory), dropped),
            held=restart_values(settings),
        )

    async def log(self, machine: str, wanted: Selection, *, follow: bool) -> AsyncGenerator[bytes]:
        """Yield a part of a machine's console log.

        The first piece is empty and comes at once, because the machine may write nothing for a long time.
        """
        row = await self.record.machine(machine)
        if row is None:
            raise unknown_machine(machine, self.agent, self.settings(), f"logs {machine}")

        def ended() -> bool:
            # The record says so too early: a container's last lines are copied when it is removed.
            return self.manager.is_finished(row.id)

        log = Path(self.settings().state_directory, "machines", row.id, CONSOLE)
        if row.state == ENDED and not exists(log.parent):
            raise RefusedError(
                HTTPStatus.NOT_FOUND,
                "log.deleted",
                f"{row.id}'s log has been deleted: a machine's files are deleted some days after it ends "
                "(see machines_dir_days), or sooner if the disk is nearly full",
            )
        yield b""
        pieces = console_pieces(log, wanted, follow=follow, ended=ended)
        async with aclosing(without_screen_codes(pieces) if row.kind in WITH_CONSOLE else pieces) as found:
            async for piece in found:
                yield piece

    async def output(self, target: str, wanted: Selection, *, follow: bool) -> AsyncGenerator[bytes]:
        """Yield the output of a target's machines, also if the target has been removed since."""
        settings = self.settings()
        machines = Path(settings.state_directory, "machines")
        logs = MachineLogs(self.record, machines, self.manager.is_finished, target)
        if not await logs.begin(wanted) and target not in self.agent.scheduler.targets:
            raise RefusedError(HTTPStatus.NOT_FOUND, self.targets.why_missing(target))
        async with aclosing(output_stream(logs, settings.factory.name, follow=follow)) as found:
            async for piece in found:
                yield piece

    async def why(self, target: str) -> WhyState:
        why = why_of(self.agent, target, boot_seconds())
        if why is None:
            raise RefusedError(HTTPStatus.NOT_FOUND, self.targets.why_missing(target))
        flaws = tuple(flaw.words for flaw in self.targets.flawed() if flaw.name == target)
        return WhyState(factory=self.settings().factory.name, time=time.time(), why=why, flaws=flaws)

    async def why_of(self, factory: str, target: str) -> WhyState:
        member = self.remote.find(factory)
        return await (self.why(target) if member.itself else self.remote.why(member, target))

    async def rollout(self, target: str, waited_seconds: int, *, tries: bool) -> SpaceRollout:
        if target and target not in self.agent.scheduler.targets:
            raise RefusedError(HTTPStatus.NOT_FOUND, self.targets.why_missing(target))
        trials = self.trials if tries else None
        return await RolloutQuery(
            self.agent,
            self.remote,
            self.rollouts,
            target,
            waited_seconds,
            trials,
            self.absences.is_any_away(),
        ).answer()

    async def space_history(self, period: Period, *, by_factory: bool) -> SpaceHistory:
        return await self.remote.history(self.record, period, by_factory=by_factory)

    async def decision(self, at: int) -> DecisionState:
        made, decision = await self.record.decision_at(at) or (None, None)
        return DecisionState(
            factory=self.settings().factory.name, time=time.time(), made=made, decision=decision
        )

    async def past(self, at: float, step: int) -> PastState:
        try:
            return await self.snapshots.past(self.settings().factory.name, time.time(), at, step)
        except sqlite3.Error as error:
            raise self._unreadable(error) from error

    async def timeline(self, since: int, until: int, points: int) -> TimelineState:
        """Return the timeline; for a number that is 0, the default is used."""
        now = time.time()
        begin, end = _period(since, until, now)
        try:
            timeline = await self.snapshots.timeline(begin, end, points or TIMELINE_POINTS, now)
        except sqlite3.Error as error:
            raise self._unreadable(error) from error
        return TimelineState(factory=self.settings().factory.name, time=now, timeline=timeline)

    async def work(self, since: int, until: int, points: int) -> WorkState:
        """Return the work in the same way."""
        now = time.time()
        try:
            work = await self.snapshots.work(*_period(since, until, now), points or 1, now)
        except sqlite3.Error as error:
            raise self._unreadable(error) from error
        return WorkState(factory=self.settings().factory.name, time=now, work=work)

    def _unreadable(self, error: sqlite3.Error) -> RefusedError:
        what = f"the snapshots in {self.settings().state_directory} cannot be read"
        return RefusedError(HTTPStatus.NOT_FOUND, disk_problem(error).about(what))

    async def recording(self, seconds: int) -> AsyncGenerator[bytes]:
        """Yield a recording of the agent for a number of seconds (0: endless)."""
        if self.recorder.full:
            text = "four `vacnet gossip record` commands are already running"
            raise RefusedError(HTTPStatus.TOO_MANY_REQUESTS, "recording.too-many", text, "stop one first")
        async with aclosing(self.recorder.pieces(seconds)) as found:
            async for piece in found:
                yield piece

    async def deliveries(self, *, is_delivering: bool) -> Deliveries:
        self.absences.review()  # a removed host may have returned just now
        return await self.last_push.deliveries(is_delivering=is_delivering)

    def _peers(self, factories: tuple[FactoryState, ...]) -> tuple[factory_peers.KnownPeer, ...]:
        self.absences.review()
        links = ((one.name, one.link) for one in self.agent.gossip.table.factories.values())
        answered = {address: name for name, link in links if link for address in link.sources}
        return factory_peers.pair(self.resolver.peers(), factories, self.own_addresses(), answered)
