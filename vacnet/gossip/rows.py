"""The data that factories exchange: one `FactoryRow` for each factory, and a `TargetRow` for each target.

All times are in seconds on this host's monotonic clock. `codec` converts them to ages for the wire.

A row is written by its own factory only, so a newer version simply replaces an older one. But two values in a
`TargetRow` belong to the whole space: the target's back-off window and its hold. Each factory keeps a copy of
them in its own row, and copies that differ are merged. Merging is commutative, associative and idempotent, so
all factories end up with the same value, in whatever order they receive the copies
(`docs/development/gossip.md`).
"""

from __future__ import annotations

import enum
import hashlib
from collections.abc import Sequence
from functools import lru_cache

import msgspec
from msgspec.structs import replace

from vacnet.gossip.evidence_rows import Concern, Evidence
from vacnet.gossip.messages import Address
from vacnet.gossip.worker_rows import Jobs, Lost, Replaced, Work, Workers

TICKETS = 64
"""Tickets in a window, one for each bit of a word. After them, the target is open."""
CAN_START_MAX = 255
"""A row has one byte for it."""
NO_CLAIM = -1
RESERVATION = -2
"""A claim that reserves processors for a large target and has no ticket."""


class BackoffWindow(msgspec.Struct, frozen=True, gc=False):
    """One back-off window of a target."""

    number: int
    """0 if the target has never been tried."""
    opener: str
    """Name of the factory that opened it; empty for window 0."""
    opened_at: float
    """The earliest of all estimates received."""
    length_seconds: float
    streak: int
    """Consecutive windows that ended without a proof, including this one."""
    open: bool = False

    @property
    def identity(self) -> tuple[int, str]:
        """Identifies the window to which tickets, proofs, noworks and claims belong."""
        return self.number, self.opener

    @property
    def is_woken(self) -> bool:
        """Whether its back-off was cancelled, by `vacnet target wake` or by an answer of the queue."""
        return self.number > 0 and not self.length_seconds

    def ends_at(self) -> float:
        """Return when its back-off ends."""
        return self.opened_at + self.length_seconds

    def age(self, now: float) -> float:
        """Return the seconds since it was opened."""
        return max(0.0, now - self.opened_at)


def initial_window(now: float) -> BackoffWindow:
    """Return window 0, for a target that was never tried. Its back-off is already over."""
    return BackoffWindow(number=0, opener="", opened_at=now, length_seconds=0.0, streak=0)


def merge_windows(target: str, windows: Sequence[BackoffWindow]) -> BackoffWindow:
    """Merge one or more windows of a target into the one that all factories agree on.

    The highest number wins, then the opener with the smallest hash. Copies of the winning window may differ
    too. The earliest opening time is the most accurate, because ages on the wire are lower bounds. Length and
    streak never grow, and a window that is open stays open.
    """
    number = max([window.number for window in windows])
    newest = [window for window in windows if window.number == number]
    openers = {window.opener for window in newest}
    opener = min(openers, key=lambda opener: window_hash(target, number, opener))
    copies = newest if len(openers) == 1 else [window for window in newest if window.opener == opener]
    return BackoffWindow(
        number=number,
        opener=opener,
        opened_at=min([copy.opened_at for copy in copies]),
        length_seconds=min([copy.length_seconds for copy in copies]),
        streak=min([copy.streak for copy in copies]),
        open=True in [copy.open for copy in copies],
    )


class Hold(msgspec.Struct, frozen=True, gc=False):
    """An admin's order to start no machines of a target, or to start them again.

    A release is itself a hold, with `held` False and a higher number, so that no older copy can undo it.
    """

    number: int = 0
    """0 if there has been no order."""
    author: str = ""
    """Name of the factory where the order was given."""
    at: float = 0.0
    """When it was given: the earliest of all estimates received."""
    held: bool = False
    reason: str = ""

    @property
    def identity(self) -> tuple[int, str]:
        """Equal in all copies of one hold."""
        return self.number, self.author


NO_HOLD = Hold()


def merge_holds(target: str, ours: Hold, theirs: Hold) -> Hold:
    """Return the hold with the higher number; if they are equal, the one whose author has the smaller hash.

    No author should write two holds with the same number. If it happens anyway, an order to hold wins over a
    release, then the reason that sorts last.
    """
    if ours.identity != theirs.identity:
        return max(ours, theirs, key=lambda hold: (hold.number, -hold_hash(target, hold.number, hold.author)))
    latest = max(ours, theirs, key=lambda hold: (hold.held, hold.reason))
    return replace(latest, at=min(ours.at, theirs.at))


def next_hold(before: Hold, author: str, reason: str, *, held: bool, now: float) -> Hold:
    """Return a new hold or release by `author`, which replaces `before`."""
    return Hold(before.number + 1, author, now, held, reason)


@lru_cache(maxsize=4096)
def window_hash(target: str, number: int, opener: str) -> int:
    """Return the 64-bit hash that decides between two windows with the same number: the smaller wins."""
    return _tie_break(b"vacnet-window", target, number, opener)


@lru_cache(maxsize=4096)
def hold_hash(target: str, number: int, author: str) -> int:
    """Return the 64-bit hash that decides between two holds with the same number: the smaller wins."""
    return _tie_break(b"vacnet-hold", target, number, author)


def _tie_break(person: bytes, target: str, number: int, name: str) -> int:
    text = f"{target}\0{number}\0{name}".encode()
    return int.from_bytes(hashlib.blake2b(text, digest_size=8, person=person).digest(), "big")


class Flags(enum.IntFlag):
    """The states that a factory reports to others."""

    NONE = 0
    DRAINING = 1
    VETO = 2
    SETTLING = 4
    ISOLATED = 8
    CONFLICT = 16
    SUSPECT = 32
    """Machines of some target fail or find no work only on this factory, so it seldom tries that target."""
    TROUBLE = 64
    """Machines are stuck, the record cannot be written, or the host keeps crashing."""
    REMOVED = 128
    """An admin has removed it. This is the only row that another factory writes."""
    MAY_BE_AWAY = 256
    """Its host is often off, so its absence is no fault."""


class RowCondition(msgspec.Struct, frozen=True):
    """Something that is wrong on a factory. Its words are asked for when somebody looks."""

    name: str
    """As in `vacnet health`."""
    target: str
    """Empty if it is not about one target."""
    status: int
    """The exit code that `vacnet health` gives it by default."""
    since: float


class SharedSettings(msgspec.Struct, frozen=True):
    """Which version a factory has of what all hosts should share."""

    generation: int
    """The number of its last push; 0 if it has had none."""
    push: bytes
    """Tells two pushes with the same number apart."""
    scope: bytes = b""
    """Stands for its key and its processor architecture. `contents` can be compared only if it is equal."""
    contents: bytes = b""
    """A keyed digest of its targets' files and images; empty until they have been read."""
    is_for_all: bool = False
    """Whether that push was addressed to all hosts."""
    awaited: bytes = b""
    """Stands for the hosts that the push names, and that do not have it yet."""
    files: bytes = b""
    """A keyed digest of the files that the push has brought; empty if it is not known."""
    delivers: bool = False
    """Whether its host delivers that push to those that have missed it."""


class FactoryRow(msgspec.Struct, frozen=True, kw_only=True):
    """What a factory says about itself."""

    name: str
    advertise: str = ""
    """`address:port` to send datagrams to; if empty, they go to where its own come from."""
    instance: bytes = b""
    """8 random bytes, new for each start, to distinguish two factories with the same name and epoch."""
    processors_total: int = 0
    processors_free: int = 0
    weight: float = 1.0
    """What one processor is worth in shares, by the benchmark; 0 in reserve."""
    flags: Flags = Flags.NONE
    deadline_at: float | None = None
    """When all its machines must have ended; None if there is no deadline."""
    rule_version: int = 1
    settings_digest: bytes = b""
    """Hash of the settings that all factories of a space should share; empty if it cannot be compared."""
    software_version: str = ""
    load: float = 0.0
    """One-minute load average. Only shown to people."""
    memory_free_bytes: int = 0
    disk_free_bytes: int = 0
    note: str = ""
    """Why it drains, starts nothing or holds a target. Only shown to people; older releases send none."""
    conditions: tuple[RowCondition, ...] | None = None
    """The worst first. None if unknown: older releases neither send them nor pass them on."""
    shared: SharedSettings | None = None
    """None if unknown, likewise."""
    overflow_after_seconds: int = 0
    """0 unless it is in reserve, or the row came through an older release."""
    processors_in_reserve: int = 0
    """Its free ones, if it is. They are neither in the total nor free, so that no release counts on them."""
    is_blocked: bool = False
    """No target can use its free processors. This is no flag, because older releases take any for trouble."""


NOT_COUNTED = -1
"""Stands for the running jobs of a queue that does not count them."""
RUNNING_MAX = 65_535
"""Stands for any greater number too: the longest row has no more bytes to spare."""


class Asking(enum.IntEnum):
    """Whether a factory can ask a target's queue. Lower numbers are asked first."""

    NO_COMMAND = 0
    ABLE = 1
    FAILED = 2


class PastUse(msgspec.Struct, frozen=True, gc=False):
    """What a target has had on one host, as of the last change of its processors there."""

    had: float
    """Processors x weight, as an average in which the past fades."""
    correction: float
    """What it was promised there beyond its present share of what all had; 0 unless shares have changed."""
    at: float
    half_life_seconds: float
    has_factor: bool
    """Whether its own share depends on this, and not only those of other targets."""


class Rollout(msgspec.Struct, frozen=True, kw_only=True, gc=False):
    """How far one host is with replacing a target's outdated workers and spare machines.

    A machine has one slot for each job that it can run at once.
    """

    restarts: int = 0
    """How often `vacnet target restart` was ordered. Each factory repeats the highest number in any row."""
    outdated: int = 0
    """Machines that are to be replaced, until they have ended."""
    on_trial: int = 0
    """Successors that have yet to show that they work."""
    passed: int = 0
    """Successors that have shown it, and still run or have ended well."""
    failed: int = 0
    """Successors that have failed, or could not be created."""
    slots_outdated: int = 0
    """Of the outdated machines that were not asked to leave."""
    slots_on_trial: int = 0
    slots_vacated: int = 0
    """Of the machines that were asked to leave before there was a successor."""
    slots_largest: int = 0
    """Of the largest outdated machine."""
    has_lasted: bool = False
    """Whether a successor that passed here was started some minutes ago."""
    can_vacate: bool = False
    """Whether a successor could start here if outdated machines left first."""
    stopped: bool = False
    """Whether successors have failed here, and so many in the space that nothing more is replaced."""
    has_run: bool = False
    """Whether a machine has worked here since the target last changed what it runs."""
    outdated_serving: int = 0
    """The outdated machines that were not asked to leave."""
    at_start: int = 0
    """The machines that were here when the rollout began, less those that left for other reasons."""
    succeeded: int = 0
    """Successors that have passed since the last failure here, and in which jobs have succeeded."""
    fault: Concern = Concern.NONE
    """Why a successor has failed here although it kept running."""
    waits_for: Concern = Concern.NONE
    """What keeps a successor on trial here beyond `fizzle_seconds`."""
    evidence: Evidence | None = None
    awaits_jobs: bool = False
    """Whether the new version has yet to run enough jobs for a comparison with the old one's record."""


NO_ROLLOUT = Rollout()


class TargetRow(msgspec.Struct, frozen=True, kw_only=True, gc=False):
    """What a factory says about one target.

    `tickets`, `proofs`, `noworks` and `claim` belong to the `window` of the same row.
    """

    target: str
    window: BackoffWindow
    gone: bool = False
    """The factory no longer offers the target. The row stays, so that all factories learn of it."""
    machines_running: int = 0
    machines_starting: int = 0
    processors_running: int = 0
    processors_starting: int = 0
    processors_claimed: int = 0
    can_start: int = 0
    """Machines it could start now, considering vetoes, limits and its own back-off; 0 to 255."""
    unproven: int = 0
    """Running or starting machines that have not proved yet, but may still do so in time."""
    proven_running: int = 0
    """Here and in all fields about proofs, evidence of work counts as a proof while it lasts."""
    tickets: int = 0
    """Bit k is set if the factory holds or has used ticket k."""
    proofs: int = 0
    """Machines with a ticket that proved."""
    noworks: int = 0
    """Machines with a ticket that ended with no work or a target error."""
    claim: int = NO_CLAIM
    claim_at: float | None = None
    message_code: int = 0
    message_at: float | None = None
    """Shutdown code and end of the machine that ended last."""
    proof_at: float | None = None
    """When a machine last proved."""
    proof_started_at: float | None = None
    """When the youngest machine that proved was started."""
    uncontradicted: int = 0
    """Ends with no work or a target error since the start of the youngest machine that proved."""
    proof_age_seconds: float = 0.0
    """Age at which machines count as proven; 0 if the definition of the target sets it."""
    nowork_life_seconds: float = 0.0
    """The longest recent run here that found no work. Releases before 0.27 repeat that of any factory."""
    error_code: int = 0
    error_at: float | None = None
    """Code and time of the last error that was this host's fault."""
    verdict_at: float | None = None
    """When a machine last did well here: it proved, or had run for 30 seconds."""
    tried: float = 0.0
    failed: float = 0.0
    """Machines that got a verdict, and those that failed; the counts decay over an hour."""
    found: float = 0.0
    """Machines that found work, decaying likewise; 0 also if the factory's release does not report it."""
    successors: int = 0
    """Unproven machines that took the place of one that had found work."""
    starts: int = 0
    """All machines started since the factory started. Only differences have a meaning."""
    share: float = 0.0
    digest: bytes = b""
    """Hash of the target's definition. If it differs, it is another target with the same name."""
    hold: Hold = NO_HOLD
    asking: Asking = Asking.NO_COMMAND
    waiting: int = 0
    waiting_at: float | None = None
    """The last answer that `work_command` gave on this factory, and when."""
    running: int = NOT_COUNTED
    has_moved: bool = False
    """For long-running workers: the jobs that they held then, and whether they had taken or finished any."""
    processors_awaited: int = 0
    """Processors that this factory is taking back from other targets for this one."""
    processors_leaving: int = 0
    """Processors of machines that were asked to leave."""
    processors_possible: int = 0
    """Processors that this factory could give to the target if it had no other machines; 0 if not known."""
    asking_seconds: float = 0.0
    """How long the command took to give that answer."""
    asks_last: bool = False
    """Whether its host is unfit for the target. Releases before 0.27 set it only for a drain."""
    jobs_served: int = 0
    """Counted jobs that machines were started for since the factory started. Only differences matter."""
    jobs_unproven: int = 0
    """Those of them whose machines have no verdict yet. For long-running workers: their slots."""
    jobs_set_aside: int = 0
    """The part of the count that its machines could not take; belongs to `window`."""
    unneeded: int = 0
    """How little other targets need this host: the tenths of it that each cannot use, added up; 0 to 127."""
    doubted: bool = False
    """Whether its host is unfit, or a machine has lately failed there, missed jobs or been late."""
    use: PastUse | None = None
    """None while shares have no memory."""
    rollout: Rollout = NO_ROLLOUT
    workers: Workers | None = None
    """None if there are none, or the factory's release does not say."""
    jobs: Jobs | None = None
    replaced: Replaced | None = None
    """None unless a faulty worker was replaced lately."""
    replaced_at: float | None = None
    """When this host last did so."""
    version: int = 0
    """Higher if a later push or edit has changed what the target runs; see `decide.versions`."""
    runs_version: bool = False
    """Whether this host can run that version, at the latest when it has room."""
    wants_trial: bool = False
    """Whether a command on this host waits until a worker of the newest version has run."""
    empty_seconds: float = 0.0
    empty_cpu_seconds: float = 0.0
    """The longest life and the most CPU time of recent machines without work here; 0 if not known."""
    machines_waiting: int = 0
    """Unproven machines that are idle at an age at which others have shown their work."""
    proven_earlier: int = 0
    """The part of `proven_running` that was started in earlier windows."""
    lost: Lost | None = None
    """None if there are none."""
    work: Work | None = None
    """None if there is nothing to tell, or the factory's release does not say."""


class MachineItem(msgspec.Struct, frozen=True, kw_only=True):
    """A machine, in the answer to a query."""

    id: str
    name: str
    uuid: str
    target: str
    kind: str
    state: str
    processors: int
    memory_bytes: int
    created_at: float
    started_at: float | None = None
    ended_at: float | None = None
    deadline_at: float | None = None
    """None if it has ended."""
    cpu_seconds: float = 0.0
    efficiency: float | None = None
    efficiency_recent: float | None = None
    proven: bool = False
    ticket: int = NO_CLAIM
    outcome: str = ""
    message: str = ""
    by_vacnet: bool = False
    outdated: bool = False
    health: str = ""
    health_by_image: bool = False
    health_output: str = ""
    worker_state: str = ""
    jobs_running: int | None = None
    jobs_done: int | None = None
    jobs_failed: int | None = None
    memory_used_bytes: int | None = None
    evidence: str = ""
    evidence_seconds: float = 0.0
    compared_seconds: float = 0.0


class Detail(msgspec.Struct, frozen=True):
    """One fact about a factory, in the answer to a query."""

    name: str
    value: str


class PendingQuery(msgspec.Struct, frozen=True):
    """A QUERY that has not been answered yet."""

    address: Address
    key_id: bytes
    nonce: int
    topic: int
    after: str
    room: int
    """Maximum size of the ANSWER's body in bytes, equal to the size of the QUERY's body."""


class QueryResult(msgspec.Struct, frozen=True):
    """The items that follow `PendingQuery.after`, in order."""

    machines: tuple[MachineItem, ...] = ()
    details: tuple[Detail, ...] = ()
    more: bool = False
    """There are further items after these."""
