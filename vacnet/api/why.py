"""What `vacnet why` shows: all that decides whether a factory starts a machine of a target.

Times are seconds before now (`ago`) or from now (`in`). Fields may be added but never renamed.
"""

from __future__ import annotations

import msgspec

from vacnet.api.evidence import EvidenceFacts
from vacnet.api.past_share import PastShare
from vacnet.api.rules import Reason
from vacnet.api.shortage import Minimum, Shortage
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
    """Processors of its running and starting machines, and of a machine that it is about to start."""
    can: int
    proven: int
    """Running machines with a proof, or with evidence of work, which counts as one while it lasts."""
    unproven: int
    proofs: int
    """Proofs in the current window. `noworks`, `tickets` and `claim` also refer to this window."""
    noworks: int
    uncontradicted: int
    tickets: tuple[int, ...]
    claim: int
    kept: int
    """Processors that the factory keeps free for a machine of the target."""
    last_code: int
    last_ago: float | None
    error_code: int
    error_ago: float | None
    awaited: int = 0
    """Processors that the factory is reclaiming from other targets for this target."""
    leaving: int = 0
    """Processors of this target's machines that were asked to leave."""
    doubted: bool = False
    """Whether the factory is unsuitable for the target, or a machine has recently failed or hung there."""
    overflow_after_seconds: int = 0
    """How long jobs must wait before the factory takes them, or 0 if it is not in reserve."""
    machines_waiting: int = 0
    """Unproven machines that are idle at an age at which others have shown their work."""
    proven_earlier: int = 0
    """The part of `proven` that was started in earlier windows, and so does not let the target grow."""
    possible: int = 0
    """Processors that the factory could give to the target if it had no other machines. 0 if unknown."""


class QueueFacts(msgspec.Struct, frozen=True, kw_only=True):
    """What `queue` or `work_command` reports about the target's queue."""

    is_used: bool
    """False while a live factory follows older rules."""
    is_expected: bool
    """Whether the first poll has yet to finish. No machine starts before it has."""
    waiting: int | None
    """The number of waiting jobs. Null if there is no recent count."""
    asked_by: str
    asked_ago: float | None
    """Seconds since the factory `asked_by` got the newest count, however old. Null if there is no count."""
    claimed: int
    """Machines that factories are about to start."""
    fails_on: tuple[str, ...]
    """Live factories whose last poll failed."""
    is_held: bool = False
    """Whether the target is held here or in the whole space, so that this factory does not poll."""
    set_aside: int = 0
    """Waiting jobs that machines could not take. Machines start only for jobs beyond this number."""
    unserved: int | None = None
    """Waiting jobs that still need a machine. Null if unknown, or if a live factory follows older rules."""
    spare: int = 0
    """Machines that are idle or booting, in addition to the machines for the waiting jobs."""
    spare_machines: int = 0
    """The target's `spare_machines` setting."""
    is_at_share: bool = False
    """Whether spare machines are missing because the target's share does not allow more."""
    is_command: bool = True
    """True if `work_command` counts the jobs, false if `queue` does."""
    running: int | None = None
    """Jobs that long-running workers have taken. Null if unknown."""
    slots: int | None = None
    """How many jobs the long-running workers can run at once, excluding workers that are leaving. Null if the
    target has no long-running workers."""
    idle_seconds: int = 0
    """How long the last long-running worker is currently kept when there are no jobs."""
    names: tuple[str, ...] = ()
    """The queues that are counted, as `name` in the target's `queue` is written."""
    min_machines_running: int = 0
    """The target's `min_machines_running` setting."""


class WindowFacts(msgspec.Struct, frozen=True, kw_only=True):
    """The target's current window, and the counts in it."""

    number: int
    opener: str
    opened_ago: float
    length: float
    """The length of the back-off, in seconds."""
    streak: int
    open: bool
    state: str
    ends_in: float
    """Seconds until the back-off ends. Negative if it has ended."""
    gain: int
    """How many more machines may start for each proof. This is the target's option, or more if the space is
    large and proofs take a long time."""
    proofs: int
    noworks: int
    uncontradicted: int
    unproven: int
    tickets_out: int
    """How many tickets there are. 0 during a back-off, and while too many machines wait."""
    machines_excusing: int | None = None
    """The number of machines from which an open target's limit on noworks is calculated. Null in older
    releases, which count all machines."""
    machines_waiting: int = 0
    """The unproven machines on live factories that only wait."""


class Candidate(msgspec.Struct, frozen=True):
    """A factory that could start a machine, with its lot for the next ticket. The lowest lot goes first."""

    factory: str
    lot: str
    """16 hexadecimal digits."""
    rank: int
    """The rank, counted from 0. The factory waits 2 s for each rank, up to rank 8."""


class GrowthFacts(msgspec.Struct, frozen=True, kw_only=True):
    """How fast an open target grows."""

    processors: int
    """The number of processors in the space."""
    proven: int
    """Machines that found work, without `proven_earlier`, and machines that replaced such a machine."""
    allowance: float
    unproven: int
    """All other machines that may still find work. If jobs are counted, the jobs that have a machine."""
    candidates: int
    chance: float
    """The probability that this factory starts a machine within a second, if there is no `host_order`."""
    seems_empty: bool = False
    """Whether so many machines wait that none starts, not even to replace one that had work."""


class HoldFacts(msgspec.Struct, frozen=True, kw_only=True):
    """The target's last space-wide hold or release."""

    number: int
    author: str
    ago: float
    held: bool
    reason: str


class RoomFacts(msgspec.Struct, frozen=True, kw_only=True):
    """Room for a large target: how much may be kept in the space, and what this factory is keeping."""

    quota: Quota
    lack: float
    """How far the target is below its share, in processors x weight."""
    allowed: int
    """How many factories may keep room."""
    starved_for: float | None
    """Seconds for which only a lack of room has prevented a start here. Null if that is not the case."""
    begins_in: float | None
    """Seconds until this host starts keeping room, unless other hosts do so first. Null if it is not its
    turn."""
    processors: int
    """Processors that this host keeps free for the target."""
    ends_in: float | None
    """Seconds for which the room can still be kept."""


class RoomHolder(msgspec.Struct, frozen=True, kw_only=True):
    """Another target whose machines take room here."""

    target: str
    machines: int
    processors: int
    max_wallclock_seconds: int
    """How long each of its machines may run."""
    yield_seconds: float = 0
    """How much time its machines get when they are asked to leave. With 0, only long-running workers are
    asked."""
    stays: bool = False
    """Whether its machines are long-running workers, which exit on a signal."""


class Why(msgspec.Struct, frozen=True, kw_only=True):
    """Everything that decides whether this factory starts a machine of the target."""

    target: str
    factory: str
    share: float
    """The target's `target_share` setting."""
    group: str
    hold: HoldFacts | None
    """Null if the target has never been held across the space."""
    window: WindowFacts
    has: tuple[FactoryCounts, ...]
    """All factories that are counted, starting with this factory."""
    next_ticket: int
    """The lowest free ticket, or the probe's ticket during a back-off. -1 if no ticket is free."""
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
    """This factory's last choice between targets, which it made `choice_ago` seconds ago."""
    choice_ago: float | None
    holders: tuple[RoomHolder, ...] = ()
    """If the target lacks room here, the targets that use the host, sorted by processors with the most
    first."""
    room_in: float | None = None
    """The longest time until one of its machines fits here, in seconds. Null if it fits now, or if
    unknown."""
    room_likely_in: float | None = None
    """The likely time until a machine fits, if machines run as long as usual. Null if unknown."""
    queue: QueueFacts | None = None
    """Only for targets with a `queue` or `work_command`."""
    host_order: tuple[str, ...] = ()
    """The factories that could start a machine, if they take turns in this order. `candidates` is then
    empty."""
    past: PastShare | None = None
    """The target's recent use of the space. Null without `share_half_life_days`."""
    rollout: RolloutState | None = None
    """Null unless machines are being replaced."""
    minimum: Minimum | None = None
    """Null without `min_machines_running`."""
    shortage: Shortage | None = None
    """Null unless machines on this host take the room that the target needs."""
    evidence: EvidenceFacts | None = None
    """Null unless the CPU time and age of machines can show that they have work."""
    gain: int | None = None
    """The target's `gain` setting. Null in older releases."""
    too_large: str = ""
    """What a machine needs and this host never has, whatever `reason` says. Empty if it fits."""


def describe_queue(queue: QueueFacts) -> str:
    """Return what the queue says or why that is not known, and where the command fails."""
    source = "work_command" if queue.is_command else "the queue"
    if not queue.is_used:
        return f"{source} is not used until all live factories are upgraded"
    ago = duration(queue.asked_ago or 0.0)
    if queue.waiting is not None:
        words = _describe_count(queue, ago)
    elif queue.is_held:
        words = f"{source} is not {'run' if queue.is_command else 'polled'} while the target is held"
    elif queue.is_expected:
        words = f"waiting for the first response from {source}"
    else:
        since = "yet" if queue.asked_ago is None else f"for {ago}"
        effect = (
            "machines look for work" if queue.slots is None else "no worker is stopped, and at least one runs"
        )
        words = f"no response from {source} {since}, so {effect}"
    if not queue.fails_on:
        return words
    first, *rest = queue.fails_on
    more = "" if not rest else f" and {len(rest)} more" if rest[1:] else f" and {rest[0]}"
    return f"{words}; {source if queue.is_command else 'polling'} fails on {first}{more}"


def _describe_count(queue: QueueFacts, ago: str) -> str:
    jobs = plural(queue.waiting, "job") if queue.waiting else "no jobs"
    running = f", {queue.running} running" if queue.running else ""
    names = ", ".join(f'"{name}"' for name in queue.names)
    where = f" in {names}" if names else ""
    words = f"{jobs} waiting{where}{running} (polled by {queue.asked_by} {ago} ago)"
    if queue.set_aside:
        words += f"; machines could not take {queue.set_aside} of them"
    if queue.slots:
        words += f"; {_describe_slots(queue.slots, queue.running or 0)}"
    if queue.slots and not queue.min_machines_running:
        words += f", and the last worker exits after {duration(queue.idle_seconds)} without jobs"
    if queue.spare_machines:
        words += f"; {queue.spare} of {plural(queue.spare_machines, 'spare machine')}"
        words += ", because its share allows no more" if queue.is_at_share else ""
    return words


def _describe_slots(slots: int, running: int) -> str:
    """Workers may run more jobs than their settings say, and those that are leaving still run theirs."""
    sized = f"workers are sized for {plural(slots, 'job')} at once"
    return f"{sized}, not counting any that are leaving" if running > slots else sized
