"""What goes into an agent and comes out: its saved state, events and effects.

Effects are carried out in order. `PersistEpoch` is on disk before the next effect; other writes are queued.
Times are seconds on a monotonic clock (CLOCK_BOOTTIME in a factory); addresses are `(ip, port)`.
"""

from __future__ import annotations

import math
from collections.abc import Mapping
from types import MappingProxyType

import msgspec

from vacnet.agent.host_facts import HostFacts
from vacnet.agent.workers.news import QueueCounters, Results, Unacked, WorkerChecked, WorkersReported
from vacnet.api.rules import Decision
from vacnet.config.model import Target
from vacnet.decide.host_failures import Suspicion
from vacnet.decide.placement import Allocation
from vacnet.decide.rollout import RolloutStart
from vacnet.decide.use_ledger import UseLedger
from vacnet.gossip.membership import MetMember
from vacnet.gossip.messages import Address
from vacnet.gossip.rows import BackoffWindow, Hold, PendingQuery, QueryResult
from vacnet.gossip.security import KeyEntry
from vacnet.outcomes import Outcome


class Send(msgspec.Struct, frozen=True):
    """A sealed datagram for one address."""

    data: bytes
    address: Address


class Ticket(msgspec.Struct, frozen=True):
    """The ticket a machine was started on."""

    window_number: int
    window_opener: str
    number: int
    """0 to 63; -1: started on an open target, without one."""


class StartMachine(msgspec.Struct, frozen=True, kw_only=True):
    """Create a machine; the answer is MachineStarted, MachineEnded or MachineNotMade."""

    uuid: str
    target: Target
    processors: int
    deadline_at: float
    """Monotonic seconds at which it must have ended."""
    ticket: Ticket
    gpus: tuple[int, ...] = ()
    """Which of the host's GPUs it gets."""


class AskQueue(msgspec.Struct, frozen=True):
    """Run a target's `work_command`; the answer is `QueueAnswered`."""

    target: Target
    has_workers: bool = False
    """Whether it has machines in the space, which may take jobs before any count shows them."""


class AskToLeave(msgspec.Struct, frozen=True):
    """Bring a machine's `shutdowntime` forward, but never put it off. Its real deadline stays."""

    uuid: str
    leave_by: float
    waiting_target: str
    reason: str = ""
    """Why it should leave, if not for a `waiting_target`."""
    by_signal: bool = False
    """Whether it is a long-running worker, which also gets its one signal."""
    hangs_at_start: bool = False
    """Whether it should have reported by now, and never has. It is stopped if it cannot get the signal."""


class StopMachine(msgspec.Struct, frozen=True):
    """Stop a machine. One that is stopped for having no job runs on if it takes one meanwhile."""

    uuid: str
    reason: str


class PersistEpoch(msgspec.Struct, frozen=True):
    """Save the epoch before anything else is sent."""

    epoch: int


class PersistWindow(msgspec.Struct, frozen=True):
    """Save a target's window, so that a restart rebuilds the row."""

    target: str
    window: BackoffWindow


class PersistSuspicion(msgspec.Struct, frozen=True):
    """Save this factory's suspicion of itself, or that there is none."""

    target: str
    suspicion: Suspicion


class PersistHold(msgspec.Struct, frozen=True):
    """Save whether a target is held across the space."""

    target: str
    hold: Hold


class PersistRestart(msgspec.Struct, frozen=True):
    """Save how often a target was restarted. The daemon then pulls its image, and gives it a new revision."""

    target: str
    number: int


class PersistRollout(msgspec.Struct, frozen=True):
    """Save how a target's rollout began on this host, or that it is over."""

    target: str
    start: RolloutStart | None


class PersistUse(msgspec.Struct, frozen=True):
    """Save what each target has had on this host."""

    ledger: UseLedger


class PersistMembers(msgspec.Struct, frozen=True):
    """Save the known factories, to contact them after a restart."""

    members: tuple[MetMember, ...]


class Notify(msgspec.Struct, frozen=True):
    """Something an admin may want to know: a stable name and its fields, for log and record."""

    name: str
    fields: Mapping[str, object] = msgspec.field(default_factory=dict)
    warning: bool = False


class Decided(msgspec.Struct, frozen=True):
    """A decision with its reasons: for the record, `vacnet why` and the log."""

    decision: Decision


class ReportBug(msgspec.Struct, frozen=True):
    """An exception that the agent has outlived, with the name of its event."""

    name: str
    error: Exception
    target: str


class GatherAnswer(msgspec.Struct, frozen=True):
    """A query that only the daemon can answer. It may do so with `QuestionAnswered`."""

    question: PendingQuery


Effect = (
    Send
    | StartMachine
    | AskQueue
    | AskToLeave
    | StopMachine
    | PersistEpoch
    | PersistWindow
    | PersistSuspicion
    | PersistHold
    | PersistRestart
    | PersistRollout
    | PersistUse
    | PersistMembers
    | Notify
    | Decided
    | ReportBug
    | GatherAnswer
)


class RestoredMachine(msgspec.Struct, frozen=True, kw_only=True):
    """A machine from before this start: unfinished, or ended in the current window."""

    uuid: str
    target: str
    processors: int
    created_at: float
    started_at: float | None
    proved_at: float | None
    ticket: Ticket
    ended_at: float | None = None
    outcome: Outcome | None = None
    deadline_at: float = math.inf
    """When it must have ended; infinity if that is not known."""
    over: bool = False
    """Its engine shows that it has ended. Until the outcome is known, its age proves nothing."""
    silent: bool = False
    """As in `MachineStarted`."""
    is_leaving: bool = False
    leave_reason: str = ""
    """It was asked to leave, and if it is a long-running worker, why."""
    definition: Target | None = None
    """For an unfinished machine: its target at the time it was created, if known."""
    gpus: tuple[int, ...] = ()


class PastEnd(msgspec.Struct, frozen=True, kw_only=True):
    """A recent end of a machine. Only shown to people."""

    target: str
    code: int
    at: float


class Restored(msgspec.Struct, frozen=True, kw_only=True):
    """The saved state of a factory; the default is a factory that starts for the first time."""

    epoch: int
    """Already raised for this start and durable."""
    instance: bytes
    """8 random bytes of this start."""
    machines: tuple[RestoredMachine, ...] = ()
    ends: tuple[PastEnd, ...] = ()
    """Oldest first."""
    windows: Mapping[str, BackoffWindow] = msgspec.field(default_factory=lambda: MappingProxyType({}))
    suspicions: Mapping[str, Suspicion] = msgspec.field(default_factory=lambda: MappingProxyType({}))
    holds: Mapping[str, Hold] = msgspec.field(default_factory=lambda: MappingProxyType({}))
    restarts: Mapping[str, int] = msgspec.field(default_factory=lambda: MappingProxyType({}))
    rollouts: Mapping[str, RolloutStart] = msgspec.field(default_factory=lambda: MappingProxyType({}))
    members: tuple[MetMember, ...] = ()
    use: UseLedger | None = None
    epilogs: Mapping[str, Allocation] = msgspec.field(default_factory=lambda: MappingProxyType({}))
    """By UUID, the room of ended machines that stays taken until `RoomFreed`."""


class DatagramReceived(msgspec.Struct, frozen=True, gc=False):
    """A datagram that has not been checked yet."""

    data: bytes
    address: Address


class MachineAdopted(msgspec.Struct, frozen=True):
    """An engine has a machine of ours that the record lacks, for example after the record was rebuilt."""

    machine: RestoredMachine


class MachineStarted(msgspec.Struct, frozen=True):
    """The machine is running. Sent again when it ceases to be silent."""

    uuid: str
    silent: bool = False
    """It has yet to ask for its user_data or to send its first heartbeat, so its age proves nothing."""


class MachineProved(msgspec.Struct, frozen=True):
    """A file in the machine's joboutputs proved that it found work (proofs by age are the agent's)."""

    uuid: str


class MachineRevised(msgspec.Struct, frozen=True):
    """Which revision of its target a machine runs has become known only after its start."""

    uuid: str
    revision: bytes


class GpusFound(msgspec.Struct, frozen=True):
    """A machine's engine has shown which GPUs it has. Older releases noted them only there."""

    uuid: str
    gpus: tuple[int, ...]


class MachineEnded(msgspec.Struct, frozen=True):
    """The machine has ended and its outcome is in the record."""

    uuid: str
    outcome: Outcome
    lived_seconds: float
    has_epilog: bool = False
    """If so, its room stays taken until `RoomFreed`."""
    cpu_seconds: float | None = None
    """The CPU time that it has used; None if its engine does not measure that."""
    jobs: Results | None = None
    """As in `Reading`."""


class Reading(msgspec.Struct, frozen=True):
    """What a machine has done so far; None where that is unknown."""

    cpu_seconds: float | None
    jobs: Results | None = None
    """What it has counted in `job_counts`."""


class MachinesRead(msgspec.Struct, frozen=True):
    """The readings of running machines by UUID, for people. No decision depends on them."""

    readings: Mapping[str, Reading]


class MachinesMeasured(msgspec.Struct, frozen=True):
    """The CPU time that running machines have used so far, by UUID. Others are not measured this time."""

    cpu_seconds: Mapping[str, float]


class MachineNotMade(msgspec.Struct, frozen=True):
    """A machine was not created, because its image, user_data or engine is unavailable. It has no outcome."""

    uuid: str
    reason: str
    retry_seconds: float
    is_failure: bool = True
    """False if it only had to wait, for example for an image that is being pulled."""
    has_epilog: bool = False
    """As in `MachineEnded`."""


class RoomFreed(msgspec.Struct, frozen=True):
    """The epilog of a machine has succeeded, or is no longer waited for."""

    uuid: str


class HostChanged(msgspec.Struct, frozen=True):
    """The host's facts, sent every few seconds and at once when they change."""

    facts: HostFacts


class AgentSettings(msgspec.Struct, frozen=True, kw_only=True):
    """The settings that the agent needs."""

    space: str
    factory: str
    processors: int
    targets: tuple[Target, ...] = ()
    memory_bytes: int = 1 << 62
    disk_bytes: int = 1 << 62
    gpus: int = 0
    machines_per_gpu: int = 1
    weight: float = 1.0
    overload_per_processor: float = 1.25
    memory_free_bytes_min: int = 0
    disk_free_bytes_min: int = 0
    processors_per_superslot: int = 1
    starting_max: int = 0
    """How many machines may be starting at the same time; 0: any number."""
    overflow_after_seconds: int = 0
    """0 unless the factory is in reserve."""
    may_be_away: bool = False
    in_cloud: bool = False
    """Whether its machines run somewhere else than on its own host."""
    advertise: str = ""
    exclude: frozenset[str] = frozenset()
    settings_digest: bytes = b""
    software_version: str = ""


class SettingsChanged(msgspec.Struct, frozen=True):
    """New settings are in force."""

    settings: AgentSettings


class HoldOrdered(msgspec.Struct, frozen=True):
    """The admin holds a target across the space, or releases it."""

    target: str
    held: bool
    reason: str


class WakeOrdered(msgspec.Struct, frozen=True):
    """Somebody says that a target has work now, or has been fixed."""

    target: str


class RestartOrdered(msgspec.Struct, frozen=True):
    """The admin has a target's workers replaced across the space."""

    target: str


class RemovalOrdered(msgspec.Struct, frozen=True):
    """The admin removes a stopped or silent factory from the space."""

    factory: str


class QueueAnswered(msgspec.Struct, frozen=True):
    """The answer to `AskQueue`."""

    target: str
    waiting: int | None
    """None if the command failed."""
    running: int | None = None
    """Jobs that workers hold; None if the queue does not say. Some that run may be hidden."""
    has_moved: bool = False
    """Whether a job is known to have been taken or finished since this factory last asked."""
    oldest_seconds: float | None = None
    """For how long the oldest waiting job has waited, at least; None if that is unknown, or none waits."""
    counters: QueueCounters | None = None
    """Only of queues whose workers have no counters of their own."""
    unacked: Unacked | None = None


class QueueChanged(msgspec.Struct, frozen=True):
    """A queue that was empty at this factory's last question may have a new job."""

    target: str
    is_back: bool = False
    """Whether that question failed instead, and the broker answers again."""


QueueEvent = QueueAnswered | QueueChanged


class QueueNews(msgspec.Struct, frozen=True):
    """What several queues said at the same time. One decision follows for all of them."""

    events: tuple[QueueEvent, ...]


class PeersChanged(msgspec.Struct, frozen=True):
    """The peer list was edited, or names were resolved again."""

    addresses: tuple[Address, ...]
    """Addresses of the configured peers. The agent also remembers factories that it has met."""
    unresolved: int = 0
    """Configured peers of which no address is known, and which should be there."""
    excused: tuple[Address, ...] = ()
    """Those of `addresses` whose hosts may be away, or were removed."""


class KeysChanged(msgspec.Struct, frozen=True):
    """The key file was edited: its keys in their order; the first one sends."""

    keys: tuple[KeyEntry, ...]


class QuestionAnswered(msgspec.Struct, frozen=True):
    """The answer to a GatherAnswer."""

    question: PendingQuery
    items: QueryResult


class Stopping(msgspec.Struct, frozen=True):
    """The daemon is stopping, so the agent says goodbye. Machines keep running."""


class Woke(msgspec.Struct, frozen=True):
    """The time of `Agent.next_timer` has come."""

    stalled_seconds: float = 0.0
    """How late the event loop was; after more than 2 s the agent settles again."""


MachineNews = MachineStarted | MachineProved | MachineRevised | GpusFound | MachineEnded | MachineNotMade
TargetEvent = HoldOrdered | WakeOrdered | RestartOrdered
Changed = HostChanged | SettingsChanged | PeersChanged | KeysChanged
ControlEvent = Changed | RemovalOrdered | QuestionAnswered | Stopping | Woke
Event = (
    DatagramReceived
    | MachineAdopted
    | MachineNews
    | MachinesMeasured
    | MachinesRead
    | RoomFreed
    | TargetEvent
    | QueueEvent
    | QueueNews
    | WorkerChecked
    | WorkersReported
    | ControlEvent
)
