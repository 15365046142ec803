"""Guards: the checkers of gossip's promises, for storms.

They look at all tables every two seconds: what only ever grows need not be looked at more often, for had it
been wrong in between, it would be wrong still. Each is tested by a mutant of the protocol that it must catch.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Any

from tests.simulation.checkers import BrokenPromiseError, Checker, OneMachineATicket, TablesEqual
from tests.simulation.gossip_only import Wrote
from tests.simulation.world import Booted
from vacnet.agent.events import PersistEpoch
from vacnet.gossip import replication
from vacnet.gossip.constants import DATAGRAM_BYTES_MAX, heartbeat_seconds
from vacnet.gossip.core import FactoryChanged, RowsChanged
from vacnet.gossip.messages import encode

RELAYED_SECONDS = 1.0
"""Of apparent youth that a relay may add."""
FORMULA_TIMES = 2.0
IP_UDP_BYTES = 28
GREETING_BYTES = 1_500
"""HELLO and WELCOME to and fro; a WELCOME that names sixteen members fills a datagram."""
FINGERPRINTS_MAX = 12
"""Tables compared byte by byte in the end; all are compared by their marks."""


def _others(node):
    return node.agent.gossip.table.others() if node.agent is not None else []


@dataclass(slots=True)
class OneContent(Checker):
    """Each (epoch, version) of a factory has one content, whoever holds it."""

    content: dict[tuple[str, int, int], bytes] = field(default_factory=dict)
    lives: dict[tuple[str, int], set[bytes]] = field(default_factory=dict)
    """Which instances wrote under an epoch."""

    def see(self, world, node, what):
        if isinstance(what, Booted):
            self.lives.setdefault((node.name, what.epoch), set()).add(what.instance)
        if node.agent is None:
            return
        table = node.agent.gossip.table
        if isinstance(what, Wrote):
            self._compare(world, table.me, what.version, what.stamp)
        elif isinstance(what, PersistEpoch):
            self.lives.setdefault((table.me.name, table.me.epoch), set()).add(table.me.row.instance)
        elif isinstance(what, RowsChanged):
            known = table.factories[what.factory]
            for target, change in what.rows.items():
                if (version := known.versions.get(target)) is not None:  # none: a leftover was dropped
                    self._compare(world, known, version, change.after.digest)
        elif isinstance(what, FactoryChanged):
            known = table.factories[what.factory]
            self._compare(world, known, known.row_version, known.row.settings_digest)

    def _compare(self, world, known, version, stamp):
        key = known.name, known.epoch, version
        # Two lives under one epoch cannot be helped where two factories bear one name.
        contested = known.name in world.twinned and len(self.lives.get((known.name, known.epoch), ())) > 1
        if self.content.setdefault(key, stamp) != stamp and not contested:
            raise BrokenPromiseError(f"two contents of {key}")


@dataclass(slots=True)
class NeverBack(Checker):
    """Epoch, version and counter of a factory never fall at one that runs on."""

    last: dict[tuple[int, str], tuple[int, int, int]] = field(default_factory=dict)
    agents: dict[int, Any] = field(default_factory=dict)
    """Kept, so that no identity is used twice."""

    def look(self, world):
        for node in world.up():
            life = id(node.agent)
            self.agents[life] = node.agent
            for known in _others(node):
                now = known.epoch, known.version, known.counter
                before = self.last.get((life, known.name), (0, 0, 0))
                if now < before or (now[0] == before[0] and now[2] < before[2]):
                    raise BrokenPromiseError(f"{node.name} knew {before} of {known.name} and now {now}")
                self.last[life, known.name] = now


class NoYounger(Checker):
    """A factory that is down never looks more than a second younger than it is.

    A datagram that was on its way for longer, or waited in the socket of a paused factory, makes it look
    younger by that: nobody can tell when it was sent.
    """

    def look(self, world):
        gone = world.last_seconds()
        slack = max(RELAYED_SECONDS, world.waited_seconds)
        for node in world.up() if gone else ():
            for known in _others(node):
                younger = known.heard_at - node.base - gone.get(known.name, known.heard_at)
                if younger > slack:
                    words = f"{known.name} looks {younger:.1f} s younger than it is to {node.name}"
                    raise BrokenPromiseError(words)


class Fits(Checker):
    """No datagram is longer than 1,200 bytes."""

    def look(self, world):
        if world.network.longest > DATAGRAM_BYTES_MAX:
            raise BrokenPromiseError(f"a datagram of {world.network.longest} bytes was sent")


@dataclass(slots=True)
class Frugal(Checker):
    """Bytes on the wire stay within twice the formula.

    (N - 1) / H x 83 + u (N - 1) x 111 + 721 bytes a second and factory, IP and UDP headers included, u rows
    a second and a heartbeat each H seconds. A start costs what no formula of rest covers: with each other
    factory greetings of 400 bytes and more, and the own table to and fro. While two factories bear one name,
    every datagram of either is answered with a greeting; a run with such a conflict is not judged.
    """

    rows: int = 0
    starts: int = 0

    def see(self, world, node, what):
        self.rows += isinstance(what, Wrote)
        self.starts += isinstance(what, Booted | PersistEpoch)

    def finish(self, world):
        network = world.network
        allowed, sent = self.allowed(world), network.bytes_sent + IP_UDP_BYTES * network.sent
        if self.rows and sent > FORMULA_TIMES * allowed and not world.twinned:
            raise BrokenPromiseError(f"{sent} bytes were sent; the formula gives {allowed:.0f}")

    def allowed(self, world):
        """Return the bytes of the formula over the run, for all factories."""
        count, seconds = len(world.nodes), world.clock.now
        rest = (count - 1) / heartbeat_seconds(count) * 83 + 721
        tables = [
            replication.origins(node.agent.gossip.table.me, 0, 0, world.clock.now) for node in world.up()
        ]
        longest = max(sum(len(encode(origin)) for origin in table) for table in tables)
        per_start = (count - 1) * (GREETING_BYTES + 2 * longest)
        return count * seconds * rest + self.rows * (count - 1) * 111 + self.starts * per_start


class Strange(Checker):
    """Nobody knows of somebody who never held a member's key."""

    def look(self, world):
        for node in world.up():
            if stranger := {known.name for known in _others(node)} - world.names:
                raise BrokenPromiseError(f"{node.name} knows {stranger}, who are strangers")


def all_guards():
    """Return a fresh guard of each promise."""
    return [
        OneContent(),
        NeverBack(),
        NoYounger(),
        Fits(),
        Frugal(),
        Strange(),
        TablesEqual(most=FINGERPRINTS_MAX),
        OneMachineATicket(),
    ]
