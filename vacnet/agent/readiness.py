"""This factory itself: what keeps it from starting anything, and the row that it sends about itself.

*Settling*: after its start, or after a stall in which it heard nothing, a factory only listens. It does so
until it has completed a sync with a live peer, or for 15 s if it hears none. *Isolated*: the factory expects
others but hears none. It may still start machines, because it cannot know whether it is cut off or the last
one left; only its probes wait a little (`tickets.isolated_probe_delay`).
"""

from __future__ import annotations

import math

import msgspec

from vacnet.agent.events import AgentSettings, HostFacts, Reason
from vacnet.agent.space_target import RULE_VERSION
from vacnet.gossip.constants import CONFLICT_SECONDS
from vacnet.gossip.membership import PeerContact
from vacnet.gossip.rows import FactoryRow, Flags
from vacnet.quantities import size

SETTLE_SECONDS = 15.0
"""Three of the shortest heartbeats: by then, every live factory in reach has been heard."""
ISOLATED = Reason(
    "",
    "host.isolated",
    "isolated: no contact with other factories, carrying on alone; run `vacnet peers check`",
)
"""Shown together with the vetoes, but stops nothing."""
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
    reasons: tuple[Reason, ...] = ()
    """The vetoes in force."""
    is_settling: bool = False
    is_isolated: bool = False
    wake_at: float = math.inf
    """When the vetoes change next if nothing else happens."""

    def stalled(self, seconds: float, now: float) -> bool:
        """Record that the event loop was late; return whether others may have acted in the meantime.

        If so, the factory settles again, unless it was alone: a factory that joined during a short stall
        settles by itself.
        """
        if seconds <= STALL_SECONDS:
            return False
        if self.contact.live or seconds >= SETTLE_SECONDS:
            self.listening_since = now
        return True

    def in_conflict(self, words: str, now: float) -> None:
        """Record that another running factory has the same name."""
        self.conflict, self.conflict_at = words, now

    @property
    def is_conflicted(self) -> bool:
        """Return whether another running factory has the same name."""
        return self._has_veto("host.conflict")

    def has_synced(self, synced_at: float | None) -> bool:
        """Return whether a sync has been completed since the factory began to listen."""
        return synced_at is not None and synced_at >= self.listening_since

    def update(self, contact: PeerContact, now: float) -> None:
        """Work out again which vetoes are in force."""
        self.contact, self.wake_at = contact, math.inf
        settling = self._settling(contact, now)
        vetoes = self._vetoes(settling, now)
        self.reasons = tuple(Reason("", rule, words) for rule, words in vetoes.items() if words)
        self.is_settling = bool(settling)
        self.is_isolated = contact.missing and not settling

    def _vetoes(self, settling: str, now: float) -> dict[str, str]:
        """Return the words of each veto, empty if it is not in force, most important first."""
        facts, settings = self.facts, self.settings
        has_to_be_empty = facts.deadline_at is not None and now >= facts.deadline_at
        return {
            "host.draining": facts.draining,
            "host.settings": facts.settings_bad,
            "host.conflict": self._until(self.conflict, self.conflict_at + CONFLICT_SECONDS, now),
            # Any other deadline is that of a drain.
            "host.deadline": "the host's deadline has passed; change or remove shutdown_time in [factory]"
            if has_to_be_empty and not facts.draining
            else "",
            "host.crashes": facts.crashes,
            "host.settling": settling,
            "host.overload": self._overload(),
            "host.memory": self._shortage("memory", facts.memory_free_bytes, settings.memory_free_bytes_min),
            "host.disk": facts.disk_unusable
            or self._shortage("disk", facts.disk_free_bytes, settings.disk_free_bytes_min),
        }

    def _has_veto(self, rule: str) -> bool:
        return any(reason.rule == rule for reason in self.reasons)

    def _overload(self) -> str:
        # The load is that of the whole host, so a part of it may come from other work there.
        per_processor = self.settings.overload_per_processor
        limit = per_processor * max(self.settings.processors, self.facts.processors)
        end, load = limit * (1 - MARGIN), self.facts.load
        if load <= (end if self._has_veto("host.overload") else limit):
            return ""
        setting = f"overload_per_processor = {per_processor:g} in [factory]"
        if load > limit:
            return f"the load of {load:.1f} exceeds the limit of {limit:.1f} ({setting})"
        return (
            f"the load is {load:.1f}, back below the limit of {limit:.1f}, but no machines will start until "
            f"it falls to {end:.1f} ({setting})"
        )

    def _shortage(self, what: str, free: int, least: int) -> str:
        end = round(least * (1 + MARGIN))
        if free >= (end if self._has_veto(f"host.{what}") else least):
            return ""
        setting = f"{what}_free_min in [factory]"
        if free < least:
            return f"only {size(free)} of {what} is free, but {setting} is {size(least)}"
        return (
            f"{size(free)} of {what} is free, but no machines will start until {size(end)} is free, "
            f"{MARGIN:.0%} more than {setting}"
        )

    def _until(self, words: str, end: float, now: float) -> str:
        """Return `words` until `end`, and wake up then."""
        if not words or now >= end:
            return ""
        self.wake_at = min(self.wake_at, end)
        return words

    def _settling(self, contact: PeerContact, now: float) -> str:
        if self.has_synced(contact.synced_at):
            return ""
        if contact.live:
            return "settling: waiting for a full sync with a live peer"
        if not (contact.missing or contact.met):
            return ""
        end = self.listening_since + SETTLE_SECONDS
        return self._until("settling: waiting to hear from another factory", end, now)

    def conditions(self) -> tuple[Reason, ...]:
        """Return what an admin should know of this host: its vetoes, and that it is isolated."""
        return (*self.reasons, ISOLATED) if self.is_isolated else self.reasons

    def flags(self) -> Flags:
        flags = Flags.VETO if self.reasons else Flags.NONE
        flags |= Flags.ISOLATED if self.is_isolated else Flags.NONE
        flags |= Flags.TROUBLE if self.facts.trouble else Flags.NONE
        for reason in self.reasons:
            flags |= _FLAGS.get(reason.rule, Flags.NONE)
        return flags

    def row(self, instance: bytes, processors_free: int, *, suspect: bool = False) -> FactoryRow:
        """Return this factory's row; `suspect` if it suspects itself. Gossip decides when to announce it."""
        settings, facts = self.settings, self.facts
        return FactoryRow(
            name=settings.factory,
            advertise=settings.advertise,
            instance=instance,
            processors_total=settings.processors,
            processors_free=max(0, processors_free),
            weight=settings.weight,
            flags=self.flags() | (Flags.SUSPECT if suspect else Flags.NONE),
            deadline_at=facts.deadline_at,
            rule_version=RULE_VERSION,
            settings_digest=settings.settings_digest,
            software_version=settings.software_version,
            load=facts.load,
            memory_free_bytes=facts.memory_free_bytes,
            disk_free_bytes=facts.disk_free_bytes,
        )


_FLAGS = {"host.draining": Flags.DRAINING, "host.settling": Flags.SETTLING, "host.conflict": Flags.CONFLICT}
