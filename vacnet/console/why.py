"""`vacnet why --full` and `--at`: the proof of why machines of a target are or are not starting on a factory.

It shows how each number was calculated, and `docs/development/decisions/by-hand.md` has the rules.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from textwrap import wrap

from vacnet.api.answers import DecisionState
from vacnet.api.past_share import describe_past
from vacnet.api.rules import FOR_PILOTS, LACKS_ROOM, Reason, Rule
from vacnet.api.why import FactoryCounts, GrowthFacts, HoldFacts, Why, describe_queue
from vacnet.config.model import DAY_SECONDS
from vacnet.console import model
from vacnet.console.why_evidence import full_evidence_lines
from vacnet.console.why_room import room_lines
from vacnet.decide.backoff import (
    MACHINES_PER_NOWORK,
    PROOFS_PER_NOWORK,
    UNCONTRADICTED_MIN,
    WindowState,
    too_many_waiting,
    uncontradicted_limit,
)
from vacnet.decide.shares import Choice, Deficit
from vacnet.decide.tickets import (
    ALLOWANCE_MIN,
    ALLOWANCE_PART,
    CANDIDATES_PER_JOB,
    RANK_SECONDS,
    RANKS_IN_TURN,
)
from vacnet.quantities import duration, plural

INDENT = 9
GAP = "  "
"""The space between columns. A line that contains it is part of a table, and is not wrapped."""
TICKETS_SHOWN = 4
CANDIDATES_SHOWN = 3
FACTORIES_SHOWN = 20
NO_COUNT = "not used for this target, because it has no queue or work_command"
NO_NEED = {
    Rule.QUEUE_EMPTY: "no job is known to be waiting",
    Rule.MINIMUM_MET: "it has no queue, and needs no more workers",
}


def proof(why: Why, width: int) -> str:
    """Return the full proof for one target, in lines of at most `width` characters."""
    return as_page(f"{why.target} on {why.factory}", proof_steps(why, width), width)


def as_page(head: str, steps: Sequence[tuple[str, Sequence[str]]], width: int) -> str:
    """Return a heading and the steps that are not empty, each next to its title."""
    room = max(20, width - INDENT)
    page = [model.clean(head)]  # any text may come from another factory
    for title, lines in steps:
        parts = [part for line in lines if line for part in _wrap(model.clean(line), room)]
        page += [f"{'' if number else title:<{INDENT}}{part}" for number, part in enumerate(parts)]
    return "\n".join(page)


def _wrap(line: str, room: int) -> list[str]:
    if GAP in line or len(line) <= room:
        return [line]
    # Paths and commands are not broken, so that they can be copied.
    return wrap(line, room, subsequent_indent=" ", break_long_words=False, break_on_hyphens=False)


def proof_steps(why: Why, width: int, *, plain: bool = False) -> list[tuple[str, Sequence[str]]]:
    """Return the steps of the proof, each with its title; `plain` omits rule names that are for pilots."""
    return [
        ("Here", _here(why, plain=plain)),
        ("Hold", _hold(why)),
        ("Queue", [model.clean(describe_queue(why.queue))] if why.queue else []),
        ("Minimum", _minimum(why)),
        ("Reserve", _reserve(why)),
        ("Rollout", [str(why.rollout or "")]),
        ("Window", _window(why)),
        ("Evidence", full_evidence_lines(why)),
        ("Gain", _gain(why)),
        ("Tickets", _tickets(why)),
        ("Next", _next_window(why)),
        ("Growth", _growth(why)),
        ("Room", room_lines(why)),
        ("Runs", _runs(why, width - INDENT)),
        ("Past", _past_share(why)),
        ("Share", _share(why)),
    ]


# --- the steps ---------------------------------------------------------------------------------------------


def _here(why: Why, *, plain: bool) -> list[str]:
    lines = [f"{model.clean(veto.words)} ({veto.rule})" for veto in why.vetoes]
    if rule_before := rule_before_room(why):
        lines.append(NO_NEED.get(rule_before) or _back_off(why))
    # After the vetoes, `host.veto` would only repeat them.
    if why.reason is not None and not (lines and why.reason.rule == Rule.HOST_VETO):
        rule = "" if plain and why.reason.rule in FOR_PILOTS else f" ({why.reason.rule})"
        lines.append(f"{_reason(why, why.reason)}{rule}")
    return lines or ["this factory has not considered the target yet"]


def _reason(why: Why, reason: Reason) -> str:
    """Return the text of a reason; times in it are updated, because it comes from the last decision."""
    if reason.rule == Rule.WINDOW_BACK_OFF and why.window.state == WindowState.BACK_OFF:
        return _back_off(why)
    return (
        _describe_hold(why.hold) if reason.rule == Rule.HOLD_SPACE and why.hold else model.clean(reason.words)
    )


def _back_off(why: Why) -> str:
    return f"back-off ends in {duration(why.window.ends_in)}"


def rule_before_room(why: Why) -> Rule | None:
    """Return why more room would not help, if the target lacks room here but also needs no machine."""
    if why.vetoes or why.reason is None or why.reason.rule not in LACKS_ROOM:
        return None
    if why.window.state == WindowState.BACK_OFF:
        return Rule.WINDOW_BACK_OFF
    if why.window.state == WindowState.EMPTY:
        return Rule.QUEUE_EMPTY
    if why.minimum is None or why.minimum.missing or why.rollout:
        return None
    if why.queue is None:
        return Rule.MINIMUM_MET
    return Rule.QUEUE_EMPTY if why.queue.waiting == 0 else None


def _minimum(why: Why) -> list[str]:
    if why.minimum is None:
        return []
    missing = f"{why.minimum.missing} missing" if why.minimum.missing else "met"
    return [f"{plural(why.minimum.workers, 'worker')} in the space (min_machines_running): {missing}"]


def _reserve(why: Why) -> list[str]:
    """Return which other factories are in reserve, the first tier first."""
    tiers: dict[int, list[str]] = {}
    for one in why.has:
        if one.live and one.overflow_after_seconds and one.factory != why.factory:
            tiers.setdefault(one.overflow_after_seconds, []).append(one.factory)
    return [
        f"{model.summarize_names(sorted(names))}: "
        + (f"for jobs that have found no room for {duration(delay)}" if why.queue else NO_COUNT)
        for delay, names in sorted(tiers.items())[:CANDIDATES_SHOWN]
    ]


def _hold(why: Why) -> list[str]:
    is_the_reason = why.reason is not None and why.reason.rule == Rule.HOLD_SPACE
    return [_describe_hold(why.hold)] if why.hold and not is_the_reason else []


def _describe_hold(hold: HoldFacts) -> str:
    when = f"for the last {duration(hold.ago)}" if hold.held else f"{duration(hold.ago)} ago"
    reason = f": {model.clean(hold.reason)}" if hold.reason else ""
    return f"{'held' if hold.held else 'released'} across the space {when} by {hold.author}{reason}"


def _window(why: Why) -> list[str]:
    window = why.window
    if not window.number:
        return [f"none yet: the target started with one ticket; its state is {window.state}"]
    opened = f"number {window.number}, opened {duration(window.opened_ago)} ago by {window.opener}"
    if not (window.streak or window.length):
        return [
            opened,
            f"no back-off, because the target was woken or its queue responded; state: {window.state}",
        ]
    streak = f" ({window.streak} windows in a row without proof)" if window.streak > 1 else ""
    ends = (
        f"ends in {duration(window.ends_in)}"
        if window.ends_in > 0
        else f"ended {duration(-window.ends_in)} ago"
    )
    return [
        f"{opened}{_last_of_opener(why)}",
        f"{duration(window.length)} back-off{streak}, {ends}; state: {window.state}",
    ]


def _last_of_opener(why: Why) -> str:
    """Return how the last machine ended on the factory that opened the window: that is the likely cause."""
    for one in why.has:
        if one.factory == why.window.opener and one.last_ago is not None and one.last_code:
            return f", whose last machine ended {duration(one.last_ago)} ago with code {one.last_code}"
    return ""


def _gain(why: Why) -> list[str]:
    is_growing = why.window.state in {WindowState.GROWING, WindowState.OPEN}
    if why.gain in {None, why.window.gain} or not is_growing or (why.queue and why.queue.waiting is not None):
        return []
    cause = "machines show their work too slowly to fill a space of this size in time"
    return [f"{why.window.gain} instead of the target's {why.gain}, because {cause}"]


def _tickets(why: Why) -> list[str]:
    window = why.window
    if window.state in {WindowState.OPEN, WindowState.EMPTY}:
        return []
    if window.state == WindowState.BACK_OFF:
        return [f"none until the back-off ends, then one ticket for the probe. {_candidates(why)}"]
    count = 1 + (window.gain + 1) * window.proofs
    out = f"1 + (gain {window.gain} + 1) x {plural(window.proofs, 'proof')} = {plural(count, 'ticket')}"
    if window.machines_waiting and not window.tickets_out:
        return [f"none while {_too_many_waiting(why, plural(window.proofs, 'proof'))}; otherwise {out}"]
    if why.next_ticket < 0:
        return [f"{out}, all taken; the next proof adds {window.gain + 1} more"]
    free = f"the next free ticket is number {why.next_ticket} (numbering starts at 0)"
    return [f"{out}; {free}. {_candidates(why)}"]


def _too_many_waiting(why: Why, working: str) -> str:
    return f"{why.window.machines_waiting} waiting > {working} / {PROOFS_PER_NOWORK}"


def _candidates(why: Why) -> str:
    """Return which factories can take the next ticket, in order."""
    if why.host_order:
        return f"The {_host_order(why)}."
    if not why.candidates:
        return "No factory can start a machine now."
    order = []
    for one in why.candidates[:CANDIDATES_SHOWN]:
        wait = f"after {min(one.rank, RANKS_IN_TURN) * RANK_SECONDS:g} s" if one.rank else "at once"
        order.append(f"{one.factory} (lot {one.lot}) {wait}")
    left = len(why.candidates) - CANDIDATES_SHOWN
    return (
        "The factory with the lowest lot goes first: "
        f"{', '.join(order)}{f', and {left} more' if left > 0 else ''}."
    )


def _host_order(why: Why) -> str:
    names = model.summarize_names(why.host_order)
    return f"hosts that other targets need least go first, the fullest host first: {names}"


def _next_window(why: Why) -> list[str]:
    window = why.window
    if window.state == WindowState.PROBING:
        return ["the next back-off begins if the probe finds no work"]
    if window.state == WindowState.GROWING:
        count = f"machines with tickets that found no work: {window.noworks}"
        limit = (
            f"{plural(window.proofs, 'proof')} / {PROOFS_PER_NOWORK} = {window.proofs / PROOFS_PER_NOWORK:g}"
        )
        return [f"{count}; the next back-off begins when this number exceeds {limit}"]
    if window.state == WindowState.OPEN:
        limit = _uncontradicted_limit(why)
        noworks = window.uncontradicted
        count = f"machines that found no work since the newest proven machine started: {noworks}"
        return [f"{count}; the next back-off begins when this number reaches {limit}"]
    return []


def _uncontradicted_limit(why: Why) -> str:
    everyone = sum(one.machines_running + one.machines_starting for one in why.has)
    unproven = why.window.unproven
    excusing = why.window.machines_excusing
    machines = everyone if excusing is None else excusing
    which = plural(machines, "machine") + (" without proof" if machines < everyone else "")
    terms = f"{unproven} unproven / {PROOFS_PER_NOWORK}, {which} / {MACHINES_PER_NOWORK}"
    return f"max({UNCONTRADICTED_MIN}, {terms}) = {uncontradicted_limit(unproven, machines):g}"


def _allowance(why: Why, growth: GrowthFacts) -> str:
    """Return how many unproven machines an open target without a count may have."""
    waiting = why.window.machines_waiting
    if growth.seems_empty:
        return f"0, and no successors, because too many only wait: {waiting} of {why.window.unproven}"
    least = f"{ALLOWANCE_MIN}, {ALLOWANCE_PART:.0%} of {growth.processors} processors"
    earlier = sum(one.proven_earlier for one in why.has)
    proven = f"{growth.proven} proven" + (f" (without {earlier} of earlier windows)" if earlier else "")
    if too_many_waiting(growth.proven, waiting):
        return f"max({least}) = {growth.allowance:g}, with no gain because {_too_many_waiting(why, proven)}"
    return f"max({least}, gain {why.window.gain} x {proven}) = {growth.allowance:g}"


def _growth(why: Why) -> list[str]:
    growth = why.growth
    if growth is None:
        return []
    allowance = f"unproven machines: {growth.unproven} now, at most {_allowance(why, growth)}"
    left = f"({growth.allowance:g} - {growth.unproven})"
    if why.queue and why.queue.waiting is not None:
        claimed = why.queue.claimed
        allowance = (
            f"jobs: {why.queue.waiting} counted, {growth.unproven} have a machine, {claimed} are claimed"
        )
        left = f"{CANDIDATES_PER_JOB} x ({why.queue.waiting} - {growth.unproven} - {claimed})"
    if why.queue and why.queue.unserved is not None:
        queue = why.queue
        allowance = (
            f"jobs: {queue.waiting} counted, {queue.set_aside} set aside, {queue.unserved} need a machine"
        )
    if not growth.candidates:
        return [allowance, "no factory can start a machine now"]
    if why.host_order:
        return [allowance, _host_order(why)]
    room = f"{left} / {plural(growth.candidates, 'candidate')}"
    likely = f"each second, each candidate factory's chance of starting a machine is {growth.chance:.3g}"
    return [allowance, f"{likely}: {room}, kept between 0 and 1"]


_COLUMNS: tuple[tuple[str, Callable[[FactoryCounts], object]], ...] = (
    ("factory", lambda one: one.factory if one.live else f"{one.factory} ?"),
    ("run", lambda one: one.machines_running),
    ("start", lambda one: one.machines_starting),
    ("procs", lambda one: one.processors),
    ("can", lambda one: one.can),
    ("proofs", lambda one: one.proofs),
    ("noworks", lambda one: one.noworks),
    ("unproven", lambda one: one.unproven),
    ("waiting", lambda one: one.machines_waiting),
    ("kept", lambda one: one.kept),
    ("awaited", lambda one: one.awaited),
    ("leaving", lambda one: one.leaving),
    (
        "tickets",
        lambda one: (
            ",".join(map(str, one.tickets[:TICKETS_SHOWN]))
            + (",.." if len(one.tickets) > TICKETS_SHOWN else "")
        ),
    ),
    ("error", lambda one: one.error_code or ""),
)
_DROPPED = ("unproven", "waiting", "tickets", "awaited", "leaving", "kept", "start", "error")
"""The columns that are dropped on a narrow terminal, in this order."""


NOT_LIVE = (
    "? marks a factory that is not live: its machines still count for up to a day, but its free processors "
    "do not. If it is gone for good, add it to `exclude` in [space] on all hosts"
)


def _runs(why: Why, room: int) -> list[str]:
    """Return a table, at most `room` wide, of the factories with machines of the target, and the total."""
    shown = sorted(why.has, key=lambda one: (-one.processors, one.factory))[:FACTORIES_SHOWN]
    left = len(why.has) - len(shown)
    total = sum(one.processors * one.weight for one in why.has)
    more = [f"and {plural(left, 'more factory')}"] if left else []
    silent = [] if all(one.live for one in shown) else [NOT_LIVE]
    return [*_table(shown, room), *more, *silent, f"in total {total:g} (processors x weight)"]


def _table(shown: Sequence[FactoryCounts], room: int) -> list[str]:
    """Return the titles and a line for each factory, without columns that are empty or do not fit."""
    columns = {title: [title, *(str(value(one)) for one in shown)] for title, value in _COLUMNS}
    columns = {title: column for title, column in columns.items() if {*column[1:]} - {"", "0"}}
    for title in _DROPPED:
        if sum(max(map(len, column)) + len(GAP) for column in columns.values()) - len(GAP) > room:
            columns.pop(title, None)
    for title, column in columns.items():
        width = max(map(len, column))
        columns[title] = [part.ljust(width) if title == "factory" else part.rjust(width) for part in column]
    return [GAP.join(row).rstrip() for row in zip(*columns.values(), strict=True)]


def _past_share(why: Why) -> list[str]:
    if why.past is None:
        return []
    half_life = duration(why.past.half_life_days * DAY_SECONDS)
    who = "it" if why.group == why.target else f"it or its group {why.group}"
    return [describe_past(why.past, who), f"use from {half_life} ago counts half" * why.past.is_used]


def _share(why: Why) -> list[str]:
    factor = f" x {why.past.factor:g}" if why.past and why.past.is_used and why.past.factor else ""
    share = f"target_share {why.share:g}{factor}"
    if why.choice is None or why.choice_ago is None:
        return [f"{share}; this factory has not chosen a target yet"]
    ago = duration(why.choice_ago)
    return [f"{share}; this factory's last choice, {ago} ago:", *_choice_lines(why.choice)]


def _choice_lines(choice: Choice) -> list[str]:
    """Return the calculation that chose a target by its share."""
    total_share = sum(lot.share for lot in choice.lots)
    total = sum(lot.weight for lot in choice.lots)
    lines = [_lot(choice, lot, total_share) for lot in choice.lots]
    if total <= 0:
        return [
            *lines,
            f"no target has a target_share, so the first target is chosen: {choice.chosen or 'none'}",
        ]
    start = end = 0.0
    for lot in choice.lots:
        start = end
        end = end + lot.weight
        if lot.target == choice.chosen:
            break
    else:
        start = 0.0
    drawn = f"drawn: {choice.mark:.4f} x {total:.3f} = {choice.mark * total:.3f}"
    return [*lines, f"{drawn}, between {start:.3f} and {end:.3f}: {choice.chosen}"]


def _lot(choice: Choice, lot: Deficit, total_share: float) -> str:
    group = f" (group {lot.group})" if lot.group != lot.target else ""
    room = f"({choice.running:g} running + {choice.free:g} free)"
    due = f"{lot.share:g} / {total_share:g} x {room} = {lot.due:.3f}"
    ending = f" minus {lot.ending:g} that are ending" if lot.ending else ""
    return f"{lot.target}{group}: due {due}, has {lot.running:g}{ending}, weight {lot.weight:.3f}"


def past(state: DecisionState, target: str, width: int) -> str:
    """Return a decision of the past, with the reasons for one target or, if `target` is empty, for all."""
    decision = state.decision
    if decision is None or state.made is None:
        return "no recorded decisions go back that far"
    reasons = [
        f"{reason.target or 'this host'}: {model.clean(reason.words)} ({reason.rule})"
        for reason in decision.reasons
        if not (reason.target and target) or reason.target == target
    ]
    if target and not any(reason.target == target for reason in decision.reasons):
        reasons.append(f"{model.clean(target)} was not a target of this factory at that time")
    steps = [
        ("Chosen", [decision.chosen or "nothing"]),
        ("Reasons", reasons),
        ("Share", _choice_lines(decision.choice) if decision.choice else []),
    ]
    head = f"decision by {state.factory} at {model.date_time(state.made)}, valid until the next one"
    return as_page(head, steps, width)
