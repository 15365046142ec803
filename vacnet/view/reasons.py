"""The explanation that people get for each rule by which the scheduler chose a target or passed it over.

The scheduler only names the rule, because most decisions are never looked at. An explanation is written from
the scheduler's current state, so ask for it before the agent handles another event.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence

from msgspec.structs import replace

from vacnet.agent.capacity import ScheduledTarget
from vacnet.agent.constraints import CONSTRAINTS, Blocked, StartCheck
from vacnet.agent.scheduler import Scheduler
from vacnet.api.rules import Decision, Reason, Rule
from vacnet.config.model import Target
from vacnet.decide.backoff import WindowState, too_many_waiting
from vacnet.decide.demand import DemandKind
from vacnet.decide.host_order import Fitness
from vacnet.decide.placement import GB, Resources
from vacnet.decide.target_status import Claim, TargetStatus
from vacnet.decide.tickets import claimed_machines, processors_left, proven, seems_empty
from vacnet.gossip.rows import Hold
from vacnet.problems import Problem
from vacnet.quantities import duration, plural, size
from vacnet.view.drift import how_to_catch_up
from vacnet.view.reserve import explain_reserve
from vacnet.view.vetoes import explain_vetoes, problem_of


def explain_decision(scheduler: Scheduler, decision: Decision) -> Decision:
    """Return the scheduler's last decision with an explanation for each target."""
    targets = (explain_target(scheduler, target, decision.at) for target in scheduler.targets.values())
    with scheduler.capacity.same_occupants():
        return replace(decision, reasons=(*explain_vetoes(scheduler.host), *filter(None, targets)))


def explain_target(scheduler: Scheduler, target: ScheduledTarget, now: float) -> Reason | None:
    """Return what the last decision said about a target, with its explanation."""
    if (reason := target.reason) is None:
        return None
    explain = EXPLANATIONS[Rule(reason.rule)]
    words = explain if isinstance(explain, str) else explain(StartCheck(target, scheduler.capacity, now))
    return replace(reason, words=str(words or ""))


def why_no_share(target: ScheduledTarget) -> str:
    """Return why a target gets no machines anywhere; empty if it has a share."""
    if not target.offered:
        return "the target's definition is missing or invalid, so no more machines will start"
    return "" if target.has_share else "target_share is 0, so no machines will start"


def describe_hold(hold: Hold, now: float) -> str:
    """Return who holds a target across the space, since when and why; empty if nobody does."""
    ago = duration(max(0.0, now - hold.at))
    return f"held across the space for the last {ago} by {hold.author}: {hold.reason}" if hold.held else ""


def describe_cap(status: TargetStatus, claims: Sequence[Claim] = (), claimed: int = 0) -> str:
    """Return which of its own limits a target has reached across the space; empty if none.

    Args:
        status: The target's machines and claims across the space.
        claims: Claims of other factories that go first.
        claimed: Processors of a machine that this factory has claimed.
    """
    target = status.target
    machines = status.machines_running + status.machines_starting - status.demand.lost
    most = target.max_machines_running
    planned = claimed_machines(target, claims)
    silent = ""
    if status.machines_silent and not status.demand.lost:
        silent = (
            f"; unreachable hosts ran {plural(status.machines_silent, 'machine')}, which will count until "
            "they return or you run `vacnet peers remove HOST`"
        )
    if most and machines + planned >= most:
        has = plural(machines, "machine") + (f" and {planned} more planned" if planned else "")
        return f"the target has {has} in the space, and max_machines_running is {most}{silent}"
    most = target.max_processors_running
    left = processors_left(status, claims)
    needed = max(target.min_processors, claimed)
    if most and left < needed:
        return (
            f"the target's machines use {plural(most - left, 'processor')} in the space and another machine "
            f"would need {needed}, but max_processors_running is {most}{silent}"
        )
    return ""


def describe_waiting(status: TargetStatus) -> str:
    """Return how machines that only wait hold back a growing or open target; empty if they do not."""
    if not status.machines_waiting or status.is_paused:
        return ""
    waiting = f"{status.machines_waiting} machines only wait for work"  # a single one holds nothing back
    is_open = status.state is WindowState.OPEN
    if seems_empty(status) if is_open else not status.available:
        return f"{waiting}, so no more start for now"
    is_slowed = is_open and too_many_waiting(proven(status), status.machines_waiting)
    return f"{waiting}, so few more start for now" if is_slowed else ""


def why_too_large(target: Target, whole: Resources) -> str:
    """Return what the smallest machine of a target needs and this host never has; empty if it fits."""
    needs = ", ".join(f"{need} (this factory offers {has})" for need, has in _unmet_needs(target, whole))
    return f"too large for this host: needs {needs}" if needs else ""


def _unmet_needs(target: Target, room: Resources) -> list[tuple[str, str]]:
    """Return what the smallest machine of a target needs and does not get, and what there is instead."""
    least = target.min_processors
    memory = target.memory_bytes_per_processor * least
    disk = target.disk_gb_per_processor * GB * least
    needs = (
        (plural(least, "processor"), str(max(0, room.processors)), room.processors >= least),
        (f"{size(memory)} of memory", size(max(0, room.memory_bytes)), room.memory_bytes >= memory),
        (f"{size(disk)} of disk", size(max(0, room.disk_bytes)), room.disk_bytes >= disk),
        (plural(target.gpus, "GPU"), str(max(0, room.different_gpus)), room.different_gpus >= target.gpus),
    )
    return [(need, has) for need, has, is_enough in needs if not is_enough]


def _until(check: StartCheck, at: float | None) -> str:
    return duration(max(0.0, (at or 0.0) - check.now))


def _repository(check: StartCheck) -> str | Problem:
    name = check.unreadable_repository
    checked = check.host.facts.repositories or {}
    return checked.get(name) or f"the CernVM-FS repository {name} has not responded yet"


def _missed_push(check: StartCheck) -> str:
    if (push := check.target.missed_push) is None:
        return ""
    text = f"this host has missed push {push.generation}, so its version of the target is outdated"
    return f"{text}; {how_to_catch_up(check.host.settings.factory, push)}"


def _not_made(check: StartCheck) -> str:
    return f"{check.local.not_made}; next attempt in {_until(check, check.local.not_made_until)}"


def _suspect(check: StartCheck) -> str:
    suspicion = check.local.self_check.suspicion
    if suspicion.no_work:
        often = f"{suspicion.tried:.0f} times in a row"
        why = f"machines found no work here {often}, while later machines on other hosts found work"
    else:
        why = f"machines keep failing here, but at most {suspicion.rate:.0%} fail elsewhere"
    if check.now < suspicion.until:
        return (
            f"this host is suspect: {why}; one machine will be tried here in {_until(check, suspicion.until)}"
        )
    return f"this host is suspect: {why}; one machine is being tried here now"


def _failed_here(check: StartCheck) -> str:
    back_off = check.local.back_off
    machines = "a machine" if back_off.count == 1 else f"{back_off.count} machines in a row"
    code = "" if check.definition.is_long_running else f" (last code {check.local.back_off_code})"
    why = f"{machines} failed here{code}"
    if back_off.no_work:
        why = "machines find work on other hosts, but not here"
    if check.local.self_check.is_singled_out:
        why = f"{check.local.self_check.failed_jobs.count} machines in a row took a job and failed here"
    if check.now < check.paused_until:
        return f"{why}; next attempt in {_until(check, check.paused_until)}"
    return f"{why}; one machine must succeed before more can start"


def _cap_factory(check: StartCheck) -> str:
    machines = check.local.counts(check.now).unfinished
    most = check.definition.max_machines_per_factory
    return (
        f"the target has {plural(machines, 'machine')} on this host, and max_machines_per_factory is {most}"
    )


def _time(check: StartCheck) -> str:
    left = _until(check, check.room.until)
    needed = duration(check.definition.min_wallclock_seconds)
    return (
        f"this host's deadline (shutdown_time in [factory], or a downtime) is in {left}, but a machine needs "
        f"at least {needed}"
    )


def _filling(check: StartCheck) -> str:
    reservation = check.target.reservation
    left = _until(check, reservation.until)
    free = max(0, check.room.processors)
    kept = plural(reservation.processors, "processor")
    return f"this host is keeping room for this target for up to {left}: {kept} needed, {free} free so far"


def _epilogs(check: StartCheck) -> str:
    if check.now < check.target.others_first_until:
        return "its last machine found no work, so other targets may use the room that its epilog freed first"
    ended = check.capacity.epilogs.values()
    targets = ", ".join(sorted({one.target.name for one in ended}))
    return f"epilog_command is still cleaning up after {plural(len(ended), 'machine')} of {targets}"


def _awaited(check: StartCheck) -> str:
    room = check.target.awaited
    machines = plural(max(1, room.processors // check.definition.min_processors), "machine")
    if room.asked_at is None:
        return f"this host is about to ask machines of other targets to leave, to make room for {machines}"
    if any(one.definition.is_long_running for one in check.capacity.occupants()):  # they have no deadline
        return f"machines of other targets were asked to leave after their jobs, to make room for {machines}"
    left = _until(check, room.until)
    return f"machines of other targets were asked to leave; this host waits up to {left} to start {machines}"


def _emptied(check: StartCheck) -> str:
    left = _until(check, check.local.emptied_until)
    return f"a machine here has just found the queue empty; next attempt in {left}"


def _unanswered(check: StartCheck) -> str:
    if check.target.demand.kind is DemandKind.UNANSWERED:
        return "its queue cannot be polled, so the number of waiting jobs is unknown"
    return "waiting for the first poll of its queue"


def _served(check: StartCheck) -> str:
    jobs = plural(check.target.demand.waiting, "job")
    return f"its queue has {jobs} waiting, and enough machines have been started"


def _gave_way(check: StartCheck) -> str:
    last = max(check.target.gave_way.values(), key=lambda one: one.until, default=None)
    taker, left = (last.taker, last.until) if last else ("another target", None)
    return f"a worker has given way to {taker}, which gets the free room here for up to {_until(check, left)}"


def _superslot(check: StartCheck) -> str:
    slots = check.capacity.superslots(check.definition, check.now)
    first = f"; the first group ends in {_until(check, slots[0].deadline_at)}" if slots else ""
    return (
        "the free processors belong to groups of machines that end together (see processors_per_superslot in "
        f"[factory]), and no group has both room and a suitable deadline for this target{first}"
    )


def _no_room(check: StartCheck) -> str:
    needs = ", ".join(f"{need} ({free} free)" for need, free in _unmet_needs(check.definition, check.room))
    return f"no room: needs {needs}"


def _back_off(check: StartCheck) -> str:
    return f"back-off ends in {_until(check, check.target.status.window.ends_at())}"


def _in_line(check: StartCheck) -> str:
    claim = check.target.claim
    words = f"this factory is number {claim.turn.rank + 1} of {claim.candidates} in line for the next machine"
    if check.host.contact.met and claim.due > check.now:
        words += f"; waiting {_until(check, claim.due)} so that isolated hosts do not all try at once"
    return words


def _other_host(check: StartCheck) -> str:
    if check.local.fitness is Fitness.DOUBTED:
        return "a machine has recently failed, hung or missed jobs here, so other hosts go first"
    return "hosts that are fuller, or that other targets need less, go before this host"


def _chosen(check: StartCheck) -> str:
    claim = check.target.claim
    if claim.claimed_at is None:
        return "this factory is starting a machine"
    machines = plural(claim.machines, "machine")
    processors = plural(claim.processors, "processor")
    return f"this factory is about to start {machines} with {processors}"


EXPLANATIONS: Mapping[Rule, str | Callable[[StartCheck], str | Problem | None]] = {
    **{rule: test for rule, test in CONSTRAINTS.items() if isinstance(test, Blocked)},
    Rule.TARGET_BUG: lambda check: (
        f"a bug in vacnet made a decision fail; next attempt in {_until(check, check.target.resume_at)}"
    ),
    Rule.SHARE_NONE: lambda check: why_no_share(check.target),
    Rule.HOLD_SPACE: lambda check: describe_hold(check.local.hold, check.now),
    Rule.HOLD_HERE: lambda check: check.host.facts.holds[check.target.name],
    Rule.HOST_VETO: lambda check: problem_of(check.host.vetoes[0], check.host),
    Rule.VERSION_MISSED: _missed_push,
    Rule.ENGINE_AWAY: lambda check: check.host.facts.engines_away[check.definition.machine_model],
    Rule.CVMFS_AWAY: _repository,
    Rule.QUEUE_AWAY: "this host cannot reach the queue, but other hosts can",
    Rule.TARGET_NOT_MADE: _not_made,
    Rule.LOCAL_SUSPECT: _suspect,
    Rule.LOCAL_BACK_OFF: _failed_here,
    Rule.LOCAL_DRAINED: _emptied,
    Rule.VERSION_OLD: (
        "other hosts are starting workers of a newer version, so this host starts one only if jobs need it"
    ),
    Rule.CAP_FACTORY: _cap_factory,
    Rule.CAP_SPACE: lambda check: describe_cap(
        check.target.space.status, check.claims_before, check.target.claim.size
    ),
    Rule.FIT_NEVER: lambda check: why_too_large(check.definition, check.capacity.whole()),
    Rule.FILES_AWAY: Blocked(Rule.FILES_AWAY),
    Rule.OVERFLOW_RESERVE: explain_reserve,
    Rule.TIME_SHORT: _time,
    Rule.ROOM_EPILOG: _epilogs,
    Rule.ROOM_AWAITED: _awaited,
    Rule.ROOM_FILLING: _filling,
    Rule.ROOM_SUPERSLOT: _superslot,
    Rule.ROOM_KEPT: lambda check: (
        f"the free room is being kept for targets that are below their share ({', '.join(check.kept_for)})"
    ),
    Rule.FIT_NONE: _no_room,
    Rule.CLOUD_BUILDING: (
        "the cloud is building as many servers as max_servers_building in [runtimes.openstack] allows"
    ),
    Rule.WINDOW_BACK_OFF: _back_off,
    Rule.QUEUE_UNANSWERED: _unanswered,
    Rule.QUEUE_EMPTY: "no jobs are waiting in its queue",
    Rule.QUEUE_SERVED: _served,
    Rule.MINIMUM_MET: "it has no queue, and as many workers run as min_machines_running says",
    Rule.SHARE_GROWING: "the free processors are kept for growing targets that have smaller machines",
    Rule.ORDER_OTHER_HOST: _other_host,
    Rule.CLAIM_OUTBID: "other factories have started the machines that were needed",
    Rule.CAP_CLAIMED: (
        "this factory will start a machine in a moment, unless other factories start enough first"
    ),
    Rule.TICKET_NONE_FREE: lambda check: (
        describe_waiting(check.target.status)
        or "enough machines are looking for work; more will start when they find some"
    ),
    Rule.TICKET_WAITING: _in_line,
    Rule.TICKET_READY_TO_CLAIM: _in_line,
    Rule.TICKET_CLAIMED: "this factory will start a machine shortly, unless another factory is faster",
    Rule.OPEN_NOT_DRAWN: lambda check: (
        describe_waiting(check.target.status)
        or "hosts take turns at random, so that not too many machines look for work at once"
    ),
    Rule.CHOICE_PAUSE: "this factory could start a machine, but it pauses briefly between decisions",
    Rule.CHOICE_KEPT: "this factory could start a machine, but the room is meant for another target",
    Rule.CHOICE_GAVE_WAY: _gave_way,
    Rule.SHARE_OTHER: "another target was chosen this time; this factory will choose again in a moment",
    Rule.CHOSEN: _chosen,
}
