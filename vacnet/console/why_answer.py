"""`vacnet why`: what is so, then what to do.

It shows only the deciding reason: the first veto of the host or, if there is none, the reason of the target.
`api/rules.py` has the advice for each rule. Calculations are left to the proof.
"""

from __future__ import annotations

from collections.abc import Sequence

from vacnet.api.answers import SpaceState
from vacnet.api.processors import due_of, processors_of
from vacnet.api.rules import HOST_IN_USE, NO_START, Rule, advice_for
from vacnet.api.why import FactoryCounts, Why
from vacnet.console import model
from vacnet.console.space import of_whole_space
from vacnet.console.why import as_page, proof_steps, waits_without_room
from vacnet.console.why_room import holder_lines, room_remedy, taking_back_lines
from vacnet.decide.backoff import WindowState
from vacnet.quantities import duration, plural


def answer(why: Why, width: int, space: SpaceState | None = None, first_end: float | None = None) -> str:
    """Return why machines are or are not starting, and what helps.

    `space` tells what the target is due, and `first_end` when a machine of the factory must end (Unix time).
    """
    rules = [reason.rule for reason in (*why.vetoes, why.reason) if reason is not None] or [""]
    if waits_without_room(why):
        rules.insert(
            0, Rule.WINDOW_BACK_OFF if why.window.state == WindowState.BACK_OFF else Rule.QUEUE_EMPTY
        )
    has_share, standing = _standing(why, space) if space else (False, "")
    is_elsewhere = space is not None and space.factory != why.factory
    there = f" --factory {why.factory}" if is_elsewhere else ""
    proof = dict(proof_steps(why, width))
    if space and has_share and rules[0] in HOST_IN_USE:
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
    if rule != Rule.FIT_NONE:
        return f"another target goes first on {why.factory}"
    latest = f"; the first must within {duration(max(0.0, first_end - now))}" if first_end else ""
    return f"when a machine ends on {why.factory}{latest}"


def _verdict(why: Why, rule: str) -> str:
    """Return what will happen next. An open target with too many unproven machines cannot start any."""
    if not rule:
        return "nothing has been decided yet"
    has_no_chance = rule == Rule.OPEN_NOT_DRAWN and why.growth is not None and why.growth.chance <= 0
    return NO_START if has_no_chance else advice_for(rule).verdict


def _remedies(why: Why, rules: Sequence[str]) -> list[str]:
    """Return what helps against each rule; the first rule is the deciding one."""
    if why.holders and rules[0] == Rule.FIT_NONE:
        return [room_remedy(why)]
    deciding, *others = map(advice_for, rules)
    remedies = (deciding.remedy, *(advice.remedy for advice in others if not advice.may_be_harmless))
    return [remedy.format(target=why.target, opener=why.window.opener) for remedy in remedies if remedy]


def _queue_remedy(why: Why) -> list[str]:
    if why.queue is None or not why.queue.fails_on:
        return []
    return [f"on {why.queue.fails_on[0]}, `vacnet space` shows why work_command fails"]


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
