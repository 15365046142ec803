"""Checks each datagram before its body is decoded, limits requests, and reports senders with a wrong key.

Cheap checks come first: length, magic, version and key id, which take less than a microsecond. Then come the
tag, what this key is allowed to send, and whether the sender is validated and the datagram is new.

From a sender that is not validated, only greetings and queries are accepted. Anything else is dropped, and
the sender is challenged. Otherwise, somebody could replay old datagrams to a factory that has just started,
and their rows would get wrong times. A greeting may have any epoch and sequence number, because a factory
that lost its record starts with low ones and has to be told. Replaying a greeting achieves nothing, because
the next step needs a nonce.

A sequence number is only marked as seen if its datagram is accepted. Otherwise, an eavesdropper could block a
datagram by sending a copy first, from another address.
"""

from __future__ import annotations

import math

import msgspec

from vacnet.config.text import format_address
from vacnet.gossip import constants
from vacnet.gossip.core import Core, TokenBucket, WrongKey
from vacnet.gossip.messages import SHAPES, Address, Type
from vacnet.gossip.security import KEY_ID_AT, NOBODY, Header, Key, Reject, Rejected, Role
from vacnet.gossip.table import Link, Member
from vacnet.problems import Problem

GREETINGS = frozenset({Type.HELLO, Type.WELCOME, Type.QUERY, Type.ANSWER})
"""Accepted from a sender that is not validated."""
REQUESTS = frozenset({Type.HELLO, Type.SYNC, Type.PULL, Type.QUERY})
"""Accepted from an observer."""
WRONG_KEY_REASONS = frozenset({Reject.KEY, Reject.TAG})
"""After these, the sender probably has a wrong key."""


class ReceivedDatagram(msgspec.Struct, frozen=True, gc=False):
    """A datagram with a valid tag, and its sender."""

    header: Header
    key: Key
    address: Address
    body_bytes: int
    member: Member | None
    """The known factory with the sender's id, in any epoch; always None if the key only allows observing."""
    link: Link | None
    """None unless the sender is validated at this address in this epoch, and the datagram is new."""

    @property
    def reply_room(self) -> int:
        """Maximum size of an answer's body: to a sender that is not validated, the size of its own."""
        return constants.BODY_BYTES_MAX if self.link else self.body_bytes

    @property
    def from_observer(self) -> bool:
        """Whether the sender only reads. It may use any id, so nothing is learned from it."""
        return self.key.role is Role.OBSERVE or self.header.factory_id == NOBODY


class UnvalidatedSender(Rejected):
    """The sender has to validate its address first. `datagram` is kept to challenge it."""

    def __init__(self, reason: Reject, datagram: ReceivedDatagram) -> None:
        super().__init__(reason)
        self.datagram = datagram


def authenticate(core: Core, data: bytes, address: Address) -> tuple[ReceivedDatagram, bytes]:
    """Check a datagram that has no `frame_error`, and return it with its undecoded body.

    Raises:
        Unvalidated: the sender has to be challenged.
        Rejected: the datagram is not accepted.
    """
    if (key := core.keys.find(data[KEY_ID_AT])) is None:
        raise Rejected(Reject.KEY)
    header, body = key.open(data)
    member = None if key.role is Role.OBSERVE else core.table.by_id(header.factory_id)
    link = _valid_link(member, header, address)
    datagram = ReceivedDatagram(header, key, address, len(body), member, link)
    if header.type not in SHAPES:
        raise Rejected(Reject.TYPE)
    if datagram.from_observer and header.type not in REQUESTS:
        raise Rejected(Reject.ROLE)
    if header.factory_id in core.excluded:
        raise Rejected(Reject.EXCLUDED)
    if link is not None:
        link.window.accept(header.sequence)
        link.key_id = key.id
    elif not datagram.from_observer:
        _check_unvalidated(datagram)
    return datagram, body


def _valid_link(member: Member | None, header: Header, address: Address) -> Link | None:
    if member is None or member.link is None or member.epoch != header.epoch:
        return None
    is_valid = address in member.link.sources and member.link.window.is_new(header.sequence)
    return member.link if is_valid else None


def _check_unvalidated(datagram: ReceivedDatagram) -> None:
    """Accept greetings and queries from a sender that is not validated, and reject anything else."""
    header = datagram.header
    member = datagram.member
    if header.epoch > constants.EPOCH_MAX:
        raise Rejected(Reject.EPOCH)
    if header.type in GREETINGS:
        return
    if member is not None and member.itself:
        raise Rejected(Reject.ITSELF)
    if member is not None and header.epoch < member.epoch:
        raise UnvalidatedSender(Reject.EPOCH, datagram)
    link = member.link if member is not None and header.epoch == member.epoch else None
    if link is not None and not link.window.is_new(header.sequence):
        raise Rejected(Reject.SEQUENCE)
    raise UnvalidatedSender(Reject.UNPROVEN, datagram)


class RateLimiter:
    """Limits how many requests of observers are answered, for each address and in total.

    Addresses can be forged, so only the total bounds the cost. The limit for each address keeps one honest
    observer from crowding out the others.
    """

    def __init__(self, now: float) -> None:
        self._all = TokenBucket(constants.REQUESTS_PER_SECOND_ALL, constants.REQUESTS_PER_SECOND_ALL, now)
        self._by_address: dict[Address, TokenBucket] = {}

    def allow(self, address: Address, now: float) -> bool:
        """Count a request from this address, and return whether to answer it."""
        rate = constants.REQUESTS_PER_SECOND
        bucket = self._by_address.pop(address, None) or TokenBucket(rate, rate, now)
        constants.make_room(self._by_address, constants.OBSERVERS_MAX)
        self._by_address[address] = bucket
        return bool(bucket.take(now) and self._all.take(now))


REFUSALS = {
    Reject.KEY: Problem(
        "key.unknown",
        "the factory there uses a key that this factory does not have",
        "if both belong to the same space, one of them has the wrong key: on its host, run `vacnet key add "
        "FILE` with the right key, then `vacnet key use ID` with the ID shown. If they belong to different "
        "spaces, remove this host from the other factory's peers file",
    ),
    Reject.TAG: Problem(
        "key.other-space",
        "the factory there has one of our keys, but its datagrams fail authentication",
        "most likely its [space] name differs from ours: make the names match, and restart the factory whose "
        "settings you changed. If the names already match, only one of the two key files has `encrypted` "
        "after the key, or the datagrams are damaged or forged",
    ),
}


def refusal(address: Address, reason: Reject) -> Problem:
    """Explain why datagrams from an address are refused, for somebody who finds it in a log."""
    return REFUSALS[reason].about(f"datagrams from {format_address(*address)} are refused")


class UnknownKeySender(msgspec.Struct, frozen=True):
    """An address whose datagrams are rejected because their key is unknown or wrong."""

    address: Address
    reason: Reject
    ago: float
    """Seconds since its last datagram."""


class _Sender(msgspec.Struct):
    reason: Reject
    since: float
    last_at: float
    warned_at: float = -math.inf
    count: int = 0
    """Datagrams since the last warning."""


class UnknownKeySenders:
    """Warns of senders with a wrong key, but so rarely that forged datagrams cause no flood of warnings.

    An address at which no factory is expected is only reported if it keeps sending: it may be somebody who
    just ran `vacnet peers check`.
    """

    def __init__(self, core: Core) -> None:
        self._core = core
        self._senders: dict[Address, _Sender] = {}
        self._warned_at = -math.inf

    def note(self, reason: Reject, address: Address) -> None:
        """Count a rejected datagram, and emit a warning if one is due."""
        if reason not in WRONG_KEY_REASONS:
            return
        now = self._core.now
        if (sender := self._senders.get(address)) is None:
            constants.make_room(self._senders, constants.SENDERS_MAX)
            sender = self._senders[address] = _Sender(reason, now, now)
        if sender.reason is not reason:
            sender.reason = reason
            sender.warned_at = -math.inf
        sender.last_at = now
        sender.count += 1
        is_serious = now - sender.since >= constants.SENDER_PATIENCE_SECONDS or address in self._core.seeds
        is_time = now - sender.warned_at >= constants.SENDER_WARNING_SECONDS
        if is_serious and is_time and now - self._warned_at >= constants.SENDER_WARNINGS_GAP_SECONDS:
            self._core.emit(WrongKey(address, sender.count, reason))
            self._warned_at = sender.warned_at = now
            sender.count = 0

    def clear(self, address: Address) -> None:
        """Forget an address, because it has sent a datagram with a valid key."""
        self._senders.pop(address, None)

    def recent(self, now: float) -> tuple[UnknownKeySender, ...]:
        """Return the addresses that were reported and are still sending."""
        return tuple(
            UnknownKeySender(address, sender.reason, max(0.0, now - sender.last_at))
            for address, sender in self._senders.items()
            if sender.warned_at > -math.inf and sender.last_at > now - constants.SENDER_SHOWN_SECONDS
        )
