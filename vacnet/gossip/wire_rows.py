"""Rows as MessagePack arrays, and the bounds of all fields. The notes in `messages` apply here too."""

from __future__ import annotations

from typing import Annotated

from msgspec import Meta, Struct

from vacnet.gossip import constants

U7 = Annotated[int, Meta(ge=0, le=constants.U7_MAX)]
U8 = Annotated[int, Meta(ge=0, le=255)]
U16 = Annotated[int, Meta(ge=0, le=constants.CODE_MAX)]
U32 = Annotated[int, Meta(ge=0, le=constants.U32_MAX)]
U64 = Annotated[int, Meta(ge=0)]  # 2^64 - 1 is the largest integer of MessagePack
Epoch = Annotated[int, Meta(ge=0, le=constants.EPOCH_MAX)]
Version = Annotated[int, Meta(ge=1, le=constants.U32_MAX)]
Age = U32
"""Deciseconds since something happened, rounded down."""
Claim = Annotated[int, Meta(ge=-2, le=63)]
Name = Annotated[str, Meta(max_length=constants.FACTORY_NAME_BYTES_MAX)]
TargetName = Annotated[str, Meta(min_length=1, max_length=constants.TARGET_NAME_BYTES_MAX)]
Text = Annotated[str, Meta(max_length=constants.TEXT_BYTES_MAX)]
DigestBytes = Annotated[bytes, Meta(max_length=constants.DIGEST_BYTES_MAX)]
Instance = Annotated[bytes, Meta(max_length=constants.INSTANCE_BYTES)]
ItemKey = Annotated[str, Meta(max_length=constants.ITEM_KEY_BYTES_MAX)]
Line = Annotated[str, Meta(max_length=constants.LINE_BYTES_MAX)]
Word = Annotated[str, Meta(max_length=constants.WORD_BYTES_MAX)]


class WireWindow(Struct, array_like=True, frozen=True, gc=False):
    """A `BackoffWindow` on the wire."""

    number: U32
    opener: Name
    age: Age
    length: Age
    streak: U32
    open: bool


class WireHold(Struct, array_like=True, frozen=True, gc=False):
    """A `Hold` on the wire."""

    number: U32
    author: Name
    age: Age
    held: bool
    reason: Text


class WireUse(Struct, array_like=True, frozen=True, gc=False):
    """A `PastUse` on the wire."""

    had_millionths: Annotated[int, Meta(ge=0, le=constants.USE_MAX)]
    correction_millionths: Annotated[int, Meta(ge=-constants.USE_MAX, le=constants.USE_MAX)]
    age: Age
    half_life: Annotated[int, Meta(ge=1, le=constants.U32_MAX)]
    has_factor: bool


class WireOldWorkers(Struct, array_like=True, frozen=True, gc=False):
    """`OldWorkers` on the wire."""

    count: U16
    reporting: U16
    silent: U16
    quiet: U16
    healthy: U16
    unhealthy: U16
    start_seconds: U16
    did_report: bool
    were_healthy: bool
    did_succeed: bool


class WireEvidence(Struct, array_like=True, frozen=True, gc=False):
    """`Evidence` on the wire."""

    new_begun: U32
    new_succeeded: U32
    new_failed: U32
    old_begun: U32
    old_succeeded: U32
    old_failed: U32
    old_jobs: U32
    old_workers: WireOldWorkers
    has_worked: bool
    record_succeeded: U32 = 0
    record_failed: U32 = 0


class WireRollout(Struct, array_like=True, frozen=True, gc=False):
    """A `Rollout` on the wire."""

    restarts: U32
    outdated: U16
    on_trial: U16
    passed: U16
    failed: U16
    slots_outdated: U16
    slots_on_trial: U16
    slots_vacated: U16
    slots_largest: U16
    has_lasted: bool
    can_vacate: bool
    stopped: bool
    has_run: bool
    outdated_serving: U16 = 0
    at_start: U16 = 0
    succeeded: U16 = 0
    fault: U7 = 0
    waits_for: U7 = 0
    evidence: WireEvidence | None = None
    awaits_jobs: bool = False


class WireWorkers(Struct, array_like=True, frozen=True, gc=False):
    """`Workers` on the wire."""

    count: U16
    processors: U32
    reporting: U16 = 0
    jobs_running: U16 = 0
    occupied: U16 = 0
    slots_occupied: U16 = 0
    faulty: U16 = 0


class WireLost(Struct, array_like=True, frozen=True, gc=False):
    """`Lost` on the wire."""

    machines: U16
    processors: U32


class WireJobs(Struct, array_like=True, frozen=True, gc=False):
    """`Jobs` on the wire."""

    done_per_minute: U32 | None
    failed_per_minute: U32 | None
    failed_per_hour: U32 | None
    is_whole_queue: bool
    oldest_seconds: U32 | None
    succeeded_per_minute: U32 | None = None
    is_estimated: bool = False
    unacked: U32 | None = None
    is_unacked_partial: bool = False


class WireWork(Struct, array_like=True, frozen=True, gc=False):
    """`Work` on the wire."""

    succeeded: U32
    failed: U32
    estimated: U32
    unjudged: U32
    misses: U32
    empty_seconds: U32
    is_whole_queue: bool
    cpu_percent: U16 | None


class WireReplaced(Struct, array_like=True, frozen=True, gc=False):
    """`Replaced` on the wire."""

    streak: U7
    was_unhealthy: bool
    successor_works: bool
    successor_is_faulty: bool


class WirePilots(Struct, array_like=True, frozen=True, gc=False):
    """The fields of a `TargetRow` that only targets without a count use."""

    empty_life: Age
    empty_cpu: Age
    machines_waiting: U16
    proven_earlier: U16


class WireTarget(Struct, array_like=True, frozen=True, gc=False):
    """A `TargetRow` on the wire, with the version at which its factory wrote it."""

    target: TargetName
    version: Version
    window: WireWindow
    gone: bool
    machines_running: U32
    machines_starting: U32
    processors_running: U32
    processors_starting: U32
    processors_claimed: U32
    can: U8
    unproven: U32
    proven_running: U32
    tickets: U64
    proofs: U32
    noworks: U32
    claim: Claim
    claim_age: Age | None
    message_code: U16
    message_age: Age | None
    proof_age: Age | None
    proof_started_age: Age | None
    uncontradicted: U32
    proof_at_age: Age
    nowork_life: Age
    error_code: U16
    error_age: Age | None
    verdict_age: Age | None
    tried_hundredths: U32
    failed_hundredths: U32
    share_millionths: U32
    digest: DigestBytes
    hold: WireHold | None = None
    starts: U32 = 0
    found_hundredths: U32 = 0
    successors: U32 = 0
    asking: U8 = 0
    waiting: U32 = 0
    waiting_age: Age | None = None
    processors_awaited: U32 = 0
    processors_leaving: U32 = 0
    processors_possible: U32 = 0
    asking_time: U7 = 0
    jobs_served: U32 = 0
    jobs_unproven: U16 = 0
    jobs_set_aside: U32 = 0
    unneeded: U7 = 0
    marks: U7 = 0
    use: WireUse | None = None
    running: U16 | None = None
    rollout: WireRollout | None = None
    workers: WireWorkers | None = None
    jobs: WireJobs | None = None
    replaced: WireReplaced | None = None
    replaced_age: Age | None = None
    settings_version: U32 | None = None
    pilots: WirePilots | None = None
    lost: WireLost | None = None
    work: WireWork | None = None


class WireCondition(Struct, array_like=True, frozen=True):
    """A `RowCondition` on the wire."""

    name: Word
    target: Text
    status: U7
    age: Age


class WireShared(Struct, array_like=True, frozen=True):
    """`SharedSettings` on the wire."""

    generation: U32
    push: Annotated[bytes, Meta(max_length=8)]
    scope: Annotated[bytes, Meta(max_length=4)]
    contents: Annotated[bytes, Meta(max_length=8)]
    is_for_all: bool = False
    awaited: Annotated[bytes, Meta(max_length=2 * constants.AWAITED_MAX)] = b""
    files: Annotated[bytes, Meta(max_length=8)] = b""
    delivers: bool = False


class WireFactory(Struct, array_like=True, frozen=True):
    """A `FactoryRow` on the wire, without its name but with the version at which it was written.

    `settings_digest` is always sent empty. Older releases include the host's memory and disk in it, so it
    cannot be compared with `common_digest`.
    """

    version: Version
    advertise: Text
    instance: Instance
    processors_total: U32
    processors_free: U32
    weight_thousandths: U32
    flags: U16
    deadline_in: Age | None
    rule_version: U16
    settings_digest: DigestBytes
    software_version: Text
    load_hundredths: U32
    memory_free_mib: U64
    disk_free_mib: U64
    departed_age: Age | None
    common_digest: DigestBytes = b""
    note: Line = ""
    conditions: Annotated[list[WireCondition], Meta(max_length=constants.CONDITIONS_MAX)] | None = None
    shared: WireShared | None = None
    overflow_after_seconds: U32 = 0
    processors_in_reserve: U32 = 0
    is_blocked: bool = False


TargetList = Annotated[list[WireTarget], Meta(max_length=constants.ROWS_MAX)]
