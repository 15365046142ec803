"""This factory itself: what keeps it from starting anything, its own row, and the factories it has met.

*Settling*: after its start, or after a stall in which it heard nothing, a factory only listens. It does so
until it has completed a sync with a live peer, or for 15 s if it hears none. *Isolated*: the factory expects
others but hears none. It may still start machines, because it cannot know whether it is cut off or the last
one left; only its probes wait a little (`tickets.isolated_probe_delay`).

Load, free memory and free disk are announced only if they have changed by a quarter after half a minute, or
when the row is sent anyway. Otherwise an idle space would gossip about its load all the time.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Container, Iterable, Sequence

import msgspec
from msgspec.structs import replace

from vacnet.agent.events import AgentSettings, HostFacts, MetMember, PersistMembers, Reason
from vacnet.agent.rule_versions import newest_rule_version
from vacnet.gossip.constants import CONFLICT_SECONDS, SAVED_MEMBERS_MAX
from vacnet.gossip.messages import Address
from vacnet.gossip.rows import FactoryRow, Flags
from vacnet.gossip.table import Member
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


class PeerContact(msgspec.Struct, frozen=True):
    """Which other factories this one hears, and which it should hear but does not."""

    live: int
    """Live factories besides this one."""
    synced_at: float | None
    """When a sync with a live peer was last complete."""
    missing: bool = False
    """Whether none is live, although a configured peer or a factory that never said goodbye should be."""
    met: Collection[str] = ()
    """If none is live: the factories that this one has met and that never said goodbye."""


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
        """Return the words of each veto, empty if it is not in force, in the order that an admin wants."""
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
            "host.memory": self._lack("memory", facts.memory_free_bytes, settings.memory_free_bytes_min),
            "host.disk": facts.disk_unusable
            or self._lack("disk", facts.disk_free_bytes, settings.disk_free_bytes_min),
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

    def _lack(self, what: str, free: int, least: int) -> str:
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
        """Return the flags of the factory's row."""
        rules = {reason.rule for reason in self.reasons}
        flags = Flags.VETO if rules else Flags.NONE
        flags |= Flags.ISOLATED if self.is_isolated else Flags.NONE
        flags |= Flags.TROUBLE if self.facts.trouble else Flags.NONE
        for rule, flag in _FLAGS.items():
            flags |= flag if rule in rules else Flags.NONE
        return flags


_FLAGS = {"host.draining": Flags.DRAINING, "host.settling": Flags.SETTLING, "host.conflict": Flags.CONFLICT}


ANNOUNCE_SECONDS = 30.0
MOVED_BY = 0.25


class OwnFactoryRow(msgspec.Struct):
    """Builds this factory's row, and remembers which measured values it announced last."""

    instance: bytes
    announced: HostFacts = msgspec.field(default_factory=HostFacts)
    """The default until something is measured; the first measured values are announced at once."""
    announced_at: float = 0.0
    last: FactoryRow | None = None

    def first(self, settings: AgentSettings) -> FactoryRow:
        """Return the row of a factory that has measured nothing yet."""
        return FactoryRow(
            name=settings.factory,
            advertise=settings.advertise,
            instance=self.instance,
            processors_total=settings.processors,
            processors_free=settings.processors,
            weight=settings.weight,
            rule_version=newest_rule_version(),
            settings_digest=settings.settings_digest,
            software_version=settings.software_version,
        )

    def current(
        self, settings: AgentSettings, host: Host, free: int, now: float, *, suspect: bool = False
    ) -> FactoryRow:
        """Return the current row, with `free` processors; `suspect` if the factory suspects itself."""
        row = replace(
            self.first(settings),
            processors_free=max(0, free),
            flags=host.flags() | (Flags.SUSPECT if suspect else Flags.NONE),
            deadline_at=host.facts.deadline_at,
        )
        due = now - self.announced_at >= ANNOUNCE_SECONDS and _moved(self.announced, host.facts)
        if due or self.announced == HostFacts() or _measured(row, self.announced) != self.last:
            self.announced, self.announced_at = host.facts, now
        self.last = _measured(row, self.announced)
        return self.last


def _measured(row: FactoryRow, facts: HostFacts) -> FactoryRow:
    return replace(
        row, load=facts.load, memory_free_bytes=facts.memory_free_bytes, disk_free_bytes=facts.disk_free_bytes
    )


def _moved(before: HostFacts, after: HostFacts) -> bool:
    pairs = (
        (before.load, after.load),
        (before.memory_free_bytes, after.memory_free_bytes),
        (before.disk_free_bytes, after.disk_free_bytes),
    )
    return any(abs(new - old) > MOVED_BY * max(abs(old), 1.0) for old, new in pairs)


class Members:
    """The factories that this one has met: each has answered at its address."""

    def __init__(self, met: Iterable[MetMember]) -> None:
        """Start with the factories that the record has kept."""
        self._met = {member.name: member for member in met}
        self.unresolved = 0
        """Configured peers of which no address is known."""

    def meet(self, name: str, address: Address) -> list[PersistMembers]:
        """Add a factory, or move it to the end as the newest."""
        member = MetMember(name, address)
        if self._met.get(name) == member:
            return []
        self._met.pop(name, None)
        return self._keep([*self._met.values(), member])

    def forget(self, name: str) -> list[PersistMembers]:
        """Drop a factory that gossip has forgotten, or that left for good."""
        if name not in self._met:
            return []
        return self._keep([member for member in self._met.values() if member.name != name])

    def give_up(self, address: Address, known: Container[str]) -> list[PersistMembers]:
        """Forget factories at an address where nobody answers, unless gossip still knows them."""
        left = [member for member in self._met.values() if member.address != address or member.name in known]
        return self._keep(left) if len(left) < len(self._met) else []

    def missed(self, others: Sequence[Member], unanswered: Iterable[Address]) -> tuple[bool, frozenset[str]]:
        """Return whether any factory should be live, and those that were met and never said goodbye.

        This is only asked when none is live. A factory from an earlier run that no peer list names may be
        gone for good, so it is among those met, but no reason for a warning.

        Args:
            others: All other factories of the table.
            unanswered: The configured peers that do not answer.
        """
        left = [member for member in others if member.departed_at is not None]
        empty = {address for member in left for address in _addresses(member)}
        met = frozenset({*self._met, *(member.name for member in others)} - {member.name for member in left})
        silent = len(left) < len(others)
        return silent or self.unresolved > 0 or not empty.issuperset(unanswered), met

    def _keep(self, members: Sequence[MetMember]) -> list[PersistMembers]:
        """Store these factories in the record; if there are too many, only those met last."""
        self._met = {member.name: member for member in members[-SAVED_MEMBERS_MAX:]}
        return [PersistMembers(tuple(self._met.values()))]


def _addresses(member: Member) -> tuple[Address | None, ...]:
    return member.address, *(member.link.sources if member.link else ())
