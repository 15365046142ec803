"""News of other factories from gossip, prepared for the next decision.

Rows are stored unread until the next decision, because most are replaced before it. Everything else is
handled at once. One change arrives in many datagrams, first-hand and relayed, so the decision waits a moment
(`URGENT_DELAY_SECONDS`) and is made once for all of them. No machine is started on old news, because each
decision first reads all rows that have arrived.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping

import msgspec

from vacnet.agent.events import Effect, GatherAnswer, Notify
from vacnet.agent.scheduler import Scheduler
from vacnet.config.text import format_address
from vacnet.gossip import core
from vacnet.gossip.activity import RecentActivity
from vacnet.gossip.broadcast import is_same_answer
from vacnet.gossip.datagram_checks import refusal
from vacnet.gossip.table import RowChange

URGENT_DELAY_SECONDS = 0.05
"""How long a decision waits after an urgent row. An outcome at one factory must stop starts everywhere within
a second; this is a twentieth of that, and several times what the datagrams of one change need at a site."""
ROUTINE_DELAY_BEATS = 0.1
"""The same, in heartbeats, for news that is not urgent: counts, room, copies of another factory's window, and
who is there. That is half a second in a small space, and six in one of thousands, where such news never
ends."""

MEMBER_NEWS: Mapping[type[core.GossipEvent], tuple[str, bool]] = {
    core.FactoryLive: ("factory.live", False),
    core.FactorySilent: ("factory.silent", True),
    core.FactoryDeparted: ("factory.departed", False),
}
"""The event's name in the log, and whether it is a warning."""


class GossipInbox(msgspec.Struct):
    """Handles the events of gossip, and adds to `effects` what to do about them."""

    scheduler: Scheduler
    activity: RecentActivity
    effects: list[Effect]
    _unread: list[tuple[core.RowsChanged, float]] = msgspec.field(default_factory=list)
    """Rows that came since the last decision, and when."""

    def read_rows(self) -> None:
        """Read the rows of this factory's targets that have arrived since the last decision."""
        unread = self._unread
        self._unread = []
        for event, came_at in unread:
            for name, change in event.rows.items():
                if name in self.scheduler.targets:
                    self.scheduler.targets[name].space.row_changed(event.factory)
                    self.activity.row_changed(event.factory, change.before, change.after, came_at)

    def take(self, events: Iterable[core.GossipEvent], now: float) -> bool:
        """Handle gossip events; return whether a decision should follow at once."""
        urgent = False
        for event in events:
            urgent |= self._take(event, now)
        return urgent

    def _take(self, event: core.GossipEvent, now: float) -> bool:
        match event:
            case core.RowsChanged():
                self._keep_rows(event, now)
                self._note_targets_elsewhere(event, now)
            case core.FactoryChanged():
                member = self.scheduler.table.factories.get(event.factory)
                return member is not None and self.scheduler.factory_changed(member)
            case core.FactoryLive() | core.FactorySilent() | core.FactoryDeparted():
                name, is_warning = MEMBER_NEWS[type(event)]
                member = self.scheduler.table.factories.get(event.factory)
                is_excused = member is not None and member.may_be_away
                self.effects.append(Notify(name, {"factory": event.factory}, is_warning and not is_excused))
                self.scheduler.members_changed()
                self.scheduler.wake(now + self._routine_delay())
            case core.NameConflict():
                self.scheduler.host.note_conflict(event.message, now)
                fields = {"factory": event.factory, "words": event.message}
                self.effects.append(Notify("factory.conflict", fields, warning=True))
                return True
            case core.WrongKey(address, count, reason):
                why = str(refusal(address, reason))
                details = {"address": format_address(*address), "datagrams": count, "why": why}
                self.effects.append(Notify("gossip.wrong-key", details, warning=True))
            case core.VersionMismatch(address, message):
                where = format_address(*address)
                fields = {"address": where, "why": f"ignoring the factory at {where}: {message}"}
                self.effects.append(Notify("gossip.other-version", fields, warning=True))
            case core.QueryReceived():
                self.effects.append(GatherAnswer(event.query))
        return False

    def _keep_rows(self, event: core.RowsChanged, now: float) -> None:
        if self.scheduler.targets.keys().isdisjoint(event.rows):
            return
        unread = {}
        has_news = False
        for name, change in event.rows.items():
            is_repeated = self._is_still_empty(name, change, now)
            has_news |= not is_repeated
            space = self.scheduler.targets[name].space if is_repeated else None
            if space and space.is_at_rest(now) and event.factory in space.totals.reports:
                space.repeat_answer(event.factory, change.after, now)
            else:
                unread[name] = change
        self._unread.append((msgspec.structs.replace(event, rows=unread), now))
        if has_news:
            self.scheduler.wake(now + (URGENT_DELAY_SECONDS if event.urgent else self._routine_delay()))

    def _note_targets_elsewhere(self, event: core.RowsChanged, now: float) -> None:
        """Look again for targets that this host lacks, if one has come or gone."""
        for name, change in event.rows.items():
            if (target := self.scheduler.targets.get(name)) and target.has_share:
                continue
            if bool(change.before and change.before.share) != bool(change.after.share):
                self.scheduler.only_elsewhere = None
                self.scheduler.wake(now + self._routine_delay())

    def _is_still_empty(self, name: str, change: RowChange, now: float) -> bool:
        """Return whether a row only says once more that no job waits, which needs no decision."""
        target = self.scheduler.targets.get(name)
        if target is None or not target.demand.is_empty or target.space.source.needs_every_answer:
            return False
        return not change.after.waiting and is_same_answer(change.before, change.after, now)

    def _routine_delay(self) -> float:
        return ROUTINE_DELAY_BEATS * self.scheduler.table.heartbeat.seconds
