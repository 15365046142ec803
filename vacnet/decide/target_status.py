"""How one target is doing across the space, added up from the rows that all factories send.

`TargetTotals` is updated row by row, so the cost of a decision depends on what has changed and not on the
size of the space. The result is always the same as counting all rows again.

Tickets, proofs, noworks and claims count only under the current window; running machines always count. A
silent factory keeps its tickets for `TICKET_KEEP_SECONDS`, and its machines until it is forgotten. Its free
room, its unproven and proven machines and its uncontradicted noworks do not count: it may never be heard
again, and known work must not wait for it.
"""

from __future__ import annotations

import math
import operator
from collections.abc import Callable, Collection, Container, Iterable
from functools import reduce
from typing import Any, NamedTuple

import msgspec
from msgspec.structs import replace

from vacnet.config.model import Target
from vacnet.decide.backoff import (
    ANY_SCALE,
    Scale,
    WindowState,
    gain_of,
    state_of,
    tickets_available,
    too_many_waiting,
)
from vacnet.decide.demand import Demand
from vacnet.decide.rollout import is_under_way
from vacnet.gossip.rows import NO_CLAIM, NO_ROLLOUT, NOT_COUNTED, RESERVATION, BackoffWindow, TargetRow
from vacnet.gossip.worker_rows import Workers

TICKET_KEEP_SECONDS = 600.0
"""A factory loses its tickets after it has been silent for this long."""
CLAIM_TAIL_SECONDS = 30.0
"""How long a claim lasts after its wait if the factory that made it sends no newer row."""
RESERVATION_SECONDS_MAX = 86_400.0
"""How long a factory keeps room for one machine at most. Most machines there have ended by then."""
LOOK_SECONDS_MAX = 300.0
"""Counted jobs wait for a multiple of this, so a machine that hung must not set it."""
NEVER = -math.inf
_greater: Callable[[Any, Any], Any] = max

WindowIdentity = tuple[int, str]
"""A window's number and the factory that opened it."""


class TargetReport(msgspec.Struct, frozen=True, gc=False):
    """What one factory reports about a target: its row, and how far that counts."""

    factory: str
    live: bool
    keeps_tickets: bool
    """Whether its tickets still count: it is live, or silent for less than `TICKET_KEEP_SECONDS`."""
    row: TargetRow
    weight: float = 1.0
    """The weight of each of its processors when shares are computed."""


class Sums(NamedTuple):
    """Sums over all rows; `TargetStatus` explains each field."""

    proofs: int = 0
    noworks: int = 0
    uncontradicted: int = 0
    unproven: int = 0
    successors: int = 0
    proven_running: int = 0
    machines_running: int = 0
    machines_starting: int = 0
    processors: int = 0
    work: float = 0.0
    work_leaving: float = 0.0
    work_possible: float = 0.0
    processors_awaited: int = 0
    launched: int = 0
    jobs_unproven: int = 0
    jobs_doubted: int = 0
    workers: int = 0
    worker_processors: int = 0
    workers_reporting: int = 0
    workers_occupied: int = 0
    jobs_running: int = 0
    machines_silent: int = 0
    processors_silent: int = 0
    work_silent: float = 0.0
    machines_lost: int = 0
    processors_lost: int = 0
    work_lost: float = 0.0
    machines_waiting: int = 0
    proven_earlier: int = 0
    hosts_waiting: int = 0
    proven_beside_waiting: int = 0


class QueueAnswer(NamedTuple):
    """How many jobs `work_command` counted.

    Answers are ordered by the start of the command, because a slow one may arrive after a newer count.
    """

    asked_at: float = NEVER
    at: float = NEVER
    """When the command ended."""
    waiting: int = 0
    running: int = NOT_COUNTED
    has_moved: bool = False

    @property
    def counts(self) -> tuple[int, int, bool]:
        return self.waiting, self.running, self.has_moved


class Maxima(NamedTuple):
    """The greatest value in any row, or `NEVER` if no row has one."""

    proof_at: float = NEVER
    proof_started_at: float = NEVER
    proof_age_seconds: float = NEVER
    nowork_life_seconds: float = NEVER
    answer: QueueAnswer = QueueAnswer()
    answered_at: float = NEVER
    version: int = 0
    wants_trial: bool = False
    """These two are of live factories only."""
    empty_seconds: float = 0.0
    empty_cpu_seconds: float = 0.0


class TargetTotals:
    """The counts of one target under one window."""

    def __init__(self, identity: WindowIdentity, reports: Iterable[TargetReport] = ()) -> None:
        """Count all rows."""
        self.identity = identity
        self.reports: dict[str, TargetReport] = {
            report.factory: report for report in reports if not report.row.gone
        }
        self._count_all()

    def _count_all(self) -> None:
        reports = self.reports.values()
        self.sums = _sums(reports, self.identity)
        self.maxima = _maxima(reports)
        self.bits: dict[str, int] = {}
        """Ticket bits of the factories that hold any."""
        self.claims: dict[str, TargetReport] = {}
        self.reservations: dict[str, TargetReport] = {}
        """These count under any window."""
        self.set_aside: dict[str, int] = {}
        """Jobs that live factories have set aside in this window."""
        self.rollouts = {report.factory: report for report in reports if _is_replacing(report)}
        """Live factories that have outdated machines, or successors."""
        self._candidates = dict.fromkeys([report.factory for report in reports if _is_candidate(report)])
        self._names: tuple[str, ...] | None = None
        for report in reports:
            if report.row.tickets or report.row.claim != NO_CLAIM or report.row.jobs_set_aside:
                self._add_claim(report)

    def set_window(self, identity: WindowIdentity) -> None:
        """Switch to another window, and count all rows again if it is new."""
        if identity != self.identity:
            self.identity = identity
            self._count_all()

    def put(self, report: TargetReport) -> None:
        """Replace a factory's row. A row that is marked as gone removes the old one."""
        before = self.reports.get(report.factory)
        if before is not None and _has_same_counts(before, report):
            self.reports[report.factory] = report
            return
        if before is not None and _only_repeats_answer(before, report):
            del self.reports[report.factory]  # the newest row comes last, as below
            self.reports[report.factory] = report
            self.maxima = Maxima(*map(_greater, self.maxima, _maxima((report,))))
            return
        self.drop(report.factory, replacement=report)
        if report.row.gone:
            return
        self.reports[report.factory] = report
        self.sums = Sums(*map(operator.add, self.sums, _sums((report,), self.identity)))
        self.maxima = Maxima(*map(_greater, self.maxima, _maxima((report,))))
        self._add_claim(report)
        if _is_replacing(report):
            self.rollouts[report.factory] = report
        if _is_candidate(report) and report.factory not in self._candidates:
            self._candidates[report.factory] = None
            self._names = None

    def drop(self, factory: str, *, replacement: TargetReport | None = None) -> None:
        """Remove a factory's row; `replacement` is the row that will replace it, if any."""
        before = self.reports.pop(factory, None)
        if before is None:
            return
        self.sums = Sums(*map(operator.sub, self.sums, _sums((before,), self.identity)))
        for counted in (self.bits, self.claims, self.reservations, self.set_aside, self.rollouts):
            counted.pop(factory, None)
        if factory in self._candidates and not (replacement and _is_candidate(replacement)):
            del self._candidates[factory]
            self._names = None
        after = _maxima((replacement,)) if replacement and not replacement.row.gone else Maxima()
        fields: Iterable[Any] = zip(_maxima((before,)), self.maxima, after, strict=True)
        if any(old == top > new for old, top, new in fields):
            self.maxima = _maxima(self.reports.values())

    def _add_claim(self, report: TargetReport) -> None:
        row = report.row
        is_counted = report.keeps_tickets and row.window.identity == self.identity
        if is_counted and (row.tickets or row.claim > NO_CLAIM):
            self.bits[report.factory] = row.tickets
            if report.live and row.claim > NO_CLAIM and row.claim_at is not None:
                self.claims[report.factory] = report
        if is_counted and report.live and row.jobs_set_aside:
            self.set_aside[report.factory] = row.jobs_set_aside
        if row.claim == RESERVATION and report.live and row.claim_at is not None:
            self.reservations[report.factory] = report

    @property
    def candidates(self) -> tuple[str, ...]:
        """Return the live factories that could start a machine now."""
        if self._names is None:
            self._names = tuple(self._candidates)
        return self._names

    def tickets_taken(self, *, except_factories: Container[str] = ()) -> int:
        """Return the tickets that are held or used, as bits, except those of `except_factories`."""
        held = (bits for name, bits in self.bits.items() if name not in except_factories)
        return reduce(operator.or_, held, 0)


def _sums(reports: Collection[TargetReport], identity: WindowIdentity) -> Sums:
    """Add up these rows in one pass, because there may be thousands."""
    unproven = successors = proven = running = starting = processors = awaited = starts = jobs = doubted = 0
    proven_earlier = 0
    work = leaving = possible = 0.0
    counted: list[TargetReport] = []
    for report in reports:
        row = report.row
        running += row.machines_running
        starting += row.machines_starting
        taken = row.processors_running + row.processors_starting
        if report.live:
            proven += row.proven_running
            proven_earlier += row.proven_earlier
            unproven += row.unproven
            successors += row.successors
            taken += row.processors_claimed
            starts += row.starts + row.machines_starting
            jobs += row.jobs_unproven
            doubted += row.jobs_unproven * row.doubted
            awaited += row.processors_awaited
            leaving += row.processors_leaving * report.weight
            possible += row.processors_possible * report.weight
        processors += taken
        work += taken * report.weight
        if report.keeps_tickets and (row.proofs or row.noworks or row.uncontradicted):
            counted.append(report)
    waiting = [report.row for report in reports if report.row.machines_waiting and report.live]
    counted = [report for report in counted if report.row.window.identity == identity]
    return Sums(
        proofs=sum(report.row.proofs for report in counted),
        noworks=sum(report.row.noworks for report in counted),
        uncontradicted=sum(report.row.uncontradicted for report in counted if report.live),
        unproven=unproven,
        successors=successors,
        proven_running=proven,
        machines_running=running,
        machines_starting=starting,
        processors=processors,
        work=work,
        work_leaving=leaving,
        work_possible=possible,
        processors_awaited=awaited,
        launched=starts,
        jobs_unproven=jobs,
        jobs_doubted=doubted,
        machines_waiting=sum(row.machines_waiting for row in waiting),
        proven_earlier=proven_earlier,
        hosts_waiting=len(waiting),
        proven_beside_waiting=sum(row.proven_running for row in waiting),
        **_sums_of_workers(reports),
        **_sums_in_doubt(reports),
    )


def _sums_of_workers(reports: Collection[TargetReport]) -> dict[str, int]:
    if not (workers := [workers_of(one.row) for one in reports if one.row.jobs_unproven and one.live]):
        return {}
    return {
        "workers": sum([one.count for one in workers]),
        "worker_processors": sum([one.processors for one in workers]),
        "workers_reporting": sum([one.reporting for one in workers]),
        "workers_occupied": sum([one.occupied for one in workers]),
        "jobs_running": sum([one.jobs_running for one in workers]),
    }


def _sums_in_doubt(reports: Collection[TargetReport]) -> dict[str, Any]:
    """Add up the machines of silent factories, and the lost workers of live ones."""
    if not (in_doubt := [one for one in reports if one.row.lost or not one.live]):
        return {}
    silent = [(one.row, one.weight) for one in in_doubt if not one.live]
    sizes = [(row.processors_running + row.processors_starting, weight) for row, weight in silent]
    lost = [(one.row.lost, one.weight) for one in in_doubt if one.live and one.row.lost]
    return {
        "machines_silent": sum(row.machines_running + row.machines_starting for row, _ in silent),
        "processors_silent": sum(processors for processors, _ in sizes),
        "work_silent": sum(processors * weight for processors, weight in sizes),
        "machines_lost": sum(one.machines for one, _ in lost),
        "processors_lost": sum(one.processors for one, _ in lost),
        "work_lost": sum(one.processors * weight for one, weight in lost),
    }


def workers_of(row: TargetRow) -> Workers:
    """Return a row's workers. For spare machines, and for releases before 0.34, that is an estimate."""
    if row.workers:
        return row.workers
    machines = max(1, row.machines_running + row.machines_starting)
    size = max(1, (row.processors_running + row.processors_starting) // machines)
    count = min(row.jobs_unproven, max(1, machines - row.processors_leaving // size))
    return Workers(count, count * size)


def _maxima(reports: Collection[TargetReport]) -> Maxima:
    rows = [report.row for report in reports]
    proofs = [at for row in rows if (at := row.proof_at) is not None]
    starts = [at for row in rows if (at := row.proof_started_at) is not None]
    answers = [
        QueueAnswer(at - row.asking_seconds, at, row.waiting, row.running, row.has_moved)
        for row in rows
        if (at := row.waiting_at) is not None
    ]
    marked = [one.row for one in reports if (one.row.version or one.row.wants_trial) and one.live]
    return Maxima(
        version=max([row.version for row in marked]) if marked else 0,
        wants_trial=True in [row.wants_trial for row in marked],
        answer=max(answers, default=QueueAnswer()),
        answered_at=max([answer.at for answer in answers], default=NEVER),
        proof_at=max(proofs, default=NEVER),
        proof_started_at=max(starts, default=NEVER),
        proof_age_seconds=max([row.proof_age_seconds for row in rows], default=NEVER),
        nowork_life_seconds=max([row.nowork_life_seconds for row in rows], default=NEVER),
        empty_seconds=max([row.empty_seconds for row in rows], default=0.0),
        empty_cpu_seconds=max([row.empty_cpu_seconds for row in rows], default=0.0),
    )


def _has_same_counts(before: TargetReport, report: TargetReport) -> bool:
    """Return whether a new row leaves all counts as they are.

    Most rows do: only their window is new, and they have nothing that counts under a window.
    """
    was = before.row
    row = report.row
    if row.tickets or row.proofs or row.noworks or row.uncontradicted or row.claim != NO_CLAIM:
        return False
    return not row.jobs_set_aside and replace(before, row=replace(was, window=row.window)) == report


def _only_repeats_answer(before: TargetReport, report: TargetReport) -> bool:
    """Return whether a new row only has a later poll with the same counts, as each idle queue's has."""
    was = before.row
    row = report.row
    if (
        was.waiting_at is None
        or row.waiting_at is None
        or row.waiting_at - row.asking_seconds < was.waiting_at
    ):
        return False
    repeated = replace(was, waiting_at=row.waiting_at, asking_seconds=row.asking_seconds)
    return _has_same_counts(replace(before, row=repeated), report)


def _is_replacing(report: TargetReport) -> bool:
    return report.row.rollout is not NO_ROLLOUT and report.live and is_under_way(report.row.rollout)


def _is_candidate(report: TargetReport) -> bool:
    return report.live and report.row.can_start > 0 and not report.row.gone


class Claim(msgspec.Struct, frozen=True):
    """A live claim on a ticket of the window."""

    factory: str
    ticket: int
    expires_at: float
    processors: int = 0


class Reservation(msgspec.Struct, frozen=True):
    """Room that a live factory keeps for one machine."""

    factory: str
    processors: int
    weight: float
    kept_at: float


class TargetStatus(msgspec.Struct, frozen=True, kw_only=True):
    """How a target is doing across all factories at one moment."""

    target: Target
    window: BackoffWindow
    state: WindowState
    available: int
    """How many tickets may be taken, counted from ticket 0."""
    taken: int
    """Bit k is set if a factory holds or has used ticket k."""
    claims: tuple[Claim, ...]
    reservations: tuple[Reservation, ...]
    """In the order of the factories' names."""
    proofs: int
    """Machines with tickets of the window that found work; `noworks` counts those that found none."""
    noworks: int
    uncontradicted: int
    unproven: int
    successors: int
    """Unproven machines that took the place of one that had found work."""
    proven_running: int
    machines_running: int
    machines_starting: int
    processors: int
    """Processors of running and starting machines, claims and reservations."""
    work: float
    """The same processors times the weight of their factories, which is what shares are measured in."""
    work_leaving: float
    """The part of `work` whose machines were asked to leave."""
    work_possible: float
    """How much `work` the live factories could give to the target at most."""
    processors_awaited: int
    """Processors that are being taken back for this target."""
    launched: int
    """All machines that live factories have ever created. Only differences have a meaning."""
    candidates: tuple[str, ...]
    """Live factories that could start a machine now."""
    proof_at: float | None
    proof_started_at: float | None
    """When the youngest machine that found work was started."""
    proof_age_seconds: float
    nowork_life_seconds: float
    gain: int
    """How many more machines may start for each proof."""
    answer: QueueAnswer
    """The newest in any row, however old."""
    answered_at: float
    """When the queue last answered. Even a slow answer with an older count shows that it works."""
    jobs_unproven: int = 0
    """Counted jobs whose machines have no verdict yet, and the slots of long-running workers."""
    jobs_doubted: int = 0
    """Those of them whose machines are on hosts that are not fit."""
    workers: int = 0
    worker_processors: int = 0
    """Long-running workers on live hosts that were not asked to leave, and their processors."""
    workers_reporting: int = 0
    workers_occupied: int = 0
    jobs_running: int = 0
    """What those workers say about themselves: see `Workers`."""
    machines_silent: int = 0
    processors_silent: int = 0
    work_silent: float = 0.0
    """The running and starting machines of factories that are not live, and what they use."""
    machines_lost: int = 0
    processors_lost: int = 0
    work_lost: float = 0.0
    """The same for the `Lost` workers of live factories."""
    jobs_set_aside: int = 0
    """The part of the count that machines could not take."""
    machines_waiting: int = 0
    proven_earlier: int = 0
    empty_seconds: float = 0.0
    empty_cpu_seconds: float = 0.0
    """These four are explained in `TargetRow`."""
    hosts_waiting: int = 0
    proven_beside_waiting: int = 0
    """The live factories that have machines that wait, and their part of `proven_running`."""
    demand: Demand = Demand()

    @property
    def one_host_waits(self) -> bool:
        """Whether machines wait on a single host, while others have work. That host may be the cause."""
        return self.hosts_waiting == 1 and self.proven_beside_waiting < self.proven_running

    @property
    def seconds_to_show_work(self) -> float:
        """How long the last proof or evidence took; 0 if there has been none."""
        if self.proof_at is None or self.proof_started_at is None:
            return 0.0
        return self.proof_at - self.proof_started_at

    @property
    def look_seconds(self) -> float:
        """How long a machine may take to look into its queue and leave without work."""
        return min(LOOK_SECONDS_MAX, self.nowork_life_seconds)

    @property
    def has_known_jobs(self) -> bool:
        """Whether counted jobs wait for a machine, so that nothing is gained by patience."""
        return bool(self.demand.unserved) and self.state is WindowState.OPEN

    @property
    def needs_probe(self) -> bool:
        """Whether machines found nothing in the last window, so that a count alone starts none."""
        is_probing = self.state is WindowState.PROBING and self.window.streak > 0
        return is_probing or self.state is WindowState.BACK_OFF

    @property
    def is_paused(self) -> bool:
        """Whether the target seems to have no work, so that no machine may start."""
        return self.state in {WindowState.BACK_OFF, WindowState.EMPTY}


def status_of(
    target: Target, window: BackoffWindow, reports: Iterable[TargetReport], now: float
) -> TargetStatus:
    """Return the status of `target` under `window`, counted from all rows, this factory's included."""
    return status_from_totals(target, window, TargetTotals(window.identity, reports), now)


def status_from_totals(
    target: Target, window: BackoffWindow, totals: TargetTotals, now: float, scale: Scale = ANY_SCALE
) -> TargetStatus:
    """Return the status of `target` from the totals of all rows under `window`."""
    proof_at, proof_started_at, proof_age_seconds, nowork_life_seconds, answer, answered_at, *_ = (
        totals.maxima
    )
    gain = gain_of(target, scale, proof_at - proof_started_at if proof_started_at > NEVER else 0.0)
    state = state_of(window, totals.sums.proofs, gain, now)
    available = 0 if state is WindowState.BACK_OFF else tickets_available(totals.sums.proofs, gain)
    if (
        available > 1
        and not window.open
        and too_many_waiting(totals.sums.proofs, totals.sums.machines_waiting)
    ):
        state = WindowState.GROWING
        available = 0
    return TargetStatus(
        target=target,
        window=window,
        state=state,
        available=available,
        taken=totals.tickets_taken(),
        claims=_claims(totals.claims.values(), target, now) if totals.claims else (),
        reservations=_reservations(totals.reservations.values(), now) if totals.reservations else (),
        candidates=totals.candidates,
        proof_at=None if proof_at == NEVER else proof_at,
        proof_started_at=None if proof_started_at == NEVER else proof_started_at,
        proof_age_seconds=max(0.0, proof_age_seconds),
        nowork_life_seconds=max(0.0, nowork_life_seconds),
        empty_seconds=totals.maxima.empty_seconds,
        empty_cpu_seconds=totals.maxima.empty_cpu_seconds,
        gain=gain,
        answer=answer,
        answered_at=answered_at,
        jobs_set_aside=max(totals.set_aside.values(), default=0),
        **totals.sums._asdict(),
    )


def _claims(reports: Iterable[TargetReport], target: Target, now: float) -> tuple[Claim, ...]:
    life = target.claim_wait_seconds + CLAIM_TAIL_SECONDS
    return tuple(
        Claim(report.factory, report.row.claim, report.row.claim_at + life, report.row.processors_claimed)
        for report in reports
        if report.row.claim_at is not None and now < report.row.claim_at + life
    )


def _reservations(reports: Iterable[TargetReport], now: float) -> tuple[Reservation, ...]:
    return tuple(
        Reservation(report.factory, report.row.processors_claimed, report.weight, report.row.claim_at)
        for report in sorted(reports, key=lambda report: report.factory)
        if report.row.claim_at is not None and now < report.row.claim_at + RESERVATION_SECONDS_MAX
    )
