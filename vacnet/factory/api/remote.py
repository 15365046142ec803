"""Queries between factories: asks another factory for its machines, and answers such queries.

Queries and answers use the gossip port, so no other port must be open in a firewall. They are QUERY messages
sealed with this factory's key, and their answers are not passed to the agent. Silent factories are asked too,
because they may hear us even if we do not hear them.

Other factories get less information than commands on the same host: no paths, and fewer ended machines.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable, Iterable, Sequence
from contextlib import suppress
from http import HTTPStatus
from random import SystemRandom
from typing import Any

import msgspec

from vacnet import __version__
from vacnet.agent.agent import Agent
from vacnet.agent.events import Event, GatherAnswer, QuestionAnswered
from vacnet.factory.api.types import ENDED_AFAR_MAX, RefusedError
from vacnet.factory.host import boot_seconds
from vacnet.factory.logs import log_failure
from vacnet.gossip.constants import ROWS_MAX
from vacnet.gossip.messages import Address, Topic, Type
from vacnet.gossip.observer import QueryClient
from vacnet.gossip.protocol import Gossip
from vacnet.gossip.rows import Detail, MachineItem, PendingQuery, QueryResult
from vacnet.gossip.security import Rejected, frame_error, unpack_header
from vacnet.gossip.table import Liveness, Member
from vacnet.machines.manager import MachineManager
from vacnet.machines.rows import ended_machine_state
from vacnet.quantities import duration
from vacnet.record.store import Record
from vacnet.view.space import view_of
from vacnet.view.types import MachineState

PATIENCE_SECONDS = 3.0
"""How long to wait without any progress. A query is repeated six times in this time."""
MACHINES_MAX = 1 << 20
"""More than a host can run."""
ANSWERS_AT_ONCE_MAX = 16
"""How many queries are answered at a time. Others are ignored, and the sender repeats them."""

_ADVICE = {
    Liveness.LIVE: (
        "its last message came {ago} ago, so it may be overloaded or have just stopped; try again in a minute"
    ),
    Liveness.SILENT: "it has been silent for {ago}; check its log, and the network between the two hosts",
    Liveness.DEPARTED: "it was stopped {ago} ago, and must be restarted before it can answer",
    Liveness.FORGOTTEN: "it has not been heard from for {ago}; check whether its host still exists",
}

# --- machines on the wire -------------------------------------------------------------------------------

_SAME_FIELDS = (
    *("id", "name", "uuid", "target", "kind", "state", "processors", "memory_bytes", "cpu_seconds"),
    *("proven", "ticket", "outcome", "message", "by_vacnet"),
)
"""Fields that are the same in `MachineState`, which is shown, and in `MachineItem`, which is sent."""


def _same_fields(machine: MachineState | MachineItem) -> dict[str, Any]:
    return {name: getattr(machine, name) for name in _SAME_FIELDS}


def _shifted(at: float | None, seconds: float) -> float | None:
    return None if at is None else at + seconds


def machine_item(machine: MachineState, ahead: float) -> MachineItem:
    """Return a machine in the form that is sent; `ahead` is Unix time minus the agent's clock."""
    return MachineItem(
        **_same_fields(machine),
        created_at=machine.created - ahead,
        started_at=_shifted(machine.started, -ahead),
        ended_at=_shifted(machine.ended, -ahead),
        deadline_at=machine.deadline - ahead,
        efficiency=machine.cpu_efficiency,
        efficiency_recent=machine.cpu_efficiency_recent,
    )


def machine_state(item: MachineItem, factory: str, ahead: float, now: float) -> MachineState:
    """Return another factory's machine in the form that is shown.

    Args:
        item: the received machine, with times on the clock of the factory that asked.
        factory: the factory on which the machine runs.
        ahead: Unix time minus that clock, in seconds.
        now: Unix seconds.
    """
    started, ended = _shifted(item.started_at, ahead), _shifted(item.ended_at, ahead)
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
    )


# --- asking ---------------------------------------------------------------------------------------------


class RemoteMachines(msgspec.Struct, frozen=True):
    """Machines of another factory."""

    machines: tuple[MachineState, ...]
    age_seconds: float
    """The maximum age of this information."""


class _Question(msgspec.Struct, eq=False):
    """A query that is waiting for its answer."""

    client: QueryClient
    progress: asyncio.Event = msgspec.field(default_factory=asyncio.Event)


class RemoteFactories:
    """Sends queries to other factories of the space."""

    def __init__(self, gossip: Callable[[], Gossip], send: Callable[[bytes, Address], None]) -> None:
        """Send datagrams by `send`, with the key and the members of `gossip`."""
        self._gossip = gossip
        self._send = send
        self._open: list[_Question] = []

    def take(self, data: bytes) -> bool:
        """Handle a datagram if it answers an open query; return whether it did."""
        if not self._open or frame_error(data) is not None or unpack_header(data).type != Type.ANSWER:
            return False
        return any(_is_answered(question, data) for question in self._open)

    def find(self, name: str) -> Member:
        """Return the factory with a full name, or with a host name that only one factory has.

        Raises:
            RefusedError: there is no such factory, or there are several.
        """
        factories = self._gossip().table.factories
        if name in factories:
            return factories[name]
        found = [member for member in factories.values() if member.name.partition(".")[0] == name]
        if len(found) == 1:
            return found[0]
        why = (
            "factories in several domains have this name, so give the full name"
            if found
            else "no known factory has this name"
        )
        raise RefusedError(
            HTTPStatus.NOT_FOUND, f"factory {name!r}: {why}; `vacnet factories` lists all names"
        )

    async def machines(self, of: Member, ended: int) -> RemoteMachines:
        """Return the machines of a factory that have not ended, then the last `ended` ones that have.

        Raises:
            RefusedError: the factory cannot be asked, or does not answer.
        """
        began = boot_seconds()
        items = await self._ask(of, Topic.MACHINES, MACHINES_MAX)
        items += (await self._ask(of, Topic.ENDED, ended))[::-1] if ended else []
        now, boot = time.time(), boot_seconds()
        machines = tuple(machine_state(item, of.name, now - boot, now) for item in items)
        return RemoteMachines(machines, boot - began)

    async def _ask(self, of: Member, topic: Topic, most: int) -> list[MachineItem]:
        key = self._gossip().keys.sealing
        if key is None:
            words = (
                "this factory has no member key, so it cannot query other factories; see `vacnet key list`"
            )
            raise RefusedError(HTTPStatus.CONFLICT, words)
        if of.address is None:
            raise RefusedError(
                HTTPStatus.CONFLICT, f"the address of {of.name} is not known yet; try again in a minute"
            )
        question = _Question(QueryClient(key, topic, of.address, SystemRandom(), boot_seconds()))
        self._open.append(question)
        try:
            if not await self._run(question, most):
                raise RefusedError(HTTPStatus.GATEWAY_TIMEOUT, _why_silent(of))
        finally:
            self._open.remove(question)
        return question.client.machines[:most]

    async def _run(self, question: _Question, most: int) -> bool:
        """Ask until all machines (or `most`) have arrived; return False if the factory is silent."""
        client, had, until = question.client, 0, boot_seconds() + PATIENCE_SECONDS
        while not client.done and len(client.machines) < most:
            now = boot_seconds()
            if len(client.machines) > had:
                had, until = len(client.machines), now + PATIENCE_SECONDS
            if now >= until:
                return False
            question.progress.clear()
            client.wake(now)
            for datagram in client.drain():
                self._send(datagram.data, datagram.address)
            with suppress(TimeoutError):
                async with asyncio.timeout(max(0.0, min(until, client.next_timer()) - now)):
                    await question.progress.wait()
        return True


def _is_answered(question: _Question, data: bytes) -> bool:
    try:
        question.client.receive(data, boot_seconds())
    except Rejected:
        return False
    question.progress.set()
    return True


def _why_silent(of: Member) -> str:
    now = boot_seconds()
    advice = _ADVICE[of.liveness(now)].format(ago=duration(of.silence(now)))
    return f"{of.name} did not answer within {PATIENCE_SECONDS:g} s; {advice}"


# --- answering ------------------------------------------------------------------------------------------


class QueryResponder(msgspec.Struct, kw_only=True):
    """Answers the queries of other factories."""

    agent: Callable[[], Agent]
    manager: MachineManager
    record: Record
    warnings: Callable[[], Iterable[str]]
    counters: Callable[[], dict[str, int]]
    feed: Callable[[Event], None]
    started_at: float
    _tasks: set[asyncio.Task[None]] = msgspec.field(default_factory=set)

    def gather(self, effect: GatherAnswer) -> None:
        """Collect the answer to a query and pass it to the agent, unless there are too many queries."""
        if len(self._tasks) < ANSWERS_AT_ONCE_MAX:
            task = asyncio.create_task(self._answer(effect.question))
            self._tasks.add(task)
            task.add_done_callback(self._done)

    def _done(self, task: asyncio.Task[None]) -> None:
        self._tasks.discard(task)
        if not task.cancelled() and (error := task.exception()):
            log_failure("query.failed", error)

    async def _answer(self, query: PendingQuery) -> None:
        topics: dict[int, Callable[[str], Awaitable[QueryResult]]] = {
            Topic.MACHINES: self._machines,
            Topic.ENDED: self._ended,
            Topic.DETAILS: self._details,
        }
        gather = topics.get(query.topic)
        self.feed(QuestionAnswered(query, await gather(query.after) if gather else QueryResult()))

    async def _machines(self, after: str) -> QueryResult:
        live = (machine for machine in self.manager.live() if machine.id > after)
        return _page(sorted(live, key=lambda machine: machine.id))

    async def _ended(self, after: str) -> QueryResult:
        rows = await self.record.recent(ENDED_AFAR_MAX)
        ids = [row.id for row in rows]
        if after:
            rows = rows[ids.index(after) + 1 :] if after in ids else []
        return _page([ended_machine_state(row, "", "") for row in rows[: ROWS_MAX + 1]])

    async def _details(self, after: str) -> QueryResult:
        now, agent = boot_seconds(), self.agent()
        details = {
            "factory": agent.settings.factory,
            "version": __version__,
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
    items = tuple(machine_item(machine, ahead) for machine in machines[:ROWS_MAX])
    return QueryResult(machines=items, more=len(machines) > ROWS_MAX)
