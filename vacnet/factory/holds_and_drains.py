"""Drains and holds, as they are stored in the record and described to people.

They stay in force after restarts, upgrades and reboots, except a drain that was ordered until the next
reboot. They use wall time, because admins do, and because it survives a reboot.

The settings apply as well: `[factory] draining` also drains the host, and if both `shutdown_time` and a drain
set a deadline, the earlier one counts.

A host may have several drains, oldest first, because an order for a range of hosts keeps those with other
reasons. Each has its own deadline and its own end.
"""

from __future__ import annotations

import time
from collections.abc import Mapping, Sequence

import msgspec
from msgspec.structs import asdict, replace

from vacnet.config.sections import FactorySettings
from vacnet.fetch.gocdb import Outage
from vacnet.gossip.rows import Hold

DRAIN_KEY = "drain"
HOLDS_KEY = "holds"
"""The keys of drains and holds in the record."""

IN_SETTINGS = "[factory] draining = true"
NEAR_SECONDS = 600.0
"""Deadlines that are nearer than this are shown with seconds."""


class Drain(msgspec.Struct, frozen=True, kw_only=True):
    """A drain that an admin ordered. Times are in Unix seconds."""

    reason: str
    who: str
    since: float
    by: float | None = None
    """When the last machine must have ended. None: machines end by themselves."""
    now: bool = False
    """Whether all machines are stopped at once."""
    boot_id: str = ""
    """The boot with which the drain ends. Empty: only `vacnet undrain` ends it."""
    range_id: str = ""
    """Identifies the range of hosts for which it was ordered. Empty: it was ordered for this host alone."""
    is_kept: bool = False
    """Whether the host has had a drain for another range meanwhile. Undraining that range must not end it."""

    def summary(self) -> str:
        """Return a short description for tables, which show the deadline in a column."""
        since = clock_time(self.since)
        return f"draining since {since}{', ending machines' * self.now}: {self.reason} ({self.who})"

    def in_full(self) -> str:
        """Return a description with the deadline and what ends the drain."""
        gone = ""
        if self.by is not None:
            near = self.by - self.since < NEAR_SECONDS
            seconds = time.strftime(":%S", time.localtime(self.by)) if near else ""
            gone = f"; machines must end by {clock_time(self.by)}{seconds}"
        end = "the next reboot" if self.boot_id else "`vacnet undrain`"
        return f"{self.summary()}{gone}; the drain ends with {end}"


def with_drain(drains: Sequence[Drain], new: Drain) -> tuple[Drain, ...]:
    """Return a host's drains after an order to drain.

    An order replaces the drain with the same reason. Otherwise, an order for a range replaces only the one
    for the same range, and an order for this host alone replaces all.
    """
    same = next((one for one in drains if one.reason == new.reason), None)
    if new.range_id:
        others = (one for one in drains if one is not same and one.range_id != new.range_id)
        return *(replace(one, is_kept=True) for one in others), new
    if same is None:
        return (replace(new, is_kept=any(one.range_id or one.is_kept for one in drains)),)
    others = (one for one in drains if one is not same)
    return *others, replace(new, range_id=same.range_id, is_kept=same.is_kept)


def after_undrain(drains: Sequence[Drain], range_id: str) -> tuple[Drain, ...]:
    """Return the drains that an order to undrain leaves; an order for this host alone leaves none."""
    if not range_id:
        return ()
    if any(one.range_id == range_id for one in drains):
        return tuple(one for one in drains if one.range_id != range_id)
    return tuple(one for one in drains if one.is_kept)


class _LaterDrains(msgspec.Struct, frozen=True):
    """The record has these beside the fields of the oldest drain, which is all that older releases read."""

    later: tuple[Drain, ...] = ()


def encode_drains(drains: Sequence[Drain]) -> str:
    """Return the JSON for the record, or an empty string if there is no drain."""
    return msgspec.json.encode({**asdict(drains[0]), "later": drains[1:]}).decode() if drains else ""


def decode_drains(stored: str) -> tuple[Drain, ...]:
    """Return the drains from the record.

    Raises:
        ValueError: the record was written by an unknown version.
    """
    if not stored:
        return ()
    return msgspec.json.decode(stored, type=Drain), *msgspec.json.decode(stored, type=_LaterDrains).later


def summaries(drains: Sequence[Drain]) -> str:
    return "; ".join(one.summary() for one in drains)


def in_full(drains: Sequence[Drain]) -> str:
    return "; ".join(one.in_full() for one in drains)


def draining(settings: FactorySettings, drains: Sequence[Drain], outage: Outage | None = None) -> str:
    """Return why the host is drained, by an order or for another reason, or an empty string."""
    return "; ".join(filter(None, (summaries(drains), drained_by_settings(settings, outage))))


def drained_by_settings(settings: FactorySettings, outage: Outage | None) -> str:
    """Return what drains the host except an order (settings and outages), or an empty string."""
    return "; ".join(filter(None, (IN_SETTINGS if settings.draining else "", _outage_notice(outage))))


def _outage_notice(outage: Outage | None) -> str:
    return f"[downtime] draining for {describe_outage(outage)}" if outage else ""


def describe_outage(outage: Outage) -> str:
    times = f"from {clock_time(outage.start)} to {clock_time(outage.end)}"
    return f"an outage announced in GOCDB, {times}: {outage.description or 'no description'}"


def deadline(
    settings: FactorySettings, drains: Sequence[Drain], outage_at: float | None = None
) -> float | None:
    """Return when all machines must have ended, in Unix seconds, or None."""
    ordered = (one.since if one.now else one.by for one in drains)
    return min((at for at in (settings.shutdown_time, *ordered, outage_at) if at), default=None)


class HostHold(msgspec.Struct, frozen=True, kw_only=True):
    """A hold that applies only to this host; `since` is in Unix seconds."""

    reason: str
    who: str
    since: float

    def summary(self) -> str:
        return f"held on this host since {clock_time(self.since)}: {self.reason} ({self.who})"


class SpaceHold(msgspec.Struct, frozen=True, kw_only=True):
    """The last hold or release of a target in the whole space; `at` is in Unix seconds.

    Releases are stored too. Otherwise a factory that was offline would bring back an old hold.
    """

    number: int
    author: str
    at: float
    held: bool
    reason: str

    def summary(self) -> str:
        """Return a description of the hold, or an empty string if the target was released."""
        if not self.held:
            return ""
        return f"held across the space since {clock_time(self.at)} by {self.author}: {self.reason}"


class Holds(msgspec.Struct, frozen=True, kw_only=True):
    """All holds of this host and of the space, by target."""

    here: Mapping[str, HostHold] = {}
    space: Mapping[str, SpaceHold] = {}

    def with_here(self, target: str, hold: HostHold | None) -> Holds:
        """Return a copy in which a target's hold on this host is replaced, or removed if `hold` is None."""
        others = {name: other for name, other in self.here.items() if name != target}
        return replace(self, here=others | ({target: hold} if hold else {}))

    def with_space(self, target: str, hold: Hold, wall: float, now: float) -> Holds:
        """Return a copy with a new hold for the space; `wall` and `now` are the same moment on two clocks."""
        stored = SpaceHold(
            number=hold.number,
            author=hold.author,
            at=wall - (now - hold.at),
            held=hold.held,
            reason=hold.reason,
        )
        return replace(self, space={**self.space, target: stored})

    def summaries(self) -> dict[str, str]:
        """Return the targets that are held on this host, each with a description of the hold."""
        return {target: hold.summary() for target, hold in self.here.items()}

    def for_gossip(self, wall: float, now: float) -> dict[str, Hold]:
        """Return the holds of the space for gossip; `wall` and `now` are the same moment on two clocks."""
        return {
            target: Hold(one.number, one.author, now - max(0.0, wall - one.at), one.held, one.reason)
            for target, one in self.space.items()
        }


def encode_holds(holds: Holds) -> str:
    """Return the JSON for the record."""
    return msgspec.json.encode(holds).decode()


def decode_holds(stored: str) -> Holds:
    """Return the holds from the record.

    Raises:
        ValueError: the record was written by an unknown version.
    """
    return msgspec.json.decode(stored, type=Holds) if stored else Holds()


def clock_time(at: float) -> str:
    """Return a time in the local time zone, with the date unless it is today."""
    date, clock = time.strftime("%Y-%m-%d %H:%M", time.localtime(at)).split(" ")
    return clock if date == time.strftime("%Y-%m-%d") else f"{date} {clock}"
