"""One factory: creates its parts, connects them, and starts and stops them in order.

Sockets are bound first, before anything is changed. Then the running machines are adopted, and only then is
the agent created, so that it knows its own machines before it receives any datagram. Machines keep running
when the factory stops; the next start adopts them.
"""

from __future__ import annotations

import asyncio
import random
import secrets
import time
from collections.abc import Callable, Coroutine, Iterable, Mapping
from contextlib import AsyncExitStack, suppress
from functools import partial
from pathlib import Path
from typing import Any

from vacnet import __version__
from vacnet.agent.agent import Agent
from vacnet.agent.events import (
    AgentSettings,
    DatagramReceived,
    Event,
    HostChanged,
    KeysChanged,
    MachineStarted,
    Notify,
    RemovalOrdered,
    SettingsChanged,
    Stopping,
)
from vacnet.api.conditions import Topic
from vacnet.config.file_problems import FileProblem
from vacnet.config.show import until_restart
from vacnet.config.site import Settings
from vacnet.factory.absences import Absences
from vacnet.factory.accounting_export import AccountingExport
from vacnet.factory.alerts.watch import Alerts
from vacnet.factory.control import orders
from vacnet.factory.control.answers import FactoryAnswers
from vacnet.factory.control.server import ControlServer
from vacnet.factory.counts import Counts
from vacnet.factory.credentials import CredentialWatch
from vacnet.factory.cvmfs.repositories import Repositories
from vacnet.factory.drivers import Drivers
from vacnet.factory.event_log import EventLog
from vacnet.factory.event_loop import EventLoop, ObservedAgent, handlers, restore
from vacnet.factory.excess_load import ExcessLoad
from vacnet.factory.health.conditions import ConditionWatch
from vacnet.factory.health.crashes import CrashWatch
from vacnet.factory.health.drift import DriftWatch
from vacnet.factory.health.machines import watch_machines
from vacnet.factory.health.target_files import watch_target_files
from vacnet.factory.health.work import WorkWatch
from vacnet.factory.host import HostClock, HostMonitor, boot_id, boot_seconds, host_identity
from vacnet.factory.journal import Journal
from vacnet.factory.last_push import LastPush
from vacnet.factory.logs import log_event
from vacnet.factory.metrics_server import MetricsServer
from vacnet.factory.past.recorder import Recorder
from vacnet.factory.past.snapshots import Snapshots
from vacnet.factory.peers import OwnAddresses, Resolver, usable_peers
from vacnet.factory.queries.own_accounting import OwnAccounting
from vacnet.factory.queries.remote import CONFIG, SOCKET, QueryResponder, RemoteFactories
from vacnet.factory.queries.space_troubles import SpaceTroubles
from vacnet.factory.queues import QueueAsker
from vacnet.factory.reports.reader import ReportReader
from vacnet.factory.restrictions import Restrictions, deadline_at
from vacnet.factory.revisions.images import Images
from vacnet.factory.revisions.rollouts import new_rollouts
from vacnet.factory.revisions.watch import Revisions
from vacnet.factory.scrape import RecordCounts, counters
from vacnet.factory.settings import LAST_GOOD_SETTINGS, for_agent
from vacnet.factory.shutdown import HostShutdown
from vacnet.factory.site_commands.commands import SiteCommands
from vacnet.factory.systemd import feed_watchdog
from vacnet.factory.targets import TargetCatalog
from vacnet.factory.udp import Endpoint, watch_losses
from vacnet.factory.vacquery.server import VacResponder
from vacnet.fetch.downtimes import Downtimes
from vacnet.fetch.fetcher import Fetcher
from vacnet.fetch.pipes import PipePoller
from vacnet.fetch.user_data import UserDataSource
from vacnet.gossip.messages import Address
from vacnet.host.settings import LoadedSettings, overrides_in_force, waits_for_restart
from vacnet.host.udp_socket import ListenError
from vacnet.machines.manager import MachineManager
from vacnet.problems import Problem
from vacnet.quantities import plural
from vacnet.record.rows import RecordError
from vacnet.record.store import Record
from vacnet.view.notices import wrong_key_warnings
from vacnet.view.work import queues_in_use

CLOSE_SECONDS = 0.5
"""A factory promises to stop within a second."""
KEEP_USAGE_SECONDS = 0.2
"""Time for saving what machines have used so far, which is one commit."""


OnStep = Callable[[str], None]


class Factory:
    """One factory: `start` it, `serve`, run its `tasks`, then `stop` and `close` it."""

    _agent: Agent
    _loop: EventLoop
    _conditions: ConditionWatch
    _drift: DriftWatch
    _answering: FactoryAnswers

    def __init__(
        self, settings: Settings, record: Record, problems: tuple[FileProblem, ...], on_step: OnStep
    ) -> None:
        """Bind the sockets, or raise `ListenError`, and create all parts that do not need the agent.

        If `settings` are an older copy, `problems` are the errors in the current files, and no machine
        starts. `on_step` is called with each step of a machine's life cycle.
        """
        state = Path(settings.state_directory)
        self.settings = settings
        self._record = record
        self._started_at = boot_seconds()
        self._restrictions = Restrictions()
        self._early_events: list[Event] | None = []
        """Events that wait for the agent to be created; then None."""
        self._background: set[asyncio.Task[None]] = set()
        self._servers = AsyncExitStack()
        self._log = EventLog(record)
        self.notify = self._log.notify
        self._warnings = self._log.warnings
        try:
            self._endpoint = Endpoint(settings.space.listen, self._datagram)
        except ListenError as error:
            raise ListenError(error.problem.about("[space] listen")) from error
        self._fetcher = Fetcher(settings.fetch, state, __version__)
        self._pipes = PipePoller(
            self._fetcher, self._targets_changed, time.time, problems_changed=self._warn_of_pipes
        )
        self._downtimes = Downtimes(
            self._fetcher, time.time, self._apply_orders, self._warnings.replace, self.notify
        )
        self._targets = TargetCatalog(lambda: self.settings, self._pipes, self._warnings)
        self._drivers = Drivers(lambda: self.settings, record.owner, self._fetcher, self.notify)
        self._host = HostMonitor(
            lambda: self.settings,
            self._drivers.by_model,
            lambda: self._targets.models() | self._manager.models(),
            lambda facts: self._feed(HostChanged(facts)),
        )
        self._sources = UserDataSource(self._fetcher, self._targets.current)
        self._make_watches()
        self._resolver = Resolver(self._feed, moved=self._targets_changed)
        self._manager = self._make_manager(on_step)
        self._orders = self._make_orders()
        self.shutdown = HostShutdown(self._orders)
        self._make_rollouts()
        self._accounting = AccountingExport(
            record, lambda: self.settings, partial(self._warnings.replace, Topic.ACCOUNTING)
        )
        self._remote = RemoteFactories(lambda: self._agent.gossip, self._endpoint.send)
        self._absences = self._make_absences()
        self._alerts = Alerts(
            lambda: self.settings, lambda: self._agent.gossip.table, self._remote, self._warnings, self.notify
        )
        counted = self._queues.failure_counts, self._log.counts
        self._counts = Counts(record, RecordCounts(record.counts), self._endpoint, self._warnings, *counted)
        self._use_settings_problems(problems)
        self._restrictions.settings = LAST_GOOD_SETTINGS if problems else ""

    def _make_watches(self) -> None:
        """Create the parts that check something regularly."""
        self._crashes = CrashWatch(self._record, self._host, self._warnings)
        self._repositories = Repositories(
            lambda: self._targets.repositories(self._host.facts.declines) | self._manager.repositories(),
            self._use_repositories,
        )
        self._credentials = CredentialWatch(self._targets, self._sources, self._host, self._warnings)
        self._commands = SiteCommands(
            lambda: self.settings, self._targets.all, self._host, self._warnings, self.notify
        )
        self._queues = QueueAsker(
            lambda: queues_in_use(self._agent), lambda: self.settings.fetch, self._feed, self._warnings
        )

    def _make_manager(self, on_step: OnStep) -> MachineManager:
        return MachineManager(
            record=self._record,
            drivers=self._drivers.all,
            state_directory=Path(self.settings.state_directory),
            host=host_identity(self.settings, self._record.owner),
            sources=self._sources,
            send_to_agent=self._feed,
            notify=self.notify,
            clock=HostClock(),
            on_step=on_step,
            is_model_used=lambda models: not models.isdisjoint(self._targets.models()),
            is_disk_low=self._host.is_disk_low,
            repositories=self._repositories,
            prologs=self._commands.prologs,
            epilogs=self._commands.epilogs,
        )

    def _make_rollouts(self) -> None:
        changed = self._revisions_changed
        self._revisions = Revisions(
            self._record,
            self._manager,
            lambda: self.settings,
            self.notify,
            changed,
            are_settings_a_copy=lambda: bool(self._restrictions.settings),
        )
        self._images = Images(self._revisions, self._drivers, self._sources, self._feed, changed)
        self._reports = ReportReader(
            self._manager.unfinished,
            lambda: self._agent.scheduler.targets,
            lambda: self.settings.fetch,
            self._feed,
        )
        self._rollouts = new_rollouts(self._images, lambda: self._agent, self._warnings, self._host)

    def _make_absences(self) -> Absences:
        return Absences(
            table=lambda: self._agent.gossip.table,
            resolver=self._resolver,
            own_addresses=OwnAddresses(self._endpoint.addresses()),
            record=self._record,
            remote=self._remote,
            remove=self._remove_unlisted,
        )

    def _make_orders(self) -> orders.AdminOrders:
        return orders.AdminOrders(
            record=self._record,
            manager=self._manager,
            notify=self.notify,
            settings=lambda: self.settings,
            targets=self._targets.all,
            agent=lambda: self._agent,
            tell_agent=self._tell_agent,
            changed=self._apply_orders,
            read_peers=self.read_peers,
            downtimes=self._downtimes,
        )

    # --- start and stop ---------------------------------------------------------------------------------

    async def start(self, config: Path) -> None:
        """Adopt the running machines, and create the agent; `config` is where the settings are."""
        self._host.measure()
        await self._crashes.begin(boot_id(), boot_seconds())
        await self._orders.load()
        await self._absences.load()
        await self._rollouts.load(config)
        machines = await self._manager.adopt()
        self._downtimes.set_settings(self.settings.downtime)
        self._apply_orders()
        self._pipes.set_settings(self.settings)
        self._targets.warn_of_targets()
        self._credentials.note_targets()
        self._commands.note_settings()
        self._revisions.follow(self._targets.all())
        self._rollouts.versions.review()
        self._drivers.update_offer(self._targets.all(), self._offer_changed)
        settings = self._agent_settings()
        orders_given = self._orders.holds, self._revisions.restarts()
        restored = await restore(self._record, self._manager, machines, *orders_given)
        rng = random.Random(secrets.randbits(64))
        self._agent = Agent(settings, restored, KeysChanged(()), rng, boot_seconds(), outlives_bugs=True)
        state = Path(self.settings.state_directory)
        report = self._host.set_conditions
        self._conditions = ConditionWatch(
            self._agent, self._warnings, self._record, state, report, self.notify
        )
        last_push = LastPush(config, self._agent, self._absences.was_removed)
        self._drift = DriftWatch(
            last_push, self._agent, self._images, self._host, self._remote, self._warnings
        )
        responder = self._responder(config)
        self._loop = EventLoop(
            ObservedAgent(self._agent, self._counts.decisions.observe),
            boot_seconds,
            handlers(
                self._record,
                self._endpoint,
                self._manager,
                responder.gather,
                self.notify,
                self._orders.save_space_hold,
                self._revisions.order_restart,
                self._queues.ask,
            ),
            self._endpoint.drain,
            self._log.datagram_broke_agent,
        )
        early = [one for one in self._early_events or () if not isinstance(one, HostChanged)]
        self._early_events = None
        for event in (HostChanged(self._host.facts), *early):  # the host first: it may forbid a start
            self._loop.feed(event)
        self._warnings.replace(Topic.OVERRIDE, overrides_in_force(self.settings))

    async def serve(self) -> None:
        """Begin to receive datagrams, and open the control socket (or raise `SocketFileError`)."""
        self._endpoint.watch(asyncio.get_running_loop(), self._agent.gossip.table.heartbeat)
        settings = self.settings
        servers = self._servers
        snapshots = Snapshots(
            Path(settings.state_directory), partial(self._warnings.replace, Topic.SNAPSHOTS)
        )
        servers.push_async_callback(snapshots.close)
        answers = self._answering = await self._answers(snapshots)
        control = ControlServer(Path(settings.control.socket), settings.control.group, answers, self._orders)
        await control.start()
        servers.push_async_callback(control.close)
        metrics = MetricsServer(lambda: self._counts.scrape(answers, self._agent, self._loop))
        servers.push_async_callback(metrics.close)
        self._warnings.replace(Topic.METRICS, await metrics.serve(settings, self._endpoint.addresses()[0][1]))
        vac = VacResponder(answers, self.notify)
        vac.start()
        servers.callback(vac.close)
        snapshots.begin(answers)
        self._log.started(settings, len(self._manager.live()), len(self._targets.all()))

    async def _answers(self, snapshots: Snapshots) -> FactoryAnswers:
        return FactoryAnswers(
            agent=self._agent,
            manager=self._manager,
            record=self._record,
            resolver=self._resolver,
            absences=self._absences,
            last_push=self._drift.last_push,
            warnings=self._warnings,
            targets=self._targets,
            own_addresses=OwnAddresses(self._endpoint.addresses()),
            remote=self._remote,
            troubles=SpaceTroubles(self._agent.gossip.table, self._conditions.check, self._remote.conditions),
            alerts=self._alerts,
            rollouts=self._rollouts.report,
            trials=self._rollouts.trials,
            positions=await snapshots.last_positions(),
            recorder=Recorder(self._agent, self._loop, boot_seconds),
            snapshots=snapshots,
            settings=lambda: self.settings,
            restricted=self._restrictions.reason,
            drained=self._orders.drained,
            counters=self._counters,
            started_at=self._started_at,
        )

    def tasks(self) -> tuple[Coroutine[Any, Any, None], ...]:
        """Return the background work that must run as long as the factory."""
        return (
            self._manager.run(),
            self._pipes.run(),
            self._downtimes.run(),
            self._host.run(ExcessLoad(self._agent.host, self._manager.with_drivers).measure),
            self._drivers.follow_offer(self._targets.all, self._offer_changed)
            if self._drivers.cloud
            else self._repositories.run(),
            self._credentials.run(),
            self._commands.run(),
            self._queues.run(),
            self._reports.run(),
            self._resolver.run(),
            self._absences.run(),
            watch_losses(self._endpoint, self.notify, self._warnings),
            self._accounting.run(),
            self._crashes.run(self._agent),
            Journal(self._record, lambda: self.settings, self._manager.is_finished, self._warnings).run(),
            WorkWatch(
                lambda: self._agent, self._manager.live, self._record, self._warnings, self._host.set_trouble
            ).run(),
            self._conditions.run(),
            self._drift.run(),
            self._alerts.run(self._answering.space),
            self._rollouts.run(self._targets),
            watch_machines(self._agent, self._manager, self._warnings),
            watch_target_files(self._agent, self._sources, self._host, self._orders.tell_agent),
            self._host.follow_clock(partial(deadline_at, self._orders), self._apply_orders),
            feed_watchdog(self._status),
        )

    async def failed(self) -> None:
        """Wait until the agent fails, and raise its error."""
        await asyncio.shield(self._loop.failed)

    async def stop(self) -> None:
        """Tell the space that this factory leaves. Its machines keep running."""
        self._crashes.end()
        with suppress(TimeoutError, RecordError):  # a broken disk must not delay the shutdown
            async with asyncio.timeout(KEEP_USAGE_SECONDS):
                await self._manager.keep_usage()
        self._feed(Stopping())
        await self._loop.settled()
        self.notify(Notify("factory.stopped", {"machines": len(self._manager.live())}))

    async def close(self) -> None:
        """Close all sockets and connections. Those that take too long are left to the kernel."""
        await self._servers.aclose()
        if self._early_events is None:
            self._loop.close()
        self._endpoint.unwatch(asyncio.get_running_loop())
        self._endpoint.close()
        try:
            async with asyncio.timeout(CLOSE_SECONDS):
                await self._drivers.close()
                await self._fetcher.close()
        except TimeoutError:
            why = f"some connections did not close within {CLOSE_SECONDS:g} s; machines are not affected"
            log_event("factory.close", {"why": why}, warning=True)

    # --- files that were read ---------------------------------------------------------------------------

    def use_settings(self, read: LoadedSettings) -> None:
        """Apply settings that were read again. Bad settings only change the warnings."""
        self._use_settings_problems(read.problems)
        if read.settings is None:
            return
        self._warnings.replace(Topic.RESTART, waits_for_restart(self.settings, read.settings))
        self._record.save_settings(read.to_save())
        self._restrictions.settings = ""
        self.settings = settings = until_restart(self.settings, read.settings)
        self._drivers.use(settings)
        self._manager.settings_changed(host_identity(settings, self._record.owner))
        task = asyncio.create_task(self._fetcher.set_settings(settings.fetch))
        self._background.add(task)
        task.add_done_callback(self._background.discard)
        self._pipes.set_settings(settings)
        self._accounting.settings_changed()
        self._downtimes.set_settings(settings.downtime)
        self._targets_changed()
        self._apply_orders()
        self._warnings.replace(Topic.OVERRIDE, overrides_in_force(self.settings))

    def _responder(self, config: Path) -> QueryResponder:
        return QueryResponder(
            agent=lambda: self._agent,
            manager=self._manager,
            record=self._record,
            accounting=OwnAccounting(self._record, lambda: self.settings, self._targets.all),
            warnings=self._all_warnings,
            conditions=self._conditions.check,
            contents=self._drift.document,
            absences=self._absences.document,
            alerts=self._alerts.document,
            rollouts=self._rollouts.report,
            paths={CONFIG: str(config), SOCKET: self.settings.control.socket},
            counters=self._counters,
            feed=self._feed,
            started_at=self._started_at,
        )

    def _use_settings_problems(self, problems: tuple[FileProblem, ...]) -> None:
        self._targets.bad_settings = problems
        self._warnings.replace(Topic.SETTINGS, problems)

    def use_keys(self, keys: KeysChanged | None, problems: Iterable[Problem]) -> None:
        """Use the keys of the key file. None means that it has none; the previous keys are kept."""
        self._warnings.replace(Topic.KEYS, problems)
        if keys is not None:
            self._feed(keys)
            self._restrictions.keys = ""
        self._apply_orders()

    def read_peers(self) -> None:
        """Use the peers of the peers file. If it is unreadable, the previous peers are kept."""
        peers, problems = usable_peers(self.settings)
        self._warnings.replace(Topic.PEERS, problems)
        if peers is not None:
            before = self._resolver.peers()
            self._resolver.use(peers)
            self._absences.follow_list(before, has_errors=bool(problems))

    def _remove_unlisted(self, factory: str) -> None:
        self._feed(RemovalOrdered(factory))
        self.notify(Notify("factory.removed", {"factory": factory, "who": "an edit of the peers file"}))

    # --- what is in force -------------------------------------------------------------------------------

    def _apply_orders(self) -> None:
        self._restrictions.apply(self._orders, self._manager, self._host)

    def _use_repositories(self, found: Mapping[str, Problem | None]) -> None:
        self._host.set_repositories(found)
        self._warnings.replace(Topic.CVMFS, filter(None, found.values()))

    def _warn_of_pipes(self) -> None:
        self._targets.warn_of_pipes()

    def _targets_changed(self, _readings: object = None) -> None:
        self._targets.warn_of_targets()
        self._credentials.note_targets()
        self._commands.note_settings()
        self._record.forget_targets({target.name for target in self._targets.all()})
        self._revisions.follow(self._targets.all())
        self._revisions_changed()

    def _revisions_changed(self) -> None:
        self._rollouts.versions.review()
        self._feed(SettingsChanged(self._agent_settings()))

    def _offer_changed(self) -> None:
        self._host.set_offer(self._drivers.offer)
        self._targets.warn_of_offer(self._drivers.offer)
        self._feed(SettingsChanged(self._agent_settings()))

    def _agent_settings(self) -> AgentSettings:
        offer = self._drivers.offer
        advertised = self._resolver.advertised
        targets = self._revisions.definitions()
        return for_agent(self.settings, targets, advertised, offer.processors, offer.given_up)

    # --- events -----------------------------------------------------------------------------------------

    def _feed(self, event: Event) -> None:
        """Pass an event to the agent, or keep it until the agent is created."""
        if self._early_events is None:
            self._loop.feed(event)
            if isinstance(event, MachineStarted):
                self._reports.note_start()
        else:
            self._early_events.append(event)

    def _datagram(self, data: bytes, address: Address) -> None:
        if not self._remote.take(data):
            self._feed(DatagramReceived(data, address))

    async def _tell_agent(self, order: Event) -> None:
        self._feed(order)
        await self._loop.settled()

    def _status(self) -> str:
        machines = len(self._manager.live())
        targets = len(self._targets.all())
        counted = f"{plural(machines, 'machine')} of {plural(targets, 'target')}"
        return "; ".join(filter(None, (self._restrictions.reason(), self._orders.drained(), counted)))

    def _all_warnings(self) -> Iterable[str]:
        wrong_keys = wrong_key_warnings(self._agent.gossip, boot_seconds(), brief=True)
        return map(str, (*self._warnings.current(), *wrong_keys.values()))

    def _counters(self) -> dict[str, int]:
        return counters(self._agent.gossip.counters, self._endpoint, self._loop.counters)
