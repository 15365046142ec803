"""This factory itself: what keeps it from starting anything, and the row that it sends about itself.

`api/vetoes.py` declares the vetoes and what follows from each. This module only finds out which are in force.

*Settling*: after its start, or after a stall in which it heard nothing, a factory only listens. It does so
until it has completed a sync with a live peer, or for 15 s if it hears none. *Isolated*: the factory expects
others but hears none. It may still start machines, because it cannot know whether it is cut off or the last
one left; only its probes wait a little (`tickets.isolated_probe_delay`).
"""

from __future__ import annotations

import math

import msgspec

from vacnet.agent.events import AgentSettings
from vacnet.agent.host_facts import EVERY_TARGET, HostFacts
from vacnet.agent.members import RULE_VERSION
from vacnet.api.rules import Rule
from vacnet.api.vetoes import VETOES, Veto
from vacnet.gossip.constants import CONFLICT_SECONDS
from vacnet.gossip.membership import PeerContact
from vacnet.gossip.rows import FactoryRow, Flags

SETTLE_SECONDS = 15.0
"""Three of the shortest heartbeats: by then, every live factory in reach has been heard."""
MARGIN = 0.1
"""How far a value must return past its limit before the veto ends, so that the veto does not flap."""
STALL_SECONDS = 2.0
"""Twice the wait of a claim: after such a stall, others have started what they claimed meanwhile."""


class Host(msgspec.Struct):
    """Whether this factory may start machines."""

    settings: AgentSettings
    listening_since: float
    """Start, or end of the last stall."""
    facts: HostFacts = msgspec.field(default_factory=HostFacts)
    contact: PeerContact = PeerContact(0, None)
    conflict: str = ""
    conflict_at: float = -math.inf
    vetoes: tuple[Veto, ...] = ()
    """The vetoes in force, most important first."""
    is_isolated: bool = False
    wake_at: float = math.inf
    """When the vetoes change next if nothing else happens."""
    returned_at: float = 0.0
    """Start, or end of the last stall that was so long that others may have taken this host for gone."""

    def __post_init__(self) -> None:
        self.returned_at = self.listening_since

    def stalled(self, seconds: float, now: float) -> bool:
        """Record that the event loop was late; return whether others may have acted in the meantime.

        If so, the factory settles again, unless it was alone: a factory that joined during a short stall
        settles by itself.
        """
        if seconds <= STALL_SECONDS:
            return False
        if self.contact.live or seconds >= SETTLE_SECONDS:
            self.listening_since = now
        if seconds >= SETTLE_SECONDS:
            self.returned_at = now
        return True

    def note_conflict(self, words: str, now: float) -> None:
        """Record that another running factory has the same name."""
        self.conflict = words
        self.conflict_at = now

    @property
    def is_conflicted(self) -> bool:
        """Return whether another running factory has the same name."""
        return Veto.CONFLICT in self.vetoes

    @property
    def is_settling(self) -> bool:
        return Veto.SETTLING in self.vetoes

    @property
    def has_lasting_veto(self) -> bool:
        """Return whether a veto is in force that is not expected to pass within minutes."""
        return not all(VETOES[veto].is_passing for veto in self.vetoes)

    @property
    def why_workers_leave(self) -> str:
        """Return why a veto wants no further job begun here; empty if none does."""
        return next(filter(None, (VETOES[veto].why_workers_leave for veto in self.vetoes)), "")

    @property
    def load(self) -> float:
        """Return the load that counts against the limit."""
        return self.facts.load - self.facts.load_excess

    @property
    def load_limit(self) -> float:
        """Return the highest load allowed. The load is that of the whole host, not only of its machines."""
        return self.settings.overload_per_processor * max(self.settings.processors, self.facts.processors)

    def has_synced(self, synced_at: float | None) -> bool:
        """Return whether a sync has been completed since the factory began to listen."""
        return synced_at is not None and synced_at >= self.listening_since

    def update(self, contact: PeerContact, now: float) -> None:
        """Work out again which vetoes are in force: the daemon's, and those that the agent raises."""
        self.contact = contact
        self.wake_at = math.inf
        facts = self.facts
        is_past_deadline = facts.deadline_at is not None and now >= facts.deadline_at
        raised = {
            Veto.DRAINING: bool(facts.draining),
            Veto.CONFLICT: self._is_before(self.conflict_at + CONFLICT_SECONDS, now),
            Veto.DEADLINE: is_past_deadline and not facts.draining,  # otherwise it is that of the drain
            Veto.HEALTH: bool(facts.why_blocked(Rule.HEALTH_FAILED, EVERY_TARGET)),
            Veto.SETTLING: self._must_settle(contact, now),
            **self._shortages(),
        }
        self.vetoes = tuple(veto for veto in VETOES if raised.get(veto) or veto in facts.vetoes)
        self.is_isolated = contact.missing and not self.is_settling

    def _shortages(self) -> dict[Veto, bool]:
        """Compare the measurements with their limits, which are `MARGIN` stricter while a veto lasts."""
        facts = self.facts
        memory_min = round(self.settings.memory_free_bytes_min * (1 + self._margin(Veto.MEMORY)))
        disk_min = round(self.settings.disk_free_bytes_min * (1 + self._margin(Veto.DISK)))
        return {
            Veto.OVERLOAD: self.load > self.load_limit * (1 - self._margin(Veto.OVERLOAD)),
            Veto.MEMORY: facts.memory_free_bytes < memory_min,
            Veto.DISK: facts.disk_free_bytes < disk_min,
        }

    def set_facts(self, facts: HostFacts) -> bool:
        """Return whether they only bring new measurements, which cross no limit."""
        before = self.facts
        shortages = self._shortages()
        self.facts = facts
        measured = msgspec.structs.replace(
            before,
            load=facts.load,
            load_excess=facts.load_excess,
            memory_free_bytes=facts.memory_free_bytes,
            disk_free_bytes=facts.disk_free_bytes,
        )
        return facts != before and facts == measured and shortages == self._shortages()

    def _margin(self, veto: Veto) -> float:
        return MARGIN if veto in self.vetoes else 0.0

    def _is_before(self, end: float, now: float) -> bool:
        """Return whether `end` is still to come, and wake up then."""
        if now < end:
            self.wake_at = min(self.wake_at, end)
        return now < end

    def _must_settle(self, contact: PeerContact, now: float) -> bool:
        if self.has_synced(contact.synced_at):
            return False
        expects_others = contact.missing or bool(contact.met)
        return contact.live > 0 or (
            expects_others and self._is_before(self.listening_since + SETTLE_SECONDS, now)
        )

    def flags(self) -> Flags:
        flags = Flags.VETO if self.vetoes else Flags.NONE
        flags |= Flags.ISOLATED if self.is_isolated else Flags.NONE
        flags |= Flags.TROUBLE if self.facts.trouble else Flags.NONE
        flags |= Flags.MAY_BE_AWAY if self.settings.may_be_away else Flags.NONE
        for veto in self.vetoes:
            flags |= VETOES[veto].flag
        return flags

    def row(self, instance: bytes, processors_free: int, *, suspect: bool = False) -> FactoryRow:
        """Return this factory's row; `suspect` if it suspects itself. Gossip decides when to announce it."""
        settings = self.settings
        facts = self.facts
        free = max(0, processors_free)
        in_reserve = free if settings.overflow_after_seconds else 0
        return FactoryRow(
            name=settings.factory,
            advertise=settings.advertise,
            instance=instance,
            processors_total=settings.processors - in_reserve,
            processors_free=free - in_reserve,
            weight=0.0 if settings.overflow_after_seconds else settings.weight,
            flags=self.flags() | (Flags.SUSPECT if suspect else Flags.NONE),
            deadline_at=facts.deadline_at,
            rule_version=RULE_VERSION,
            settings_digest=settings.settings_digest,
            software_version=settings.software_version,
            load=facts.load,
            memory_free_bytes=facts.memory_free_bytes,
            disk_free_bytes=facts.disk_free_bytes,
            note=self._note(suspect=suspect),
            conditions=facts.conditions,
            shared=facts.shared,
            overflow_after_seconds=settings.overflow_after_seconds,
            processors_in_reserve=in_reserve,
        )

    def _note(self, *, suspect: bool) -> str:
        """Return what other hosts show about this one.

        Observers get it, perhaps unencrypted, so it has only fixed phrases, names of targets and the
        admin's own reasons: never the text of an error. It has no measurements: each change is sent to all.
        """
        facts = self.facts
        notes = [facts.draining, *(VETOES[veto].note for veto in self.vetoes)]
        notes += [_NOT_NOW] if facts.why_blocked(Rule.HEALTH_NOT_HERE, EVERY_TARGET) else []
        notes += [_TROUBLE] if facts.trouble else []
        notes += [_SUSPECT] if suspect else []
        notes += [f"{name} is {why}" for name, why in sorted(facts.holds.items())]
        return "; ".join(filter(None, notes))


_NOT_NOW = "its health_command lets nothing start for now"
_TROUBLE = "trouble with its record, stuck machines or crashes: run `vacnet health` there"
_SUSPECT = "a target's machines fail or find no work only on this host"
