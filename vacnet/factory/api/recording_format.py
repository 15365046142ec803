"""Recordings: all that one factory's agent was told and what it sent, and their replay.

A recording is a stream of MessagePack arrays, each with its kind first:

    ["vacnet-recording", 1, version, factory, space, wall time]  once, first
    ["state", now, bytes]                        the agent as it was (`freeze`), once, second
    ["datagram", now, data, ip, port, sent]      what came from a socket
    ["event", now, bytes, sent]                  any other event (`freeze`)
    ["check", now, digest]                       what the agent knew, every `CHECK_SECONDS`

`sent` is `[[data, ip, port], ...]`, what the agent sent because of it; `now` is monotonic seconds. An agent
is pure, so a replayed one sends the same bytes and knows the same at each check. The first difference is
reported with its place; what comes after it would only follow from it. An event that broke the agent then
breaks it again. A recording may end anywhere, because its factory may have been killed.

States and events are pickled, under two rules. Nothing secret is written: keys are replaced by their ids,
and what goes into a target's user_data is left out (its digest is kept, because rows carry it). Nothing
that is read can do anything: only classes of the pure rooms and a few containers are made, which can only
compute. The bytes are good for the version of vacnet that wrote them and no other.

Source: Python's documentation of `pickle`, "Restricting Globals" and "Persistence of External Objects".
"""

from __future__ import annotations

import enum
import hashlib
import io
import pickle
import sys
from collections import Counter, OrderedDict, defaultdict, deque
from collections.abc import Iterable, Iterator, Mapping, Sequence
from random import Random
from types import MappingProxyType, MethodType
from typing import Any, Final

import msgpack
import msgspec

from vacnet.agent.agent import Agent
from vacnet.agent.events import DatagramReceived, Effect, Event, KeysChanged, Send
from vacnet.config.model import Target
from vacnet.gossip.messages import Address
from vacnet.gossip.security import KeyRing, key_id
from vacnet.quantities import plural
from vacnet.view.space import view_of

_ROOMS: Final = (
    "vacnet.agent.",
    "vacnet.decide.",
    "vacnet.gossip.",
    "vacnet.config.",
    "vacnet.outcomes",
    "vacnet.problems",
)
_CONTAINERS: Final = {
    (made.__module__, made.__qualname__): made
    for made in (Counter, OrderedDict, Random, bytearray, defaultdict, deque, dict, frozenset, list, set)
}
_LEFT_OUT: Final[Mapping[str, Any]] = MappingProxyType(
    {"user_data": "", "user_data_options": {}, "user_data_files": {}, "token_command": "", "places": {}}
)
"""Fields of a target that may hold secrets, or that nobody who replays needs."""

Secrets = Mapping[bytes, bytes]
"""Key id to the 32 bytes of the key."""


_DAMAGED: Final = "the file is damaged, or was not made by `vacnet gossip record`; make a new recording"
_TAMPERED: Final = "the recording is damaged or was tampered with; discard it and make a new one"


class ThawError(ValueError):
    """Bytes are not what `freeze` made; the text says what was found."""


class RecordedTarget(Target, frozen=True, kw_only=True):
    """A target of a recording: its digest is the one of the definition that it was made from."""

    known_digest: bytes = b""

    def digest(self) -> bytes:
        """Return the digest of the definition that was recorded."""
        return self.known_digest


def freeze(value: object) -> bytes:
    """Return an agent or an event as bytes."""
    buffer = io.BytesIO()
    _Pickler(buffer, protocol=pickle.HIGHEST_PROTOCOL).dump(value)
    return buffer.getvalue()


def thaw(data: bytes, secrets: Secrets, space: str) -> Any:
    """Return what was frozen by a factory of `space`.

    Raises:
        ThawError: the bytes are damaged, would make something that no recording holds, or need a key
            that is not among `secrets`.
    """
    try:
        return _Unpickler(io.BytesIO(data), secrets, space).load()
    except ThawError:
        raise
    except Exception as error:
        raise ThawError(_DAMAGED) from error


class _Pickler(pickle.Pickler):
    """Writes what pickle alone cannot or must not as a tag and values."""

    def __init__(self, file: io.BytesIO, protocol: int) -> None:
        super().__init__(file, protocol)
        self._written: dict[int, tuple[int, msgspec.Struct]] = {}  # kept, or an id could come again

    def persistent_id(self, value: object) -> tuple[Any, ...] | None:
        """Return what is written in place of a value; None: pickle may walk it."""
        if type(value) in _TAGGED or isinstance(value, msgspec.Struct):  # asked for every number and string
            return self._tag(value)
        return None

    def reducer_override(self, value: object) -> Any:
        """Write members of an enum by their value: before Python 3.11.4, pickle has them call `getattr`."""
        return (type(value), (value.value,)) if isinstance(value, enum.Enum) else NotImplemented

    def _tag(self, value: object) -> tuple[Any, ...]:
        match value:
            case KeyRing():
                return "ring", [(str(key.role), key.id) for key in value.keys]
            case KeysChanged():
                return "keys", [(role, key_id(secret)) for role, secret in value.keys]
            case MethodType():
                return "method", value.__self__, value.__name__
            case MappingProxyType():
                return "mapping", dict(value)
        return self._struct(value)  # type: ignore[arg-type] # the last kind

    def _struct(self, value: msgspec.Struct) -> tuple[Any, ...]:
        """Write a value once: those that share one share it again when they are thawed."""
        if id(value) in self._written:
            return "again", self._written[id(value)][0]
        number = len(self._written)
        self._written[id(value)] = number, value
        kind, fields = type(value), msgspec.structs.asdict(value)
        if isinstance(value, Target):
            kind, fields = RecordedTarget, {**fields, **_LEFT_OUT, "known_digest": value.digest()}
        return "struct", number, kind, fields


_TAGGED: Final = frozenset({KeyRing, KeysChanged, MethodType, MappingProxyType})


class _Unpickler(pickle.Unpickler):
    """Makes what `_Pickler` wrote and nothing else."""

    def __init__(self, file: io.BytesIO, secrets: Secrets, space: str) -> None:
        super().__init__(file)
        self._secrets = secrets
        self._space = space
        self._made: dict[int, msgspec.Struct] = {}

    def find_class(self, module: str, name: str) -> Any:
        """Return a class of the pure rooms or a container."""
        if container := _CONTAINERS.get((module, name)):
            return container
        if (module, name) == (__name__, RecordedTarget.__name__):
            return RecordedTarget
        found = getattr(sys.modules.get(module), name, None) if module.startswith(_ROOMS) else None
        if not isinstance(found, type) or found.__module__ != module:
            raise ThawError(f"unexpected {module}.{name}: {_TAMPERED}")
        return found

    def persistent_load(self, pid: tuple[Any, ...]) -> Any:
        """Return what a tag stands for."""
        match pid:
            case "ring", keys:
                return KeyRing(self._with_secrets(keys), self._space)
            case "keys", keys:
                return KeysChanged(tuple(self._with_secrets(keys)))
            case "method", owner, name:
                function = vars(type(owner)).get(name)
                if not type(owner).__module__.startswith(_ROOMS) or not callable(function):
                    raise ThawError(f"unexpected call to {name!r} of {type(owner).__name__}: {_TAMPERED}")
                return MethodType(function, owner)
            case "mapping", values:
                return MappingProxyType(values)
            case "struct", number, kind, fields:  # `find_class` let the kind in
                self._made[number] = kind(**fields)
                return self._made[number]
            case "again", number:
                return self._made[number]
        raise ThawError(f"unknown tag {str(pid)[:20]!r}: {_TAMPERED}")

    def _with_secrets(self, keys: Sequence[tuple[str, bytes]]) -> list[tuple[str, bytes]]:
        missing = [key.hex() for _, key in keys if key not in self._secrets]
        if missing:
            what, them = ("key", "it") if len(missing) == 1 else ("keys", "them")
            needed = f"the replay needs {what} {', '.join(missing)} for space {self._space}"
            raise ThawError(f"{needed}; use --key to name a file that contains {them}")
        return [(role, self._secrets[key]) for role, key in keys]


MAGIC: Final = "vacnet-recording"
FORMAT: Final = 1
CHECK_SECONDS: Final = 10.0
"""A difference is found within so long of where it began; a check costs what one look at the space costs."""
STATE_BYTES_MAX: Final = 1 << 28
"""A space of 5,000 factories with 30 targets each, with room."""
SENT_MAX: Final = 1 << 17
"""Datagrams of one event: an urgent row to each peer, twice."""

Sent = tuple[tuple[bytes, Address], ...]


class RecordingError(ValueError):
    """A file is no recording, or is damaged; the text says what to do."""


class Header(msgspec.Struct, frozen=True, kw_only=True):
    """Whose recording it is."""

    version: str
    """Of the vacnet that wrote it, and the only one that can replay it."""
    factory: str
    space: str
    wall: float
    """Unix seconds at its begin, for people."""


class State(msgspec.Struct, frozen=True):
    """The agent as it was when the recording began."""

    now: float
    frozen: bytes


class RecordedInput(msgspec.Struct, frozen=True):
    """What the agent was told, as an event or frozen, and what it sent then."""

    now: float
    event: DatagramReceived | bytes
    sent: Sent


class Check(msgspec.Struct, frozen=True):
    """A digest of what the agent knew."""

    now: float
    digest: bytes


Entry = Header | State | RecordedInput | Check


def digest_of(agent: Agent, now: float) -> bytes:
    """Return 16 bytes over all that an agent would show of the space now."""
    return hashlib.blake2b(repr(view_of(agent, now)).encode(), digest_size=16).digest()


def sends_of(effects: Iterable[Effect]) -> Sent:
    """Return what of an agent's effects leaves the host."""
    return tuple((effect.data, effect.address) for effect in effects if isinstance(effect, Send))


def header(one: Header) -> bytes:
    """Return the first entry."""
    return _packed(MAGIC, FORMAT, one.version, one.factory, one.space, one.wall)


def state(agent: Agent, now: float) -> bytes:
    """Return the second entry."""
    return _packed("state", now, freeze(agent))


def told(event: Event, effects: Iterable[Effect], now: float) -> bytes:
    """Return the entry of an event and what followed from it."""
    sent = [(data, *address) for data, address in sends_of(effects)]
    if isinstance(event, DatagramReceived):
        return _packed("datagram", now, event.data, *event.address, sent)
    return _packed("event", now, freeze(event), sent)


def check(agent: Agent, now: float) -> bytes:
    """Return the entry of what the agent knows now."""
    return _packed("check", now, digest_of(agent, now))


def entries(pieces: Iterable[bytes]) -> Iterator[Entry]:
    """Yield the entries of a recording, the header first; a last one that was cut off is left out.

    Raises:
        RecordingError: it is none, or is damaged.
    """
    values = _unpacked(pieces)
    yield _header(next(values, None))
    for number, value in enumerate(values, start=2):
        yield _entry(value, number)


def _packed(*fields: object) -> bytes:
    return bytes(msgpack.packb(fields))


def _unpacked(pieces: Iterable[bytes]) -> Iterator[Any]:
    unpacker = msgpack.Unpacker(
        max_buffer_size=2 * STATE_BYTES_MAX,
        max_bin_len=STATE_BYTES_MAX,
        max_array_len=SENT_MAX,
        max_map_len=0,
    )
    try:
        for piece in pieces:
            unpacker.feed(piece)
            yield from unpacker
    except (ValueError, msgpack.UnpackException) as error:
        raise RecordingError(_DAMAGED) from error


def _header(value: object) -> Header:
    match value:
        case [str(magic), int(form), *_] if magic == MAGIC and form != FORMAT:
            raise RecordingError(
                f"the recording is in format {form}, but this version reads only format {FORMAT}; use the "
                "vacnet version that made it"
            )
        case [str(magic), int(), str(version), str(factory), str(space), float(wall)] if magic == MAGIC:
            return Header(version=version, factory=factory, space=space, wall=wall)
    raise RecordingError("the file is empty or was not made by `vacnet gossip record`")


def _entry(value: Any, number: int) -> Entry:
    damaged = f"entry {number} is not valid: {_DAMAGED}"
    try:
        match value:
            case ["state", float(now), bytes(frozen)]:
                return State(now, frozen)
            case ["datagram", float(now), bytes(data), str(ip), int(port), list(sent)]:
                return RecordedInput(now, DatagramReceived(data, (ip, port)), _sent(sent))
            case ["event", float(now), bytes(frozen), list(sent)]:
                return RecordedInput(now, frozen, _sent(sent))
            case ["check", float(now), bytes(digest)]:
                return Check(now, digest)
    except (TypeError, ValueError) as error:
        raise RecordingError(damaged) from error
    raise RecordingError(damaged)


def _sent(sent: Sequence[Any]) -> Sent:
    return tuple((data, (ip, port)) for data, ip, port in sent)


class DivergedError(Exception):
    """The agent did not do what it did then; the text says where and what."""


class Replayed(msgspec.Struct):
    """The agent as far as it was replayed."""

    header: Header
    agent: Agent
    begun: float
    now: float
    """Monotonic seconds of the recorded host."""
    counts: Counter[str] = msgspec.field(default_factory=Counter)
    """`datagrams`, `events`, `sent`, `checks`, `broken`."""

    @property
    def seconds(self) -> float:
        """Return how long it took then."""
        return self.now - self.begun

    @property
    def wall(self) -> float:
        """Return the Unix time of the recorded host at `now`."""
        return self.header.wall + self.seconds


def replay(entries: Iterable[Entry], secrets: Secrets, version: str, until_seconds: float = 0.0) -> Replayed:
    """Replay a recording, up to `until_seconds` after its beginning (0: to the end).

    Args:
        entries: of `recording.entries`.
        secrets: by id, the keys that the factory had.
        version: of this vacnet.
        until_seconds: where to end.

    Raises:
        RecordingError: it cannot be replayed here.
        ThawError: a state or event in it is damaged.
        DivergedError: the agent does something else than it did.
    """
    rest = iter(entries)
    header = next(rest)
    if not isinstance(header, Header) or header.version != version:
        made_by = f"vacnet {header.version}" if isinstance(header, Header) else "an unknown version of vacnet"
        words = f"recorded by {made_by}, and only that version can replay it"
        raise RecordingError(f"{words}; this is vacnet {version}")
    state = next(rest, None)
    agent = thaw(state.frozen, secrets, header.space) if isinstance(state, State) else None
    if not isinstance(agent, Agent) or not isinstance(state, State):
        raise RecordingError("the recording is incomplete; make a new one")
    replayed = Replayed(header, agent, state.now, state.now)
    for number, entry in enumerate(rest, start=3):
        if isinstance(entry, Header | State):
            raise RecordingError(f"entry {number} belongs at the start: {_DAMAGED}")
        if until_seconds and entry.now > replayed.begun + until_seconds:
            break
        if isinstance(entry, RecordedInput):
            _tell(replayed, entry, number, secrets)
        else:
            _check(replayed, entry, number)
        replayed.now = entry.now
    return replayed


def _tell(replayed: Replayed, entry: RecordedInput, number: int, secrets: Secrets) -> None:
    """Tell the agent what it was told then, and compare what it sends."""
    event = entry.event
    if isinstance(event, DatagramReceived):
        replayed.counts["datagrams"] += 1
    else:
        replayed.counts["events"] += 1
        event = thaw(event, secrets, replayed.header.space)
    try:
        replayed.agent.handle(event, entry.now)
        sent = sends_of(replayed.agent.effects())
    except Exception:  # noqa: BLE001 (it broke then too, or what it sends differs from now on)
        replayed.counts["broken"] += 1
        sent = ()
    replayed.counts["sent"] += len(sent)
    if sent != entry.sent:
        what = f"after {type(event).__name__}, {_difference(entry.sent, sent)}"
        raise _diverged(replayed, entry, number, what)


def _difference(then: Sent, now: Sent) -> str:
    if len(then) != len(now):
        return f"the factory sent {plural(len(then), 'datagram')}, but the replay sent {len(now)}"
    number = next(number for number, (old, new) in enumerate(zip(then, now, strict=True), 1) if old != new)
    return f"datagram {number} of {len(then)} differs"


def _diverged(replayed: Replayed, entry: RecordedInput | Check, number: int, what: str) -> DivergedError:
    where = f"{entry.now - replayed.begun:.3f} s (entry {number})"
    return DivergedError(
        f"the replay differs from the recording at {where}: {what}; if the file is intact, please report "
        "this as a bug in vacnet"
    )


def _check(replayed: Replayed, entry: Check, number: int) -> None:
    """Compare what the agent knows."""
    replayed.counts["checks"] += 1
    if digest_of(replayed.agent, entry.now) != entry.digest:
        raise _diverged(replayed, entry, number, "the factory's view of the space differs")
