"""What can go wrong on a site. A fault is only data, so simulated and real factories can both suffer it."""

from __future__ import annotations

import enum
from typing import Any

import msgspec

from vacnet.agent.host_facts import EVERY_TARGET
from vacnet.api.rules import Rule
from vacnet.api.vetoes import Veto
from vacnet.config.engines import Model
from vacnet.decide.versions import edited, pushed
from vacnet.gossip.rows import SharedSettings
from vacnet.problems import Problem


class Kind(enum.StrEnum):
    """The kinds of faults."""

    SLOW_QUEUE = "slow-queue"
    """Each answer takes its own time, so answers overtake each other."""
    FAILING_QUEUE = "failing-queue"
    SILENT_QUEUE = "silent-queue"
    COUNTS_ZERO = "counts-zero"
    STUCK_JOBS = "stuck-jobs"

    NOT_MADE = "not-made"
    FAILS_BEFORE_JOB = "fails-before-job"
    FAILS_AFTER_JOB = "fails-after-job"
    HANGS_BEFORE_JOB = "hangs-before-job"
    HANGS_AFTER_JOB = "hangs-after-job"
    OLDEST_JOB_FAILS = "oldest-job-fails"
    STOPS = "stops"
    """An admin stops new machines within seconds."""

    FROZEN = "frozen"
    """Running workers stop, also in the middle of a job, and ignore signals. They die when the fault ends."""
    QUIET = "quiet"
    """Running workers take no further job, and say so."""
    CUT_OFF = "cut-off"
    """Neither a host nor its workers reach the queue. They exit when asked only after the fault."""

    WAKES = "wakes"
    EDIT = "edit"
    BROKEN_VERSION = "broken-version"
    """A new revision whose machines crash after some seconds, or have a `Flaw`. Its end is the undo."""
    MISSED_PUSH = "missed-push"
    """All other hosts get a new revision. Its end is the delivery, or the repeated push; see `Push`."""
    RESTART = "restart"
    TARGET_REMOVED = "target-removed"
    HOST_RESIZED = "host-resized"
    HOLD = "hold"
    HOLD_HERE = "hold-here"
    DRAIN = "drain"
    UNHEALTHY = "unhealthy"
    HOST_TROUBLE = "host-trouble"
    """One of `troubles`."""

    KILL = "kill"
    POWER_CUT = "power-cut"
    SPLIT = "split"
    LOSS = "loss"
    OLD_RULES = "old-rules"


STANDSTILLS = (Kind.FROZEN, Kind.QUIET, Kind.CUT_OFF)
"""These are only for long-running workers."""
FOR_ANY_TARGET = [kind for kind in Kind if kind not in (*STANDSTILLS, Kind.MISSED_PUSH)]


class Push(enum.StrEnum):
    """What a missed push is like."""

    DELIVERED = "delivered"
    REPEATED = "repeated"
    SAME_FILES = "same-files"
    """It changes nothing, like a push and its rollback."""


class Flaw(enum.StrEnum):
    """What is wrong with a broken version whose workers keep running."""

    HANGS = "hangs"
    DEAF = "deaf"
    FAILS_JOBS = "fails-jobs"
    UNHEALTHY = "unhealthy"
    FAILS_SOME_JOBS = "fails-some-jobs"


WHOLE_FLAWS = [flaw for flaw in Flaw if flaw is not Flaw.FAILS_SOME_JOBS]


class Fault(msgspec.Struct, frozen=True):
    """One fault, which lasts from `at` to `until`."""

    kind: Kind
    at: float
    until: float
    hosts: tuple[int, ...]
    target: str
    detail: Any = None
    """Depends on the kind: a shutdown code, new options, a version of the rules."""


REPOSITORY = "software.example.org"
BROKEN = Problem("test.broken", "it is broken")


def troubles(target, until):
    """Return, by name, the fields of `HostFacts` for each trouble that a host can report."""
    return {
        "load": {"load": 100.0, "load_excess": 10.0, "processors": 64},
        "memory": {"memory_free_bytes": 1},
        "disk": {"disk_free_bytes": 1},
        "read-only": {"vetoes": {Veto.DISK: BROKEN}},
        "deadline": {"deadline_at": until},
        "engine": {"engines_away": {Model.PROCESS: BROKEN}},
        "cvmfs": {"repositories": {REPOSITORY: BROKEN}},
        "not-now": {"blocked": {Rule.HEALTH_NOT_HERE: {target: BROKEN}}},
        "health": {"blocked": {Rule.HEALTH_FAILED: {EVERY_TARGET: BROKEN}}},
        "credentials": {"blocked": {Rule.CREDENTIALS_AWAY: {target: BROKEN}}},
        "files": {"blocked": {Rule.FILES_AWAY: {target: BROKEN}}},
        "small-flavours": {"processors_max": {target: 1}},
        "crashes": {"vetoes": {Veto.CRASHES: BROKEN}, "trouble": BROKEN},
        "settings": {"vetoes": {Veto.SETTINGS: BROKEN}},
    }


def facts_of_push(fault, targets, *, has_got_it):
    """Return the fields of `HostFacts` on a site whose second push is the one that this fault is about."""
    generation = 2 if has_got_it else 1
    is_same = fault.detail is Push.SAME_FILES
    versions = dict.fromkeys(targets, pushed(1, generation))
    versions[fault.target] = pushed(1 if is_same else generation, generation)
    delivers = fault.detail is Push.DELIVERED
    return {
        "shared": SharedSettings(generation, bytes([generation]), is_for_all=True, delivers=delivers),
        "same_as_push": 2 if is_same and not has_got_it else 0,
        "versions": versions,
    }


def facts_of(fault, until):
    """Return the fields of `HostFacts` that a fault sets; `until` is its end on the host's clock."""
    if fault.kind is Kind.HOST_TROUBLE:
        return troubles(fault.target, until)[fault.detail]
    return {
        Kind.EDIT: {"versions": {fault.target: edited(0)}},
        Kind.BROKEN_VERSION: {"versions": {fault.target: edited(1)}},
        Kind.RESTART: {"trials": frozenset({fault.target})},
        Kind.DRAIN: {"draining": "new fans"},
        Kind.HOLD_HERE: {"holds": {fault.target: "held"}},
        Kind.UNHEALTHY: {"blocked": {Rule.HEALTH_FAILED: {fault.target: BROKEN}}},
    }.get(fault.kind, {})
