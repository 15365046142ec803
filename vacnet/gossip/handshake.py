"""HELLO and WELCOME: two factories validate each other's address, and detect a name that is used twice.

    A                                       B
    HELLO   nonce a            ---->
                               <----        WELCOME echo a, nonce b      (A links B)
    WELCOME echo b             ---->                                     (B links A)

Any factory with a member key may join, and it is enough if one of the two has the other in its peers file. A
WELCOME names a few live members, so a new factory reaches all others without a list.

An answer to a sender that is not validated is never longer than the request (RFC 9000 section 8). So a HELLO
is padded to make room for the WELCOME. If there is less room, the last fields are left out, until only the
nonce remains. These answers have their own rate limit, so that replaying a HELLO cannot delay other
datagrams.

Both messages carry the sender's `instance`, and a `Rival` if the sender knows another incarnation with the
receiver's name. Usually, the rival is the receiver's own past, before its record was lost or its clock was
set back. Then it has to raise its epoch above the rival's, or nobody would accept its rows. But the rival may
also be a second running factory, for example on a cloned host. Then it must not raise its epoch, because both
would do so forever. To find out, it sends a HELLO to the rival's address:

- If another instance answers, or a peer has heard the rival since this factory started, there is a conflict.
- If it receives its own HELLO, or nobody answers in time, the rival is its own past, and it raises its epoch.

The step is random. Otherwise, if one of three factories with the same name dies, the other two might choose
the same epoch, and their rows could not be told apart. The wait for an answer doubles each time, so that two
factories that cannot reach each other raise their epochs less and less often.

Sources: RFC 3927 section 2.5 (claim and defend of one address by two hosts), memberlist#311.
"""

from __future__ import annotations

import math

import msgspec

from vacnet.gossip import constants, messages
from vacnet.gossip.addresses import canonical_address
from vacnet.gossip.anti_entropy import AntiEntropy
from vacnet.gossip.core import AddressGivenUp, Core, NameConflict, TokenBucket, VersionMismatch
from vacnet.gossip.datagram_checks import ReceivedDatagram
from vacnet.gossip.discovery import SentNonce
from vacnet.gossip.liveness import Liveness
from vacnet.gossip.membership import Membership
from vacnet.gossip.messages import Address, Hello, Rival, Type, Welcome, WireMember
from vacnet.gossip.security import Key, Reject, Rejected, factory_id
from vacnet.gossip.versions import VERSION_MAX, VERSION_MIN, common_version, mismatch_message


class Handshake:
    """Sends and answers greetings, and links the factories that echo a nonce."""

    def __init__(
        self,
        core: Core,
        membership: Membership,
        anti_entropy: AntiEntropy,
        name_conflict: NameConflictDetector,
    ) -> None:
        self._core = core
        self._membership = membership
        self._name_conflict = name_conflict
        self._anti_entropy = anti_entropy
        self._limit = TokenBucket(constants.UNPROVED_PER_SECOND, constants.UNPROVED_PER_SECOND, core.now)
        self._mismatches: dict[Address, float] = {}
        """When each address without a common version was last reported."""

    def wake(self) -> None:
        """Greet the addresses that are due, and report those that are given up."""
        core = self._core
        for address in core.seeds.due(core.now):
            self.greet(address)
        for address in core.seeds.take_given_up():
            core.emit(AddressGivenUp(address))

    def greet(
        self, address: Address, room: int = constants.BODY_BYTES_MAX, rival: Rival | None = None
    ) -> None:
        """Send a HELLO with as many fields as fit into `room` bytes."""
        core = self._core
        nonce = core.validation.new_nonce(address, core.now)
        hello = Hello(nonce, core.me.row.instance, core.me.name, VERSION_MIN, VERSION_MAX, rival)
        missing = constants.HELLO_BYTES - constants.DATAGRAM_BYTES_MIN - len(messages.encode(hello))
        padded = msgspec.structs.replace(hello, padding=bytes(max(0, missing)))
        if body := messages.encode_within(padded, room):
            core.send(Type.HELLO, body, [address])

    def challenge(self, datagram: ReceivedDatagram, instance: bytes = b"") -> None:
        """Ask a sender that is not linked to validate its address, and tell it about its rival, if any."""
        core = self._core
        if core.validation.may_challenge(datagram.address, core.now) and self._limit.take(core.now):
            self.greet(datagram.address, datagram.reply_room, self._find_rival(datagram, instance))

    def on_hello(self, datagram: ReceivedDatagram, hello: Hello) -> None:
        """Answer, with a nonce to echo if the sender is not linked yet."""
        core = self._core
        _check_name(datagram, hello.name)
        if datagram.member is core.me and hello.instance == core.me.row.instance:
            self._on_own_hello(hello.nonce)
        if datagram.link is None and not self._limit.take(core.now):
            raise Rejected(Reject.RATE)
        rival = self._find_rival(datagram, hello.instance)
        if datagram.link is not None:
            self._greet_rival(hello.rival)
        is_asked = not (datagram.link or rival) and self._has_common_version(datagram, hello)
        nonce = core.validation.new_nonce(datagram.address, core.now) if is_asked else 0
        self._welcome(datagram.address, hello.nonce, nonce, rival, datagram.reply_room)

    def answer_observer(self, datagram: ReceivedDatagram, nonce: int) -> None:
        """Answer an observer with its own key, and without a nonce to echo."""
        self._welcome(datagram.address, nonce, 0, None, datagram.body_bytes, datagram.key)

    def on_welcome(self, datagram: ReceivedDatagram, welcome: Welcome) -> None:
        """Link a sender that echoes our nonce, and echo its own nonce."""
        core = self._core
        member = datagram.member
        _check_name(datagram, welcome.name)
        if (sent := core.validation.redeem(welcome.echo, core.now)) is None:
            raise Rejected(Reject.ECHO)
        if not self._has_common_version(datagram, welcome):
            raise Rejected(Reject.VERSION)
        rival = self._find_rival(datagram, welcome.instance)
        if welcome.nonce:
            room = constants.BODY_BYTES_MAX if sent.address == datagram.address else datagram.reply_room
            self._welcome(datagram.address, welcome.nonce, 0, rival, room)
        if member is core.me:
            if welcome.instance not in {b"", core.me.row.instance}:
                self._name_conflict.report_rival(datagram.address)
        elif rival is not None:
            self._introduce_rivals(datagram, welcome)
        else:
            self._link(datagram, welcome, sent)

    def _has_common_version(self, datagram: ReceivedDatagram, greeting: Hello | Welcome) -> bool:
        """Return whether both factories support a common version; if not, report it now and then.

        The greeting is answered anyway, so that the other factory can tell its own admin.
        """
        if common_version(greeting.version_min, greeting.version_max) is not None:
            return True
        core = self._core
        address = datagram.address
        if core.now - self._mismatches.get(address, -math.inf) >= constants.SENDER_WARNING_SECONDS:
            constants.make_room(self._mismatches, constants.SENDERS_MAX)
            self._mismatches[address] = core.now
            message = mismatch_message(greeting.version_min, greeting.version_max)
            core.emit(VersionMismatch(address, message))
        return False

    def _greet_rival(self, rival: Rival | None) -> None:
        for address in self._name_conflict.note_rival(rival):
            self.greet(address)

    def _introduce_rivals(self, datagram: ReceivedDatagram, welcome: Welcome) -> None:
        """Tell two incarnations with one name about each other, if the known one is alive as well."""
        core = self._core
        member = datagram.member
        self.challenge(datagram, welcome.instance)
        if member is None or member.address is None or member.liveness(core.now) is not Liveness.LIVE:
            return
        member.note_conflict(datagram.address, core.now)
        if core.validation.may_challenge(member.address, core.now):
            rival = Rival(datagram.header.epoch, welcome.instance, *datagram.address, 0)
            self.greet(member.address, rival=rival)

    def _link(self, datagram: ReceivedDatagram, welcome: Welcome, sent: SentNonce) -> None:
        core = self._core
        before = datagram.member
        self._greet_rival(welcome.rival)
        for seed in welcome.members:
            address = canonical_address(seed.ip, seed.port)
            if address is not None and factory_id(seed.name) not in core.excluded:
                core.seeds.add(address, core.now)
        if not welcome.name:  # it was cut short, but the next one has room
            self.greet(sent.address)
            return
        is_new = before is None or before.link is None or before.epoch < datagram.header.epoch
        member = self._membership.link(welcome.name, datagram.header, sent.address, datagram.address)
        if member is not None and member.link is not None:
            member.link.key_id = datagram.key.id
            member.link.instance = welcome.instance
            member.link.round_trip_seconds = core.now - sent.at
            if is_new:
                self._anti_entropy.fetch_from(member, is_unknown=before is None)

    def _welcome(
        self, to: Address, echo: int, nonce: int, rival: Rival | None, room: int, key: Key | None = None
    ) -> None:
        core = self._core
        bare = Welcome(echo, nonce, core.me.row.instance, core.me.name, VERSION_MIN, VERSION_MAX, rival)
        left = min(room, constants.BODY_BYTES_MAX) - len(messages.encode(bare))
        full = msgspec.structs.replace(bare, members=self._some_members(left))
        if body := messages.encode_within(full, room):
            core.send(Type.WELCOME, body, [to], key=key)

    def _some_members(self, room: int) -> list[WireMember]:
        """Return a few random live members that fit into `room` bytes, without reading the whole table."""
        core = self._core
        factories = self._core.table.factories
        names = core.rng.sample(list(factories), min(len(factories), 2 * constants.MEMBERS_MAX))
        members = [factories[name] for name in names]
        live = [
            WireMember(member.name, *(member.address or ("", 0)))
            for member in members
            if member.link and member.liveness(core.now) is Liveness.LIVE
        ][: constants.MEMBERS_MAX]
        return live[: messages.count_fitting(live, room)]

    def _on_own_hello(self, nonce: int) -> None:
        """Stop greeting an address that turned out to be this factory's own."""
        core = self._core
        if (sent := core.validation.redeem(nonce, core.now)) is not None:
            core.seeds.mark_answered(sent.address, core.me.factory_id, core.now)
            self._name_conflict.note_own_address(sent.address)
        raise Rejected(Reject.ITSELF)

    def _find_rival(self, datagram: ReceivedDatagram, instance: bytes) -> Rival | None:
        """Return another known incarnation with the sender's name, unless its epoch is lower."""
        member = datagram.member
        header = datagram.header
        if member is None or member.itself or header.epoch > member.epoch:
            return None
        linked = member.link.instance if member.link else b""
        others = [known for known in (member.row.instance, linked) if known not in {b"", instance}]
        if header.epoch == member.epoch and not (instance and others):
            return None
        other = others[0] if others else b""
        is_heard = member.link is None or linked == other
        age = int(member.silence(self._core.now) * 10) if is_heard else constants.U32_MAX
        return Rival(member.epoch, other, *(member.address or ("", 0)), age)


def _check_name(datagram: ReceivedDatagram, name: str) -> None:
    if name and factory_id(name) != datagram.header.factory_id:
        raise Rejected(Reject.NAME)


ASKED_MAX = 4
"""Addresses of rivals that are greeted at the same time."""
REMEDY = (
    "stop one of the two factories, or restart it with another name in [factory] and another "
    "state_directory; until then, neither will start machines"
)


class NameConflictDetector:
    """Decides whether a rival is this factory's own past or a second running factory."""

    def __init__(self, core: Core) -> None:
        self._core = core
        self._started_at = core.now
        self._epoch = 0
        """The highest epoch of a rival."""
        self._asked: list[Address] = []
        self._is_heard = False
        """A peer has heard a rival since this factory started."""
        self._jumps = 0
        self._reported_at = -math.inf
        self._proved_at = -math.inf
        self._address: Address | None = None
        self.next_at = math.inf

    def is_active(self, now: float) -> bool:
        """Return whether there was proof of a conflict within the last minute."""
        return now - self._proved_at < constants.CONFLICT_SECONDS

    def address(self, now: float) -> Address | None:
        """Return the address where the other factory answered, while there is a conflict."""
        return self._address if self.is_active(now) else None

    def note_rival(self, rival: Rival | None) -> list[Address]:
        """Note a rival that a linked factory reported; return the addresses to greet."""
        core = self._core
        me = self._core.me
        if rival is None or rival.epoch >= constants.EPOCH_MAX:
            return []
        if rival.epoch <= me.epoch and rival.instance in {b"", me.row.instance}:
            return []
        silence = rival.age / 10
        is_recent = silence < constants.LIVE_BEATS * core.table.heartbeat.seconds
        is_heard = is_recent and core.now - silence > self._started_at + constants.PAST_SECONDS
        if rival.epoch < me.epoch and not is_heard:
            return []
        self._is_heard |= is_heard
        self._epoch = max(self._epoch, rival.epoch)
        if self.next_at == math.inf:
            first, most = constants.RIVAL_WAIT_SECONDS
            self.next_at = core.now + min(most, first * 2 ** min(self._jumps, 16))
        address = canonical_address(rival.ip, rival.port)
        if address is None or address in self._asked or len(self._asked) >= ASKED_MAX:
            return []
        self._asked.append(address)
        return [address]

    def note_own_address(self, address: Address) -> None:
        """Note that an address is this factory's own, so that no rival can be running there."""
        if self._asked == [address]:
            self._is_heard = False
            self.next_at = self._core.now

    def report_rival(self, address: Address) -> None:
        """Report a conflict, because another instance with this name answered at an address."""
        self._address = address
        where = f"{address[0]} port {address[1]}"
        self._report(f"another factory named {self._core.me.name} is running at {where}; {REMEDY}")

    def wake(self) -> bool:
        """Decide once the wait for an answer is over; return whether the epoch was raised."""
        core = self._core
        if self.next_at > core.now:
            return False
        if self._is_heard:
            self._report(
                f"a peer reports another running factory named {core.me.name} (`vacnet peers list` on other "
                f"hosts shows where); {REMEDY}"
            )
            return False
        raise_epoch = self._epoch >= core.me.epoch
        if raise_epoch:
            self._jumps += 1
            epoch = self._epoch + core.rng.randint(1, constants.EPOCH_STEP_MAX)
            core.begin_epoch(min(epoch, constants.EPOCH_MAX))
        self._reset()
        return raise_epoch

    def _reset(self) -> None:
        self._asked.clear()
        self._epoch = 0
        self._is_heard = False
        self.next_at = math.inf

    def _report(self, message: str) -> None:
        now = self._core.now
        self._reset()
        self._proved_at = now
        if now - self._reported_at >= constants.WARNING_SECONDS:
            self._reported_at = now
            self._core.emit(NameConflict(self._core.me.name, message))
