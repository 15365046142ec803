"""The file format of recordings, which hold one agent's inputs and what it sent, and their replay.

A recording is a stream of MessagePack arrays, each with its kind first:

    ["vacnet-recording", 1, version, factory, space, wall time]  the first entry
    ["state", now, bytes]                        the second entry: the agent at the start (`freeze`)
    ["datagram", now, data, ip, port, sent]      a received datagram
    ["event", now, bytes, sent]                  any other event (`freeze`)
    ["check", now, digest]                       the agent's view of the space, every `CHECK_SECONDS`

`sent` is `[[data, ip, port], ...]`, what the agent sent in response; `now` is monotonic seconds. An agent
does no I/O, so in a replay it sends the same bytes and has the same view at each check. Only the first
difference is reported, because later ones follow from it. An event that raised an exception raises it
again. A recording may end anywhere, because its factory may have been killed.

States and events are pickled, under two rules. No secrets are written: keys are replaced by their ids, and
the inputs of a target's user_data are left out (its digest is kept, because rows contain it). Reading has
no side effects: it creates only a few containers, and classes of the packages that do no I/O. Only the
version of vacnet that wrote a recording can read it.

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
from vacnet.config.program import COMMAND_OPTIONS
from vacnet.config.queue import Queue
from vacnet.gossip.messages import Address
from vacnet.gossip.security import CipherError, KeyRing, key_id
from vacnet.problems import Problem, ProblemError
from vacnet.quantities import plural
from vacnet.view.space import ViewBuilder

_ROOMS: Final = (
    "vacnet.agent.",
    "vacnet.api.conditions",
    "vacnet.api.rules",
    "vacnet.api.status",
    "vacnet.api.vetoes",
    "vacnet.api.workers",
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
    {"user_data_options": {}, "user_data_files": {}, "environment": {}, "places": {}}
    | dict.fromkeys(("token_command", "prolog_command", "epilog_command", "health_command"), "")
)
"""Fields of a target that may hold secrets, or that a replay does not need."""

Secrets = Mapping[bytes, bytes]
"""Key id to the 32 bytes of the key."""


_DAMAGED: Final = Problem(
    "recording.damaged",
    "the file is damaged, or was not made by `vacnet gossip record`",
    "make a new recording",
)
_TAMPERED: Final = Problem(
    "recording.tampered", "the recording is damaged or was tampered with", "discard it and make a new one"
)


class RecordingError(ProblemError):
    """A recording cannot be read, or the replay differs from it."""


class RecordedTarget(Target, frozen=True, kw_only=True):
    """A target without its secrets, but with the digest of its original definition."""

    known_digest: bytes = b""

    def digest(self) -> bytes:
        return self.known_digest


def freeze(value: object) -> bytes:
    """Return an agent or an event as bytes."""
    buffer = io.BytesIO()
    _Pickler(buffer, protocol=pickle.HIGHEST_PROTOCOL).dump(value)
    return buffer.getvalue()


def thaw(data: bytes, secrets: Secrets, space: str) -> Any:
    """Return what was frozen by a factory of `space`.

    Raises:
        RecordingError: the bytes are damaged, would create an object that no recording has, or need a
            key that is not among `secrets`.
    """
    try:
        return _Unpickler(io.BytesIO(data), secrets, space).load()
    except RecordingError:
        raise
    except CipherError as error:
        raise RecordingError(error.problem) from error
    except Exception as error:
        raise RecordingError(_DAMAGED) from error


class _Pickler(pickle.Pickler):
    """Writes a tag and values for objects that pickle cannot, or must not, write as they are."""

    def __init__(self, file: io.BytesIO, protocol: int) -> None:
        super().__init__(file, protocol)
        self._written: dict[int, tuple[int, msgspec.Struct]] = {}  # keeps ids from being reused

    def persistent_id(self, value: object) -> tuple[Any, ...] | None:
        """Return what is written in place of a value; None: pickle handles it as usual."""
        if type(value) in _TAGGED or isinstance(value, msgspec.Struct):  # called for every number and string
            return self._tag(value)
        return None

    def reducer_override(self, value: object) -> Any:
        """Write members of an enum by their value: before Python 3.11.4, pickle has them call `getattr`."""
        return (type(value), (value.value,)) if isinstance(value, enum.Enum) else NotImplemented

    def _tag(self, value: object) -> tuple[Any, ...]:
        match value:
            case KeyRing():
                return "ring", [(str(key.role), key.id, key.encrypts) for key in value.keys]
            case KeysChanged():
                return "keys", [(key[0], key_id(key[1]), *key[2:]) for key in value.keys]
            case MethodType():
                return "method", value.__self__, value.__name__
            case MappingProxyType():
                return "mapping", dict(value)
        return self._struct(value)  # type: ignore[arg-type] # the last kind

    def _struct(self, value: msgspec.Struct) -> tuple[Any, ...]:
        """Write each struct only once, so that shared structs are shared again after thawing."""
        if id(value) in self._written:
            return "again", self._written[id(value)][0]
        number = len(self._written)
        self._written[id(value)] = number, value
        kind = type(value)
        fields = msgspec.structs.asdict(value)
        if isinstance(value, Target):
            hidden = {"work_command": "..." if value.work_command else "", "known_digest": value.digest()}
            fields |= {option: fields[option] and fields[option][:1] for option in COMMAND_OPTIONS}
            fields |= {"user_data": "..." if value.user_data else ""}
            kind = RecordedTarget
            fields = {**fields, **_LEFT_OUT, **hidden}
        elif isinstance(value, Queue):
            fields = msgspec.structs.asdict(value.without_secrets())
        return "struct", number, kind, fields


_TAGGED: Final = frozenset({KeyRing, KeysChanged, MethodType, MappingProxyType})


class _Unpickler(pickle.Unpickler):
    """Creates only the kinds of objects that `_Pickler` writes."""

    def __init__(self, file: io.BytesIO, secrets: Secrets, space: str) -> None:
        super().__init__(file)
        self._secrets = secrets
        self._space = space
        self._structs: dict[int, msgspec.Struct] = {}

    def find_class(self, module: str, name: str) -> Any:
        """Return a container, or a class of the packages that do no I/O."""
        if container := _CONTAINERS.get((module, name)):
            return container
        if (module, name) == (__name__, RecordedTarget.__name__):
            return RecordedTarget
        found = getattr(sys.modules.get(module), name, None) if module.startswith(_ROOMS) else None
        if not isinstance(found, type) or found.__module__ != module:
            raise RecordingError(_TAMPERED.about(f"unexpected {module}.{name}"))
        return found

    def persistent_load(self, pid: tuple[Any, ...]) -> Any:
        match pid:
            case "ring", keys:
                return KeyRing(self._with_secrets(keys), self._space)
            case "keys", keys:
                return KeysChanged(tuple(self._with_secrets(keys)))
            case "method", owner, name:
                function = vars(type(owner)).get(name)
                if not type(owner).__module__.startswith(_ROOMS) or not callable(function):
                    what = f"unexpected call to {name!r} of {type(owner).__name__}"
                    raise RecordingError(_TAMPERED.about(what))
                return MethodType(function, owner)
            case "mapping", values:
                return MappingProxyType(values)
            case "struct", number, kind, fields:  # `find_class` has checked the kind
                self._structs[number] = kind(**fields)
                return self._structs[number]
            case "again", number:
                return self._structs[number]
        raise RecordingError(_TAMPERED.about(f"unknown tag {str(pid)[:20]!r}"))

    def _with_secrets(self, keys: Sequence[Any]) -> list[Any]:
        missing = [key.hex() for _, key, *_ in keys if key not in self._secrets]
        if missing:
            what, them = ("key", "it") if len(missing) == 1 else ("keys", "them")
            needed = f"the replay needs {what} {', '.join(missing)} for space {self._space}"
            raise RecordingError(
                "recording.key-missing", needed, f"use --key to name a file that contains {them}"
            )
        return [(role, self._secrets[key], *encrypts) for role, key, *encrypts in keys]


MAGIC: Final = "vacnet-recording"
FORMAT: Final = 1
CHECK_SECONDS: Final = 10.0
"""A difference is found within this time. A check costs as much as one view of the space."""
STATE_BYTES_MAX: Final = 1 << 28
"""More than enough for a space of 5,000 factories with 30 targets each."""
SENT_MAX: Final = 1 << 17
"""The most datagrams that one event causes: an urgent row to each peer, twice."""

Sent = tuple[tuple[bytes, Address], ...]


class RecordingHeader(msgspec.Struct, frozen=True, kw_only=True):
    """Which factory made a recording, and when."""

    version: str
    """The version of vacnet that wrote it. No other can replay it."""
    factory: str
    space: str
    wall: float
    """When it began, in Unix seconds."""


class RecordedState(msgspec.Struct, frozen=True):
    """The agent as it was when the recording began."""

    now: float
    frozen: bytes


class RecordedInput(msgspec.Struct, frozen=True):
    """A datagram or a frozen event, and what the agent sent in response."""

    now: float
    event: DatagramReceived | bytes
    sent: Sent


class RecordedDigest(msgspec.Struct, frozen=True):
    """A digest of the agent's view of the space."""

    now: float
    digest: bytes


Entry = RecordingHeader | RecordedState | RecordedInput | RecordedDigest


def view_digest(agent: Agent, now: float) -> bytes:
    """The totals of work begin anew, because they depend on when people looked, which is not recorded."""
    view = ViewBuilder(agent.scheduler, agent.activity, {}, now).view()
    return hashlib.blake2b(repr(view).encode(), digest_size=16).digest()


def sent_datagrams(effects: Iterable[Effect]) -> Sent:
    return tuple((effect.data, effect.address) for effect in effects if isinstance(effect, Send))


def encode_header(header: RecordingHeader) -> bytes:
    return _pack(MAGIC, FORMAT, header.version, header.factory, header.space, header.wall)


def encode_state(agent: Agent, now: float) -> bytes:
    return _pack("state", now, freeze(agent))


def encode_input(event: Event, effects: Iterable[Effect], now: float) -> bytes:
    sent = [(data, *address) for data, address in sent_datagrams(effects)]
    if isinstance(event, DatagramReceived):
        return _pack("datagram", now, event.data, *event.address, sent)
    return _pack("event", now, freeze(event), sent)


def encode_digest(agent: Agent, now: float) -> bytes:
    return _pack("check", now, view_digest(agent, now))


def entries(pieces: Iterable[bytes]) -> Iterator[Entry]:
    """Yield the entries of a recording, the header first; a truncated last entry is left out.

    Raises:
        RecordingError: the file is not a recording, or is damaged.
    """
    values = _unpack(pieces)
    yield _header(next(values, None))
    for number, value in enumerate(values, start=2):
        yield _entry(value, number)


def _pack(*fields: object) -> bytes:
    return bytes(msgpack.packb(fields))


def _unpack(pieces: Iterable[bytes]) -> Iterator[Any]:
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


def _header(value: object) -> RecordingHeader:
    match value:
        case [str(magic), int(form), *_] if magic == MAGIC and form != FORMAT:
            raise RecordingError(
                "recording.other-format",
                f"the recording is in format {form}, but this version reads only format {FORMAT}",
                "use the vacnet version that made it",
            )
        case [str(magic), int(), str(version), str(factory), str(space), float(wall)] if magic == MAGIC:
            return RecordingHeader(version=version, factory=factory, space=space, wall=wall)
    raise RecordingError(
        "recording.other-file", "the file is empty or was not made by `vacnet gossip record`"
    )


def _entry(value: Any, number: int) -> Entry:
    damaged = _DAMAGED.about(f"entry {number} is not valid")
    try:
        match value:
            case ["state", float(now), bytes(frozen)]:
                return RecordedState(now, frozen)
            case ["datagram", float(now), bytes(data), str(ip), int(port), list(sent)]:
                return RecordedInput(now, DatagramReceived(data, (ip, port)), _sent(sent))
            case ["event", float(now), bytes(frozen), list(sent)]:
                return RecordedInput(now, frozen, _sent(sent))
            case ["check", float(now), bytes(digest)]:
                return RecordedDigest(now, digest)
    except (TypeError, ValueError) as error:
        raise RecordingError(damaged) from error
    raise RecordingError(damaged)


def _sent(sent: Sequence[Any]) -> Sent:
    return tuple((data, (ip, port)) for data, ip, port in sent)


class Replay(msgspec.Struct):
    """The state of a replay."""

    header: RecordingHeader
    agent: Agent
    begun: float
    now: float
    """Monotonic seconds of the recorded host."""
    counts: Counter[str] = msgspec.field(default_factory=Counter)
    """`datagrams`, `events`, `sent`, `checks`, `broken`."""

    @property
    def seconds(self) -> float:
        """Return how much recorded time has been replayed."""
        return self.now - self.begun

    @property
    def wall(self) -> float:
        """Return the Unix time of the recorded host at `now`."""
        return self.header.wall + self.seconds


def replay(entries: Iterable[Entry], secrets: Secrets, version: str, until_seconds: float = 0.0) -> Replay:
    """Replay a recording, up to `until_seconds` after its beginning (0: to the end).

    `secrets` are the keys that the factory had, and `version` is this vacnet's version.

    Raises:
        RecordingError: the recording cannot be replayed here, or the agent behaves differently.
    """
    rest = iter(entries)
    header = next(rest)
    if not isinstance(header, RecordingHeader) or header.version != version:
        made_by = (
            f"vacnet {header.version}"
            if isinstance(header, RecordingHeader)
            else "an unknown version of vacnet"
        )
        text = f"recorded by {made_by}, and only that version can replay it"
        raise RecordingError("recording.other-version", text, f"this is vacnet {version}")
    state = next(rest, None)
    agent = thaw(state.frozen, secrets, header.space) if isinstance(state, RecordedState) else None
    if not isinstance(agent, Agent) or not isinstance(state, RecordedState):
        raise RecordingError("recording.incomplete", "the recording is incomplete", "make a new one")
    replayed = Replay(header, agent, state.now, state.now)
    for number, entry in enumerate(rest, start=3):
        if isinstance(entry, RecordingHeader | RecordedState):
            raise RecordingError(_DAMAGED.about(f"entry {number} belongs at the start"))
        if until_seconds and entry.now > replayed.begun + until_seconds:
            break
        if isinstance(entry, RecordedInput):
            _replay_input(replayed, entry, number, secrets)
        else:
            _check(replayed, entry, number)
        replayed.now = entry.now
    return replayed


def _replay_input(replayed: Replay, entry: RecordedInput, number: int, secrets: Secrets) -> None:
    """Give the agent a recorded event, and compare what it sends with the recording."""
    event = entry.event
    if isinstance(event, DatagramReceived):
        replayed.counts["datagrams"] += 1
    else:
        replayed.counts["events"] += 1
        event = thaw(event, secrets, replayed.header.space)
    try:
        replayed.agent.handle(event, entry.now)
        sent = sent_datagrams(replayed.agent.effects())
    except Exception:  # noqa: BLE001 (if the factory did not fail too, a difference will show)
        replayed.counts["broken"] += 1
        sent = ()
    replayed.counts["sent"] += len(sent)
    if sent != entry.sent:
        what = f"after {type(event).__name__}, {_difference(entry.sent, sent)}"
        raise _divergence_error(replayed, entry, number, what)


def _difference(then: Sent, now: Sent) -> str:
    if len(then) != len(now):
        return f"the factory sent {plural(len(then), 'datagram')}, but the replay sent {len(now)}"
    number = next(number for number, (old, new) in enumerate(zip(then, now, strict=True), 1) if old != new)
    return f"datagram {number} of {len(then)} differs"


def _divergence_error(
    replayed: Replay, entry: RecordedInput | RecordedDigest, number: int, what: str
) -> RecordingError:
    where = f"{entry.now - replayed.begun:.3f} s (entry {number})"
    text = f"the replay differs from the recording at {where}: {what}"
    remedy = "if the file is intact, please report this as a bug in vacnet"
    return RecordingError("recording.diverged", text, remedy)


def _check(replayed: Replay, entry: RecordedDigest, number: int) -> None:
    replayed.counts["checks"] += 1
    if view_digest(replayed.agent, entry.now) != entry.digest:
        raise _divergence_error(replayed, entry, number, "the factory's view of the space differs")
