"""Queries between factories: asks others for their machines, reasons and history, and answers them.

Queries and answers use the gossip port, so no other port must be open in a firewall. They are QUERY messages
sealed with this factory's key, and their answers are not passed to the agent. Silent factories are asked too,
because they may hear us even if we do not hear them.

Other factories get less information than commands on the same host: no logs, and fewer ended machines.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from http import HTTPStatus
from random import SystemRandom
from typing import Any, TypeVar

import msgspec

from vacnet import __version__
from vacnet.agent.agent import Agent
from vacnet.agent.events import Event, GatherAnswer, QuestionAnswered
from vacnet.api.answers import (
    REMOTE_ENDED_MAX,
    History,
    Machines,
    RefusedError,
    ReportedCondition,
    Route,
    SpaceHistory,
    SpaceMachines,
    WhyState,
)
from vacnet.api.events import SpaceEvents
from vacnet.api.evidence import Evidence
from vacnet.api.history import EventState
from vacnet.api.rollouts import HostRollout
from vacnet.api.space import MachineState
from vacnet.api.why import Why
from vacnet.factory.host import boot_seconds
from vacnet.factory.logs import log_failure
from vacnet.factory.queries.ask_all import NO_ANSWER, ask_all
from vacnet.factory.queries.documents import PIECES_MAX, SUBJECT, Documents, unpack
from vacnet.factory.queries.own_accounting import OwnAccounting
from vacnet.factory.queries.space_events import own_events, parse_query, space_events
from vacnet.factory.queries.space_history import Period, own_history, parse_period, space_history
from vacnet.gossip.constants import ROWS_MAX, TARGET_NAME_BYTES_MAX
from vacnet.gossip.liveness import Liveness
from vacnet.gossip.messages import Address, Topic, Type
from vacnet.gossip.observer import QueryClient
from vacnet.gossip.protocol import Gossip
from vacnet.gossip.rows import Detail, MachineItem, PendingQuery, QueryResult
from vacnet.gossip.security import KEY_ID_AT, Key, Rejected, Role, frame_error, message_type
from vacnet.gossip.table import Member
from vacnet.machines.manager import MachineManager
from vacnet.machines.rows import ended_machine_state
from vacnet.quantities import duration
from vacnet.record.store import Record
from vacnet.view.space import view_of, with_marks
from vacnet.view.why import why_of

PATIENCE_SECONDS = 3.0
"""How long to wait without any progress. A query is repeated six times in this time."""
ITEMS_MAX = 1 << 20
"""More machines than a host can run."""
SPACE_MACHINES_MAX = 100_000
"""Their JSON is below what a client reads. Factories whose machines would exceed it are left out."""
HOST_NAMES_MAX = 4
SOCKET, CONFIG = "path.socket", "path.config"
"""The details by which `--factory` finds one of several factories on a host."""
CONDITIONS_MAX = 1000
"""More than a factory reports."""
ANSWERS_AT_ONCE_MAX = 16
"""How many queries are answered at a time. Others are ignored, and the sender repeats them."""

_Answer = TypeVar("_Answer")
_ADVICE = {
    Liveness.LIVE: (
        "its last message arrived {ago} ago, so it may be overloaded or have just stopped; try again in a "
        "minute"
    ),
    Liveness.SILENT: "it has been unreachable for {ago}; check its log and the network between the hosts",
    Liveness.DEPARTED: "it was stopped {ago} ago, and must be restarted before it can respond",
    Liveness.FORGOTTEN: "it has been unreachable for {ago}; check whether its host still exists",
}

# --- machines on the wire -------------------------------------------------------------------------------

_SAME_FIELDS = (
    *("id", "name", "uuid", "target", "kind", "state", "processors", "memory_bytes", "cpu_seconds"),
    *("proven", "ticket", "outcome", "message", "by_vacnet", "outdated"),
    *("health", "health_by_image", "health_output"),
    *("worker_state", "jobs_running", "jobs_done", "jobs_failed", "memory_used_bytes"),
)
"""Fields that are the same in `MachineState`, which is shown, and in `MachineItem`, which is sent."""


def _same_fields(machine: MachineState | MachineItem) -> dict[str, Any]:
    return {name: getattr(machine, name) for name in _SAME_FIELDS}


def _shift_time(at: float | None, seconds: float) -> float | None:
    return None if at is None else at + seconds


def _machine_item(machine: MachineState, ahead: float) -> MachineItem:
    """Return a machine in the form that is sent; `ahead` is Unix time minus the agent's clock."""
    evidence = machine.evidence or Evidence("", 0.0)
    return MachineItem(
        **_same_fields(machine),
        created_at=machine.created - ahead,
        started_at=_shift_time(machine.started, -ahead),
        ended_at=_shift_time(machine.ended, -ahead),
        deadline_at=machine.deadline - ahead,
        efficiency=machine.cpu_efficiency,
        efficiency_recent=machine.cpu_efficiency_recent,
        evidence=evidence.kind,
        evidence_seconds=evidence.seconds,
        compared_seconds=evidence.compared_seconds,
    )


def _machine_state(item: MachineItem, factory: str, ahead: float, now: float) -> MachineState:
    """Return another factory's machine in the form that is shown.

    Args:
        item: the received machine, with times on the clock of the factory that asked.
        factory: the factory on which the machine runs.
        ahead: Unix time minus that clock, in seconds.
        now: Unix seconds.
    """
    started = _shift_time(item.started_at, ahead)
    ended = _shift_time(item.ended_at, ahead)
    evidence = Evidence(item.evidence, item.evidence_seconds, item.compared_seconds)
    return MachineState(
        **_same_fields(item),
        factory=factory,
        created=item.created_at + ahead,
        started=started,
        ended=ended,
        hours=0.0 if started is None else max(0.0, (ended or now) - started) / 3600,
        cpu_efficiency=item.efficiency,
        cpu_efficiency_recent=item.efficiency_recent,
        deadline=now if item.deadline_at is None else item.deadline_at + ahead,
        evidence=evidence if evidence.kind else None,
    )


# --- asking ---------------------------------------------------------------------------------------------


class QuerySender:
    """Sends queries and collects their answers, for a factory or for a command with `--peer`."""

    def __init__(self, send: Callable[[bytes, Address], None]) -> None:
        """Send datagrams by `send`. The caller passes received ones to `take`."""
        self._send = send
        self._open: dict[QueryClient, asyncio.Event] = {}
        """The queries in progress, each with an event that is set when a page arrives."""

    def take(self, data: bytes) -> bool:
        """Handle a datagram if it answers an open query; return whether it did."""
        if not self._open or frame_error(data) is not None or message_type(data) != Type.ANSWER:
            return False
        key = next((query.key for query in self._open if query.key.id == data[KEY_ID_AT]), None)
        with suppress(Rejected):
            body = key.open(data)[1] if key else b""
            for query, progress in self._open.items():
                if query.is_echoed_in(body):
                    with suppress(Rejected):
                        query.receive(data, boot_seconds())
                        progress.set()
                        return True
        return False

    async def read_machines(
        self, key: Key, address: Address, ended: int, patience_seconds: float, name: str = ""
    ) -> Machines:
        """Return the machines of a factory that have not ended, then the last `ended` ones that have.

        Without a `name`, the factory is also asked for its name.

        Raises:
            TimeoutError: the factory sent nothing new for `patience_seconds`.
        """

        async def ask(topic: Topic, most: int = ITEMS_MAX) -> QueryClient:
            query = QueryClient(key, topic, address, SystemRandom(), boot_seconds())
            await self._run(query, most, patience_seconds)
            return query

        began = boot_seconds()
        items = (await ask(Topic.MACHINES)).machines
        if ended:
            items += (await ask(Topic.ENDED, ended)).machines[:ended][::-1]
        if not name:
            details = (await ask(Topic.DETAILS)).details
            name = next((detail.value for detail in details if detail.name == "factory"), "")
        now = time.time()
        boot = boot_seconds()
        machines = tuple(_machine_state(item, name, now - boot, now) for item in items)
        return Machines(factory=name, time=now, machines=machines, age_seconds=boot - began)

    async def read_paths(self, key: Key, address: Address) -> dict[str, str]:
        """Return the details that begin with a factory's paths; raise TimeoutError if it falls silent."""
        query = QueryClient(key, Topic.DETAILS, address, SystemRandom(), boot_seconds())
        query.after = "path"
        await self._run(query, len((SOCKET, CONFIG)), PATIENCE_SECONDS)
        return {detail.name: detail.value for detail in query.details}

    async def read_document(
        self, key: Key, address: Address, topic: Topic, subject: str, patience_seconds: float
    ) -> list[Detail]:
        """Return the pieces of a document; none if the factory does not know the topic.

        Raises:
            TimeoutError: the factory sent nothing new for `patience_seconds`.
        """
        query = QueryClient(key, topic, address, SystemRandom(), boot_seconds())
        query.after = SUBJECT + subject
        await self._run(query, PIECES_MAX, patience_seconds)
        return query.details

    async def _run(self, query: QueryClient, most: int, patience_seconds: float) -> None:
        """Ask until the answer is complete or has `most` items."""
        progress = self._open[query] = asyncio.Event()
        until = boot_seconds() + patience_seconds
        try:
            while not query.done and len(query.machines) + len(query.details) < most:
                if (now := boot_seconds()) >= until:
                    raise TimeoutError
                progress.clear()
                query.wake(now)
                for datagram in query.drain():
                    self._send(datagram.data, datagram.address)
                with suppress(TimeoutError):
                    async with asyncio.timeout(max(0.0, min(until, query.next_timer()) - now)):
                        await progress.wait()
                if progress.is_set():
                    until = boot_seconds() + patience_seconds
        finally:
            del self._open[query]


class RemoteFactories(QuerySender):
    """Sends queries to other factories of the space."""

    def __init__(self, gossip: Callable[[], Gossip], send: Callable[[bytes, Address], None]) -> None:
        """Send datagrams by `send`, with the key and the members of `gossip`."""
        super().__init__(send)
        self._gossip = gossip

    def find(self, name: str) -> Member:
        """Return the factory with a full name, or with a host name that only one factory has.

        Raises:
            RefusedError: there is no such factory, or there are several.
        """
        factories = self._gossip().table.factories
        if name in factories:
            return factories[name]
        found = [member for member in factories.values() if member.name.startswith(f"{name}.")]
        if len(found) == 1:
            return found[0]
        code = "factory.unknown"
        why = "no known factory has this name"
        if found:
            code = "factory.ambiguous"
            why = "factories in several domains have this name, so give the full name"
        remedy = "`vacnet factories` lists all names"
        raise RefusedError(HTTPStatus.NOT_FOUND, code, f"factory {name!r}: {why}", remedy)

    async def machines(self, member: Member, ended: int) -> Machines:
        """Return the machines of a factory; raise RefusedError if it cannot be asked or does not answer."""
        return await self._ask(
            member,
            lambda key, address: self.read_machines(key, address, ended, PATIENCE_SECONDS, member.name),
            PATIENCE_SECONDS,
        )

    async def why(self, member: Member, target: str) -> WhyState:
        """Return what a factory's decision on a target is based on; raise RefusedError if it does not say."""
        why = None
        if len(target.encode(errors="replace")) <= TARGET_NAME_BYTES_MAX and target.isprintable():
            why = await self.document(member, Topic.WHY, target, Why | None)
        if why is None:
            text = f"{member.name} has no target {target!r}"
            remedy = "`vacnet targets` on its host lists its targets, including those that cannot be used"
            raise RefusedError(HTTPStatus.NOT_FOUND, "target.unknown", text, remedy)
        return WhyState(factory=member.name, time=time.time(), why=why)

    async def conditions(self, member: Member) -> Sequence[ReportedCondition]:
        """Return what is wrong with a factory; raise RefusedError if it does not say."""
        found: list[ReportedCondition] = await self.document(
            member, Topic.CONDITIONS, "", list[ReportedCondition]
        )
        return found[:CONDITIONS_MAX]

    async def history(self, record: Record, period: Period, *, by_factory: bool) -> SpaceHistory:
        """Return how machines ended here, according to `record`, and on all other live factories."""
        live, silent = self.others()
        own = await own_history(record, self._gossip().table.me.name, period, time.time())
        history = await space_history(
            own,
            live,
            lambda name: self.document(live[name], Topic.HISTORY, str(period), History),
            period,
            by_factory=by_factory,
        )
        return msgspec.structs.replace(history, time=time.time(), missing={**history.missing, **silent})

    async def events(self, record: Record, subject: str) -> SpaceEvents:
        """Return the events in `record` and on all other live factories; `subject` is an `EventFilter`."""
        query = parse_query(subject)
        live, silent = self.others()

        async def ask(name: str) -> list[EventState]:
            if name not in live:
                return await own_events(record, query)
            return list(await self.document(live[name], Topic.EVENTS, subject, list[EventState]))

        return await space_events(query, [self._gossip().table.me.name, *live], silent, ask)

    async def space_machines(self, own: Machines, ended: int, named: str = "") -> SpaceMachines:
        """Return our machines and those of all other live factories; with `named`, only that name or id."""
        live, silent = self.others()
        machines = list(own.machines)
        began = boot_seconds()

        def take(_name: str, answer: Machines) -> bool:
            found = [one for one in answer.machines if not named or one.is_called(named)]
            has_room = len(machines) + len(found) <= SPACE_MACHINES_MAX
            machines.extend(found if has_room else ())
            return has_room

        missing = await ask_all(live, lambda name: self.machines(live[name], ended), take)
        return SpaceMachines(
            factory=own.factory,
            time=time.time(),
            machines=tuple(machines),
            age_seconds=boot_seconds() - began,
            counted=1 + len(live) - len(missing),
            missing=missing | silent,
        )

    async def route(self, name: str) -> Route:
        """Return how to reach a factory's control socket; raise RefusedError if the factory is not known."""
        member = self.find(name)
        table = self._gossip().table
        if member.itself or member.address is None:
            return Route(factory=member.name, itself=member.itself, hosts=(member.name,))
        address = member.address[0]
        details = {}
        with suppress(RefusedError):  # its host may still be reached, and have it in a usual place
            if member.liveness(boot_seconds()) is Liveness.LIVE:
                details = await self._ask(member, self.read_paths, PATIENCE_SECONDS)
        beside = (one.name for one in table.others() if one.address and one.address[0] == address)
        return Route(
            factory=member.name,
            hosts=tuple(dict.fromkeys((member.name, *sorted(beside))))[:HOST_NAMES_MAX],
            address=address,
            socket=details.get(SOCKET, ""),
            config=details.get(CONFIG, ""),
        )

    def others(self) -> tuple[dict[str, Member], dict[str, str]]:
        """Return the live factories, and the silent ones with the code that says why they are not asked."""
        others = self._gossip().table.others()
        now = boot_seconds()
        live = {one.name: one for one in others if one.liveness(now) is Liveness.LIVE}
        return live, {one.name: "remote.silent" for one in others if one.liveness(now) is Liveness.SILENT}

    async def document(
        self,
        member: Member,
        topic: Topic,
        subject: str,
        kind: Any,
        patience_seconds: float = PATIENCE_SECONDS,
    ) -> Any:
        """Return a factory's document as a value of type `kind`; raise RefusedError if it gives none."""
        pieces = await self._ask(
            member,
            lambda key, address: self.read_document(key, address, topic, subject, patience_seconds),
            patience_seconds,
        )
        if not pieces:
            text = (
                f"{member.name} cannot provide this information, because it runs vacnet "
                f"{member.row.software_version}"
            )
            remedy = f"run `vacnet {topic.name.lower()}` on its host, or upgrade vacnet there"
            raise RefusedError(HTTPStatus.CONFLICT, "remote.too-old", text, remedy)
        try:
            return unpack(pieces, kind)
        except ValueError:
            text = f"the response from {member.name} is incomplete or cannot be read"
            raise RefusedError(HTTPStatus.GATEWAY_TIMEOUT, "remote.incomplete", text, "try again") from None

    async def _ask(
        self, member: Member, read: Callable[[Key, Address], Awaitable[_Answer]], patience_seconds: float
    ) -> _Answer:
        key = self._gossip().keys.sealing
        if key is None:
            text = "this factory has no member key, so it cannot query other factories"
            raise RefusedError(HTTPStatus.CONFLICT, "remote.no-key", text, "see `vacnet key list`")
        if member.address is None:
            text = f"the address of {member.name} is not known yet"
            raise RefusedError(HTTPStatus.CONFLICT, "remote.no-address", text, "try again in a minute")
        try:
            return await read(key, member.address)
        except TimeoutError:
            now = boot_seconds()
            text = f"{member.name} did not respond within {patience_seconds:g} s"
            advice = _ADVICE[member.liveness(now)].format(ago=duration(member.silence(now)))
            raise RefusedError(HTTPStatus.GATEWAY_TIMEOUT, NO_ANSWER, text, advice) from None


# --- answering ------------------------------------------------------------------------------------------


class QueryResponder(msgspec.Struct, kw_only=True):
    """Answers the queries of other factories."""

    agent: Callable[[], Agent]
    manager: MachineManager
    record: Record
    accounting: OwnAccounting
    warnings: Callable[[], Iterable[str]]
    conditions: Callable[[float], Sequence[ReportedCondition]]
    rollouts: Callable[[], Sequence[HostRollout]]
    contents: Callable[[str], Awaitable[object]]
    absences: Callable[[str], Awaitable[object]]
    alerts: Callable[[str], Awaitable[object]]
    counters: Callable[[], dict[str, int]]
    paths: Mapping[str, str]
    feed: Callable[[Event], None]
    started_at: float
    _tasks: set[asyncio.Task[None]] = msgspec.field(default_factory=set)
    _documents: dict[int, Documents] = msgspec.field(default_factory=dict)

    def __post_init__(self) -> None:
        self._documents = {
            Topic.WHY: Documents(self._why),
            Topic.HISTORY: Documents(self._history),
            Topic.CONDITIONS: Documents(self._conditions),
            Topic.CONTENTS: Documents(self.contents),
            Topic.ABSENCES: Documents(self.absences),
            Topic.ALERTS: Documents(self.alerts),
            Topic.EVENTS: Documents(self._events),
            Topic.ROLLOUTS: Documents(self._rollouts),
            Topic.ACCOUNTING: Documents(self.accounting.document),
        }

    def gather(self, effect: GatherAnswer) -> None:
        """Collect the answer to a query and pass it to the agent, unless there are too many queries."""
        if len(self._tasks) < ANSWERS_AT_ONCE_MAX:
            task = asyncio.create_task(self._answer(effect.question))
            self._tasks.add(task)
            task.add_done_callback(self._on_task_done)

    def _on_task_done(self, task: asyncio.Task[None]) -> None:
        self._tasks.discard(task)
        if not task.cancelled() and (error := task.exception()):
            log_failure("query.failed", error)

    async def _answer(self, query: PendingQuery) -> None:
        topics: dict[int, Callable[[str], Awaitable[QueryResult]]] = {
            Topic.MACHINES: self._machines,
            Topic.ENDED: self._ended_machines,
            Topic.DETAILS: self._details,
            **{topic: documents.page for topic, documents in self._documents.items()},
        }
        key = self.agent().gossip.keys.find(query.key_id)
        if key is None or key.role is not Role.MEMBER:
            del topics[Topic.ACCOUNTING]  # it has every machine that ever ran, and is costly to read
            del topics[Topic.EVENTS]  # they are a log, and name users
        gather = topics.get(query.topic)
        self.feed(QuestionAnswered(query, await gather(query.after) if gather else QueryResult()))

    async def _machines(self, after: str) -> QueryResult:
        marked = with_marks(self.manager.live(), self.agent(), boot_seconds())
        live = (machine for machine in marked if machine.id > after)
        return _page(sorted(live, key=lambda machine: machine.id))

    async def _ended_machines(self, after: str) -> QueryResult:
        rows = await self.record.recent(REMOTE_ENDED_MAX)
        ids = [row.id for row in rows]
        if after:
            rows = rows[ids.index(after) + 1 :] if after in ids else []
        return _page([ended_machine_state(row, "", "") for row in rows[: ROWS_MAX + 1]])

    async def _why(self, target: str) -> Why | None:
        return why_of(self.agent(), target, boot_seconds())

    async def _conditions(self, _subject: str) -> Sequence[ReportedCondition]:
        return self.conditions(boot_seconds())

    async def _rollouts(self, _subject: str) -> Sequence[HostRollout]:
        return self.rollouts()

    async def _events(self, subject: str) -> list[EventState] | None:
        try:
            return await own_events(self.record, parse_query(subject))
        except RefusedError:
            return None

    async def _history(self, subject: str) -> History | None:
        if (period := parse_period(subject)) is None:
            return None
        return await own_history(self.record, self.agent().settings.factory, period, time.time())

    async def _details(self, after: str) -> QueryResult:
        now = boot_seconds()
        agent = self.agent()
        details = {
            "factory": agent.settings.factory,
            "version": __version__,
            **self.paths,
            "up_seconds": f"{now - self.started_at:.0f}",
            **{f"counter.{name}": str(count) for name, count in self.counters().items()},
            **{f"target.{one.name}": f"{one.words}; here: {one.here}" for one in view_of(agent, now).targets},
            **{f"warning.{number:03}": line for number, line in enumerate(self.warnings())},
        }
        left = [Detail(name, details[name]) for name in sorted(details) if name > after]
        return QueryResult(details=tuple(left[:ROWS_MAX]), more=len(left) > ROWS_MAX)


def _page(machines: Sequence[MachineState]) -> QueryResult:
    """Return the first of these machines, as many as fit into one answer."""
    ahead = time.time() - boot_seconds()
    items = tuple(_machine_item(machine, ahead) for machine in machines[:ROWS_MAX])
    return QueryResult(machines=items, more=len(machines) > ROWS_MAX)
