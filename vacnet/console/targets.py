"""Targets: `vacnet targets`, and the cells that all views of targets share."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from itertools import groupby

import msgspec

from vacnet.api.answers import SpaceState
from vacnet.api.past_share import PLAIN_SHARES
from vacnet.api.processors import of_whole_space
from vacnet.api.rules import NO_JOB_KNOWN, Rule
from vacnet.api.space import TargetState, Unscheduled
from vacnet.api.work import LOW_CPU_SECONDS
from vacnet.console import jobs, model
from vacnet.console.bars import IN_USE, NO_INKS, Inks, target_bar
from vacnet.console.host_names import common_domain, short_name
from vacnet.console.model import EMPTY, STALE_SECONDS, Cell, Column, Row, Span, Table, Tone, View, cell
from vacnet.decide.backoff import WindowState
from vacnet.outcomes import Kind
from vacnet.quantities import duration


class OutcomeSign(msgspec.Struct, frozen=True):
    """The sign and the name of one kind of outcome."""

    glyph: str
    tone: Tone
    name: str


OUTCOMES: Mapping[str, OutcomeSign] = {
    Kind.OK: OutcomeSign(model.OK, Tone.FAINT, "ok"),
    Kind.NOWORK: OutcomeSign(model.NOWORK, Tone.PLAIN, "no work"),
    Kind.ERROR: OutcomeSign(model.ERROR, Tone.BAD, "error"),
    Kind.NEUTRAL: OutcomeSign(model.NEUTRAL, Tone.FAINT, "neutral"),
}
OUTCOMES_SHOWN = 24
NO_WORK = "no work"
FAILS = "fails"
UNTAKEN = "finds none of its jobs"
SIGNS = f"{model.OK} ok {model.NOWORK} no work {model.ERROR} error"
STATES: Mapping[str, str] = {
    WindowState.OPEN: "running",
    WindowState.GROWING: "growing",
    WindowState.PROBING: "looking for work",
    WindowState.BACK_OFF: "paused",
    WindowState.EMPTY: "running",
    Unscheduled.NO_SHARE: "no share",
}
"""The word for each state, if nothing hinders the target."""
FAILING_JOBS_MIN = 3
"""In a minute. Fewer failures without a success are common in a slow queue."""
AT_ITS_LIMIT = frozenset({Rule.FIT_NONE, Rule.CAP_SPACE})
NAME = Column(key="name", title="  target")
HAS = Column(key="processors", title="has", right=True)
DUE = Column(key="due", title="due", right=True)
WAITING = Column(key="waiting", title="jobs waiting", short="waiting", drop=1)
SHARE = Column(key="share", title="share", right=True)
NOW = Column(key="now", title="now")
PAST = Column(key="past", title="had/promised", right=True, drop=2)
CPU = Column(key="cpu", title="cpu", right=True, drop=2)
TARGET_COLUMNS = (
    *(NAME, HAS, DUE, CPU),
    Column(key="bar", width=8, width_max=24, drop=2),
    *(PAST, jobs.DONE, jobs.FAILED, jobs.UNACKED, WAITING, jobs.OLDEST),
    Column(key="outcomes", title="outcomes", keep_end=True, width=9, width_max=OUTCOMES_SHOWN, drop=3),
    NOW,
)
"""Those of the first screen."""
DETAIL = Column(key="detail", drop=4, below=True, width=36, lines_max=3)
HERE = Column(key="here", title="here", drop=5, below=True, named_below=True, width=24, lines_max=3)
TARGET_LIST_COLUMNS = (
    NAME,
    Column(key="model", title="model", drop=3),
    *(SHARE, HAS, DUE, CPU, PAST, jobs.DONE, jobs.FAILED, jobs.UNACKED, WAITING, jobs.OLDEST, NOW),
    Column(key="last", title="last outcome", drop=8),
    *(DETAIL, HERE),
)
FULL_COLUMNS = (
    *(NAME, HAS, DUE),
    Column(key="running", title="run", right=True),
    Column(key="starting", title="start", right=True, drop=2),
    Column(key="state", title="state"),
    *(Column(key=key, title=key, right=True) for key in ("window", "streak", "tickets", "proofs", "noworks")),
    *(DETAIL, HERE),
)
NO_TARGETS = (
    "No targets. Add [targets.NAME] or [pipes.PREFIX] to vacnet.toml, then run `vacnet config check`."
)
NO_PIPE = "No targets, because pipes are unavailable (see above)."
NO_GOOD_TARGET = "No usable targets (see the errors above)."


def arranged(columns: tuple[Column, ...], targets: Sequence[TargetState]) -> tuple[Column, ...]:
    """Return the columns for these targets: if there are figures of jobs, shares give way to them."""
    if not any(one.jobs for one in targets):
        return columns
    changed = {
        **{one.key: msgspec.structs.replace(one, drop=2) for one in (SHARE, DUE)},
        jobs.DONE.key: jobs.done_column(targets),
        WAITING.key: msgspec.structs.replace(WAITING, title=WAITING.short, right=True),
    }
    return tuple(changed.get(one.key, one) for one in columns)


def target_legend() -> tuple[Cell, ...]:
    """Return the legend for the signs of outcomes, and for the line and the mark of bars."""
    signs = (model.with_sign(sign.glyph, sign.tone, sign.name) for sign in OUTCOMES.values())
    return (*signs, model.with_sign(model.RULE + model.MARK, Tone.PLAIN, "due by its share"))


def bar_scale(targets: Iterable[TargetState]) -> int:
    """Return the processors that fill a bar. It is the same for all targets, so that bars can be compared."""
    return max((max(one.processors, one.due or 0) for one in targets), default=1)


def target_row(target: TargetState, scale: int, late_seconds: float, inks: Inks) -> Row:
    """Return a row with the cells for all views of targets; `late_seconds` is how old the answer is."""
    last = cell("none yet", Tone.FAINT)
    ink = inks.get(target.name)
    if target.last_ago_seconds is not None:
        ago = model.age(target.last_ago_seconds)
        last = cell(f"{_last_outcome(target)} {ago} ago on {model.clean(target.last_factory)}")
    swatch = Span(ink[0], style=ink[1]) if ink else Span(" ")
    cells = {
        "name": Cell((swatch, Span(" "), Span(model.clean(target.name), Tone.STRONG))),
        "share": cell(model.percent(target.share)),
        "processors": cell(target.processors),
        "due": cell(model.UNKNOWN if target.due is None else target.due, Tone.FAINT),
        "bar": Cell(bar=target_bar(target.processors, target.due or 0, scale, ink or IN_USE)),
        "cpu": cpu_cell(target),
        "past": past(target),
        "waiting": waiting(target),
        "outcomes": strip(target),
        "now": now_cell(target),
        "detail": cell(model.clean(detail(target)), Tone.FAINT),
        "model": cell(model.clean(target.model)),
        "last": last,
        "here": cell(model.clean(target.here)),
    }
    return Row(cells=cells | jobs.job_cells(target) | _numbers(target), stale=late_seconds > STALE_SECONDS)


def _last_outcome(target: TargetState) -> str:
    """Return the code of the last machine that ended or, for long-running workers, its meaning."""
    if target.stays and target.outcomes:
        return OUTCOMES.get(target.outcomes[-1].kind, OUTCOMES[Kind.NEUTRAL]).name
    return str(target.last_code)


def _numbers(target: TargetState) -> dict[str, Cell]:
    """Return the cells that only `--full` shows."""
    return {
        "running": cell(target.machines_running),
        "starting": cell(target.machines_starting or ""),
        "state": cell(model.clean(target.state)),
        "window": cell(target.window_number or model.UNKNOWN),
        "streak": cell(target.streak),
        "tickets": cell(f"{target.tickets_taken}/{target.tickets_available}"),
        "proofs": cell(target.proofs),
        "noworks": cell(target.noworks),
    }


def uses_no_cpu(target: TargetState) -> bool:
    """Return whether its pilots have held processors for an hour, and used almost none."""
    return target.cpu is not None and target.cpu.low_seconds >= LOW_CPU_SECONDS


def cpu_cell(target: TargetState) -> Cell:
    if target.cpu is None:
        return EMPTY
    return cell(efficiency(target.cpu.efficiency), Tone.BAD if uses_no_cpu(target) else Tone.PLAIN)


def efficiency(part: float) -> str:
    return "<1%" if round(100 * part) < 1 else model.percent(part)


def pipe_facts(targets: Sequence[TargetState]) -> list[Cell]:
    """Return the totals of each pipe, the largest first; nothing if there is none."""
    pipes: dict[str, list[TargetState]] = {}
    for target in targets:
        if target.pipe:
            pipes.setdefault(target.pipe, []).append(target)
    facts: list[Cell] = []
    for name, own in sorted(pipes.items(), key=lambda pipe: (-sum(one.share for one in pipe[1]), pipe[0])):
        text = f" has {sum(one.processors for one in own)}, due {sum(one.due or 0 for one in own)}"
        if measured := [one.cpu for one in own if one.cpu]:
            used = sum(one.efficiency * one.processors for one in measured)
            text += f", cpu {efficiency(used / sum(one.processors for one in measured))}"
        facts.append(
            Cell((Span("" if facts else "Pipes: "), Span(model.clean(name), Tone.STRONG), Span(text)))
        )
    return facts


def past(target: TargetState) -> Cell:
    """Return its part of what all have had lately, and the part that it was promised."""
    if target.past is None:
        return EMPTY
    if target.past.had is None or target.past.promised is None:
        return cell(model.UNKNOWN if target.past.is_used else "plain shares", Tone.FAINT)
    return Cell((Span(f"{target.past.had:.0%}"), Span(f" /{target.past.promised:4.0%}", Tone.FAINT)))


def detail(target: TargetState) -> str:
    """Return its state in words, and whether it is due more or less than its share."""
    words = "; ".join(filter(None, (target.words, str(target.rollout or ""))))
    if target.past is None or target.past.is_even:
        return words
    return f"{words}; its share counts {target.past.factor:g} times, to make up for past use"


def waiting(target: TargetState) -> Cell:
    """Return how many jobs wait, and without the age of the oldest, how long the queue has had jobs."""
    if not target.waiting:
        return EMPTY if target.waiting is None else cell(0, Tone.FAINT)
    seconds = target.waiting_seconds if jobs.rates(target).oldest_seconds is None else None
    return Cell(
        (Span(str(target.waiting)), Span("" if seconds is None else f" for {duration(seconds)}", Tone.FAINT))
    )


def strip(target: TargetState) -> Cell:
    """Return the last outcomes, the newest on the right. Those that are as they should be stay faint."""
    signs = (OUTCOMES.get(one.kind, OUTCOMES[Kind.NEUTRAL]) for one in target.outcomes[-OUTCOMES_SHOWN:])
    return Cell(tuple(Span(sign.glyph * len([*run]), sign.tone) for sign, run in groupby(signs)))


def hindrance(target: TargetState) -> str:
    """Return why a target does not grow: `NO_WORK`, `FAILS` or `UNTAKEN`; empty if nothing hinders it."""
    if target.failing:
        return FAILS
    if target.state == WindowState.EMPTY:
        return "" if target.machines_running + target.machines_starting else NO_WORK
    last = next((one.kind for one in reversed(target.outcomes) if one.kind != Kind.NEUTRAL), "")
    is_probing_again = target.state == WindowState.PROBING and last in {Kind.ERROR, Kind.NOWORK}
    if target.state != WindowState.BACK_OFF and not is_probing_again:
        return ""
    if last == Kind.ERROR:
        return FAILS
    return UNTAKEN if target.waiting else NO_WORK


def now_cell(target: TargetState) -> Cell:
    """Return how a target is doing, in a few words."""
    if target.rollout and target.rollout.is_stopped and target.rollout.outdated:
        return Cell((Span("new machines fail", Tone.BAD), Span(f", {target.rollout.outdated} outdated")))
    if target.rollout and target.rollout.lacks_room:
        return Cell((Span("no room to deploy", Tone.BAD), Span(f", {target.rollout.outdated} outdated")))
    if (why := hindrance(target)) == UNTAKEN:
        return cell(why, Tone.BAD)
    if why:
        return Cell((Span(why, Tone.STRONG if why == NO_WORK else Tone.BAD), Span(_next_try(target))))
    if fault := _failing_jobs(target) or _low_cpu(target) or _lack(target):
        return fault
    text = _state_in_words(target)
    if target.spare and target.state in {WindowState.OPEN, WindowState.EMPTY}:
        is_idle = target.spare >= target.machines_running + target.machines_starting
        text = f"{target.spare} spare" if is_idle else f"{text}, {target.spare} spare"
    if target.shortage:
        text = f"{text}, short of {model.clean(target.shortage.noun)}"
    if target.rollout and target.rollout.outdated:
        text = f"{text}, {target.rollout.outdated} outdated"
    return cell(f"{text}, held here" if target.held_here else text)


def _failing_jobs(target: TargetState) -> Cell | None:
    rates = jobs.rates(target)
    all_fail = rates.succeeded_per_minute == 0 and (rates.failed_per_minute or 0) >= FAILING_JOBS_MIN
    return cell("all jobs fail", Tone.BAD) if all_fail else None


def _low_cpu(target: TargetState) -> Cell | None:
    if target.cpu is None or not uses_no_cpu(target):
        return None
    return cell(f"almost no CPU for {duration(target.cpu.low_seconds)}", Tone.BAD)


def _next_try(target: TargetState) -> str:
    if target.probe_in is not None:
        return f", next try in {duration(target.probe_in)}"
    if target.state == WindowState.BACK_OFF:
        return f", next try in {duration(target.back_off_left_seconds)}"
    return ", trying again" if target.state == WindowState.PROBING else ""


def _state_in_words(target: TargetState) -> str:
    if target.state == WindowState.OPEN and not target.machines_running + target.machines_starting:
        return "no machines"
    if target.jobs_running and target.state in {WindowState.OPEN, WindowState.EMPTY}:
        count = jobs.running(target)
        return f"running {count} job{'' if count == '1' else 's'}"
    if target.state == WindowState.GROWING and target.here_rule in AT_ITS_LIMIT:
        return STATES[WindowState.OPEN]
    return STATES.get(target.state, model.clean(target.state))


def _lack(target: TargetState) -> Cell | None:
    """Return why a target has no machine although it needs one, or that its minimum is not met."""
    minimum = target.minimum
    shortage = target.shortage
    if target.held_here or target.state in {Unscheduled.HELD, Unscheduled.NO_SHARE}:
        return None
    if minimum and minimum.missing:
        return cell(f"below minimum: {minimum.workers - minimum.missing} of {minimum.workers}", Tone.STRONG)
    if shortage is None or target.machines_running + target.machines_starting:
        return None
    if shortage.turn_in is not None:
        return cell(f"its turn within {duration(shortage.turn_in)}", Tone.STRONG)
    return cell(model.clean(f"{shortage.noun} taken by {shortage.holders[0].target}"), Tone.STRONG)


def own_note(state: SpaceState) -> str:
    """Return the note of the factory that answers."""
    return next((factory.note for factory in state.factories if factory.itself), "")


def by_share(targets: Iterable[TargetState]) -> list[TargetState]:
    """Sort targets as in every table: the largest share first."""
    return sorted(targets, key=lambda target: (-target.share, target.name))


def why_no_targets(state: SpaceState) -> str:
    """Return the text for an empty table of targets."""
    if state.bad_pipes:
        return NO_PIPE
    return NO_GOOD_TARGET if state.refused else NO_TARGETS


def targets_view(state: SpaceState, now: float, inks: Inks = NO_INKS, *, full: bool = False) -> View:
    """Return the view of all targets; `now` is in Unix seconds."""
    late = model.late_by(state.time, now)
    note = own_note(state)
    common = note if any(target.here == note for target in state.targets) else ""
    domain = common_domain(factory.name for factory in state.factories)
    targets = (
        msgspec.structs.replace(
            without_repeats(target, common), last_factory=short_name(target.last_factory, domain)
        )
        for target in by_share(of_whole_space(state))
    )
    warnings = (
        *([f"no machines will start here: {common}"] if common else []),
        *(pipe.words for pipe in state.bad_pipes),
        *(f"{target.name} cannot be used: {target.words}" for target in state.refused),
        *(target.words for target in state.flawed),
        *{PLAIN_SHARES for target in state.targets if target.past and not target.past.is_used},
    )
    return View(
        facts=(model.title("targets of", state.space), model.seen_by(state.factory, state.time)),
        warnings=(*model.staleness(state.factory, state.time, now), *map(model.warning, warnings)),
        tables=(
            Table(
                columns=FULL_COLUMNS if full else arranged(TARGET_LIST_COLUMNS, state.targets),
                rows=tuple(target_row(target, 1, late, inks) for target in targets),
                empty=why_no_targets(state),
            ),
        ),
    )


def without_repeats(target: TargetState, common: str = "") -> TargetState:
    """Remove the texts that repeat one another, or the `common` warning above the table."""
    says_the_state = {(WindowState.BACK_OFF, Rule.WINDOW_BACK_OFF), (Unscheduled.HELD, Rule.HOLD_SPACE)}
    is_repeated = (
        target.here in {common, target.words}
        or (target.held_here and target.here_rule == Rule.HOLD_HERE)
        # `here` comes from the last decision, and the state is newer
        or (target.state, target.here_rule) in says_the_state
        or (target.state == WindowState.EMPTY and target.here_rule in NO_JOB_KNOWN)
    )
    return msgspec.structs.replace(
        target, words=target.detail or target.words, here="" if is_repeated else target.here
    )
