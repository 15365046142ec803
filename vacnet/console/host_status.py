"""The state of a host in a word or two."""

from __future__ import annotations

import msgspec

from vacnet.api.space import FactoryFlag, FactoryState
from vacnet.console.model import Tone
from vacnet.gossip.liveness import Liveness


class FactoryStatus(msgspec.Struct, frozen=True):
    """The condition of a factory in a word or two."""

    name: str
    tone: Tone
    flag: Liveness | FactoryFlag
    """The state or flag of factories with this status."""
    meaning: str = ""
    """What the status means and what to do, for a factory without a note."""


STATUSES: tuple[FactoryStatus, ...] = (
    FactoryStatus("silent", Tone.BAD, Liveness.SILENT),
    FactoryStatus("stopped", Tone.FAINT, Liveness.DEPARTED),
    FactoryStatus(
        "conflict", Tone.BAD, FactoryFlag.CONFLICT, "two factories have this name; stop or rename one of them"
    ),
    FactoryStatus("never heard from", Tone.WARN, Liveness.UNKNOWN),
    FactoryStatus("draining", Tone.WARN, FactoryFlag.DRAINING, "not starting new machines"),
    FactoryStatus(
        "settling", Tone.PLAIN, FactoryFlag.SETTLING, "listening to other factories before starting machines"
    ),
    FactoryStatus("blocked", Tone.WARN, FactoryFlag.VETO),
    FactoryStatus(
        "isolated",
        Tone.WARN,
        FactoryFlag.ISOLATED,
        "no contact with other factories, working alone; run `vacnet peers check` on this factory's host",
    ),
    FactoryStatus("in trouble", Tone.WARN, FactoryFlag.TROUBLE),
    FactoryStatus("suspect", Tone.WARN, FactoryFlag.SUSPECT),
    FactoryStatus("live", Tone.PLAIN, Liveness.LIVE),
)
"""All statuses, the worst first. The first one that applies is shown."""
LIVE = STATUSES[-1]
IN_RESERVE = FactoryStatus("in reserve", Tone.PLAIN, Liveness.LIVE)
"""In place of `LIVE`, for a factory with `overflow_after_seconds`."""
AWAY = FactoryStatus("away", Tone.FAINT, Liveness.DEPARTED)
"""In place of any other, for a factory with `may_be_away` that is not live."""
RANKS = {status.name: rank for rank, status in enumerate((*STATUSES, IN_RESERVE, AWAY))}


def status_of(factory: FactoryState) -> FactoryStatus:
    """Return the worst status that applies to a factory."""
    if factory.is_live and not factory.flags:
        return IN_RESERVE if factory.overflow_after_seconds else LIVE
    if factory.is_away:
        return AWAY
    flags = {factory.state, *factory.flags}
    return next((status for status in STATUSES if status.flag in flags), LIVE)


def status_rank(factory: FactoryState) -> int:
    """Return the rank of a factory's status; 0 is the worst."""
    return RANKS[status_of(factory).name]
