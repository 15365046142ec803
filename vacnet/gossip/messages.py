"""The messages of the protocol as MessagePack arrays.

Only the fields and their bounds are defined here; `protocol/SPEC.md` says what each field means. Before you
change a message, note:

- Append new fields and give them a default: older receivers ignore them, and older senders leave them out.
- Always decode into typed Structs. This checks the bounds in the same pass, and deep nesting cannot exhaust
  the stack.
- Ages and durations are in deciseconds, rounded down, so an age is never more than the true one. There is no
  wall-clock time on the wire.
- Fractions are sent as multiples of a fixed unit, so that every factory holds the same value.
- A request is padded to the length of its answer, so that nobody can use a factory to amplify traffic
  (RFC 9000 section 8.1).
"""

from __future__ import annotations

import enum
from collections.abc import Sequence
from typing import Annotated, Final

import msgspec
from msgspec import Meta, Struct

from vacnet.gossip import constants
from vacnet.gossip.security import Reject, Rejected
from vacnet.gossip.wire_rows import (
    U8,
    U16,
    U32,
    U64,
    Age,
    Claim,
    Epoch,
    Instance,
    ItemKey,
    Line,
    Name,
    TargetList,
    TargetName,
    Text,
    WireFactory,
    WireTarget,
    Word,
)


class Type(enum.IntEnum):
    """The type of a message, as a byte in the header."""

    ANN = 1
    SYNC = 2
    DIGEST = 3
    ROWS = 4
    PULL = 5
    HELLO = 6
    WELCOME = 7
    BYE = 8
    QUERY = 9
    ANSWER = 10


class Topic(enum.IntEnum):
    """What a QUERY asks for."""

    MACHINES = 1
    """Machines that have not ended, ordered by id."""
    ENDED = 2
    """Machines that have ended, latest first; `after` is the last one that the asker has received."""
    DETAILS = 3
    """Facts about the factory, ordered by name."""
    WHY = 4
    """A document: what the decision on a target is based on."""
    HISTORY = 5
    """A document: how the factory's machines have ended."""
    CONDITIONS = 6
    """A document: the words for the conditions in its row."""
    ACCOUNTING = 7
    """A document, only under a member key: what the factory's machines have used."""
    CONTENTS = 8
    """A document: keyed digests of the files and the image of each target."""
    ROLLOUTS = 9
    """A document: how far the factory is with replacing outdated machines."""
    ABSENCES = 10
    """A document: the hosts that may be away, and those that were removed."""
    ALERTS = 11
    """A document: whether the factory sends alerts, or what the admin has been told."""
    EVENTS = 12
    """A document, only under a member key: the factory's newest events."""


class Announce(Struct, array_like=True, frozen=True):
    """ANN and BYE: all rows of the sender with a version in (`start`, `end`]."""

    start: U32
    end: U32
    latest: U32
    """The sender's current version. If it is above `end`, more pages are on their way or were lost."""
    urgent: bool
    factory: WireFactory | None
    rows: TargetList
    padding: bytes = b""


class Origin(Struct, array_like=True, frozen=True):
    """One factory's rows with a version in (`start`, `end`], sent by another, and when it was last heard."""

    name: Annotated[str, Meta(min_length=1, max_length=constants.FACTORY_NAME_BYTES_MAX)]
    epoch: Epoch
    start: U32
    end: U32
    latest: U32
    """The version up to which the sender has all of the factory's rows."""
    counter: U64
    age: Age
    ip: Text
    port: U16
    factory: WireFactory | None
    rows: TargetList


class Rows(Struct, array_like=True, frozen=True):
    """ROWS: the answer to a PULL or DIGEST, or urgent rows that are relayed."""

    origins: Annotated[list[Origin], Meta(max_length=constants.ROWS_MAX)]
    last: bool = False
    """This completes the answer; rows that are still missing have to be pulled again."""


class Sync(Struct, array_like=True, frozen=True):
    """SYNC: 64 or 128 bucket hashes of 8 bytes, and packed ids of factories not heard lately."""

    hashes: Annotated[bytes, Meta(min_length=512, max_length=1024)]
    ask: Annotated[bytes, Meta(max_length=8 * constants.EVIDENCE_MAX)]
    padding: bytes = b""


class Digest(Struct, array_like=True, frozen=True):
    """DIGEST: what the sender has in the buckets whose hashes differ."""

    buckets: Annotated[bytes, Meta(max_length=16)]
    """Bit b is set if all entries of bucket b are listed."""
    whole: bool
    """All buckets that differ are listed."""
    entries: Annotated[bytes, Meta(max_length=16 * constants.ENTRIES_MAX)]
    evidence: Annotated[bytes, Meta(max_length=24 * constants.EVIDENCE_MAX)]


class Pull(Struct, array_like=True, frozen=True):
    """PULL: packed entries, each with the version up to which the sender has all rows."""

    wants: Annotated[bytes, Meta(max_length=16 * constants.ENTRIES_MAX)]
    padding: bytes = b""


class Rival(Struct, array_like=True, frozen=True):
    """Another incarnation with the receiver's name, whose epoch is not below the receiver's."""

    epoch: Epoch
    instance: Instance
    ip: Text
    port: U16
    age: Age
    """How long ago it was last heard."""


class Hello(Struct, array_like=True, frozen=True):
    """HELLO: asks who receives datagrams at an address."""

    nonce: U64
    instance: Instance = b""
    name: Name = ""
    version_min: U8 = 1
    version_max: U8 = 1
    rival: Rival | None = None
    padding: bytes = b""


class WireMember(Struct, array_like=True, frozen=True):
    """A live factory, which the receiver can greet."""

    name: Name
    ip: Text
    port: U16


class Welcome(Struct, array_like=True, frozen=True):
    """WELCOME: echoes a nonce, may ask for one to be echoed (0 if not), and names some live members."""

    echo: U64
    nonce: U64 = 0
    instance: Instance = b""
    name: Name = ""
    version_min: U8 = 1
    version_max: U8 = 1
    rival: Rival | None = None
    members: Annotated[list[WireMember], Meta(max_length=constants.MEMBERS_MAX)] = []


class Query(Struct, array_like=True, frozen=True):
    """QUERY: asks for one page of data that only the receiver has."""

    nonce: U64
    topic: U8
    """A `Topic`. The answer to an unknown one is empty."""
    after: ItemKey = ""
    """The last machine id or detail name that the asker has; empty to begin with the first."""
    padding: bytes = b""


class WireMachine(Struct, array_like=True, frozen=True):
    """A `MachineItem` on the wire."""

    id: Annotated[str, Meta(min_length=1, max_length=constants.ITEM_KEY_BYTES_MAX)]
    name: Name
    uuid: Annotated[bytes, Meta(max_length=16)]
    target: TargetName
    kind: Word
    """`VM`, `DC`, `SC` or `PR`."""
    state: Word
    processors: U32
    memory_mib: U64
    created_age: Age
    started_age: Age | None
    ended_age: Age | None
    deadline_in: Age | None
    """None if it has ended."""
    cpu_deciseconds: U64
    efficiency_thousandths: U32 | None
    """CPU time divided by wall time and processors, since the machine's start."""
    recent_thousandths: U32 | None
    """The same for the last minutes."""
    proven: bool
    ticket: Claim
    """-1 if it was started without one."""
    outcome: Word
    message: Line
    """Its shutdown code and text, or why it is being stopped."""
    by_vacnet: bool
    """The factory wrote the message, not the machine."""
    outdated: bool = False
    health: Word = ""
    health_by_image: bool = False
    health_output: Annotated[str, Meta(max_length=constants.DETAIL_BYTES_MAX)] = ""
    worker_state: Word = ""
    jobs_running: U32 | None = None
    jobs_done: U64 | None = None
    jobs_failed: U64 | None = None
    memory_used_bytes: U64 | None = None
    evidence: Word = ""
    evidence_time: Age = 0
    compared_time: Age = 0


class WireDetail(Struct, array_like=True, frozen=True):
    """A `Detail` on the wire. Its name is dotted, and never changes in later releases."""

    name: Annotated[str, Meta(min_length=1, max_length=constants.ITEM_KEY_BYTES_MAX)]
    value: Annotated[str, Meta(max_length=constants.DETAIL_BYTES_MAX)]


class Answer(Struct, array_like=True, frozen=True):
    """ANSWER: the items that follow `after`, as many as fit into the length of the QUERY."""

    echo: U64
    topic: U8
    more: bool
    """There are further items. If the answer has none, the QUERY was too short for the next one."""
    machines: Annotated[list[WireMachine], Meta(max_length=constants.ROWS_MAX)] = []
    details: Annotated[list[WireDetail], Meta(max_length=constants.ROWS_MAX)] = []


Message = Announce | Rows | Sync | Digest | Pull | Hello | Welcome | Query | Answer

SHAPES: Final[dict[int, type[Message]]] = {
    Type.ANN: Announce,
    Type.SYNC: Sync,
    Type.DIGEST: Digest,
    Type.ROWS: Rows,
    Type.PULL: Pull,
    Type.HELLO: Hello,
    Type.WELCOME: Welcome,
    Type.BYE: Announce,
    Type.QUERY: Query,
    Type.ANSWER: Answer,
}
_encode = msgspec.msgpack.Encoder().encode
_decoders = {kind: msgspec.msgpack.Decoder(shape) for kind, shape in SHAPES.items()}


def encode(value: object) -> bytes:
    """Encode a message or a part of one. A row's last fields are sent only where they are used."""
    return _encode(_shortened(value))


def _shortened(value: object) -> object:
    match value:
        case WireTarget():
            fields = msgspec.structs.astuple(value)
            while fields[-1] is None:
                fields = fields[:-1]
            return fields
        case WireFactory():
            shared = value.shared and _without_last_defaults(value.shared)
            return _without_last_defaults(msgspec.structs.replace(value, shared=shared))
        case Announce() | Origin() if value.rows or value.factory:
            rows = [*map(_shortened, value.rows)]
            return msgspec.structs.replace(value, factory=_shortened(value.factory), rows=rows)
        case Rows():
            return msgspec.structs.replace(value, origins=[*map(_shortened, value.origins)])
    return value


def _without_last_defaults(row: Struct) -> tuple[object, ...]:
    fields = list(msgspec.structs.astuple(row))
    defaults = list(row.__struct_defaults__)
    while defaults and fields[-1] == defaults.pop():
        fields.pop()
    return tuple(fields)


def decode(kind: int, body: bytes) -> Message:
    """Decode a message of a known type.

    Raises:
        Rejected: it is malformed or out of bounds.
    """
    try:
        return _decoders[kind].decode(body)
    except (msgspec.MsgspecError, UnicodeDecodeError, RecursionError) as error:
        raise Rejected(Reject.DECODE) from error


def encode_within(message: Hello | Welcome, room: int) -> bytes:
    """Encode as many leading fields as fit into `room` bytes; return nothing if the first is too long."""
    fields = msgspec.structs.astuple(message)
    for count in range(len(fields), 0, -1):
        body = encode(fields[:count])
        if len(body) <= room:
            return body
    return b""


def count_fitting(items: Sequence[Struct], room: int) -> int:
    """Return how many of the first items fit into `room` bytes together."""
    for count, item in enumerate(items):
        room -= len(encode(item))
        if room < 0:
            return count
    return len(items)


def is_printable(text: str, max_bytes: int) -> bool:
    """Return whether a received text is short enough and safe to show on a terminal."""
    return len(text.encode()) <= max_bytes and text.isprintable()


Address = tuple[str, int]
"""IP address as text, and UDP port."""
