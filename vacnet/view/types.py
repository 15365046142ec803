"""The targets, factories, machines and decisions of a space, as tables and the control API show them.

`--json` prints these structs (docs/json.md), so fields may be added but never renamed. Durations are in
seconds, sizes in bytes.
"""

from __future__ import annotations

import msgspec

from vacnet.agent.events import Reason
from vacnet.decide.shares import Choice, Quota


class OutcomeState(msgspec.Struct, frozen=True, kw_only=True):
    """An entry in a target's strip of recent outcomes across the space."""

    kind: str
    """`ok`, `nowork`, `error` or `neutral`."""
    code: int
    factory: str
    ago_seconds: float


class TargetState(msgspec.Struct, frozen=True, kw_only=True):
    """A target across the space, as seen here."""

    name: str
    model: str
    origin: str
    share: float
    """The fraction of the space's processors that `target_share` entitles it to, 0 to 1."""
    got: float
    """Its fraction of the processors in use, 0 to 1."""
    machines_running: int
    machines_starting: int
    processors: int
    """Those of its running and starting machines, also on silent hosts."""
    state: str
    """`back-off`, `probing`, `growing`, `open`, `empty`, `held` or `no share`."""
    words: str
    """Human-readable state: time left, who is probing, what is wrong."""
    window_number: int
    window_opener: str
    window_length_seconds: float
    back_off_left_seconds: float
    streak: int
    proofs: int
    noworks: int
    tickets_available: int
    tickets_taken: int
    here: str = ""
    """Why this factory would or would not start one now."""
    held_here: bool = False
    """Whether it is held on this host; the state `held` means space-wide."""
    last_code: int = 0
    last_ago_seconds: float | None = None
    last_factory: str = ""
    outcomes: tuple[OutcomeState, ...] = ()
    """Newest last, at most 24."""
    failing: bool = False
    """Whether its machines have kept failing for a long time, on every host that tried."""
    detail: str = ""
    """`words` without `here`, if it includes that; otherwise empty."""
    here_rule: str = ""
    """The rule behind `here`, such as `window.back-off`."""
    waiting: int | None = None
    """How many jobs wait, as `work_command` says; null: no command, or no recent answer."""
    due: int | None = None
    """Its share of the processors that machines have or could have on live hosts; null: older releases."""


class FactoryState(msgspec.Struct, frozen=True, kw_only=True):
    """A factory as seen by this one."""

    name: str
    itself: bool = False
    state: str
    """`live`, `silent`, `departed`, or `unknown`: a configured peer never heard from."""
    heard_seconds: float | None = None
    address: str = ""
    flags: tuple[str, ...] = ()
    """`draining`, `veto`, `settling`, `isolated`, `conflict`, `suspect` or `trouble`."""
    processors_total: int = 0
    processors_free: int = 0
    machines_running: int = 0
    machines_starting: int = 0
    load: float = 0.0
    """One-minute average. Other factories' load, memory and disk are updated when they change by a
    quarter, at most every 30 s."""
    memory_free_bytes: int = 0
    disk_free_bytes: int = 0
    deadline_seconds: float | None = None
    version: str = ""
    settings_differ: bool = False
    note: str = ""
    """A human-readable note on what needs attention."""
    rule_version: int = 0
    """The newest version of the decision rules it supports; 0: unknown."""
    detail: str = ""
    """`note` without the name of the state, if it begins with that; otherwise empty."""
    processors_by_target: dict[str, int] | None = None
    """Those of its running and starting machines, for targets that have any; null: not known."""


class ProcessorCounts(msgspec.Struct, frozen=True, kw_only=True):
    """The processors of a space. `total` is the sum of the others."""

    total: int
    in_use: int
    """Those of running and starting machines."""
    idle: int
    """Free on hosts that may start machines."""
    drained: int
    """Free on hosts that drain, have left, or start nothing for another reason."""
    silent: int
    """All processors of silent hosts."""


class MachineState(msgspec.Struct, frozen=True, kw_only=True):
    """A machine of this factory."""

    name: str
    id: str
    uuid: str
    factory: str
    target: str
    state: str
    """`created`, `starting`, `running`, `stopping` or `ended`."""
    processors: int
    memory_bytes: int
    kind: str
    """`VM`, `DC`, `SC` or `PR`."""
    created: float
    started: float | None
    ended: float | None = None
    hours: float
    cpu_seconds: float = 0.0
    cpu_efficiency: float | None = None
    """CPU seconds / (wall seconds x processors) over its life (1.0: all in use); null: unmeasured."""
    cpu_efficiency_recent: float | None = None
    """The same over the last 5 min."""
    deadline: float
    proven: bool
    ticket: int
    outcome: str = ""
    message: str = ""
    by_vacnet: bool = False
    directory: str = ""
    leave_by: float | None = None
    """The time by which it was asked to leave, in Unix seconds; null: it was not asked."""
    leave_for: str = ""
    """The target that waits for its processors, if it was asked to leave."""
    grace_seconds: float = 30.0
    """Time between the request to stop and the kill."""


class SpaceView(msgspec.Struct, frozen=True, kw_only=True):
    """The whole space at one moment, as one factory sees it."""

    factories: tuple[FactoryState, ...]
    targets: tuple[TargetState, ...]
    starts_last_minute: int
    rule_version: int
    """Version of the rules by which the space decides: the lowest that a live factory announces."""
    processors: ProcessorCounts | None = None


class EventState(msgspec.Struct, frozen=True, kw_only=True):
    """A recorded event, of a kind that is also logged."""

    serial: int
    time: float
    name: str
    fields: dict[str, object]
    warning: bool


class TallyState(msgspec.Struct, frozen=True, kw_only=True):
    """A target's machines that ended the same way here within the same hour (UTC)."""

    target: str
    kind: str
    """`VM`, `DC`, `SC` or `PR`; empty: unknown."""
    outcome: str
    """`ok`, `nowork`, `error` or `neutral`."""
    code: int
    hour: float
    """The start of the hour, in Unix seconds."""
    ended: int
    ran: int
    """How many of them ran at all."""
    lived_seconds: float
    """Total for those that ran."""
    last: float
    """When the last of them ended, in Unix seconds."""
    words: str
    """The message of the last one; empty: unknown."""
    factory: str = ""
    """Where they ended; empty: on the factory that answers."""


class AccountedMachine(msgspec.Struct, frozen=True, kw_only=True):
    """A machine that ran and has ended, with the data accounting needs."""

    serial: int
    """Rises with each machine that ends on its factory, whatever the clock does."""
    uuid: str
    name: str
    target: str
    accounting_fqan: str
    processors: int
    memory_bytes: int
    memory_peak_bytes: int
    benchmark_name: str
    benchmark_per_processor: float
    """0: not set."""
    started: float
    """Unix time, like `ended`; if the clock jumped in between, they are not `wall_seconds` apart."""
    ended: float
    wall_seconds: float
    cpu_seconds: float
    outcome: str
    """`ok`, `nowork`, `error` or `neutral`."""
    code: int


class AccountingOwner(msgspec.Struct, frozen=True, kw_only=True):
    """The site, space and factory to which the work is credited."""

    site: str
    space: str
    factory: str
    benchmark_name: str = ""
    benchmark_per_processor: float = 0.0
    """The current value, for machines that ended before `benchmark` was set; 0: not set."""


# --- why: times are seconds before now (`ago`) or from now (`in`) ------------------------------------------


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


class QueueFacts(msgspec.Struct, frozen=True, kw_only=True):
    """What `work_command` says about the target's queue."""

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
    """The probability that this factory starts a machine within a second."""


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
    """How long they get when they are asked to leave; 0: they are never asked."""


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
    queue: QueueFacts | None = None
    """Only for targets with a `work_command`."""
