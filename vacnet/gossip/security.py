"""Keys, the two frames of a datagram, and the window that detects replays.

    magic 'VN' | version | type | key id | sender | epoch | sequence | body ... | tag
        2          1        1       4        8        4        8                  16   bytes, big-endian

The tag is a keyed BLAKE2b hash of header and body (RFC 7693 section 2.9). It must be checked before any byte
of the body is read.

A key that encrypts uses AES-SIV (RFC 5297) instead, in a frame of the same length:

    magic 'VN' | version | 128 + type | key id | tag | encrypted: sender | epoch | sequence | body ...

The sender is encrypted too, because anybody can hash a guessed name. SIV needs no nonce. The header could not
give one: all observers send as nobody, and count from 1.

The shared secret is never used directly. The key is derived from it with the name of the space as salt, so
that two spaces with the same secret reject each other's datagrams. The key id only selects a key and proves
nothing.
"""

from __future__ import annotations

import enum
import hashlib
import hmac
import struct
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Final, NamedTuple

import msgspec

from vacnet.gossip.constants import (
    DATAGRAM_BYTES_MAX,
    DATAGRAM_BYTES_MIN,
    HEADER_BYTES,
    REPLAY_BITS,
    TAG_BYTES,
)
from vacnet.problems import Problem, ProblemError

if TYPE_CHECKING:
    from cryptography.hazmat.primitives.ciphers.aead import AESSIV


class Reject(enum.StrEnum):
    """Why a datagram was rejected, in the order of the checks."""

    LENGTH = "length"
    MAGIC = "magic"
    VERSION = "version"
    KEY = "key"
    """No configured key has this id."""
    TAG = "tag"
    """It is forged, damaged, or from another space."""
    TYPE = "type"
    """Its type is unknown, so it is from a later release."""
    ROLE = "role"
    """The key does not allow this type."""
    EXCLUDED = "excluded"
    ITSELF = "itself"
    """The sender has this factory's name: its own datagram came back, or there is a name conflict."""
    EPOCH = "epoch"
    """It is from an earlier incarnation of its sender."""
    SEQUENCE = "sequence"
    """It arrived before, or is too old to tell."""
    UNPROVEN = "unproven"
    """The sender has not validated its address by echoing a nonce. It is asked to."""
    DECODE = "decode"
    """The tag is valid, but the body is no message of the protocol, or exceeds its bounds."""
    NAME = "name"
    """The name in it does not match the sender's id."""
    ECHO = "echo"
    """The nonce that it echoes was never sent, or too long ago."""
    RATE = "rate"
    """There were too many requests, from its address or in total, or too many greetings of new senders."""
    FULL = "full"
    """The table is full."""


class Counters(msgspec.Struct):
    """Totals since the start of this factory."""

    datagrams_sent: int = 0
    bytes_sent: int = 0
    datagrams_received: int = 0
    bytes_received: int = 0
    datagrams_dropped: int = 0
    """Datagrams that were not sent because the queue was full."""
    rejects: Counter[Reject] = msgspec.field(default_factory=Counter)


MAGIC: Final = b"VN"
VERSION: Final = 1
"""Version of frame and messages. Unknown types and trailing fields are ignored, so additions keep it."""
NOBODY: Final = bytes(8)
"""The sender id of observers, which are not factories."""
SECRET_BYTES: Final = 32
"""256 bits, like WireGuard's keys. BLAKE2b accepts up to 64 bytes (RFC 7693)."""
ENCRYPTED: Final = 128
"""Added to the type of an encrypted datagram. An older release then still reports the unknown key."""
KEY_ID_AT: Final = slice(4, 8)
_FRAME: Final = struct.Struct(">2sBB4s8sIQ")
_HEADER: Final = struct.Struct(">3xB4s8sIQ")
_CLEAR: Final = struct.Struct(">2sBB4s")
_HIDDEN: Final = struct.Struct(">8sIQ")
_CLEAR_BYTES: Final = _CLEAR.size
_HIDDEN_BYTES: Final = _HIDDEN.size
_REPLAY_MASK: Final = (1 << REPLAY_BITS) - 1


class Rejected(Exception):  # noqa: N818 - a verdict on a datagram, not an error of the program
    """A datagram is not accepted; `reason` says why."""

    def __init__(self, reason: Reject) -> None:
        super().__init__(reason)
        self.reason = reason


class Header(NamedTuple):
    """The header after magic and version. `sequence` only rises within an `epoch`."""

    type: int
    key_id: bytes
    factory_id: bytes
    """The sender's id."""
    epoch: int
    sequence: int


def factory_id(name: str) -> bytes:
    """Return the hash of a name that identifies the factory on the wire; 8 bytes."""
    return hashlib.blake2b(name.encode(), digest_size=8, person=b"vacnet-name").digest()


def key_id(secret: bytes) -> bytes:
    """Return the id by which a receiver selects the key; 4 bytes."""
    return hashlib.blake2b(secret).digest()[:4]


def derive_key(secret: bytes, space: str, *, encrypts: bool = False) -> bytes:
    """Return the key that `space` derives from this secret: 32 bytes, or 64 for AES-256-SIV."""
    salt = hashlib.blake2b(space.encode(), digest_size=16, person=b"vacnet-space").digest()
    size, person = (64, b"vacnet-v1-siv") if encrypts else (32, b"vacnet-v1")
    return hashlib.blake2b(b"", digest_size=size, key=secret, salt=salt, person=person).digest()


def seal(header: Header, body: bytes, key: bytes) -> bytes:
    """Build an unencrypted datagram from header and body, and add the tag."""
    data = _FRAME.pack(MAGIC, VERSION, *header) + body
    return data + _tag(data, key)


def frame_error(data: bytes) -> Reject | None:
    """Return why these bytes cannot be a datagram of this protocol, or None. Only cheap checks are made."""
    if not DATAGRAM_BYTES_MIN <= len(data) <= DATAGRAM_BYTES_MAX:
        return Reject.LENGTH
    if data[:2] != MAGIC:
        return Reject.MAGIC
    return None if data[2] == VERSION else Reject.VERSION


def unpack_header(data: bytes) -> Header:
    """Return the header of an unencrypted datagram that has no `frame_error`."""
    return tuple.__new__(Header, _HEADER.unpack_from(data))  # twice as fast as calling `Header`


def message_type(data: bytes) -> int:
    """Return the type that a datagram of either frame claims to have."""
    return data[3] & ~ENCRYPTED


def read_header(data: bytes) -> Header:
    """Check the frame and return the header. Of an encrypted datagram, only the key id is right.

    Raises:
        Rejected: these bytes are not a datagram of this protocol.
    """
    if (reason := frame_error(data)) is not None:
        raise Rejected(reason)
    return unpack_header(data)


def open_body(data: bytes, key: bytes) -> bytes:
    """Check the tag of an unencrypted datagram and return the body.

    Raises:
        Rejected: the tag is wrong.
    """
    if not hmac.compare_digest(_tag(data[:-TAG_BYTES], key), data[-TAG_BYTES:]):
        raise Rejected(Reject.TAG)
    return data[HEADER_BYTES:-TAG_BYTES]


def _tag(data: bytes, key: bytes) -> bytes:
    return hashlib.blake2b(data, digest_size=TAG_BYTES, key=key).digest()


class Role(enum.StrEnum):
    """What the holder of a key may do."""

    MEMBER = "member"
    OBSERVE = "observe"
    """Only read the table."""


@dataclass(frozen=True, slots=True)
class Key:
    """A key derived for this space.

    It is not a Struct, because rich would show the secret in tracebacks.
    """

    id: bytes
    role: Role
    secret: bytes

    def __repr__(self) -> str:
        return f"Key({self.id.hex()}, {self.role})"

    @property
    def encrypts(self) -> bool:
        return isinstance(self, EncryptingKey)

    def seal(self, header: Header, body: bytes) -> bytes:
        """Build a datagram from header and body."""
        return seal(header, body, self.secret)

    def open(self, data: bytes) -> tuple[Header, bytes]:
        """Return header and body of a datagram that has no `frame_error`.

        Raises:
            Rejected: the tag is wrong.
        """
        body = open_body(data, self.secret)
        return unpack_header(data), body


class CipherError(ProblemError):
    """This installation cannot encrypt."""


@dataclass(frozen=True, slots=True, repr=False)
class EncryptingKey(Key):
    """A key whose datagrams only its holders can read."""

    cipher: AESSIV = field(compare=False)
    wrong_tag: type[Exception] = field(compare=False)
    """What the cipher raises; it cannot be imported at the top."""

    def seal(self, header: Header, body: bytes) -> bytes:
        clear = _CLEAR.pack(MAGIC, VERSION, header.type ^ ENCRYPTED, header.key_id)
        return clear + self.cipher.encrypt(_HIDDEN.pack(*header[2:]) + body, [clear])

    def open(self, data: bytes) -> tuple[Header, bytes]:
        try:
            text = self.cipher.decrypt(data[_CLEAR_BYTES:], [data[:_CLEAR_BYTES]])
        except self.wrong_tag:
            pass
        else:
            header = (data[3] ^ ENCRYPTED, self.id) + _HIDDEN.unpack_from(text)  # noqa: RUF005 (faster)
            return tuple.__new__(Header, header), text[_HIDDEN_BYTES:]
        raise Rejected(Reject.TAG)


def make_key(role: str, secret: bytes, space: str, *, encrypts: bool = False) -> Key:
    """Derive a key of `space`.

    Raises:
        CipherError: it encrypts, and this installation cannot.
    """
    parts = key_id(secret), Role(role), derive_key(secret, space, encrypts=encrypts)
    if not encrypts:
        return Key(*parts)
    try:  # late: a space that does not encrypt needs neither the time nor the memory
        from cryptography.exceptions import InvalidTag, UnsupportedAlgorithm
        from cryptography.hazmat.primitives.ciphers.aead import AESSIV
    except ImportError as error:
        text = f"an encrypted key needs the Python package cryptography ({error})"
        raise CipherError("keys.no-cipher", text, "reinstall vacnet, with its dependencies") from None
    try:
        return EncryptingKey(*parts, AESSIV(parts[2]), InvalidTag)
    except UnsupportedAlgorithm:
        text = "an encrypted key needs AES-SIV, which the OpenSSL of the Python package cryptography lacks"
        raise CipherError("keys.no-cipher", text, "install that package as a wheel from PyPI") from None


def cipher_problem() -> Problem | None:
    """Return why this installation cannot encrypt, or None."""
    try:
        make_key(Role.MEMBER, bytes(SECRET_BYTES), "", encrypts=True)
    except CipherError as error:
        return error.problem
    return None


KeyEntry = tuple[str, bytes] | tuple[str, bytes, bool]
"""Role, secret, and whether the key encrypts."""


class KeyRing:
    """The keys of one space, in the order of the key file.

    Datagrams are sealed with the first member key, and accepted with any key. So a key can be replaced
    without an interruption: add the new key after the old one on all hosts, move it to the first place on all
    hosts, then remove the old one.

    Answers are sealed with the key of the request. So once the first member key encrypts, observe keys that
    do not are ignored. Such member keys are still accepted, because other hosts may not have switched yet.
    """

    def __init__(self, keys: Sequence[KeyEntry], space: str) -> None:
        """Derive the keys of `space`.

        If two have the same id, the first is used.

        Raises:
            ValueError: a role is unknown or a secret is not 32 bytes.
            CipherError: a key encrypts, and this installation cannot.
        """
        if any(len(key[1]) != SECRET_BYTES for key in keys):
            raise ValueError(f"a key must have {SECRET_BYTES} bytes")
        self.keys = tuple(make_key(key[0], key[1], space, encrypts=any(key[2:])) for key in keys)
        self.sealing = next((key for key in self.keys if key.role is Role.MEMBER), None)
        """The key for sending; None if there is no member key, and then nothing is sent."""
        is_secret = self.sealing is not None and self.sealing.encrypts
        accepted = [key for key in self.keys if key.encrypts or key.role is Role.MEMBER or not is_secret]
        self._by_id = {key.id: key for key in reversed(accepted)}

    def find(self, wanted: bytes) -> Key | None:
        """Return the key with this id if it is accepted, or None."""
        return self._by_id.get(wanted)


class ReplayWindow:
    """Accepts each sequence number of a sender once (RFC 6479).

    Numbers that are 128 or more below the highest are rejected. The window starts at the number of the
    datagram that validated the sender, so older datagrams cannot be replayed.
    """

    __slots__ = ("_highest", "_seen")

    def __init__(self, floor: int) -> None:
        """Reject `floor` and all lower numbers."""
        self._highest = floor
        self._seen = _REPLAY_MASK

    def is_new(self, sequence: int) -> bool:
        """Return whether the number may still be accepted."""
        behind = self._highest - sequence
        return behind < 0 or (behind < REPLAY_BITS and not self._seen >> behind & 1)

    def accept(self, sequence: int) -> None:
        """Mark a new number as seen."""
        ahead = sequence - self._highest
        if ahead > 0:
            self._seen = (self._seen << min(ahead, REPLAY_BITS) | 1) & _REPLAY_MASK
            self._highest = sequence
        else:
            self._seen |= 1 << -ahead
