"""What the rules need to know about a machine of this factory, and the counts of a target's machines."""

from __future__ import annotations

import enum
import math
from collections.abc import Collection, Iterable, Iterator
from itertools import groupby
from operator import attrgetter

import msgspec
from msgspec.structs import replace

from vacnet.agent.cpu_use import CpuUse
from vacnet.agent.events import Ticket
from vacnet.agent.workers.activity import Activity
from vacnet.agent.workers.faults import Fault
from vacnet.agent.workers.missed_signal import SignalWatch
from vacnet.config.model import Proof, Target
from vacnet.decide.placement import Allocation
from vacnet.decide.target_status import WindowIdentity
from vacnet.gossip.rows import BackoffWindow, TargetRow
from vacnet.gossip.worker_rows import Lost, Workers
from vacnet.outcomes import EMPTIED, Blame, Kind, Outcome

REVOKE_FACTOR = 6
"""A message 300 before this many times `fizzle_seconds` revokes a proof by age."""
GOOD_VERDICT_SECONDS = 30.0
"""A machine that lives this long shows that the host is sound."""
STOP_SECONDS = 30.0
"""How long it may take, beyond `grace_seconds`, until a machine that is due to be stopped has ended."""


class EndKind(enum.StrEnum):
    """What a machine's end means for the target's window."""

    OK = "ok"
    NOWORK = "nowork"
    """It found no work, or failed through the target's fault before it found any."""
    EMPTIED = "emptied"
    """It did work, and then found its queue empty."""
    LOCAL_ERROR = "local error"
    SILENT = "ended without a message"
    """It ended early by itself, without a message or a proof."""
    NEUTRAL = "neutral"


class Sign(enum.Enum):
    """What the CPU time of a running machine shows; `decide.evidence` has the rules."""

    NONE = enum.auto()
    WORKS = enum.auto()
    WAITS = enum.auto()


class OwnMachine(msgspec.Struct):
    """A machine that is unfinished, or ended under the present window; times on the monotonic clock."""

    uuid: str
    definition: Target
    """Its target when it was created. It keeps that memory, disk and number of GPUs through all edits."""
    processors: int
    ticket: Ticket
    created_at: float
    started_at: float | None = None
    proved_at: float | None = None
    proved_by_age: bool = False
    ended_at: float | None = None
    end_kind: EndKind | None = None
    over: bool = False
    """Whether it ended while the factory was down, and nobody has read yet how."""
    silent: bool = False
    """Whether it has yet to ask for its user_data or to send its first heartbeat."""
    deadline_at: float = math.inf
    """When it must have ended; infinity if that is not known."""
    is_successor: bool = False
    """Whether it took the place of a machine that had found work."""
    is_leaving: bool = False
    """Whether it was asked to leave, and is still expected to."""
    leave_by: float | None = None
    """When it should have left; None if it was not asked."""
    jobs: int = 0
    """How many counted jobs it is expected to take; for a long-running worker, at the same time."""
    is_counted: bool = False
    """Whether it was started while the queue's count was known, under version 4 of the rules."""
    waits: bool = False
    """Whether it waits for a job until it is stopped, because its target has `spare_machines`."""
    replaced_at: float = math.inf
    """Since when another machine takes its place, because it has waited too long or its target was edited."""
    gpus: tuple[int, ...] = ()
    """Which of the host's GPUs it has."""
    fault: Fault | None = None
    grace_ends_at: float = math.inf
    """If it was asked to leave as faulty: why, and when it should have exited."""
    is_lost: bool = False
    is_stopped: bool = False
    """Whether it has not, and so no longer counts, or is being stopped."""
    stays_until: float = -math.inf
    """Until when it stays beyond its built-in age, because it was busy."""
    sign: Sign = Sign.NONE
    has_outlived: bool = False
    """Whether it has lived far longer than machines without work."""
    has_had_evidence: bool = False
    """Whether it has ever seemed to work, even if that has lapsed."""
    cpu: CpuUse = msgspec.field(default_factory=CpuUse)
    activity: Activity = msgspec.field(default_factory=Activity)
    signal_watch: SignalWatch = msgspec.field(default_factory=SignalWatch)

    @property
    def allocation(self) -> Allocation:
        return Allocation(self.definition, self.processors, self.deadline_at, gpus=self.gpus)

    @property
    def is_idle(self) -> bool:
        """Return whether it waits for its first job, and only the factory can end that."""
        return self.waits and self.proved_at is None and self.ended_at is None

    @property
    def is_serving(self) -> bool:
        """Return whether it is a long-running worker, and has not been asked to leave."""
        return self.definition.is_long_running and self.leave_by is None and self.ended_at is None

    @property
    def is_finishing(self) -> bool:
        """Return whether it was asked to leave without a fault, and may still be running its last jobs."""
        report = self.activity.report
        queue = self.definition.queue
        if self.leave_by is None or self.fault or report is None:
            return False
        if report.is_silent and not (queue and queue.library.is_silent_while_leaving):
            return False
        return report.running > 0 or not report.programs  # a restart of the factory has lost its last report

    @property
    def unfinished(self) -> bool:
        """Return whether it still takes room on this host."""
        return self.ended_at is None

    @property
    def running(self) -> bool:
        """Return whether its engine has reported that it runs."""
        return self.started_at is not None and self.ended_at is None

    @property
    def has_work(self) -> bool:
        return self.proved_at is not None and self.ended_at is None and not self.over

    @property
    def has_evidence(self) -> bool:
        """Return whether it runs, and seems to have work."""
        return self.ended_at is None and (self.has_outlived or self.sign is Sign.WORKS)

    @property
    def counts_as_proven(self) -> bool:
        """Return whether rows count it among the machines that have found work."""
        return self.proved_at is not None or self.has_evidence

    @property
    def busy_since(self) -> float:
        """Return when it was created, or if it waited as a spare machine, when it took a job."""
        return self.proved_at if self.waits and self.proved_at is not None else self.created_at

    @property
    def ages(self) -> bool:
        """Return whether its age can prove that it found work."""
        return not (self.over or self.silent)

    def verdict_due_at(self, proof_seconds: float) -> float:
        """Return until when others wait for it. If it lacks its heartbeat, that includes its stop."""
        target = self.definition
        due_at = self.created_at + proof_seconds
        if self.silent and target.heartbeat_file and not target.proof_seconds and self.started_at is not None:
            return max(due_at, self.started_at + target.fizzle_seconds + target.grace_seconds + STOP_SECONDS)
        return due_at

    def note_fault(self, fault: Fault | None, now: float) -> None:
        """Record the fault for which it is asked to leave, if it has one."""
        self.fault = fault
        self.grace_ends_at = now + self.definition.plain_grace_seconds

    def follow_leaving(self, now: float) -> None:
        """Look at its latest report."""
        queue = self.definition.queue
        report = self.activity.report
        if self.leave_by is not None and queue and queue.library.may_miss_signal and report:
            self.signal_watch.read(report, now)

    def guess_definition(self, target: Target) -> None:
        """Use today's definition if its own was lost. One that is rebuilt from labels has no share."""
        if not self.definition.target_share:
            self.definition = target

    def under(self, identity: WindowIdentity) -> bool:
        """Return whether it was started with a ticket of this window."""
        return self.ticket.number >= 0 and (self.ticket.window_number, self.ticket.window_opener) == identity

    @property
    def used_ticket(self) -> bool:
        """Return whether it has used up its ticket, by finding work or none."""
        return self.proved_at is not None or self.end_kind is EndKind.NOWORK


def end_kind_of(machine: OwnMachine, outcome: Outcome, lived_seconds: float, target: Target) -> EndKind:
    """Return what a machine's end means, given whether it had found work before."""
    if machine.definition.is_long_running and outcome.kind is Kind.OK:  # that does not show that it can work
        is_early = machine.leave_by is None and machine.proved_at is None and not outcome.stopped
        return EndKind.SILENT if is_early else EndKind.NEUTRAL
    if outcome.kind is Kind.OK:
        return EndKind.EMPTIED if outcome.message.code == EMPTIED else EndKind.OK
    if outcome.kind is Kind.ERROR and outcome.blame is Blame.FACTORY:
        return EndKind.LOCAL_ERROR
    if outcome.kind is Kind.NEUTRAL:
        silent = lived_seconds < target.fizzle_seconds and machine.proved_at is None and not outcome.stopped
        return EndKind.SILENT if silent else EndKind.NEUTRAL
    only_lived = machine.proved_by_age or target.proof is Proof.HEARTBEAT
    was_waiting = only_lived and lived_seconds < REVOKE_FACTOR * target.fizzle_seconds
    if machine.proved_at is None or (outcome.kind is Kind.NOWORK and was_waiting):
        return EndKind.NOWORK
    return EndKind.NEUTRAL


class MachineCounts(msgspec.Struct, frozen=True):
    """The counts of a target's machines."""

    row: TargetRow
    """Has only the numbers of machines, processors, tickets and verdicts."""
    allocations: tuple[Allocation, ...]
    """What the unfinished machines use."""
    is_due: bool
    """Whether a machine is old enough for a proof or evidence, or to show that this host is sound."""
    changes_at: float
    """When any count changes next if nothing else happens."""

    @property
    def unfinished(self) -> int:
        return self.row.machines_running + self.row.machines_starting

    @property
    def under_cap(self) -> int:
        """Return how many count towards this host's cap, which lost workers may exceed by one."""
        return self.unfinished - (self.row.lost is not None)

    @property
    def processors(self) -> int:
        """Return the processors of all unfinished machines."""
        return self.row.processors_running + self.row.processors_starting


def count_machines(
    machines: Collection[OwnMachine],
    window: BackoffWindow,
    *,
    proof_seconds: float,
    age_needed: float,
    evidence_age: float = math.inf,
    good_until: float,
    now: float,
) -> MachineCounts:
    """Count the machines of a target. Callers cache the result, because a large host has hundreds.

    Args:
        machines: Machines that are unfinished, or ended on a ticket of the window.
        window: The current window.
        proof_seconds: How long a machine may go without a verdict.
        age_needed: The age at which a machine counts as proven; infinity if age proves nothing.
        evidence_age: The age that is evidence of work.
        good_until: Until when this host needs no new good verdict.
        now: The time.
    """
    running = starting = processors_running = processors_starting = 0
    unproven = successors = waiting = proven_running = leaving = jobs = 0
    is_due = False
    changes_at = math.inf
    for machine in machines:
        if machine.ended_at is not None:
            continue
        is_proven = machine.counts_as_proven
        started_at = machine.started_at
        jobs += 0 if is_proven and not machine.is_serving else machine.jobs
        if started_at is None:
            starting += 1
            processors_starting += machine.processors
        else:
            running += 1
            processors_running += machine.processors
            proven_running += is_proven
            leaving += machine.processors * machine.is_leaving
            age = age_needed if machine.has_outlived else min(age_needed, evidence_age)
            due_at = started_at + age if machine.proved_at is None else math.inf
            if good_until < (good_at := started_at + GOOD_VERDICT_SECONDS) < due_at:
                due_at = good_at
            if due_at <= now:
                is_due |= machine.ages
            elif due_at < changes_at:
                changes_at = due_at
        if not is_proven and now < (until := machine.verdict_due_at(proof_seconds)):
            unproven += 1
            successors += machine.is_successor
            waiting += machine.sign is Sign.WAITS
            changes_at = min(changes_at, until)
    row = replace(
        _count_tickets(machines, window, proof_seconds, now),
        machines_running=running,
        machines_starting=starting,
        processors_running=processors_running,
        processors_starting=processors_starting,
        unproven=unproven,
        successors=successors,
        machines_waiting=waiting,
        proven_running=proven_running,
        processors_leaving=leaving,
        jobs_unproven=jobs,
        workers=_count_workers(machines),
        lost=_count_lost(machines),
    )
    return MachineCounts(row, tuple(_allocations(machines)), is_due, changes_at)


def count_proven_earlier(machines: Iterable[OwnMachine], identity: WindowIdentity) -> int:
    """Return how many running machines have work, and were started before this window."""
    return sum(
        machine.running and machine.counts_as_proven
        for machine in machines
        if (machine.ticket.window_number, machine.ticket.window_opener) != identity
    )


def _count_workers(machines: Iterable[OwnMachine]) -> Workers | None:
    if not (workers := [machine for machine in machines if machine.jobs and machine.is_serving]):
        return None
    running = [one.activity.running for one in workers if one.activity.running is not None]
    occupied = [one.jobs for one in workers if one.activity.is_occupied]
    return Workers(
        count=len(workers),
        processors=sum(one.processors for one in workers),
        reporting=len(running),
        jobs_running=sum(running),
        occupied=len(occupied),
        slots_occupied=sum(occupied),
        faulty=sum(one.activity.is_faulty for one in workers),
    )


def _count_lost(machines: Iterable[OwnMachine]) -> Lost | None:
    lost = [one.processors for one in machines if one.is_lost and one.ended_at is None]
    return Lost(len(lost), sum(lost)) if lost else None


def _allocations(machines: Iterable[OwnMachine]) -> Iterator[Allocation]:
    """Yield one allocation for all unfinished machines that were created between two edits."""
    for definition, group in groupby(machines, attrgetter("definition")):
        live = [machine for machine in group if machine.ended_at is None]
        gpus = tuple(number for machine in live for number in machine.gpus) if definition.gpus else ()
        yield Allocation(definition, sum(one.processors for one in live), machines=len(live), gpus=gpus)


def _count_tickets(
    machines: Iterable[OwnMachine], window: BackoffWindow, proof_seconds: float, now: float
) -> TargetRow:
    """Count the window's tickets, proofs and noworks. A machine holds its ticket while it may find work."""
    on_tickets = [one for one in machines if one.ticket.number >= 0 and one.under(window.identity)]
    taken = {
        machine.ticket.number
        for machine in on_tickets
        if machine.used_ticket
        or machine.has_evidence
        or (machine.unfinished and now < machine.verdict_due_at(proof_seconds))
    }
    return TargetRow(
        target="",
        window=window,
        tickets=sum(1 << number for number in taken),
        proofs=sum(machine.counts_as_proven for machine in on_tickets),
        noworks=sum(machine.end_kind in {EndKind.NOWORK, EndKind.EMPTIED} for machine in on_tickets),
    )
