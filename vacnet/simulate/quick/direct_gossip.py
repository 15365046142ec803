"""Gossip without datagrams: rows go straight into the tables of the others, and none is lost."""

from __future__ import annotations

import math
from collections.abc import Callable, Collection, Sequence
from random import Random

from vacnet.gossip import constants, core
from vacnet.gossip.broadcast import is_urgent
from vacnet.gossip.messages import Address
from vacnet.gossip.protocol import Gossip
from vacnet.gossip.rows import FactoryRow, TargetRow
from vacnet.gossip.security import KeyRing
from vacnet.gossip.table import RowChange


class DirectGossip(Gossip):
    """One factory's side."""

    def __init__(
        self, config: core.GossipConfig, epoch: int, keys: KeyRing, row: FactoryRow, rng: Random, now: float
    ) -> None:
        """Begin alone, until `connect` is called."""
        super().__init__(config, epoch, keys, row, rng, now)
        self.on_news: Callable[[], None] = lambda: None
        """Called when another factory has made `next_timer` earlier."""
        self.rests_until = -math.inf
        """Until when only urgent news wakes this factory. Such news ends the rest."""
        self.name = row.name
        self._peers: dict[str, DirectGossip] = {}
        self._events: list[core.GossipEvent] = []
        self._unread: dict[str, dict[str, TargetRow]] = {}
        self._is_urgent = False
        self._read_at = math.inf
        self._connected_at: float | None = None

    def connect(self, reachable: Collection[DirectGossip], now: float) -> None:
        """Hear these factories from now on. All others are silent at once."""
        before = self._peers
        self._peers = {one.name: one for one in reachable if one is not self}
        for name in (name for name in before if name not in self._peers):
            silence = constants.LIVE_BEATS * self.table.heartbeat.seconds
            self.table.factories[name].heard_at = now - silence
            self._events.append(core.FactorySilent(name))
        for name, peer in self._peers.items():
            member = self.table.factories.get(name) or self.table.add(name, peer.epoch, now)
            if member and peer is not before.get(name):
                member.heard_at = math.inf
                member.row = peer.table.me.row
                member.row_version = 1
                self._unread[name] = dict(peer.table.announced)
                self._connected_at = now
                self._events.append(core.FactoryLive(name))
        self.rests_until = now
        self._read_by(now)

    def _read_by(self, at: float) -> None:
        if at < self._read_at:
            self._read_at = at
            self.on_news()

    def hear(self, factory: str, row: TargetRow, now: float, *, urgent: bool) -> None:
        self._unread.setdefault(factory, {})[row.target] = row
        if urgent:
            self._is_urgent = True
            self.rests_until = now
        self._read_by(now if urgent else max(self.rests_until, now + constants.COALESCE_SECONDS))

    # --- what the agent calls -----------------------------------------------------------------------------

    @property
    def synced_at(self) -> float | None:
        return self._connected_at

    def set_peers(self, peers: Sequence[Address], now: float) -> None:  # noqa: ARG002 (as in `Gossip`)
        """Greet nobody, but expect them. Otherwise each factory would begin alone, and probe for itself."""
        self.met.unresolved = len(peers)

    def set_factory_row(self, row: FactoryRow, now: float) -> None:  # noqa: ARG002 (as in `Gossip`)
        if row != self.table.me.row:
            self.table.me.row = row
            for peer in self._peers.values():
                peer.table.factories[self.name].row = row

    def set_target_row(self, row: TargetRow, now: float, *, at_once: bool = False) -> None:
        if row != (before := self.table.announced.get(row.target)):
            self.table.me.targets[row.target] = self.table.announced[row.target] = row
            urgent = at_once or is_urgent(before, row, self.name)
            for peer in self._peers.values():
                peer.hear(self.name, row, now, urgent=urgent)

    def events(self) -> list[core.GossipEvent]:
        events = self._events
        self._events = []
        for factory, rows in self._unread.items():
            known = self.table.factories[factory].targets
            changes = {target: RowChange(known.find(target), row) for target, row in rows.items()}
            known.data.update(rows)
            events.append(core.RowsChanged(factory, changes, self._is_urgent))
        self._unread = {}
        self._is_urgent = False
        self._read_at = math.inf
        return events

    def next_timer(self) -> float:
        return self._read_at

    def wake(self, now: float) -> None:
        """Do nothing: the agent asks for `events` next."""

    def drain(self) -> list[core.Datagram | core.EpochRaised]:
        return []
