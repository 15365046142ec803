"""The conditions that a factory reports to `vacnet health` and in its metrics, and what each means.

The names are promised. Structs hold them as text, because a newer factory may report others. The
conditions of vetoes are declared in `vetoes.py`.
"""

from __future__ import annotations

import enum
from collections.abc import Mapping

from vacnet.api.status import ConditionKind, Status
from vacnet.api.vetoes import VETOES
from vacnet.problems import Problem
from vacnet.quantities import count_in_words, duration_in_words, plural, size


class Topic(enum.StrEnum):
    """What a warning is about. The part of the factory that raises a warning also ends it."""

    SETTINGS = "settings"
    OVERRIDE = "override"
    KEYS = "keys"
    PEERS = "peers"
    PIPES = "pipes"
    TARGETS = "targets"
    METRICS = "metrics"
    CVMFS = "cvmfs"
    ACCOUNTING = "accounting"
    JOURNAL = "journal"
    LOG_DRIVER = "log-driver"
    VACQUERY = "vacquery"
    DOWNTIME = "downtime"
    CREDENTIALS = "credentials"
    MACHINES = "machines"
    IDLE = "idle"
    STUCK = "stuck"
    CRASHES = "crashes"
    FAULTS = "faults"
    SNAPSHOTS = "snapshots"
    QUEUES = "queues"
    UNTAKEN = "untaken"
    WORKERS = "workers"
    JOBS = "jobs"
    LEAVING = "leaving"
    STOP_SIGNAL = "stop-signal"
    OOM_KILLS = "oom-kills"
    IMAGE_CHECK = "image-check"
    WAITING = "waiting"
    STARVED = "starved"
    STANDSTILL = "standstill"
    MINIMUM = "minimum"
    PROLOGS = "prologs"
    EPILOGS = "epilogs"
    HEALTH = "health-command"
    FLAVORS = "flavors"
    DRIFT = "drift"
    ROLLOUT = "rollout"
    ALERTS = "alerts"
    RESTART = "restart"
    """Edited settings wait for a restart. This is shown, but is no condition."""


class HostCondition(enum.StrEnum):
    """A condition that is read from the state of the factory when somebody asks."""

    RESTRICTED = "restricted"
    RECORD = "record"
    ISOLATED = "isolated"
    ENGINE = "engine"
    BLACK_HOLE = "black-hole"
    NOT_MADE = "not-made"
    WRONG_KEY = "wrong-key"
    NAMESAKES = "namesakes"


class Measure(enum.StrEnum):
    """A number that `vacnet health` compares with limits."""

    SILENT = "silent"
    DROPPED = "dropped"
    DISK_FREE = "disk-free"


class SpaceCondition(enum.StrEnum):
    """What only `vacnet health --space` reports."""

    UNREPORTED = "unreported"
    STOPPED = "stopped"


class TargetProblem(Problem, frozen=True, kw_only=True):
    """A problem of one target. Its text names the target too, unless it is the outage of a server."""

    target: str


START_OR_REMOVE = "start it, or run `vacnet peers remove HOST` if it is gone for good"
"""What to do about a host that was stopped and has not come back."""
SET_UP_OR_CHECK = "set up a new host with `vacnet config push`, or run `vacnet peers check`"
CHECK_OR_REMOVE = "run `vacnet peers check`, or `vacnet peers remove HOST` if a host is gone for good"
SHUTTING_DOWN = "the host is shutting down"
"""The reason of the one drain that is no condition: an orderly reboot needs nobody."""
DISK_FREE_PERCENT_WARNING = 10
DISK_FREE_PERCENT_CRITICAL = 5


def percent_free(free_bytes: int, total_bytes: int) -> float:
    return 100 * free_bytes / total_bytes if total_bytes else 100.0


def disk_low(free_bytes: int, total_bytes: int) -> Problem:
    left = f"{size(free_bytes)} ({percent_free(free_bytes, total_bytes):.0f}%)"
    remedy = "delete files on it that are not vacnet's, enlarge the disk, or stop a machine that fills it"
    return Problem("disk.low", f"only {left} is left on the state directory's disk", remedy)


def datagrams_dropped(count: int) -> Problem:
    text = f"the kernel dropped {plural(count, 'gossip datagram')} in the last hour (the lost data is resent)"
    return Problem("buffers.dropped", text, "check this host's load, and run `vacnet doctor`")


TOPICS = tuple(topic for topic in Topic if topic is not Topic.RESTART)
"""The topics that are conditions."""
OWN_FIELDS = (HostCondition.RESTRICTED, HostCondition.RECORD)
"""Conditions that have fields of their own in the answer of `/v1/health`."""
_OF_VETOES = {veto.condition_name: kind.condition for veto, kind in VETOES.items() if kind.condition}
CONDITIONS = (*TOPICS, *_OF_VETOES, *(one for one in HostCondition if one not in OWN_FIELDS))
"""All that the list of conditions in that answer may have."""

# --- the numbers that meanings quote -----------------------------------------------------------------------

ENDING_SECONDS = 45.0
"""How long a warning may outlast its cause. With the checks that notice this, that is less than a minute."""
RETURNS_MIN, RETURNS_WITHIN_SECONDS = 2, 300.0
"""A fault keeps returning once it has come back this often in a row, each time after a shorter pause."""
NOT_MADE_SECONDS = 60.0
"""Retries wait this long only after failures that have lasted longer, which an admin should know about."""
FAILING_STREAK = 4
"""After this many back-offs in a row, failures count as lasting. By default that takes over a minute."""
FAILURES_IN_A_ROW = 6
"""The same for machines that fail after they have found work."""
LEAVING_SECONDS, IDLE_LEAVING_SECONDS = 3600.0, 120.0
"""How long a worker may take to leave, and how long if its queue says that no job runs."""
REPLACED_SHOWN_SECONDS = 600.0
"""How long it is shown that workers keep being replaced: longer than a successor takes to turn faulty."""
FAILED_JOBS_MIN, FAILED_JOBS_SHOWN_SECONDS = 10, 3600.0
"""How many jobs must fail in a row, and how long that is shown if no job follows."""
UNHANDLED_SIGNAL_SECONDS = 86_400.0
"""How long a missing handler is shown while the target stays as it is. It does not mend itself."""
MEMORY_KILL_SECONDS = 3600.0
"""How long an OOM kill is shown. It may have been one unusual job."""
UNTAKEN_SECONDS = 60.0
"""Jobs that are set aside by mistake are released well within this time."""
DRIFT_SECONDS = 60.0
"""If no further host gets a change in this time, it is no longer on its way."""
WAITING_SECONDS = 300.0
MINIMUM_SECONDS = 120.0
"""Long enough to replace a worker whose host has failed."""
UNPROVEN_RECOVERY_SECONDS = 600.0
"""How long a target's machines may be between two failures, if none proves work meanwhile."""
USELESS_SECONDS = 7200.0
"""How long the machines of a target may neither find work nor report that there is none."""
SETTLING_SECONDS = 600.0
"""More than enough to receive all rows after a start: a minute in a space of thousands."""
STARTING_SECONDS = 3600.0
"""Long enough to download an image of many gigabytes."""
DONE_SECONDS = 3600.0
"""Some payloads copy their logs away after their last message."""
FAULT_SHOWN_SECONDS = 900.0
"""How long a failure is shown if nothing tells whether it is over."""
HOST_STABLE_SECONDS = 21_600.0
"""After this time without a crash, the host counts as healthy. It is shorter than a day, for pools that are
switched off each night."""
CRASHES_MIN = 3
"""Crashes in a row that cause a warning. Two may be power failures."""
CRASH_WAIT_SECONDS = 3600.0
"""How long the host starts no machines after CRASHES_MIN crashes. Each further crash doubles this."""
FACTORY_STABLE_SECONDS = 3600.0
"""After this time without a failure, the factory counts as healthy."""
EPILOG_SECONDS = 86_400.0
"""How long an epilog is tried again: longer than a server is down overnight."""
ALERT_SECONDS = 60.0
"""How long a problem must last to cause an alert, and the least time between two alerts."""
NOT_HERE_EXIT = 75
"""The exit code by which a `health_command` says "not here, not now": EX_TEMPFAIL of sysexits.h."""
FAILURES_MIN = 5
"""Failures in a row that cause a warning. A few may be an admin who killed the factory."""


CONDITION_KINDS: Mapping[str, ConditionKind] = {
    HostCondition.RESTRICTED: ConditionKind(
        Status.CRITICAL, "the factory started with invalid settings or no key, so no machines will start"
    ),
    HostCondition.RECORD: ConditionKind(
        Status.CRITICAL, "the factory's record (`vacnet.db`) cannot be written, so no machines will start"
    ),
    **_OF_VETOES,
    HostCondition.ISOLATED: ConditionKind(Status.WARNING, "no contact with other factories; working alone"),
    HostCondition.ENGINE: ConditionKind(
        Status.WARNING, "an engine that targets need, such as Docker, is missing or not responding"
    ),
    HostCondition.BLACK_HOLE: ConditionKind(
        Status.WARNING, "a target's machines fail or find no work on this host, but not on others"
    ),
    HostCondition.NOT_MADE: ConditionKind(
        Status.WARNING,
        (
            "a target's machines cannot be created: a mount or a file is missing, or something else, such "
            f"as an image, has been unavailable for over {duration_in_words(NOT_MADE_SECONDS)}"
        ),
    ),
    Topic.MACHINES: ConditionKind(
        Status.WARNING,
        (
            "a target's machines keep failing. Either they have failed on every host that tried them, for "
            f"{count_in_words(FAILING_STREAK)} back-offs in a row; or the last "
            f"{count_in_words(FAILURES_IN_A_ROW)} machines on this host (more, if more are running) have "
            "failed after finding work; or no machine has done anything useful on this host for "
            f"{duration_in_words(USELESS_SECONDS)}. The warning ends "
            "within a minute after a machine proves work, or "
            f"{duration_in_words(UNPROVEN_RECOVERY_SECONDS)} after the last failure"
        ),
    ),
    Topic.UNTAKEN: ConditionKind(
        Status.WARNING,
        f"jobs have been waiting in a target's queue for {duration_in_words(UNTAKEN_SECONDS)}, but its "
        "machines do not take them",
    ),
    Topic.WORKERS: ConditionKind(
        Status.WARNING,
        "a long-running worker is stuck, blocked, silent or unhealthy; while replacing them does not help, "
        f"the warning stays for {duration_in_words(REPLACED_SHOWN_SECONDS)}",
    ),
    Topic.JOBS: ConditionKind(
        Status.WARNING,
        f"at least {count_in_words(FAILED_JOBS_MIN)} jobs in a row have failed. Each host counts its own, "
        "except with Sidekiq. RQ and Sidekiq count retries too. The warning begins a minute "
        "after the first failure. It ends when a job succeeds, when the target is deployed again, or "
        f"{duration_in_words(FAILED_JOBS_SHOWN_SECONDS)} after the last failure",
    ),
    Topic.LEAVING: ConditionKind(
        Status.WARNING,
        (
            f"a worker is still running {duration_in_words(LEAVING_SECONDS)} after its stop signal (or after "
            f"`yield_seconds`, if that is longer), or after {duration_in_words(IDLE_LEAVING_SECONDS)} if no "
            "job is running in it. Or an RQ worker keeps taking jobs after the signal. Or a machine that has "
            "not written `job_started` is still running after `yield_seconds`, although the queue is empty"
        ),
    ),
    Topic.STOP_SIGNAL: ConditionKind(
        Status.WARNING,
        "a worker had no handler for its stop signal, which killed it or had no effect; the warning ends "
        "when a worker of the target handles the signal on this host, when the target is changed or "
        f"restarted, or after {duration_in_words(UNHANDLED_SIGNAL_SECONDS)}. A worker that was evidently "
        "still starting does not count",
    ),
    Topic.OOM_KILLS: ConditionKind(
        Status.WARNING,
        "processes of a target were killed for lack of memory; the warning ends "
        f"{duration_in_words(MEMORY_KILL_SECONDS)} after the last kill, or when the target gets more memory, "
        "is deployed again or is restarted",
    ),
    Topic.IMAGE_CHECK: ConditionKind(
        Status.WARNING,
        "a worker fails its image's `HEALTHCHECK`, which workers of its target have passed on this host",
    ),
    Topic.ROLLOUT: ConditionKind(
        Status.WARNING,
        (
            "a target's rollout has stopped, because the new machines fail or have no room, the image "
            "cannot be fetched for a restart, or the target's files cannot be read or keep changing. It also "
            "warns of failed jobs that were too few or too late to stop a rollout"
        ),
    ),
    Topic.WAITING: ConditionKind(
        Status.WARNING,
        (
            "jobs are waiting and there is room for them, but no job has started for "
            f"{duration_in_words(WAITING_SECONDS)} (plus `fizzle_seconds` while a machine may be booting). "
            "Holds and the target's own limits do not cause this warning"
        ),
    ),
    Topic.STARVED: ConditionKind(
        Status.WARNING,
        "a target of long-running workers has waiting jobs, but no worker; the warning begins after "
        f"{duration_in_words(WAITING_SECONDS)}, plus the longest wait for its turn if targets take turns. "
        "Holds, and problems of the target that another condition reports, do not cause this warning",
    ),
    Topic.STANDSTILL: ConditionKind(
        Status.WARNING,
        f"jobs are waiting, but none has begun or ended for {duration_in_words(WAITING_SECONDS)}, and no "
        "worker is known to be busy; only a hold, a drain or a turn that `vacnet why` announces excuses "
        "that. Workers that cannot report count as busy, unless the queue says that no job runs. A host "
        "that reports `untaken`, `waiting` or `starved` for the target leaves this warning out",
    ),
    Topic.MINIMUM: ConditionKind(
        Status.WARNING,
        "a target has fewer workers than `min_machines_running`; the warning begins after "
        f"{duration_in_words(MINIMUM_SECONDS)} plus `fizzle_seconds`, and ends when the new workers have "
        "started up. Holds, and problems of the target that another condition reports, do not cause this "
        "warning",
    ),
    Topic.IDLE: ConditionKind(
        Status.WARNING,
        (
            "nothing can start here: the machines of all targets are too large for this host, or the factory "
            f"has been settling for {duration_in_words(SETTLING_SECONDS)}"
        ),
    ),
    Topic.STUCK: ConditionKind(
        Status.WARNING,
        (
            "a machine has not ended although it was killed, has been starting for over "
            f"{duration_in_words(STARTING_SECONDS)}, or wrote its `shutdown_message` over "
            f"{duration_in_words(DONE_SECONDS)} ago but is still running"
        ),
    ),
    Topic.FAULTS: ConditionKind(
        Status.WARNING,
        "a task that vacnet regularly runs for its machines is failing; a failure of a task that is not "
        f"tried again is shown for {duration_in_words(FAULT_SHOWN_SECONDS)}",
    ),
    Topic.SNAPSHOTS: ConditionKind(
        Status.WARNING, "snapshots are not being saved, so the dashboard will not be able to show this time"
    ),
    Topic.CRASHES: ConditionKind(
        Status.WARNING,
        (
            f"this host has crashed or lost power at least {count_in_words(CRASHES_MIN)} times, each within "
            f"{duration_in_words(HOST_STABLE_SECONDS)} of the previous crash, while most other hosts "
            "ran on. If a host without this warning is live, no machines start here for "
            f"{duration_in_words(CRASH_WAIT_SECONDS)}, and each further crash doubles that pause. The "
            f"warning ends after {duration_in_words(HOST_STABLE_SECONDS)} without a crash. Or the factory "
            f"itself has exited unexpectedly {count_in_words(FAILURES_MIN)} times in a row; that warning "
            f"ends after {duration_in_words(FACTORY_STABLE_SECONDS)}. Restarting the factory clears both "
            "warnings"
        ),
    ),
    HostCondition.WRONG_KEY: ConditionKind(
        Status.WARNING, "some datagrams use unknown keys or come from another space"
    ),
    HostCondition.NAMESAKES: ConditionKind(Status.WARNING, "two other factories share a name"),
    Topic.SETTINGS: ConditionKind(
        Status.WARNING, "the edited settings were rejected; the last good settings are still in use"
    ),
    Topic.DRIFT: ConditionKind(
        Status.WARNING,
        (
            "the host has missed a push, or a target's files or Docker image differ from those on a group of "
            "hosts that is at least as large as this host's group. A change is allowed "
            f"{duration_in_words(DRIFT_SECONDS)} to reach the next host"
        ),
    ),
    Topic.KEYS: ConditionKind(
        Status.WARNING, "the key file is invalid (the last good keys are still in use) or world-readable"
    ),
    Topic.PEERS: ConditionKind(Status.WARNING, "the peers file has an error or cannot be read"),
    Topic.PIPES: ConditionKind(Status.WARNING, "a pipe is unavailable or has errors"),
    Topic.TARGETS: ConditionKind(
        Status.WARNING, "more targets are defined than a factory can handle; the rest are ignored"
    ),
    Topic.FLAVORS: ConditionKind(
        Status.WARNING,
        "a target needs slightly more memory than a cloud's flavors have, so its servers have idle cores",
    ),
    Topic.METRICS: ConditionKind(Status.WARNING, "the metrics cannot be served"),
    Topic.CVMFS: ConditionKind(
        Status.WARNING, "targets need a CernVM-FS repository that is hung or unavailable"
    ),
    Topic.QUEUES: ConditionKind(
        Status.WARNING,
        "a `queue` or `work_command` fails on this host, so another host polls the queue; or jobs are not "
        "counted at one of a queue's several addresses",
    ),
    Topic.PROLOGS: ConditionKind(
        Status.WARNING,
        "a `prolog_command` fails, so its target is paused here; the warning ends when it succeeds, or "
        "when the pause is over and no machine is needed",
    ),
    Topic.EPILOGS: ConditionKind(
        Status.WARNING,
        "an `epilog_command` fails; the warning ends when it succeeds, or when vacnet stops retrying after "
        f"{duration_in_words(EPILOG_SECONDS)}",
    ),
    Topic.HEALTH: ConditionKind(
        Status.WARNING,
        "a `health_command` fails, so no machines will start (of its target, if it has one); "
        f"exit code {NOT_HERE_EXIT} does not count as a failure",
    ),
    Topic.ALERTS: ConditionKind(
        Status.WARNING, "`alert_command` has failed; the warning ends when it succeeds or is edited"
    ),
    Topic.ACCOUNTING: ConditionKind(
        Status.WARNING, "accounting files lack a benchmark score, or cannot be written (vacnet will retry)"
    ),
    Topic.JOURNAL: ConditionKind(Status.WARNING, "the workers' output cannot be sent to the journal"),
    Topic.LOG_DRIVER: ConditionKind(
        Status.WARNING,
        "Docker's log driver fails or its server hangs, so workers start without it; the warning ends "
        "when those workers have ended",
    ),
    Topic.VACQUERY: ConditionKind(
        Status.WARNING, "queries from Vac 3 commands and monitoring tools cannot be answered"
    ),
    Topic.DOWNTIME: ConditionKind(
        Status.WARNING,
        (
            "GOCDB gave no valid response (any previous response still applies), or a downtime was "
            "ignored because its dates are invalid"
        ),
    ),
    Topic.CREDENTIALS: ConditionKind(
        Status.WARNING,
        "a proxy or token cannot be obtained; without a valid one, machines that need it cannot start",
    ),
    Topic.OVERRIDE: ConditionKind(Status.OK, "settings in `override.toml` take precedence"),
}
"""All conditions by name, as in `docs/reference/metrics.md`. A condition that is not listed here is a
warning."""

_MEANINGS: Mapping[str, str] = {
    **{name: kind.meaning.partition(";")[0] for name, kind in CONDITION_KINDS.items()},
    Measure.DISK_FREE: "the state directory's disk is nearly full",
    Measure.DROPPED: "the kernel has dropped gossip datagrams",
}


def general_meaning(name: str) -> str:
    """Return what is true of every factory that has a condition, which may be one of a later release."""
    return _MEANINGS.get(name, f"the condition {name}")
