"""A factory that only gossips, with the interface of an agent.

It has the real gossip and rows that mean nothing, each with a stamp of its own, so that whose it is can be
told wherever it is found. It costs a fraction of an agent, so that many more storms fit into a night.
"""

from __future__ import annotations

from dataclasses import dataclass

from tests.unit.gossip.net import publish
from vacnet.agent.events import (
    DatagramReceived,
    Effect,
    KeysChanged,
    PeersChanged,
    PersistEpoch,
    PersistMembers,
    Stopping,
    Woke,
)
from vacnet.gossip.core import AddressValidated, Datagram, FactoryChanged, GossipConfig, RowsChanged
from vacnet.gossip.membership import MetMember
from vacnet.gossip.protocol import Gossip
from vacnet.gossip.rows import BackoffWindow, FactoryRow, TargetRow
from vacnet.gossip.security import KeyRing

STAMP_BYTES = 16
GONE_BELOW = 8
"""Of 256: a row in 32 says that its target is no longer offered."""
SHOWN = (RowsChanged, FactoryChanged)
"""Happenings that checkers look at; the others are for people."""


@dataclass(frozen=True, slots=True)
class Wrote:
    """A row was written: `target` is empty for the factory's own."""

    target: str
    version: int
    stamp: bytes


Outcome = Effect | Datagram | Wrote | RowsChanged | FactoryChanged


class GossipOnly:
    """One factory's gossip behind the calls of an agent."""

    def __init__(self, settings, restored, keys, rng, now):
        """Begin with what the record remembers."""
        self.settings = settings
        self._rng = rng
        self._members = {member.name: member for member in restored.members}
        self._row = FactoryRow(
            name=settings.factory,
            instance=restored.instance,
            processors_total=settings.processors,
            settings_digest=rng.randbytes(STAMP_BYTES),
        )
        config = GossipConfig(settings.factory)
        ring = KeyRing(keys.keys, settings.space)
        self.gossip = Gossip(config, restored.epoch, ring, self._row, rng, now)
        self._out = [Wrote("", self.gossip.table.me.row_version, self._row.settings_digest)]
        self.gossip.set_members(restored.members, now)
        for target in settings.targets:
            self.write(target.name, now)

    # --- the calls of an agent --------------------------------------------------------------------------

    def handle(self, event, now):
        """Take in one event."""
        match event:
            case DatagramReceived():
                self.receive(event.data, event.address, now)
            case Woke():
                self.gossip.wake(now)
            case PeersChanged():
                self.gossip.set_peers(event.addresses, now)
            case KeysChanged():
                self.gossip.set_keys(KeyRing(event.keys, self.settings.space), now)
            case Stopping():
                self.gossip.goodbye(now)
            case _:
                """What machines and host do does not concern it."""

    def receive(self, data, address, now):
        """Take a datagram."""
        self.gossip.receive(data, address, now)

    def next_timer(self):
        """Return when a `Woke` is due."""
        return self.gossip.next_timer()

    def effects(self):
        """Return and forget what is to be done and what came about, in order."""
        news, outputs = self.gossip.events(), self.gossip.drain()
        if not (news or outputs or self._out):  # as after most datagrams
            return []
        out, self._out = self._out, []
        for happening in news:
            self._take(happening, out)
        out.extend(o if isinstance(o, Datagram) else PersistEpoch(o.epoch) for o in outputs)
        return out

    # --- what it says -----------------------------------------------------------------------------------

    def write(self, target, now, *, urgent=False):
        """Write another row of a target."""
        stamp = self._rng.randbytes(STAMP_BYTES)
        window = BackoffWindow(stamp[0], self.settings.factory, now - stamp[1], 60.0 * stamp[2], stamp[3])
        row = TargetRow(
            target=target,
            window=window,
            can_start=stamp[4],
            proofs=stamp[5],
            gone=stamp[6] < GONE_BELOW,
            digest=stamp,
        )
        publish(self.gossip, row, now, urgent=urgent)
        self._out.append(Wrote(target, self.gossip.table.me.versions[target], stamp))

    def restate(self, now, rule_version):
        """Write the factory's own row again."""
        row = FactoryRow(
            name=self._row.name,
            instance=self._row.instance,
            processors_total=self._row.processors_total,
            settings_digest=self._rng.randbytes(STAMP_BYTES),
            rule_version=rule_version,
        )
        self._row = row
        self.gossip.set_factory_row(row, now)
        self._out.append(Wrote("", self.gossip.table.me.row_version, row.settings_digest))

    def _take(self, news, out):
        if isinstance(news, SHOWN):
            out.append(news)
        elif isinstance(news, AddressValidated):
            self._members[news.name] = MetMember(news.name, news.address)
            out.append(PersistMembers(tuple(self._members.values())))
