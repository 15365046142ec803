"""The rules by which a factory starts a machine or does not, and what `vacnet why` advises for each.

The names are promised. Structs hold them as text, because stored decisions and newer factories may have
names that this release does not know. `agent/` applies the rules, and `view/reasons.py` explains each case.
The rules that stop all targets on a host are declared in `vetoes.py`.
"""

from __future__ import annotations

import enum
from collections.abc import Mapping

import msgspec

from vacnet.api.vetoes import VETOES
from vacnet.decide.shares import Choice


class Rule(enum.StrEnum):
    """Why a target was or was not chosen."""

    # Shown together with the vetoes, but stops nothing.
    HOST_ISOLATED = "host.isolated"

    # Constraints: the target cannot start on this host.
    TARGET_BUG = "target.bug"
    SHARE_NONE = "share.none"
    HOLD_SPACE = "hold.space"
    HOLD_HERE = "hold.here"
    HOST_VETO = "host.veto"
    HEALTH_FAILED = "health.failed"
    HEALTH_NOT_HERE = "health.not-here"
    HEALTH_UNCHECKED = "health.unchecked"
    VERSION_MISSED = "version.missed"
    ENGINE_AWAY = "engine.away"
    CLOUD_UNFIT = "cloud.unfit"
    CVMFS_AWAY = "cvmfs.away"
    CREDENTIALS_AWAY = "credentials.away"
    QUEUE_AWAY = "queue.away"
    TARGET_NOT_MADE = "target.not-made"
    LOCAL_SUSPECT = "local.suspect"
    LOCAL_BACK_OFF = "local.back-off"
    LOCAL_DRAINED = "local.drained"  # a queue was emptied; no host is drained
    VERSION_OLD = "version.old"
    CAP_FACTORY = "cap.factory"
    CAP_SPACE = "cap.space"
    QUOTA_UNKNOWN = "quota.unknown"
    QUOTA_USED_UP = "quota.used-up"
    FIT_NEVER = "fit.never"
    FILES_AWAY = "files.away"
    OVERFLOW_RESERVE = "overflow.reserve"
    TIME_SHORT = "time.short"
    ROOM_EPILOG = "room.epilog"
    ROOM_AWAITED = "room.awaited"
    ROOM_FILLING = "room.filling"
    ROOM_SUPERSLOT = "room.superslot"
    ROOM_KEPT = "room.kept"
    FIT_NONE = "fit.none"
    CLOUD_BUILDING = "cloud.building"

    # It could start here, and waits for work or for its turn.
    WINDOW_BACK_OFF = "window.back-off"
    QUEUE_UNANSWERED = "queue.unanswered"
    QUEUE_EMPTY = "queue.empty"
    QUEUE_SERVED = "queue.served"
    MINIMUM_MET = "minimum.met"
    SHARE_GROWING = "share.growing"
    ORDER_OTHER_HOST = "order.other-host"
    CLAIM_OUTBID = "claim.outbid"
    CAP_CLAIMED = "cap.claimed"
    TICKET_NONE_FREE = "ticket.none-free"
    TICKET_WAITING = "ticket.waiting"
    TICKET_READY_TO_CLAIM = "ticket.ready-to-claim"
    TICKET_CLAIMED = "ticket.claimed"
    OPEN_NOT_DRAWN = "open.not-drawn"
    CHOICE_PAUSE = "choice.pause"
    CHOICE_KEPT = "choice.kept"
    CHOICE_GAVE_WAY = "choice.gave-way"
    SHARE_OTHER = "share.other"
    CHOSEN = "chosen"


LACKS_ROOM = frozenset(
    {
        Rule.QUOTA_USED_UP,
        Rule.FIT_NEVER,
        Rule.ROOM_EPILOG,
        Rule.ROOM_AWAITED,
        Rule.ROOM_FILLING,
        Rule.ROOM_SUPERSLOT,
        Rule.ROOM_KEPT,
        Rule.FIT_NONE,
    }
)
"""Only room is missing, so a factory may keep some or take some back. With `FIT_NONE`, machines have it."""
UNFIT = (
    Rule.SHARE_NONE,
    Rule.HOLD_HERE,
    Rule.HEALTH_FAILED,
    Rule.HEALTH_NOT_HERE,
    Rule.VERSION_MISSED,
    Rule.ENGINE_AWAY,
    Rule.CLOUD_UNFIT,
    Rule.CVMFS_AWAY,
    Rule.CREDENTIALS_AWAY,
    Rule.QUEUE_AWAY,
    Rule.FILES_AWAY,
    Rule.TARGET_NOT_MADE,
    Rule.LOCAL_SUSPECT,
)
"""The constraints that last until something is repaired or released. A veto says so in its own row."""
HOST_IN_USE = frozenset({Rule.FIT_NONE, Rule.SHARE_OTHER})
"""Other machines use the host. All is well with that if the target has its share."""
NO_JOB_KNOWN = frozenset({Rule.QUEUE_UNANSWERED, Rule.QUEUE_EMPTY, Rule.QUEUE_SERVED, Rule.MINIMUM_MET})
"""The queue has named no job that lacks a machine."""
FOR_PILOTS = frozenset(
    {
        Rule.WINDOW_BACK_OFF,
        Rule.TICKET_NONE_FREE,
        Rule.TICKET_WAITING,
        Rule.TICKET_READY_TO_CLAIM,
        Rule.TICKET_CLAIMED,
    }
)
"""Their names have terms that owners of long-running workers need not know."""


class Reason(msgspec.Struct, frozen=True):
    """Why a target was or was not chosen. If `target` is empty, the reason applies to the whole host."""

    target: str
    rule: str
    """Stable name: `host.draining`, `window.back-off`, `ticket.waiting`, `share.other`, `chosen` …"""
    words: str = ""
    numbers: Mapping[str, float | int | str] = msgspec.field(default_factory=dict)


class Decision(msgspec.Struct, frozen=True):
    """One scheduling decision: which target was chosen, and the reason for each target."""

    at: float
    """Monotonic seconds."""
    chosen: str
    """The chosen target. Empty if no target was chosen."""
    reasons: tuple[Reason, ...]
    choice: Choice | None = None
    """The random draw that is weighted by share. Null if no draw was made."""


class Advice(msgspec.Struct, frozen=True):
    """What a rule means for a target, and what helps."""

    verdict: str
    remedy: str = ""
    """May have `{target}` and `{opener}`. Empty: nothing needs doing, or the explanation says it."""
    may_be_harmless: bool = False
    """If so, the remedy is given only when this rule decides."""


NO_START = "no machines will start for now"
_SOON = "a machine may start soon"
_ANY_SECOND = "a machine may start any second"
_ABOUT_TO = "a machine is about to start"
_SEE_LOGS = "`vacnet events --target {target}` lists recent machines, and `vacnet logs ID` shows their output"

ADVICE: Mapping[str, Advice] = {
    **{veto: Advice(kind.verdict or NO_START, kind.remedy) for veto, kind in VETOES.items()},
    Rule.HOST_ISOLATED: Advice(_SOON),
    Rule.TARGET_BUG: Advice(NO_START, "please report it, with the traceback from `journalctl -u vacnet`"),
    Rule.SHARE_NONE: Advice(NO_START),
    Rule.HOLD_SPACE: Advice(NO_START, "run `vacnet target release {target} --space`"),
    Rule.HOLD_HERE: Advice(NO_START, "run `vacnet target release {target}`"),
    Rule.HOST_VETO: Advice(NO_START),
    Rule.HEALTH_UNCHECKED: Advice(_SOON),
    Rule.HEALTH_FAILED: Advice(NO_START),
    Rule.HEALTH_NOT_HERE: Advice("no machines start on this host for now"),
    Rule.VERSION_MISSED: Advice("no machines start on this host for now"),
    Rule.ENGINE_AWAY: Advice(NO_START, "run `vacnet doctor`"),
    Rule.CLOUD_UNFIT: Advice("this factory cannot run its machines"),
    Rule.CVMFS_AWAY: Advice(NO_START),
    Rule.CREDENTIALS_AWAY: Advice(NO_START),
    Rule.QUEUE_AWAY: Advice(
        "no workers start on this host for now", "run `vacnet config check` on this host"
    ),
    Rule.TARGET_NOT_MADE: Advice(NO_START, "`vacnet events --target {target}` lists previous attempts"),
    Rule.LOCAL_SUSPECT: Advice(NO_START, _SEE_LOGS),
    Rule.LOCAL_BACK_OFF: Advice(NO_START, _SEE_LOGS),
    Rule.LOCAL_DRAINED: Advice(NO_START),
    Rule.VERSION_OLD: Advice("machines start on other hosts"),
    Rule.CAP_FACTORY: Advice("it has all the machines that its limit allows on this host"),
    Rule.CAP_SPACE: Advice("it has all the machines that its limits allow"),
    Rule.QUOTA_UNKNOWN: Advice("machines start when the cloud has responded"),
    Rule.QUOTA_USED_UP: Advice(
        "a machine starts when the project has room for it",
        "nothing, if the project is simply full; for more servers, ask for a larger quota or raise "
        "processors in [runtimes.openstack]",
        may_be_harmless=True,
    ),
    Rule.FIT_NEVER: Advice(
        NO_START,
        "nothing, if other hosts are larger; otherwise lower the target's requirements (min_processors, "
        "memory_per_processor, disk_gb_per_processor or gpus), or raise this host's limits in [factory]",
        may_be_harmless=True,
    ),
    Rule.FILES_AWAY: Advice(NO_START),
    Rule.OVERFLOW_RESERVE: Advice("this factory is in reserve"),
    Rule.TIME_SHORT: Advice(NO_START),
    Rule.ROOM_EPILOG: Advice("a machine can start when an epilog has run"),
    Rule.ROOM_AWAITED: Advice("a machine starts when other machines have left"),
    Rule.ROOM_FILLING: Advice(NO_START),
    Rule.ROOM_SUPERSLOT: Advice(NO_START),
    Rule.ROOM_KEPT: Advice(NO_START),
    Rule.FIT_NONE: Advice("a machine starts when there is room"),
    Rule.CLOUD_BUILDING: Advice(
        "a machine starts when the cloud has finished building a server",
        "nothing, unless the project fills too slowly; then raise max_servers_building in "
        "[runtimes.openstack], if the cloud's admins agree",
        may_be_harmless=True,
    ),
    Rule.WINDOW_BACK_OFF: Advice(
        "paused; vacnet tries again when the back-off ends",
        "nothing, if the target has no work; otherwise `vacnet target wake {target}` ends the "
        "back-off, and `vacnet machines --ended 20 --factory {opener}` shows how its machines ended",
        may_be_harmless=True,
    ),
    Rule.QUEUE_UNANSWERED: Advice(NO_START),
    Rule.QUEUE_EMPTY: Advice("a machine starts when a job is waiting"),
    Rule.QUEUE_SERVED: Advice("all waiting jobs have a machine"),
    Rule.MINIMUM_MET: Advice("it has all the workers that min_machines_running asks for"),
    Rule.SHARE_GROWING: Advice(
        "it has its share; more machines start when the other targets have their shares"
    ),
    Rule.ORDER_OTHER_HOST: Advice("machines start on other hosts"),
    Rule.CLAIM_OUTBID: Advice(NO_START),
    Rule.CAP_CLAIMED: Advice(_ABOUT_TO),
    Rule.TICKET_NONE_FREE: Advice(NO_START),
    Rule.TICKET_WAITING: Advice(_SOON),
    Rule.TICKET_READY_TO_CLAIM: Advice(_SOON),
    Rule.TICKET_CLAIMED: Advice(_ABOUT_TO),
    Rule.OPEN_NOT_DRAWN: Advice(_ANY_SECOND),
    Rule.CHOICE_PAUSE: Advice(_ANY_SECOND),
    Rule.CHOICE_KEPT: Advice(_SOON),
    Rule.CHOICE_GAVE_WAY: Advice("another target goes first"),
    Rule.SHARE_OTHER: Advice("another target goes first"),
    Rule.CHOSEN: Advice("a machine is being started"),
}


def advice_for(rule: str) -> Advice:
    """Return the advice for a rule, also for one of a newer release."""
    return ADVICE.get(rule, Advice(NO_START))
