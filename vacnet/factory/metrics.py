"""The metrics of a factory: for each one its name, its description and how it is read.

Names follow the conventions of Prometheus: base units, and `_total` for counters. Metrics about the whole
space begin with `vacnet_space_`. Every factory reports them, so use one factory's value or `max`, never the
sum. No label has a value per factory or machine, only per target (256 at most) or from a fixed list, so the
number of series grows with the number of factories and not with its square. Only `vacnet_build_info` names
the factory, for joins.
"""

from __future__ import annotations

import platform
from collections import Counter
from collections.abc import Sequence
from operator import attrgetter

from vacnet.api.conditions import CONDITIONS, TOPICS
from vacnet.api.processors import due_of, in_use_by_target, processors_of
from vacnet.api.space import FactoryFlag, Unscheduled
from vacnet.decide.backoff import WindowState
from vacnet.factory.job_metrics import JOB_METRICS
from vacnet.factory.scrape import MetricSpec, Samples, Scrape
from vacnet.gossip import security
from vacnet.gossip.liveness import Liveness
from vacnet.machines.lifecycle import State
from vacnet.outcomes import Kind
from vacnet.record.machines import COUNTED_AS_ENDED, NOT_MADE, STARTED

MACHINE_STATES = (State.CREATED, State.STARTING, State.RUNNING, State.STOPPING)
TARGET_STATES = (*WindowState, *Unscheduled)
FACTORY_STATES = tuple(state for state in Liveness if state is not Liveness.FORGOTTEN)
PROCESSOR_STATES = ("in_use", "idle", "drained", "silent", "reserve")


# --- how a metric is read -------------------------------------------------------------------------------


def _attribute_metric(name: str, description: str, attribute: str) -> MetricSpec:
    """Return a metric that is one attribute of a `Scrape`."""
    value = attrgetter(attribute)
    return MetricSpec(name, description, lambda scrape: [((), float(value(scrape)))])


def _of_past(name: str, text: str, field: str) -> MetricSpec:
    def read(scrape: Scrape) -> list[tuple[tuple[str], float]]:
        values = ((one.name, getattr(one.past, field, None)) for one in scrape.space.targets)
        return [((target,), value) for target, value in values if value is not None]

    return MetricSpec(name, f"{text}. Reported only with share_half_life_days.", read, ("target",))


def _per_target(name: str, description: str, attribute: str) -> MetricSpec:
    """Return a metric that is one attribute of each `TargetState`."""
    value = attrgetter(attribute)

    def read(scrape: Scrape) -> Samples:
        return [((target.name,), float(value(target))) for target in scrape.space.targets]

    return MetricSpec(name, description, read, ("target",))


def _from_record(name: str, description: str, what: str, outcomes: Sequence[str] = ()) -> MetricSpec:
    """Return a counter from the record, by target, and by outcome if `outcomes` are given."""

    def read(scrape: Scrape) -> Samples:
        if scrape.counts is None:
            return
        found = {(count.target, count.outcome): count.count for count in scrape.counts if count.what == what}
        for target in scrape.counted_targets:
            for outcome in outcomes or ("",):
                yield (target, outcome) if outcomes else (target,), found.get((target, outcome), 0)

    return MetricSpec(name, description, read, ("target", "outcome") if outcomes else ("target",))


def _build(scrape: Scrape) -> Samples:
    space = scrape.space
    return [((space.version, platform.python_version(), space.factory, space.space), 1.0)]


def _flags(scrape: Scrape) -> Samples:
    names = (flag.value for flag in FactoryFlag)
    return [((name,), float(name in scrape.itself.flags)) for name in names]


def _deadline(scrape: Scrape) -> Samples:
    left = scrape.itself.deadline_seconds
    return [] if left is None else [((), scrape.space.time + left)]


def _processors_used(scrape: Scrape) -> Samples:
    used: Counter[str] = Counter()
    for machine in scrape.machines:
        used[machine.target] += machine.processors
    return [((target,), used[target]) for target in scrape.targets]


def _machines(scrape: Scrape) -> Samples:
    found = Counter((machine.target, machine.state) for machine in scrape.machines)
    return [((name, state), found[name, state]) for name in scrape.targets for state in MACHINE_STATES]


def _factories(scrape: Scrape) -> Samples:
    states = [
        Liveness.DEPARTED if one.is_away else Liveness.SILENT if one.is_overdue else one.state
        for one in scrape.space.factories
    ]
    return [((state,), states.count(state)) for state in FACTORY_STATES]


def _space_machines(scrape: Scrape) -> Samples:
    for target in scrape.space.targets:
        yield (target.name, "running"), target.machines_running
        yield (target.name, "starting"), target.machines_starting


def _space_processors(scrape: Scrape) -> Samples:
    counts = processors_of(scrape.space)
    return [((state,), getattr(counts, state)) for state in PROCESSOR_STATES]


def _space_processors_used(scrape: Scrape) -> Samples:
    used = dict.fromkeys((target.name for target in scrape.space.targets), 0.0)
    return [((name,), processors) for name, processors in (used | in_use_by_target(scrape.space)).items()]


def _target_states(scrape: Scrape) -> Samples:
    return [
        ((target.name, state), float(target.state == state))
        for target in scrape.space.targets
        for state in TARGET_STATES
    ]


# --- the table ------------------------------------------------------------------------------------------

METRICS: tuple[MetricSpec, ...] = (
    MetricSpec(
        "vacnet_build_info", "Always 1; see its labels.", _build, ("version", "python", "factory", "space")
    ),
    # --- this factory
    _attribute_metric(
        "vacnet_restricted",
        "1 while problems with the settings or keys prevent new machines from starting.",
        "restricted",
    ),
    MetricSpec(
        "vacnet_flag",
        "1 for each flag that is set: draining, isolated (no contact with other factories), settling "
        "(waiting to hear from other factories), suspect (machines fail or find no work on this host, but "
        "not on others), conflict (another factory has the same name), veto (something prevents new machines "
        "from starting), trouble (machines are stuck, the record cannot be written, or the host crashes "
        "repeatedly).",
        _flags,
        ("flag",),
    ),
    MetricSpec(
        "vacnet_deadline_timestamp_seconds",
        "Unix time by which all of this factory's machines must end; absent if there is no deadline.",
        _deadline,
    ),
    _attribute_metric(
        "vacnet_processors", "Processors that this factory's machines may use.", "itself.processors_total"
    ),
    _attribute_metric("vacnet_processors_free", "This factory's free processors.", "itself.processors_free"),
    _attribute_metric("vacnet_may_be_away", "1 if this host is often off, else 0.", "itself.may_be_away"),
    _attribute_metric(
        "vacnet_overflow_after_seconds",
        "Seconds that jobs must wait before this reserve factory takes them, or 0 if it is not in reserve.",
        "itself.overflow_after_seconds",
    ),
    MetricSpec(
        "vacnet_processors_used",
        "Processors in use by this factory's machines.",
        _processors_used,
        ("target",),
    ),
    MetricSpec(
        "vacnet_machines", "This factory's machines that have not ended.", _machines, ("target", "state")
    ),
    _from_record("vacnet_machines_started_total", "Machines that this factory has started.", STARTED),
    _from_record(
        "vacnet_machines_ended_total", "Machines ended here, by outcome.", COUNTED_AS_ENDED, tuple(Kind)
    ),
    _from_record(
        "vacnet_machines_not_made_total",
        "Machines not created because something was unavailable, such as an image or Docker.",
        NOT_MADE,
    ),
    MetricSpec(
        "vacnet_work_command_failures_total",
        "Number of polls of the target's queue or work_command that failed on this host.",
        lambda scrape: [((name,), scrape.queue_failures[name]) for name in scrape.targets],
        ("target",),
    ),
    MetricSpec(
        "vacnet_problems",
        "This factory's current problems, by condition of `vacnet health`.",
        lambda scrape: [((name,), float(scrape.problems[name])) for name in CONDITIONS],
        ("about",),
    ),
    MetricSpec(
        "vacnet_reload_failures_total",
        "Problems that have appeared since the factory started, by topic.",
        lambda scrape: [((topic,), float(scrape.events[f"{topic}.bad"])) for topic in TOPICS],
        ("about",),
    ),
    _attribute_metric(
        "vacnet_record_trouble",
        "1 while the database vacnet.db cannot be written, for example because the disk is full.",
        "record_trouble",
    ),
    MetricSpec(
        "vacnet_loop_stalls_total",
        "Number of times the factory stalled for more than 2 s.",
        lambda scrape: [((), float(scrape.events["loop.stalled"]))],
    ),
    # --- gossip
    _attribute_metric(
        "vacnet_gossip_sent_datagrams_total", "Gossip datagrams sent.", "gossip.datagrams_sent"
    ),
    _attribute_metric("vacnet_gossip_sent_bytes_total", "Gossip bytes sent.", "gossip.bytes_sent"),
    _attribute_metric(
        "vacnet_gossip_received_datagrams_total",
        "Gossip datagrams received, valid or not.",
        "gossip.datagrams_received",
    ),
    _attribute_metric(
        "vacnet_gossip_received_bytes_total", "Gossip bytes received, valid or not.", "gossip.bytes_received"
    ),
    MetricSpec(
        "vacnet_gossip_rejected_datagrams_total",
        "Gossip datagrams refused, by reason.",
        lambda scrape: [((why.value,), float(scrape.gossip.rejects[why])) for why in security.Reject],
        ("reason",),
    ),
    _attribute_metric(
        "vacnet_gossip_dropped_datagrams_total",
        "Gossip datagrams dropped because too many were waiting to be sent; their data arrives later.",
        "gossip.datagrams_dropped",
    ),
    _attribute_metric(
        "vacnet_gossip_kernel_dropped_datagrams_total",
        "Gossip datagrams that the kernel dropped before vacnet could read them; their data arrives later.",
        "kernel_dropped",
    ),
    _attribute_metric(
        "vacnet_gossip_broken_datagrams_total",
        "Datagrams that caused an internal error, which is always a bug in vacnet.",
        "broken_datagrams",
    ),
    _attribute_metric(
        "vacnet_gossip_socket_errors_total", "Errors while sending or receiving datagrams.", "udp_errors"
    ),
    _attribute_metric(
        "vacnet_gossip_receive_buffer_bytes",
        "Receive buffer size granted by the kernel; 4 MiB was requested.",
        "receive_buffer_bytes",
    ),
    # --- the space as this factory sees it
    MetricSpec(
        "vacnet_space_factories",
        "Factories in the space, by state. A factory counts as silent ten minutes after it was stopped. "
        "A host with `may_be_away` counts as departed whenever it is absent.",
        _factories,
        ("state",),
    ),
    _attribute_metric(
        "vacnet_space_rule_version",
        "Version of the space's scheduling rules; 0 if unknown.",
        "space.rule_version",
    ),
    MetricSpec(
        "vacnet_space_machines",
        "The target's machines across the space.",
        _space_machines,
        ("target", "state"),
    ),
    _per_target(
        "vacnet_space_processors",
        "Processors of the target's running and starting machines, including unreachable hosts.",
        "processors",
    ),
    MetricSpec(
        "vacnet_space_processors_used",
        "Processors of the target's running and starting machines, excluding unreachable hosts. The sum for "
        "all targets is `in_use` of `vacnet_space_processors_by_state`.",
        _space_processors_used,
        ("target",),
    ),
    MetricSpec(
        "vacnet_space_processors_due",
        "Processors that the target's share entitles it to, out of those in use or available now.",
        lambda scrape: [
            ((one.name,), due_of(processors_of(scrape.space), one)) for one in scrape.space.targets
        ],
        ("target",),
    ),
    MetricSpec(
        "vacnet_space_processors_by_state",
        "All processors of the space, by state: in_use, idle, drained (free on hosts that are draining or "
        "cannot start machines), silent (on unreachable hosts) and reserve (free on hosts in reserve).",
        _space_processors,
        ("state",),
    ),
    _per_target(
        "vacnet_space_target_position",
        "The target's position, from 1, which selects its colour. Adding targets does not change it.",
        "position",
    ),
    _per_target(
        "vacnet_space_share_ratio",
        "The fraction of the space's processors that target_share gives the target, 0 to 1.",
        "share",
    ),
    _per_target("vacnet_space_got_ratio", "The target's fraction of the processors in use, 0 to 1.", "got"),
    _of_past("vacnet_space_had_ratio", "The target's fraction of the recent use of all targets", "had"),
    _of_past("vacnet_space_promised_ratio", "The target's promised fraction of recent use", "promised"),
    _of_past("vacnet_space_share_factor", "The factor applied to target_share for past use", "factor"),
    MetricSpec(
        "vacnet_space_target_state",
        "1 for the target's current state, 0 for all others.",
        _target_states,
        ("target", "state"),
    ),
    MetricSpec(
        "vacnet_space_jobs_waiting",
        "Jobs waiting in the target's queue. Absent while the number is unknown.",
        lambda scrape: [
            ((one.name,), one.waiting) for one in scrape.space.targets if one.waiting is not None
        ],
        ("target",),
    ),
    MetricSpec(
        "vacnet_space_spare_machines",
        "Spare machines of the target that are idle or still starting.",
        lambda scrape: [((one.name,), one.spare) for one in scrape.space.targets],
        ("target",),
    ),
    MetricSpec(
        "vacnet_space_outdated_machines",
        "Long-running workers and spare machines of the target that still have to be replaced.",
        lambda scrape: [
            ((one.name,), one.rollout.outdated if one.rollout else 0) for one in scrape.space.targets
        ],
        ("target",),
    ),
    MetricSpec(
        "vacnet_space_queue_waiting_seconds",
        "How long the target's queue has had jobs, as seen by this factory. 0 if it is empty.",
        lambda scrape: [
            ((one.name,), one.waiting_seconds or 0) for one in scrape.space.targets if one.waiting is not None
        ],
        ("target",),
    ),
    _per_target(
        "vacnet_space_window_number",
        "Number of the target's current window (round of attempts to find work). A new window opens when "
        "too many machines find no work or fail.",
        "window_number",
    ),
    _per_target(
        "vacnet_space_window_length_seconds", "Length of the target's back-off.", "window_length_seconds"
    ),
    _per_target(
        "vacnet_space_back_off_left_seconds", "Time left in the target's back-off.", "back_off_left_seconds"
    ),
    _per_target(
        "vacnet_space_window_streak",
        "Consecutive back-offs without any work found. Each back-off is twice as long as the previous one, "
        "up to backoff_max_seconds.",
        "streak",
    ),
    _per_target(
        "vacnet_space_failing",
        "1 while the target's machines keep failing on every host that tries them.",
        "failing",
    ),
    _per_target("vacnet_space_window_proofs", "Machines in the target's window that found work.", "proofs"),
    _per_target(
        "vacnet_space_window_noworks", "Machines in the target's window that found no work.", "noworks"
    ),
    _per_target(
        "vacnet_space_tickets_available", "Tickets in the target's window, taken or not.", "tickets_available"
    ),
    _per_target("vacnet_space_tickets_taken", "Tickets taken in the target's window.", "tickets_taken"),
    *JOB_METRICS,
)
