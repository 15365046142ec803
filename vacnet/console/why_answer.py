"""`vacnet why`: what is so, then what to do.

It shows only the deciding reason: a cause in the whole space (`why_space.py`), else the first veto of the
host, else the reason of the target. `api/rules.py` has the advice for each rule. Calculations are left to
the proof.
"""

from __future__ import annotations

from collections.abc import Callable, Container, Sequence
from contextlib import suppress

from vacnet.api.answers import Machines, SpaceState
from vacnet.api.client import ClientError
from vacnet.api.conditions import HostCondition, Topic
from vacnet.api.processors import of_whole_space, processors_of
from vacnet.api.rules import HOST_IN_USE, LACKS_ROOM, NO_START, Rule, advice_for
from vacnet.api.space import MachineState, TargetState
from vacnet.api.why import FactoryCounts, Why
from vacnet.console import model
from vacnet.console.host_names import as_ranges
from vacnet.console.machines import shown_message
from vacnet.console.targets import FAILS, UNTAKEN, hindrance
from vacnet.console.why import as_page, proof_steps, rule_before_room
from vacnet.console.why_evidence import evidence_lines
from vacnet.console.why_room import (
    has_long_running,
    holder_lines,
    probe_line,
    room_remedy,
    share_of_resource,
    taking_back_lines,
)
from vacnet.console.why_space import Survey, dead_queue, no_host, obstacle_lines, obstacle_remedies
from vacnet.decide.resources import Resource
from vacnet.outcomes import Kind
from vacnet.quantities import duration, plural

ENDED_READ = 50
CRASH_SHOWN_SECONDS = 600.0


def last_bad_machine(
    space: SpaceState, name: str, machines_of: Callable[[str, int], Machines]
) -> MachineState | None:
    """Return the last machine of a target that fails or finds none of its jobs, by asking its host."""
    target = next((one for one in space.targets if one.name == name), None)
    if target is None or not (hindrance(target) in {FAILS, UNTAKEN} or target.set_aside):
        return None
    with suppress(ClientError):  # the answer then has only its code
        return _last_ended(machines_of(target.last_factory, ENDED_READ), name, {Kind.ERROR, Kind.NOWORK})
    return None


def _unacked(target: TargetState | None) -> str:
    if target is None or not target.jobs_unacked:
        return ""
    return (
        f"{plural(target.jobs_unacked, 'task')} unacked: held by workers, or left by one that crashed; "
        "such tasks return to the queue only after the library's timeout, which can be an hour"
    )


def last_crash(here: Machines, name: str) -> MachineState | None:
    """Return a target's last failed machine on one host, unless that is long ago and a later one did well."""
    crashed = _last_ended(here, name, {Kind.ERROR})
    if crashed is None or here.time < (ended := crashed.ended or 0.0) + CRASH_SHOWN_SECONDS:
        return crashed
    later = (one for one in here.machines if one.target == name and one.created >= int(ended))
    return None if any(map(_does_well, later)) else crashed


def _does_well(machine: MachineState) -> bool:
    if machine.ended is not None:
        return machine.outcome != Kind.ERROR
    return machine.proven or machine.hours * 3600 >= CRASH_SHOWN_SECONDS


def _last_ended(found: Machines, name: str, kinds: Container[str]) -> MachineState | None:
    ended = (one for one in found.machines if one.target == name and one.outcome in kinds)
    return max(ended, key=lambda one: one.ended or 0.0, default=None)


def answer(
    why: Why,
    width: int,
    space: SpaceState | None = None,
    first_end: float | None = None,
    last: MachineState | None = None,
    output: Sequence[str] = (),
    survey: Survey | None = None,
) -> str:
    """Return why machines are or are not starting, and what helps.

    `space` tells how the target is doing, `first_end` when a machine of the factory must end (Unix time),
    `last` is what `last_bad_machine` has found, and `output` has the last lines of a bad machine here.
    If the `survey` has found another host that can run the target, the answer is about that host.
    """
    passed_over = survey.unable[:1] if survey and survey.able else ()
    why = survey.able if survey and survey.able else why
    rules = [reason.rule for reason in (*why.vetoes, why.reason) if reason is not None] or [""]
    if rule_before := rule_before_room(why):
        rules.insert(0, rule_before)
    target = next((one for one in of_whole_space(space) if one.name == why.target), None) if space else None
    has_share, standing = _standing(target, space, why) if space and target else (False, "")
    there = f" --factory {why.factory}" if space is not None and space.factory != why.factory else ""
    proof = dict(proof_steps(why, width, plain=bool(target and target.stays)))
    facts: list[tuple[str, Sequence[str]]] = [("There" if passed_over else "Here", proof["Here"])]
    dead = dead_queue(why, space)
    if cause := dead or (no_host(survey, space) if survey and space else None):
        head = cause.head
        remedies = list(cause.remedies)
        facts = [*(cause.steps or facts), ("Output", output)]
    elif space and target and (trouble := _trouble(target, why)):
        head = f"{why.target}: {trouble}"
        remedies = _failure_remedies(target, why, last)
        facts[:0] = [("Last", [_last_end(target, last, space.time)]), ("Output", output)]
    elif space and has_share and rules[0] in HOST_IN_USE:
        head = f"{why.target} has its share: {standing}"
        remedies = []
        next_start = _next_start(why, rules[0], space.time, first_end)
        room = holder_lines(why) if why.shortage and not _counts_processors(why) else []
        facts = [("Next", [next_start]), ("Output", output), ("Room", room)]
    else:
        head = f"{why.target} on {why.factory}: {_verdict(why, rules[0])}"
        remedies = _remedies(why, rules)
        is_about_room = not why.vetoes and not (rule_before and why.minimum)
        room = [*holder_lines(why), probe_line(why), *taking_back_lines(why)] if is_about_room else []
        facts += [("Output", output), ("Room", room), ("Has", [standing])]
        remedies = [f"on {why.factory}:", *remedies] if remedies and there else remedies
    bad_polls = [] if dead else _warnings(why.target, space, Topic.QUEUES)
    remedies += [*obstacle_remedies(passed_over), *([] if dead or bad_polls else _queue_remedy(why))]
    steps = [
        *facts,
        ("Here", obstacle_lines(passed_over)),
        ("Past", proof["Past"][:1]),
        ("Queue", [*proof["Queue"], _unacked(target)]),
        ("Minimum", proof["Minimum"]),
        ("Reserve", proof["Reserve"]),
        ("Rollout", proof["Rollout"]),
        ("Space", [f"{_machines(why.has)}{_able_factories(why.has)}"]),
        ("Evidence", evidence_lines(why)),
        ("Hosts", _on_some_hosts(why.target, space)),
        (
            "Warning",
            [*_warnings(why.target, space, Topic.STOP_SIGNAL, Topic.OOM_KILLS, Topic.JOBS), *bad_polls],
        ),
        ("Do", [*remedies, *_rollout_remedy(why)]),
        ("More", [f"`vacnet why {why.target}{there} --full` shows every number"]),
    ]
    return as_page(head, steps, width)


def _trouble(target: TargetState, why: Why) -> str:
    """Return what is wrong with a target's machines on any host; empty if nothing is, or if it is held."""
    if target.is_held_in_space or (why.reason is not None and why.reason.rule == Rule.HOLD_HERE):
        return ""
    if hindrance(target) == FAILS:
        return "its machines fail"
    is_untaken = hindrance(target) == UNTAKEN or (target.set_aside and target.set_aside == target.waiting)
    return "jobs are waiting, but its machines do not take them" if is_untaken else ""


def _on_some_hosts(target: str, space: SpaceState | None) -> list[str]:
    """Return why some hosts cannot run a target, although others may."""
    troubles = (space.troubles or ()) if space else ()
    names = {HostCondition.NOT_MADE, HostCondition.BLACK_HOLE, Topic.PROLOGS, Topic.HEALTH, Topic.ROLLOUT}
    return [
        f"{model.summarize_names(as_ranges(one.factories))}: {one.problems[0].text}"
        for one in troubles
        if one.target == target and one.name in names
    ]


def _warnings(target: str, space: SpaceState | None, *topics: Topic) -> list[str]:
    """Return what any host reports about a target under these topics, with the remedy."""
    troubles = (space.troubles or ()) if space else ()
    return [
        f"{model.summarize_names(as_ranges(one.factories))}: {one.problems[0]}"
        for one in troubles
        if one.target == target and one.name in topics
    ]


def _last_end(target: TargetState, last: MachineState | None, now: float) -> str:
    if last is None:
        ago = duration(target.last_ago_seconds or 0.0)
        how = "a machine ended" if target.stays else f"code {target.last_code},"
        return f"{how} {ago} ago on {target.last_factory}" if target.last_code else ""
    return f"`{shown_message(last)}`, {duration(now - (last.ended or now))} ago on {last.factory}"


def _failure_remedies(target: TargetState, why: Why, last: MachineState | None) -> list[str]:
    look = f"`vacnet events --target {target.name} --factory {target.last_factory}` lists its machines"
    if last is not None:
        look = f"`vacnet logs {last.id} --factory {last.factory}` shows that machine's output"
    then = [f"after the fix, run `vacnet target wake {target.name}` to retry at once"]
    if _rollout_remedy(why):  # it says how to retry
        then = []
    elif hindrance(target) != FAILS:
        check = (
            "check that machines can take these jobs (user, mounts, token), and that no others are counted"
        )
        then = [f"{check}; {then[0]}", *(["new jobs still get machines at once"] if target.set_aside else [])]
    return [look if last or target.last_factory else "", *then]


def _standing(target: TargetState, space: SpaceState, why: Why) -> tuple[bool, str]:
    """Return whether a target has its share of the space, and what it has and is due on live hosts."""
    counts = processors_of(space)
    due = target.due or 0
    if not (total := counts.in_use + counts.idle):
        return False, ""
    has = f"{target.processors} of {plural(total, 'processor')}"
    if why.minimum and why.queue is None:  # its share decides nothing
        return False, has
    if why.shortage and not _counts_processors(why):
        machines = plural(target.machines_running + target.machines_starting, "machine")
        return why.shortage.has_share, f"{machines} ({share_of_resource(why.shortage)})"
    is_urgent = (why.minimum and why.minimum.missing) or (why.shortage and why.shortage.turn)
    has_share = 0 < due <= target.processors and not is_urgent
    return has_share, f"{has} ({target.processors / total:.0%}, due {due})"


def _counts_processors(why: Why) -> bool:
    """Return whether the target's share is one of the processors, and not of another resource."""
    shortage = why.shortage
    return shortage is None or shortage.machines_due is None or shortage.resource == Resource.PROCESSORS


def _next_start(why: Why, rule: str, now: float, first_end: float | None) -> str:
    """Return when a target that has its share gets another machine."""
    if rule != Rule.FIT_NONE:
        return f"another target goes first on {why.factory}"
    if has_long_running(why):
        return f"when a worker on {why.factory} is no longer needed, or a host is added"
    if why.room_likely_in is not None:
        return f"when a machine ends on {why.factory}, probably in {duration(why.room_likely_in)}"
    latest = f"; the first must end within {duration(max(0.0, first_end - now))}" if first_end else ""
    return f"when a machine ends on {why.factory}{latest}"


def _verdict(why: Why, rule: str) -> str:
    """Return what will happen next. An open target with too many unproven machines cannot start any."""
    if not rule:
        return "nothing has been decided yet"
    if rule in LACKS_ROOM and why.shortage and why.shortage.turn:
        return f"it takes turns with other targets; {why.shortage.turn}"
    if why.shortage and why.shortage.probe and not why.vetoes:
        return why.shortage.probe
    has_no_chance = rule == Rule.OPEN_NOT_DRAWN and why.growth is not None and why.growth.chance <= 0
    return NO_START if has_no_chance else advice_for(rule).verdict


def _remedies(why: Why, rules: Sequence[str]) -> list[str]:
    """Return what helps against each rule; the first rule is the deciding one."""
    if (why.holders or why.shortage) and rules[0] == Rule.FIT_NONE:
        return [room_remedy(why)]
    deciding, *others = map(advice_for, rules)
    remedies = (deciding.remedy, *(advice.remedy for advice in others if not advice.may_be_harmless))
    return [remedy.format(target=why.target, opener=why.window.opener) for remedy in remedies if remedy]


def _queue_remedy(why: Why) -> list[str]:
    if why.queue is None or not why.queue.fails_on:
        return []
    return ["`vacnet space` shows why the queue cannot be polled"]


def _rollout_remedy(why: Why) -> list[str]:
    if why.rollout is None or not why.rollout.is_stopped:
        return []
    return [f"`vacnet config push --undo` rolls back, and `vacnet target restart {why.target}` retries"]


def _machines(counts: Sequence[FactoryCounts]) -> str:
    machines = {one.factory: one.machines_running + one.machines_starting for one in counts}
    names = sorted(
        (name for name, count in machines.items() if count), key=lambda name: (-machines[name], name)
    )
    if not names:
        return "no machines"
    where = model.summarize_names([f"{name} {machines[name]}" for name in names])
    return f"{plural(sum(machines.values()), 'machine')}: {where}"


def _able_factories(counts: Sequence[FactoryCounts]) -> str:
    able = [one.factory for one in counts if one.live and one.can and not one.doubted]
    doubted = [one.factory for one in counts if one.live and one.can and one.doubted]
    groups = {
        "able to start a machine": able,
        "last in line after failed or missed jobs, or to make room": doubted,
    }
    return "".join(f"; {words}: {model.summarize_names(names)}" for words, names in groups.items() if names)
