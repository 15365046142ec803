"""`vacnet why`: what is so, then what to do.

It shows only the deciding reason: the first veto of the host or, if there is none, the reason of the target.
For each rule, `VERDICTS` says what it means, and `REMEDIES` what helps.
Calculations are left to the proof.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import TypeVar

from vacnet.api.answers import SpaceState
from vacnet.api.processors import due_of, processors_of
from vacnet.api.why import FactoryCounts, Why
from vacnet.console import model
from vacnet.console.space import of_whole_space
from vacnet.console.why import BACK_OFF_RULE, as_page, proof_steps, waits_without_room
from vacnet.console.why_room import holder_lines, room_remedy, taking_back_lines
from vacnet.decide.backoff import WindowState
from vacnet.quantities import duration, plural

VERDICTS: Mapping[str, str] = {
    "": "nothing has been decided yet",
    "chosen": "a machine is being started",
    "ticket.waiting": "a machine may start soon",
    "ticket.ready-to-claim": "a machine may start soon",
    "ticket.claimed": "a machine is about to start",
    "cap.claimed": "a machine is about to start",
    "open.not-drawn": "a machine may start any second",
    "choice.pause": "a machine may start any second",
    "choice.kept": "a machine may start soon",
    "queue.empty": "a machine starts when a job is waiting",
    "queue.served": "all waiting jobs have a machine",
    "room.awaited": "a machine starts when others have left",
    "share.other": "another target goes first",
    "fit.none": "a machine starts when there is room",
    "cloud.unfit": "this factory cannot run its machines",
    "quota.unknown": "machines start when the cloud has answered",
    "quota.used-up": "a machine starts when the project has room for it",
    "window.back-off": "paused; it is tried again when the back-off ends",
    "cap.factory": "it has all the machines that its limit allows on this host",
    "cap.space": "it has all the machines that its limits allow",
    "host.settling": "machines start when the factory has heard the others",
}
"""What a rule means for the target. With any other rule, no machine starts."""
NO_START = "no machines will start for now"

ROOM_RULES = frozenset({"fit.none", "share.other"})
"""Rules that only say that the host is in use. All is well with them if the target has its share."""

_SEE_LOGS = "`vacnet events --target {target}` lists recent machines, and `vacnet logs ID` shows their output"
REMEDIES: Mapping[str, str] = {
    "host.draining": (
        "unless this is a downtime, run `vacnet undrain` or remove `draining = true` from [factory]"
    ),
    "host.settings": "run `vacnet config check`",
    "host.crashes": "once the cause is found, run `systemctl restart vacnet`",
    "host.overload": (
        "wait for the load to drop (hung disks add to it), or raise overload_per_processor in [factory]"
    ),
    "host.memory": "find out what is using the memory, or lower memory_free_min in [factory]",
    "host.disk": (
        "if the state directory's disk is nearly full, enlarge it, delete files on it that are not vacnet's, "
        "or stop a machine that fills it; disk_free_min in [factory] sets how much must stay free"
    ),
    "engine": "run `vacnet doctor`",
    "hold.space": "run `vacnet target release {target} --space`",
    "hold.here": "run `vacnet target release {target}`",
    "local.drained": "",
    "local": _SEE_LOGS,
    "target": "`vacnet events --target {target}` lists previous attempts",
}
"""What helps against a rule, by the rule or its first word. For other rules the reason itself says it."""
MAYBE_HARMLESS: Mapping[str, str] = {
    "window": (
        "nothing, if there is no work for the target; if there is, `vacnet target wake {target}` ends the "
        f"back-off; on {{opener}}, {_SEE_LOGS}"
    ),
    "quota.used-up": (
        "nothing, if the project is simply full; for more servers, ask for a larger quota or raise "
        "processors in [runtimes.openstack]"
    ),
    "fit.never": (
        "nothing, if other hosts are larger; otherwise lower the target's requirements (min_processors, "
        "memory_per_processor, disk_gb_per_processor or gpus), or raise this host's limits in [factory]"
    ),
}
"""Like `REMEDIES`, for rules that may need no action. This advice is given only for the deciding rule."""


def answer(why: Why, width: int, space: SpaceState | None = None, first_end: float | None = None) -> str:
    """Return why machines are or are not starting, and what helps.

    `space` tells what the target is due, and `first_end` when a machine of the factory must end (Unix time).
    """
    rules = [reason.rule for reason in (*why.vetoes, why.reason) if reason is not None] or [""]
    if waits_without_room(why):
        rules.insert(0, BACK_OFF_RULE if why.window.state == WindowState.BACK_OFF else "queue.empty")
    has_share, standing = _standing(why, space) if space else (False, "")
    is_elsewhere = space is not None and space.factory != why.factory
    there = f" --factory {why.factory}" if is_elsewhere else ""
    proof = dict(proof_steps(why, width))
    if space and has_share and rules[0] in ROOM_RULES:
        head = f"{why.target} has its share: {standing}"
        facts, remedies = [("Next", [_next_start(why, rules[0], space.time, first_end)])], []
    else:
        head = f"{why.target} on {why.factory}: {_verdict(why, rules[0])}"
        is_paused = why.window.state == WindowState.BACK_OFF and not why.vetoes
        facts = [
            ("Here", list(proof["Here"])),
            ("Window", list(proof["Window"]) if is_paused else []),
            ("Room", [*holder_lines(why), *taking_back_lines(why)] if not why.vetoes else []),
            ("Has", [standing]),
        ]
        remedies = _remedies(why, rules)
    where = [f"on {why.factory}:"] if remedies and is_elsewhere else []
    steps = [
        *facts,
        ("Queue", proof["Queue"]),
        ("Space", [f"{_machines(why.has)}{_able_factories(why.has)}"]),
        ("Do", [*where, *remedies, *_queue_remedy(why)]),
        ("More", [f"`vacnet why {why.target}{there} --full` shows every number"]),
    ]
    return as_page(head, steps, width)


def _standing(why: Why, space: SpaceState) -> tuple[bool, str]:
    """Return whether a target has its share of the space, and what it has and is due on live hosts."""
    target = next((one for one in of_whole_space(space) if one.name == why.target), None)
    counts = processors_of(space)
    total = counts.in_use + counts.idle
    if target is None or not total:
        return False, ""
    due = due_of(space, target)
    words = (
        f"{target.processors} of {plural(total, 'processor')} ({target.processors / total:.0%}, due {due})"
    )
    return 0 < due <= target.processors, words


def _next_start(why: Why, rule: str, now: float, first_end: float | None) -> str:
    """Return when a target that has its share gets another machine."""
    if rule != "fit.none":
        return f"another target goes first on {why.factory}"
    latest = f"; the first must within {duration(max(0.0, first_end - now))}" if first_end else ""
    return f"when a machine ends on {why.factory}{latest}"


def _verdict(why: Why, rule: str) -> str:
    """Return what will happen next. An open target with too many unproven machines cannot start any."""
    has_no_chance = rule == "open.not-drawn" and why.growth is not None and why.growth.chance <= 0
    return NO_START if has_no_chance else VERDICTS.get(rule, NO_START)


def _remedies(why: Why, rules: Sequence[str]) -> list[str]:
    """Return what helps against each rule; the first rule is the deciding one."""
    if why.holders and rules[0] == "fit.none":
        return [room_remedy(why)]
    remedies = (_lookup(MAYBE_HARMLESS, rules[0]), *(_lookup(REMEDIES, rule) for rule in rules))
    return [remedy.format(target=why.target, opener=why.window.opener) for remedy in remedies if remedy]


def _queue_remedy(why: Why) -> list[str]:
    if why.queue is None or not why.queue.fails_on:
        return []
    return [f"on {why.queue.fails_on[0]}, `vacnet space` shows why work_command fails"]


_Value = TypeVar("_Value")


def _lookup(table: Mapping[str, _Value], rule: str) -> _Value | None:
    """Return the entry for a rule or, if there is none, for its first word."""
    return table.get(rule, table.get(rule.partition(".")[0]))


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
    able = [one.factory for one in counts if one.live and one.can]
    return f"; able to start a machine: {model.summarize_names(able)}" if able else ""
