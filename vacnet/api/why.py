"""What `vacnet why` shows: all that decides whether a factory starts a machine of a target.

Times are seconds before now (`ago`) or from now (`in`). Fields may be added but never renamed.
"""

from __future__ import annotations

import msgspec

from vacnet.api.past_share import PastShare
from vacnet.api.rules import Reason
from vacnet.api.space import RolloutState
from vacnet.decide.shares import Choice, Quota
from vacnet.quantities import duration, plural


class FactoryCounts(msgspec.Struct, frozen=True, kw_only=True):
    """One factory's counts for the target."""

    factory: str
    live: bool
    weight: float
    machines_running: int
    machines_starting: int
    processors: int
    """Processors used by running and starting machines and a live claim."""
    can: int
    proven: int
    unproven: int
    proofs: int
    """Proofs in the current window. Noworks, tickets and claim also refer to this window."""
    noworks: int
    uncontradicted: int
    tickets: tuple[int, ...]
    claim: int
    kept: int
    """Processors kept for one of its machines; 0: none."""
    last_code: int
    last_ago: float | None
    error_code: int
    error_ago: float | None
    awaited: int = 0
    """Processors that the factory is taking back from other targets for this one."""
    leaving: int = 0
    """Processors of this target's machines that were asked to leave."""
    doubted: bool = False
    """Whether the factory is not fit for the target, or a machine has lately failed or hung there."""
    overflow_after_seconds: int = 0
    """How long jobs wait before it takes them; 0: it is not in reserve."""


class QueueFacts(msgspec.Struct, frozen=True, kw_only=True):
    """What `queue` or `work_command` says about the target's queue."""

    is_used: bool
    """False while a live factory follows older rules."""
    is_expected: bool
    """Whether the first answer is still to come. Until then no machine starts."""
    waiting: int | None
    """How many jobs wait; None: there is no recent answer."""
    asked_by: str
    asked_ago: float | None
    """With `asked_by`, the newest answer, however old; None: there is none."""
    claimed: int
    """Machines that factories are about to start."""
    fails_on: tuple[str, ...]
    """Live factories on which the command failed the last time."""
    is_held: bool = False
    """Whether the target is held here or in the whole space, so that this factory does not ask."""
    set_aside: int = 0
    """Counted jobs that machines could not take. Only those above them get machines."""
    unserved: int | None = None
    """Counted jobs that still need a machine; None: not known, or a live factory follows older rules."""
    spare: int = 0
    """Machines that wait ready, or boot, beyond those for the waiting jobs."""
    spare_machines: int = 0
    """How many of those the target asks for."""
    is_at_share: bool = False
    """Whether some are missing because the target's share has no room for more."""
    is_command: bool = True
    """Whether `work_command` counts the jobs, and not `queue`."""
    running: int | None = None
    """Jobs that workers which stay hold; None: not known."""
    slots: int | None = None
    """Jobs that those workers can run at once, without the ones that leave; None: workers do not stay."""
    idle_seconds: int = 0
    """How long the last of them now stays without being needed."""


class WindowFacts(msgspec.Struct, frozen=True, kw_only=True):
    """The target's current window, and the counts in it."""

    number: int
    opener: str
    opened_ago: float
    length: float
    """Seconds of back-off."""
    streak: int
    open: bool
    state: str
    ends_in: float
    """Seconds; below 0: its back-off is over."""
    gain: int
    """How many more machines each proof lets start: the target's option, or more if the space is large and
    proofs take long."""
    proofs: int
    noworks: int
    uncontradicted: int
    unproven: int
    tickets_out: int
    machines_excusing: int | None = None
    """Those that excuse noworks of an open target; None: all, as in older releases."""


class Candidate(msgspec.Struct, frozen=True):
    """A factory that could start a machine, and its lot for the next free ticket; the lowest goes first."""

    factory: str
    lot: str
    """16 hexadecimal digits."""
    rank: int
    """The rank, counted from 0: it waits rank x 2 s, up to rank 8."""


class GrowthFacts(msgspec.Struct, frozen=True, kw_only=True):
    """How fast an open target grows."""

    processors: int
    """Across the space."""
    proven: int
    """Machines that found work, and those that replaced one that had."""
    allowance: float
    unproven: int
    """All other machines that may still find work. If jobs are counted: the jobs that have a machine."""
    candidates: int
    chance: float
    """The probability that this factory starts a machine within a second, if there is no `host_order`."""


class HoldFacts(msgspec.Struct, frozen=True, kw_only=True):
    """The target's last space-wide hold or release."""

    number: int
    author: str
    ago: float
    held: bool
    reason: str


class RoomFacts(msgspec.Struct, frozen=True, kw_only=True):
    """Room for a large target: how much may be kept in the space, and what this factory does about it."""

    quota: Quota
    lack: float
    """How far the target is below its share, in processors x weight."""
    allowed: int
    """How many factories may keep room."""
    starved_for: float | None
    """Seconds for which only lack of room has kept it from starting here; None: not starved."""
    begins_in: float | None
    """Seconds until this host keeps room, unless enough others do first; None: not its turn."""
    processors: int
    """Processors kept here; 0: none."""
    ends_in: float | None
    """Seconds it can still be kept."""


class RoomHolder(msgspec.Struct, frozen=True, kw_only=True):
    """Another target whose machines take room here."""

    target: str
    machines: int
    processors: int
    max_wallclock_seconds: int
    """How long each of them may run."""
    yield_seconds: float = 0
    """How long they get when they are asked to leave; 0: they are never asked, unless they stay."""
    stays: bool = False
    """Whether they are workers that stay, and leave on a signal."""


class Why(msgspec.Struct, frozen=True, kw_only=True):
    """Everything that decides whether this factory starts a machine of the target."""

    target: str
    factory: str
    share: float
    """`target_share` as set."""
    group: str
    hold: HoldFacts | None
    """None: it has never been held space-wide."""
    window: WindowFacts
    has: tuple[FactoryCounts, ...]
    """All factories counted, starting with this one."""
    next_ticket: int
    """The lowest free ticket, or the probe's during back-off; -1: none is free."""
    candidates: tuple[Candidate, ...]
    growth: GrowthFacts | None
    """Only for open targets."""
    kept: RoomFacts | None
    """Only for large targets, for which room may have to be kept."""
    reason: Reason | None
    """Why the target was or was not chosen in the last decision."""
    vetoes: tuple[Reason, ...]
    """Reasons that stop all targets on this host."""
    choice: Choice | None
    """This factory's last choice between targets; `choice_ago` says when."""
    choice_ago: float | None
    holders: tuple[RoomHolder, ...] = ()
    """If the target lacks room here: the targets that use the host, those with the most processors first."""
    room_in: float | None = None
    """Seconds until one of its machines fits here at the latest; None: it fits, or it is not known."""
    room_likely_in: float | None = None
    """The same if machines live as long as they usually do; None: that is not known."""
    queue: QueueFacts | None = None
    """Only for targets with a `work_command`."""
    host_order: tuple[str, ...] = ()
    """The factories that could start a machine, if they go in this order; `candidates` is then empty."""
    past: PastShare | None = None
    """What it has had lately; null without `share_half_life_days`."""
    rollout: RolloutState | None = None
    """Null while no machine is to be replaced."""


def describe_queue(queue: QueueFacts) -> str:
    """Return what the queue says or why that is not known, and where the command fails."""
    source = "work_command" if queue.is_command else "the queue"
    if not queue.is_used:
        return f"{source} is not used until all live factories are updated"
    ago = duration(queue.asked_ago or 0.0)
    if queue.waiting is not None:
        words = _describe_count(queue, ago)
    elif queue.is_held:
        words = f"{source} is not {'run' if queue.is_command else 'asked'} while the target is held"
    elif queue.is_expected:
        words = f"waiting for the first answer of {source}"
    else:
        since = "yet" if queue.asked_ago is None else f"for {ago}"
        effect = "machines look for work" if queue.slots is None else "workers stay, and at least one runs"
        words = f"no answer from {source} {since}, so {effect}"
    if not queue.fails_on:
        return words
    first, *rest = queue.fails_on
    return f"{words}; {source} fails on {first}" + (f" and {len(rest)} more" if rest else "")


def _describe_count(queue: QueueFacts, ago: str) -> str:
    jobs = plural(queue.waiting, "job") if queue.waiting else "no jobs"
    running = f", {queue.running} running" if queue.running else ""
    words = f"{jobs} waiting{running} ({queue.asked_by} asked {ago} ago)"
    if queue.set_aside:
        words += f"; machines could not take {queue.set_aside} of them"
    if queue.slots:
        words += f"; workers can run {queue.slots} at once, "
        words += f"and the last leaves after {duration(queue.idle_seconds)} without jobs"
    if queue.spare_machines:
        words += f"; {queue.spare} of {plural(queue.spare_machines, 'spare machine')}"
        words += ", because its share allows no more" if queue.is_at_share else ""
    return words
