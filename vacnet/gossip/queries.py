"""Answers the requests of observers, and QUERY, which anybody with a key may send.

    observer                                factory
    HELLO   nonce               ---->
                                <----       WELCOME echo, a few members
    SYNC    hashes              ---->
                                <----       DIGEST  versions in the buckets that differ
    PULL    missing rows        ---->
                                <----       ROWS    as many as fit into one datagram
    QUERY   nonce, topic, after ---->
                                <----       ANSWER  echo, the items that follow `after`

Observers never enter the table, and no announcements are sent to them. They are not linked, so nobody knows
whether they receive datagrams at their address. Therefore, each request gets at most one datagram, which is
not longer than the request; observers pad their requests accordingly (RFC 9000 section 8.1). The answer is
sealed with the key of the request.

The agent provides the answer to a QUERY: it gets a `QueryReceived` event and calls `Gossip.answer`.
"""

from __future__ import annotations

from uuid import UUID

from vacnet.gossip import codec, constants, messages, replication
from vacnet.gossip.anti_entropy import AntiEntropy
from vacnet.gossip.codec import MIB, clamp, printable, truncate
from vacnet.gossip.core import Core, QueryReceived
from vacnet.gossip.datagram_checks import RateLimiter, ReceivedDatagram
from vacnet.gossip.handshake import Handshake
from vacnet.gossip.messages import (
    Answer,
    Hello,
    Pull,
    Query,
    Rows,
    Sync,
    Type,
    WireDetail,
    WireMachine,
    encode,
)
from vacnet.gossip.rows import Detail, MachineItem, PendingQuery, QueryResult
from vacnet.gossip.security import Reject, Rejected

ANSWER_HEAD_BYTES = 24
"""Echo 9, topic 2, more 1, headers of three arrays 7, and some spare bytes."""
TEXTS = (
    "id",
    "name",
    "target",
    "kind",
    "state",
    "outcome",
    "message",
    "health",
    "health_output",
    "worker_state",
    "evidence",
)
UNCHANGED = (
    *(*TEXTS, "processors", "proven", "ticket", "by_vacnet", "outdated", "health_by_image"),
    *("jobs_running", "jobs_done", "jobs_failed", "memory_used_bytes"),
)
"""Fields of a `MachineItem` that are the same on the wire."""
ROWS_HEAD_BYTES = constants.BODY_BYTES_MAX - replication.PAGE_BYTES


class QueryHandler:
    """Answers observers, and passes queries to the agent."""

    def __init__(self, core: Core, handshake: Handshake, anti_entropy: AntiEntropy) -> None:
        self._core = core
        self._handshake = handshake
        self._anti_entropy = anti_entropy
        self._limiter = RateLimiter(core.now)

    def on_hello(self, datagram: ReceivedDatagram, hello: Hello) -> None:
        """Answer the greeting of an observer."""
        self._check_rate(datagram)
        self._handshake.answer_observer(datagram, hello.nonce)

    def on_sync(self, datagram: ReceivedDatagram, message: Sync) -> None:
        """Send an observer the versions in the buckets that differ."""
        self._check_rate(datagram)
        self._reply(datagram, Type.DIGEST, encode(self._anti_entropy.digest(message)))

    def on_pull(self, datagram: ReceivedDatagram, message: Pull) -> None:
        """Send an observer as many of the requested rows as fit into one datagram."""
        self._check_rate(datagram)
        room = datagram.body_bytes - ROWS_HEAD_BYTES
        origins = []
        wanted = self._anti_entropy.wanted_rows(message)[: constants.EVIDENCE_MAX]
        for origin in self._anti_entropy.origins(wanted):
            room -= len(encode(origin))
            if room < 0:
                break
            origins.append(origin)
        if origins:
            self._reply(datagram, Type.ROWS, encode(Rows(origins, last=True)))

    def on_query(self, datagram: ReceivedDatagram, query: Query) -> None:
        """Pass a query to the agent."""
        self._check_rate(datagram)
        address = datagram.address
        key_id = datagram.key.id
        room = datagram.body_bytes
        pending = PendingQuery(address, key_id, query.nonce, query.topic, query.after, room)
        self._core.emit(QueryReceived(pending))

    def on_answer(self, _datagram: ReceivedDatagram, _answer: Answer) -> None:
        """Reject an answer: queries are sent from other sockets (`observer`), so none is expected here."""
        raise Rejected(Reject.ECHO)

    def answer(self, query: PendingQuery, result: QueryResult) -> None:
        """Send as many items as fit, unless the asker's key has been removed in the meantime."""
        core = self._core
        key = core.keys.find(query.key_id)
        body = encode_answer(query, result, core.now)
        if key is not None and len(body) <= query.room:
            core.send(Type.ANSWER, body, [query.address], key=key)

    def _check_rate(self, datagram: ReceivedDatagram) -> None:
        if not self._limiter.allow(datagram.address, self._core.now):
            raise Rejected(Reject.RATE)

    def _reply(self, datagram: ReceivedDatagram, kind: Type, body: bytes) -> None:
        if len(body) <= datagram.body_bytes:
            self._core.send(kind, body, [datagram.address], key=datagram.key)


def encode_answer(query: PendingQuery, result: QueryResult, now: float) -> bytes:
    """Return the body of an ANSWER with as many of the first items as fit."""
    machines = [machine_to_wire(item, now) for item in result.machines[: constants.ROWS_MAX]]
    details = [
        WireDetail(
            truncate(item.name, constants.ITEM_KEY_BYTES_MAX),
            printable(item.value, constants.DETAIL_BYTES_MAX),
        )
        for item in result.details[: constants.ROWS_MAX]
    ]
    room = query.room - ANSWER_HEAD_BYTES
    machines = machines[: messages.count_fitting(machines, room)]
    details = [] if machines else details[: messages.count_fitting(details, room)]
    is_cut = len(machines) + len(details) < len(result.machines) + len(result.details)
    return encode(Answer(query.nonce, query.topic, result.more or is_cut, machines, details))


def machine_to_wire(item: MachineItem, now: float) -> WireMachine:
    deadline_at = item.deadline_at
    return WireMachine(
        id=truncate(item.id, constants.ITEM_KEY_BYTES_MAX),
        name=truncate(item.name, constants.FACTORY_NAME_BYTES_MAX),
        uuid=UUID(item.uuid).bytes,
        target=truncate(item.target, constants.TARGET_NAME_BYTES_MAX),
        kind=truncate(item.kind, constants.WORD_BYTES_MAX),
        state=truncate(item.state, constants.WORD_BYTES_MAX),
        processors=clamp(item.processors),
        memory_mib=clamp(item.memory_bytes // MIB, constants.U64_MAX // MIB),
        created_age=codec.to_age(item.created_at, now),
        started_age=codec.to_optional_age(item.started_at, now),
        ended_age=codec.to_optional_age(item.ended_at, now),
        deadline_in=None if deadline_at is None or deadline_at < now else codec.to_age(now, deadline_at),
        cpu_deciseconds=clamp(item.cpu_seconds * 10, constants.U64_MAX),
        efficiency_thousandths=_to_thousandths(item.efficiency),
        recent_thousandths=_to_thousandths(item.efficiency_recent),
        proven=item.proven,
        ticket=min(max(item.ticket, -2), 63),
        outcome=truncate(item.outcome, constants.WORD_BYTES_MAX),
        message=printable(item.message, constants.LINE_BYTES_MAX),
        by_vacnet=item.by_vacnet,
        outdated=item.outdated,
        health=truncate(item.health, constants.WORD_BYTES_MAX),
        health_by_image=item.health_by_image,
        health_output=printable(item.health_output, constants.DETAIL_BYTES_MAX),
        worker_state=truncate(item.worker_state, constants.WORD_BYTES_MAX),
        jobs_running=None if item.jobs_running is None else clamp(item.jobs_running),
        jobs_done=_to_optional_u64(item.jobs_done),
        jobs_failed=_to_optional_u64(item.jobs_failed),
        memory_used_bytes=_to_optional_u64(item.memory_used_bytes),
        evidence=truncate(item.evidence, constants.WORD_BYTES_MAX),
        evidence_time=clamp(round(item.evidence_seconds * 10)),
        compared_time=clamp(round(item.compared_seconds * 10)),
    )


def machine_from_wire(machine: WireMachine, now: float) -> MachineItem:
    """Convert a received machine; its times are then on this host's clock.

    Raises:
        Rejected: a text in it is too long or not printable.
    """
    unchanged = {name: getattr(machine, name) for name in UNCHANGED}
    _check_texts(*(unchanged[name] for name in TEXTS))
    return MachineItem(
        **unchanged,
        uuid=str(UUID(bytes=machine.uuid.ljust(16, b"\0"))),
        memory_bytes=machine.memory_mib * MIB,
        created_at=codec.from_age(machine.created_age, now),
        started_at=codec.from_optional_age(machine.started_age, now),
        ended_at=codec.from_optional_age(machine.ended_age, now),
        deadline_at=None if machine.deadline_in is None else now + machine.deadline_in / 10,
        cpu_seconds=machine.cpu_deciseconds / 10,
        efficiency=_from_thousandths(machine.efficiency_thousandths),
        efficiency_recent=_from_thousandths(machine.recent_thousandths),
        evidence_seconds=machine.evidence_time / 10,
        compared_seconds=machine.compared_time / 10,
    )


def detail_from_wire(detail: WireDetail) -> Detail:
    """Convert a received detail.

    Raises:
        Rejected: a text in it is too long or not printable.
    """
    _check_texts(detail.name, detail.value)
    return Detail(detail.name, detail.value)


def _check_texts(*texts: str) -> None:
    if not all(messages.is_printable(text, constants.DETAIL_BYTES_MAX) for text in texts):
        raise Rejected(Reject.DECODE)


def _to_optional_u64(count: int | None) -> int | None:
    return None if count is None else clamp(count, constants.U64_MAX)


def _to_thousandths(share: float | None) -> int | None:
    return None if share is None else clamp(round(share * 1000))


def _from_thousandths(thousandths: int | None) -> float | None:
    return None if thousandths is None else thousandths / 1000
