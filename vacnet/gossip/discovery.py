"""Addresses at which there may be factories, and the nonces that prove that one receives there.

`SeedAddresses` are greeted until a factory answers. The wait between greetings starts at one second and
doubles up to a limit: a second for each unanswered address, but at least 3 and at most 60. So a factory sends
about one HELLO a second in total, and if few factories are missing, it finds one within seconds of its start.
A configured peer is greeted forever: in other projects, clusters in which both sides gave up stayed split
(serf#605, wesher#11). Other addresses are dropped after a day.

`AddressValidation` follows RFC 9000 sections 8.1 and 8.2: whoever echoes a new nonce has the key, and
receives datagrams at that address now. Replayed datagrams and forged addresses cannot achieve this.
"""

from __future__ import annotations

import math
from collections.abc import Iterable
from collections.abc import Set as AbstractSet
from random import Random
from typing import NamedTuple

import msgspec

from vacnet.gossip import constants
from vacnet.gossip.messages import Address


class _Seed(msgspec.Struct):
    address: Address
    since: float
    due_at: float
    configured: bool = False
    tries: int = 0
    answered_by: bytes | None = None
    """The id of the factory that answered there, which may be this one; None until one does."""


class SeedAddresses:
    """The addresses to greet until a factory answers there."""

    def __init__(self, rng: Random) -> None:
        self._rng = rng
        self._seeds: dict[Address, _Seed] = {}
        self._given_up: list[Address] = []
        self.next_at = math.inf

    def configure(self, addresses: Iterable[Address], now: float) -> None:
        """Replace the configured peers, and greet those that have not answered at once."""
        wanted = dict.fromkeys(addresses)
        for seed in self._seeds.values():
            seed.configured = seed.address in wanted
        for address in wanted:
            seed = self._seeds.setdefault(address, _Seed(address, now, now))
            seed.configured = True
            if seed.answered_by is None:
                self._restart(seed, now)

    def add(self, address: Address, now: float) -> None:
        """Add an address that was learned from another factory, if it is new."""
        if address not in self._seeds and len(self._seeds) < constants.SEEDS_MAX:
            self._seeds[address] = _Seed(address, now, now)
            self.next_at = min(self.next_at, now)

    def mark_answered(self, address: Address, factory_id: bytes, now: float) -> None:
        """Stop greeting an address, because this factory has answered there."""
        self.add(address, now)
        if (seed := self._seeds.get(address)) is not None:
            seed.answered_by = factory_id
            seed.due_at = math.inf
            seed.tries = 0

    def retry(self, factory_ids: AbstractSet[bytes], now: float) -> None:
        """Greet again at the addresses where these factories have answered."""
        for seed in self._seeds.values():
            if seed.answered_by in factory_ids:
                self._restart(seed, now)

    def due(self, now: float) -> list[Address]:
        """Return the addresses to greet now, and schedule the next greeting of each."""
        waiting = [seed for seed in self._seeds.values() if seed.answered_by is None]
        for seed in waiting:
            if now - seed.since > constants.FORGET_SECONDS and not seed.configured:
                del self._seeds[seed.address]
                self._given_up.append(seed.address)
        waiting = [seed for seed in waiting if seed.address in self._seeds]
        due = [seed for seed in waiting if seed.due_at <= now]
        lowest, highest = constants.HELLO_CEILING_SECONDS
        ceiling = min(highest, max(lowest, len(waiting)))
        for seed in due:
            pause = min(ceiling, constants.HELLO_FIRST_SECONDS * 2 ** min(seed.tries, 16))
            seed.tries += 1
            seed.due_at = now + pause * self._rng.uniform(1 - constants.JITTER, 1 + constants.JITTER)
        self.next_at = min((seed.due_at for seed in waiting), default=math.inf)
        return [seed.address for seed in due]

    def take_given_up(self) -> list[Address]:
        """Return the addresses dropped since the last call, because nobody answered there for a day."""
        given_up = self._given_up
        self._given_up = []
        return given_up

    def unanswered_peers(self) -> list[Address]:
        """Return the configured peers that have not answered."""
        return [seed.address for seed in self._seeds.values() if seed.configured and seed.answered_by is None]

    def __contains__(self, address: Address) -> bool:
        return address in self._seeds

    def _restart(self, seed: _Seed, now: float) -> None:
        seed.answered_by = None
        seed.due_at = now
        seed.since = now
        seed.tries = 0
        self.next_at = min(self.next_at, now)


class SentNonce(NamedTuple):
    """Where and when a nonce was sent."""

    address: Address
    at: float


class AddressValidation:
    """The nonces that were sent and have not been echoed yet."""

    def __init__(self, rng: Random) -> None:
        self._rng = rng
        self._sent: dict[int, SentNonce] = {}
        self._challenged: dict[Address, float] = {}

    def new_nonce(self, address: Address, now: float) -> int:
        """Return a new nonce to send to this address."""
        nonce = self._rng.getrandbits(64) or 1
        constants.make_room(self._sent, constants.NONCES_MAX)
        self._sent[nonce] = SentNonce(address, now)
        return nonce

    def redeem(self, nonce: int, now: float) -> SentNonce | None:
        """Return where and when an echoed nonce was sent; None if it is unknown, used or too old."""
        sent = self._sent.pop(nonce, None)
        return sent if sent is not None and now - sent.at <= constants.NONCE_SECONDS else None

    def may_challenge(self, address: Address, now: float) -> bool:
        """Return whether an address may be challenged again now; if so, the time is noted."""
        if now - self._challenged.get(address, -1e9) < constants.CHALLENGE_GAP_SECONDS:
            return False
        self._challenged.pop(address, None)
        constants.make_room(self._challenged, constants.CHALLENGED_MAX)
        self._challenged[address] = now
        return True
