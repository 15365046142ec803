"""Converts rows to their form on the wire and back. Times on this host's clock become ages, and vice versa.

Outgoing numbers and texts are cut to the bounds of the protocol, so that one wrong count cannot silence a
factory. Incoming ones were checked by the types in `messages`. Fractions are rounded to the unit in the name
of their wire field, so that all factories that receive a row hold the same values.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from itertools import islice

from msgspec.structs import asdict, astuple, replace

from vacnet.gossip import constants
from vacnet.gossip.rollout_codec import rollout_from_wire, rollout_to_wire
from vacnet.gossip.rows import (
    CAN_START_MAX,
    NO_HOLD,
    NOT_COUNTED,
    RUNNING_MAX,
    Asking,
    BackoffWindow,
    FactoryRow,
    Flags,
    Hold,
    PastUse,
    RowCondition,
    SharedSettings,
    TargetRow,
)
from vacnet.gossip.wire_rows import (
    WireCondition,
    WireFactory,
    WireHold,
    WireJobs,
    WireLost,
    WirePilots,
    WireReplaced,
    WireShared,
    WireTarget,
    WireUse,
    WireWindow,
    WireWork,
    WireWorkers,
)
from vacnet.gossip.worker_rows import Jobs, Lost, Replaced, Work, Workers

MIB = 1 << 20
ASKS_LAST, DOUBTED, MOVED, RUNS_VERSION, WANTS_TRIAL = 1, 2, 4, 8, 16
"""The bits of a row's `marks`."""
_ASKING = tuple(Asking)
_NO_PILOTS = WirePilots(0, 0, 0, 0)
AGES = (
    "claim_age",
    "message_age",
    "proof_age",
    "proof_started_age",
    "error_age",
    "verdict_age",
    "waiting_age",
    "replaced_age",
)
"""The ages in a row, in addition to those in its window, hold and use."""


def clamp(value: float, most: int = constants.U32_MAX) -> int:
    """Return the nearest whole number from 0 to `most`."""
    return int(value) if 0 <= value <= most else most * (value > 0)


def truncate(text: str, max_bytes: int = constants.TEXT_BYTES_MAX) -> str:
    """Return as much of a text as fits into `max_bytes` of UTF-8."""
    return text.encode()[:max_bytes].decode(errors="ignore")


def printable(text: str, max_bytes: int) -> str:
    """Return as much of a text as fits, with `?` for each character that a receiver would refuse."""
    shown = (character if character.isprintable() else "?" for character in text[:max_bytes])
    return truncate("".join(shown), max_bytes)


def to_age(at: float, now: float) -> int:
    """Return the deciseconds since `at`, rounded down; 0 if it is in the future."""
    return clamp((now - at) * 10)


def to_optional_age(at: float | None, now: float) -> int | None:
    """Do the same for a time that may be None."""
    return None if at is None else to_age(at, now)


def from_age(age: int, now: float) -> float:
    """Return the time of something with this age: the latest possible, because ages are rounded down."""
    return now - age / 10


def from_optional_age(age: int | None, now: float) -> float | None:
    """Do the same for an age that may be None."""
    return None if age is None else now - age / 10


def change_ages(wire: WireTarget, change: Callable[[int], int]) -> WireTarget:
    """Return the row with `change` applied to each of its ages that is not None."""
    ages = {name: change(age) for name in AGES if (age := getattr(wire, name)) is not None}
    window = replace(wire.window, age=change(wire.window.age))
    hold = None if wire.hold is None else replace(wire.hold, age=change(wire.hold.age))
    use = None if wire.use is None else replace(wire.use, age=change(wire.use.age))
    return replace(wire, window=window, hold=hold, use=use, **ages)


def without_ages(wire: WireTarget) -> WireTarget:
    """Return the row with all ages set to 0, to compare everything else."""
    return change_ages(wire, lambda _age: 0)


def window_to_wire(window: BackoffWindow, now: float) -> WireWindow:
    """Convert a window for the wire."""
    age = to_age(window.opened_at, now)
    length = clamp(round(window.length_seconds * 10))
    return WireWindow(clamp(window.number), window.opener, age, length, clamp(window.streak), window.open)


def window_from_wire(wire: WireWindow, now: float) -> BackoffWindow:
    """Convert a received window; its times are then on this host's clock."""
    return BackoffWindow(
        wire.number, wire.opener, from_age(wire.age, now), wire.length / 10, wire.streak, wire.open
    )


def _hold_to_wire(hold: Hold, now: float) -> WireHold | None:
    if not hold.number:
        return None
    return WireHold(clamp(hold.number), hold.author, to_age(hold.at, now), hold.held, truncate(hold.reason))


def _hold_from_wire(wire: WireHold | None, now: float) -> Hold:
    if wire is None or not wire.number:
        return NO_HOLD
    return Hold(wire.number, wire.author, from_age(wire.age, now), wire.held, wire.reason)


def _use_to_wire(use: PastUse, now: float) -> WireUse:
    most = constants.USE_MAX
    had = clamp(round(use.had * 1e6), most)
    correction = max(-most, min(most, round(use.correction * 1e6)))
    half_life = max(1, clamp(round(use.half_life_seconds * 10)))
    return WireUse(had, correction, to_age(use.at, now), half_life, use.has_factor)


def _use_from_wire(wire: WireUse, now: float) -> PastUse:
    had = wire.had_millionths / 1e6
    correction = wire.correction_millionths / 1e6
    return PastUse(had, correction, from_age(wire.age, now), wire.half_life / 10, wire.has_factor)


def _workers_to_wire(workers: Workers) -> WireWorkers:
    count, processors, *reported = astuple(workers)
    most = constants.CODE_MAX
    return WireWorkers(clamp(count, most), clamp(processors), *(clamp(one, most) for one in reported))


def _lost_to_wire(lost: Lost) -> WireLost:
    return WireLost(clamp(lost.machines, constants.CODE_MAX), clamp(lost.processors))


def _jobs_to_wire(jobs: Jobs) -> WireJobs:
    def clamped(number: int | None) -> int | None:
        return None if number is None else clamp(number)

    return WireJobs(
        done_per_minute=clamped(jobs.done_per_minute),
        failed_per_minute=clamped(jobs.failed_per_minute),
        failed_per_hour=clamped(jobs.failed_per_hour),
        is_whole_queue=jobs.is_whole_queue,
        oldest_seconds=clamped(jobs.oldest_seconds),
        succeeded_per_minute=clamped(jobs.succeeded_per_minute),
        is_estimated=jobs.is_estimated,
        unacked=clamped(jobs.unacked),
        is_unacked_partial=jobs.is_unacked_partial,
    )


def _work_to_wire(work: Work) -> WireWork:
    """A count that overflows begins again, as after a restart."""
    counts = work.succeeded, work.failed, work.estimated, work.unjudged, work.misses, work.empty_seconds
    succeeded, failed, estimated, unjudged, misses, empty = (one & constants.U32_MAX for one in counts)
    cpu_percent = None if work.cpu_percent is None else clamp(work.cpu_percent, constants.CODE_MAX)
    return WireWork(succeeded, failed, estimated, unjudged, misses, empty, work.is_whole_queue, cpu_percent)


def _replaced_to_wire(replaced: Replaced) -> WireReplaced:
    streak, *marks = astuple(replaced)
    return WireReplaced(clamp(streak, constants.U7_MAX), *marks)


def _pilots_to_wire(row: TargetRow) -> WirePilots | None:
    pilots = WirePilots(
        empty_life=clamp(round(row.empty_seconds * 10)),
        empty_cpu=clamp(round(row.empty_cpu_seconds * 10)),
        machines_waiting=clamp(row.machines_waiting, constants.CODE_MAX),
        proven_earlier=clamp(row.proven_earlier, constants.CODE_MAX),
    )
    return None if pilots == _NO_PILOTS else pilots


def target_to_wire(row: TargetRow, version: int, now: float) -> WireTarget:
    """Convert a target's row for the wire."""
    wire = WireTarget(
        target=row.target,
        version=version,
        window=window_to_wire(row.window, now),
        gone=row.gone,
        machines_running=clamp(row.machines_running),
        machines_starting=clamp(row.machines_starting),
        processors_running=clamp(row.processors_running),
        processors_starting=clamp(row.processors_starting),
        processors_claimed=clamp(row.processors_claimed),
        can=clamp(row.can_start, CAN_START_MAX),
        unproven=clamp(row.unproven),
        proven_running=clamp(row.proven_running),
        tickets=row.tickets & constants.U64_MAX,
        proofs=clamp(row.proofs),
        noworks=clamp(row.noworks),
        claim=min(max(row.claim, -2), 63),
        claim_age=to_optional_age(row.claim_at, now),
        message_code=clamp(row.message_code, constants.CODE_MAX),
        message_age=to_optional_age(row.message_at, now),
        proof_age=to_optional_age(row.proof_at, now),
        proof_started_age=to_optional_age(row.proof_started_at, now),
        uncontradicted=clamp(row.uncontradicted),
        proof_at_age=clamp(round(row.proof_age_seconds * 10)),
        nowork_life=clamp(round(row.nowork_life_seconds * 10)),
        error_code=clamp(row.error_code, constants.CODE_MAX),
        error_age=to_optional_age(row.error_at, now),
        verdict_age=to_optional_age(row.verdict_at, now),
        tried_hundredths=clamp(round(row.tried * 100)),
        failed_hundredths=clamp(round(row.failed * 100)),
        share_millionths=clamp(round(row.share * 1_000_000)),
        digest=row.digest[: constants.DIGEST_BYTES_MAX],
        hold=_hold_to_wire(row.hold, now),
        starts=clamp(row.starts),
        found_hundredths=clamp(round(row.found * 100)),
        successors=clamp(row.successors),
        processors_awaited=clamp(row.processors_awaited),
        processors_leaving=clamp(row.processors_leaving),
        processors_possible=clamp(row.processors_possible),
        use=None if row.use is None else _use_to_wire(row.use, now),
        rollout=rollout_to_wire(row.rollout),
        settings_version=clamp(row.version) or None,
        pilots=_pilots_to_wire(row),
        lost=None if row.lost is None else _lost_to_wire(row.lost),
        work=None if row.work is None else _work_to_wire(row.work),
    )
    return _add_queue_to_wire(wire, row, now)


def _marks(row: TargetRow) -> int:
    marks = ASKS_LAST * row.asks_last + DOUBTED * row.doubted + MOVED * row.has_moved
    return marks + RUNS_VERSION * row.runs_version + WANTS_TRIAL * row.wants_trial


def _add_queue_to_wire(wire: WireTarget, row: TargetRow, now: float) -> WireTarget:
    """Return `wire` with what `row` says about the target's queue."""
    return replace(
        wire,
        asking=int(row.asking),
        waiting=clamp(row.waiting),
        waiting_age=to_optional_age(row.waiting_at, now),
        asking_time=clamp(round(row.asking_seconds * 10), constants.U7_MAX),
        jobs_served=clamp(row.jobs_served),
        jobs_unproven=clamp(row.jobs_unproven, constants.CODE_MAX),
        jobs_set_aside=clamp(row.jobs_set_aside),
        unneeded=clamp(row.unneeded, constants.U7_MAX),
        marks=_marks(row),
        running=None if row.running == NOT_COUNTED else clamp(row.running, RUNNING_MAX),
        workers=None if row.workers is None else _workers_to_wire(row.workers),
        jobs=None if row.jobs is None else _jobs_to_wire(row.jobs),
        replaced=None if row.replaced is None else _replaced_to_wire(row.replaced),
        replaced_age=to_optional_age(row.replaced_at, now),
    )


def target_from_wire(wire: WireTarget, now: float) -> TargetRow:
    """Convert a target's received row; its times are then on this host's clock."""
    pilots = wire.pilots or _NO_PILOTS
    row = TargetRow(
        target=wire.target,
        window=window_from_wire(wire.window, now),
        gone=wire.gone,
        machines_running=wire.machines_running,
        machines_starting=wire.machines_starting,
        processors_running=wire.processors_running,
        processors_starting=wire.processors_starting,
        processors_claimed=wire.processors_claimed,
        can_start=wire.can,
        unproven=wire.unproven,
        proven_running=wire.proven_running,
        tickets=wire.tickets,
        proofs=wire.proofs,
        noworks=wire.noworks,
        claim=wire.claim,
        claim_at=from_optional_age(wire.claim_age, now),
        message_code=wire.message_code,
        message_at=from_optional_age(wire.message_age, now),
        proof_at=from_optional_age(wire.proof_age, now),
        proof_started_at=from_optional_age(wire.proof_started_age, now),
        uncontradicted=wire.uncontradicted,
        proof_age_seconds=wire.proof_at_age / 10,
        nowork_life_seconds=wire.nowork_life / 10,
        error_code=wire.error_code,
        error_at=from_optional_age(wire.error_age, now),
        verdict_at=from_optional_age(wire.verdict_age, now),
        tried=wire.tried_hundredths / 100,
        failed=wire.failed_hundredths / 100,
        share=wire.share_millionths / 1_000_000,
        digest=wire.digest,
        hold=_hold_from_wire(wire.hold, now),
        starts=wire.starts,
        found=wire.found_hundredths / 100,
        successors=wire.successors,
        processors_awaited=wire.processors_awaited,
        processors_leaving=wire.processors_leaving,
        processors_possible=wire.processors_possible,
        version=wire.settings_version or 0,
        use=None if wire.use is None else _use_from_wire(wire.use, now),
        rollout=rollout_from_wire(wire.rollout),
        empty_seconds=pilots.empty_life / 10,
        empty_cpu_seconds=pilots.empty_cpu / 10,
        machines_waiting=pilots.machines_waiting,
        proven_earlier=pilots.proven_earlier,
        lost=None if wire.lost is None else Lost(**asdict(wire.lost)),
        work=None if wire.work is None else Work(**asdict(wire.work)),
    )
    return _add_queue_to_row(row, wire, now)


def _add_queue_to_row(row: TargetRow, wire: WireTarget, now: float) -> TargetRow:
    """Return `row` with what `wire` says about the target's queue."""
    return replace(
        row,
        asking=_ASKING[min(wire.asking, Asking.FAILED)],
        waiting=wire.waiting,
        waiting_at=from_optional_age(wire.waiting_age, now),
        asking_seconds=wire.asking_time / 10,
        jobs_served=wire.jobs_served,
        jobs_unproven=wire.jobs_unproven,
        jobs_set_aside=wire.jobs_set_aside,
        unneeded=wire.unneeded,
        asks_last=bool(wire.marks & ASKS_LAST),
        doubted=bool(wire.marks & DOUBTED),
        has_moved=bool(wire.marks & MOVED),
        runs_version=bool(wire.marks & RUNS_VERSION),
        wants_trial=bool(wire.marks & WANTS_TRIAL),
        running=NOT_COUNTED if wire.running is None else wire.running,
        workers=None if wire.workers is None else Workers(**asdict(wire.workers)),
        jobs=None if wire.jobs is None else Jobs(**asdict(wire.jobs)),
        replaced=None if wire.replaced is None else Replaced(**asdict(wire.replaced)),
        replaced_at=from_optional_age(wire.replaced_age, now),
    )


def _conditions_to_wire(conditions: Iterable[RowCondition], now: float) -> Iterator[WireCondition]:
    """Yield as many of the first conditions as fit."""
    room = constants.CONDITIONS_BYTES_MAX
    for one in islice(conditions, constants.CONDITIONS_MAX):
        name = printable(one.name, constants.WORD_BYTES_MAX)
        target = printable(one.target, constants.TEXT_BYTES_MAX)
        if (room := room - len((name + target).encode())) < 0:
            return
        yield WireCondition(name, target, clamp(one.status, constants.U7_MAX), to_age(one.since, now))


def _conditions_from_wire(conditions: Iterable[WireCondition], now: float) -> tuple[RowCondition, ...]:
    return tuple(RowCondition(one.name, one.target, one.status, from_age(one.age, now)) for one in conditions)


def _shared_to_wire(shared: SharedSettings) -> WireShared:
    digests = shared.push[:8], shared.scope[:4], shared.contents[:8]
    awaited = shared.awaited[: 2 * constants.AWAITED_MAX]
    return WireShared(
        clamp(shared.generation), *digests, shared.is_for_all, awaited, shared.files[:8], shared.delivers
    )


def factory_to_wire(row: FactoryRow, version: int, departed_at: float | None, now: float) -> WireFactory:
    """Convert a factory's row for the wire."""
    return WireFactory(
        version=version,
        advertise=truncate(row.advertise),
        instance=row.instance[: constants.INSTANCE_BYTES],
        processors_total=clamp(row.processors_total),
        processors_free=clamp(row.processors_free),
        weight_thousandths=clamp(round(row.weight * 1000)),
        flags=int(row.flags) & constants.CODE_MAX,
        deadline_in=None if row.deadline_at is None else to_age(now, row.deadline_at),
        rule_version=clamp(row.rule_version, constants.CODE_MAX),
        settings_digest=b"",
        software_version=truncate(row.software_version),
        load_hundredths=clamp(round(row.load * 100)),
        memory_free_mib=clamp(row.memory_free_bytes // MIB, constants.U64_MAX // MIB),
        disk_free_mib=clamp(row.disk_free_bytes // MIB, constants.U64_MAX // MIB),
        departed_age=to_optional_age(departed_at, now),
        common_digest=row.settings_digest[: constants.DIGEST_BYTES_MAX],
        note=printable(row.note, constants.LINE_BYTES_MAX),
        conditions=None if row.conditions is None else list(_conditions_to_wire(row.conditions, now)),
        shared=None if row.shared is None else _shared_to_wire(row.shared),
        overflow_after_seconds=clamp(row.overflow_after_seconds),
        processors_in_reserve=clamp(row.processors_in_reserve),
        is_blocked=row.is_blocked,
    )


def factory_from_wire(wire: WireFactory, name: str, now: float) -> FactoryRow:
    """Convert a factory's received row, except its departure; times are then on this host's clock."""
    return FactoryRow(
        name=name,
        advertise=wire.advertise,
        instance=wire.instance,
        processors_total=wire.processors_total,
        processors_free=wire.processors_free,
        weight=wire.weight_thousandths / 1000,
        flags=Flags(wire.flags),
        deadline_at=None if wire.deadline_in is None else now + wire.deadline_in / 10,
        rule_version=wire.rule_version,
        settings_digest=wire.common_digest,
        software_version=wire.software_version,
        load=wire.load_hundredths / 100,
        memory_free_bytes=wire.memory_free_mib * MIB,
        disk_free_bytes=wire.disk_free_mib * MIB,
        note=wire.note,
        conditions=None if wire.conditions is None else _conditions_from_wire(wire.conditions, now),
        shared=None if wire.shared is None else SharedSettings(*astuple(wire.shared)),
        overflow_after_seconds=wire.overflow_after_seconds,
        processors_in_reserve=wire.processors_in_reserve,
        is_blocked=wire.is_blocked,
    )
