"""Targets: `vacnet targets`, and the cells that all views of targets share."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

import msgspec

from vacnet.api.answers import SpaceState
from vacnet.api.processors import due_of
from vacnet.api.rules import NO_JOB_KNOWN, Rule
from vacnet.api.space import OutcomeState, TargetState, Unscheduled
from vacnet.console import model
from vacnet.console.host_names import common_domain, short_name
from vacnet.console.model import STALE_SECONDS, Bar, Cell, Column, Row, Span, Table, Tone, View, cell
from vacnet.decide.backoff import WindowState
from vacnet.outcomes import Kind


class OutcomeSign(msgspec.Struct, frozen=True):
    """The sign and the name of one kind of outcome."""

    glyph: str
    tone: Tone
    name: str


OUTCOMES: Mapping[str, OutcomeSign] = {
    Kind.OK: OutcomeSign(model.OK, Tone.GOOD, "ok"),
    Kind.NOWORK: OutcomeSign(model.NOWORK, Tone.PLAIN, "no work"),
    Kind.ERROR: OutcomeSign(model.ERROR, Tone.BAD, "error"),
    Kind.NEUTRAL: OutcomeSign(model.NEUTRAL, Tone.FAINT, "neutral"),
}
OUTCOMES_SHOWN = 24
STATES: Mapping[str, Tone] = {
    WindowState.OPEN: Tone.GOOD,
    WindowState.GROWING: Tone.GOOD,
    WindowState.PROBING: Tone.STRONG,
    WindowState.BACK_OFF: Tone.WARN,
    WindowState.EMPTY: Tone.PLAIN,
    Unscheduled.NO_SHARE: Tone.FAINT,
}
TARGET_LIST_COLUMNS = (
    Column(key="name", title="TARGET"),
    Column(key="model", title="model", drop=3),
    Column(key="share", title="share", right=True),
    Column(key="processors", title="has", right=True),
    Column(key="due", title="due", right=True),
    Column(key="running", title="run", right=True),
    Column(key="starting", title="start", right=True, drop=2),
    Column(key="window", title="window", right=True, drop=2),
    Column(key="streak", title="streak", right=True, drop=6),
    Column(key="tickets", title="tickets", right=True, drop=3),
    Column(key="proofs", title="proofs", right=True, drop=3),
    Column(key="noworks", title="noworks", right=True, drop=7),
    Column(key="last", title="last outcome", drop=8),
    Column(key="state", title="state", drop=4, below=True, width=36, lines_max=3),
    Column(key="here", title="here", drop=5, below=True, named_below=True, width=24, lines_max=3),
)
NO_TARGETS = (
    "No targets. Add [targets.NAME] or [pipes.PREFIX] to vacnet.toml, then run `vacnet config check`."
)
NO_PIPE = "No targets, because pipes are unavailable (see above)."
NO_GOOD_TARGET = "No usable targets (see the errors above)."


def target_legend() -> tuple[Cell, ...]:
    """Return the legend for the signs of outcomes and for the mark in bars."""
    signs = (model.with_sign(sign.glyph, sign.tone, sign.name) for sign in OUTCOMES.values())
    return (*signs, model.with_sign(model.MARK, Tone.PLAIN, "share"))


def bar_scale(targets: Iterable[TargetState]) -> float:
    """Return the share that fills a bar. It is the same for all targets, so that bars can be compared."""
    most = max((max(target.share, target.got) for target in targets), default=1.0)
    return next((scale for scale in (0.25, 0.5) if most <= scale), 1.0)


def target_row(target: TargetState, scale: float, late_seconds: float) -> Row:
    """Return a row with the cells for all views of targets; `late_seconds` is how old the answer is."""
    last = cell("none yet", Tone.FAINT)
    if target.last_ago_seconds is not None:
        ago = model.age(target.last_ago_seconds)
        last = cell(f"{target.last_code} {ago} ago on {model.clean(target.last_factory)}")
    cells = {
        "name": cell(model.clean(target.name), Tone.STRONG),
        "share": cell(model.percent(target.share)),
        "got": cell(model.percent(target.got)),
        "bar": Cell(bar=Bar(target.got / scale, target.share / scale if target.share else None)),
        "running": cell(target.machines_running, Tone.PLAIN if target.machines_running else Tone.FAINT),
        "starting": cell(f"+{target.machines_starting}" if target.machines_starting else ""),
        "outcomes": _outcomes(target.outcomes),
        "state": target_state(target),
        "model": cell(model.clean(target.model)),
        "processors": cell(target.processors),
        "due": cell(model.UNKNOWN if target.due is None else target.due),
        "window": cell(target.window_number or model.UNKNOWN),
        "streak": cell(target.streak or ""),
        "tickets": cell(f"{target.tickets_taken}/{target.tickets_available}"),
        "proofs": cell(target.proofs),
        "noworks": cell(target.noworks),
        "last": last,
        "here": cell(model.clean(target.here)),
    }
    return Row(cells=cells, stale=late_seconds > STALE_SECONDS)


def _outcomes(outcomes: tuple[OutcomeState, ...]) -> Cell:
    """Return the last outcomes as a strip of signs, with the newest on the right."""
    unknown = OutcomeSign("?", Tone.WARN, "?")
    signs = (OUTCOMES.get(outcome.kind, unknown) for outcome in outcomes[-OUTCOMES_SHOWN:])
    return Cell(tuple(Span(sign.glyph, sign.tone) for sign in signs))


def target_state(target: TargetState) -> Cell:
    """Return the state and its explanation. The explanation of a hold already says that it is one."""
    text = model.clean(target.words)
    if target.is_held_in_space or (target.held_here and target.state != Unscheduled.NO_SHARE):
        return cell(text, Tone.WARN)
    name = Span(target.state, STATES.get(target.state, Tone.PLAIN))
    return Cell((name, Span(f": {text}"))) if text else Cell((name,))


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


def targets_view(state: SpaceState, now: float) -> View:
    """Return the view of all targets; `now` is in Unix seconds."""
    late = model.late_by(state.time, now)
    note = own_note(state)
    common = note if any(target.here == note for target in state.targets) else ""
    domain = common_domain(factory.name for factory in state.factories)
    targets = (
        msgspec.structs.replace(
            without_repeats(target, common),
            due=due_of(state, target),
            last_factory=short_name(target.last_factory, domain),
        )
        for target in by_share(state.targets)
    )
    warnings = (
        *([f"no machines will start here: {common}"] if common else []),
        *(pipe.words for pipe in state.bad_pipes),
        *(f"{target.name} cannot be used: {target.words}" for target in state.refused),
        *(target.words for target in state.flawed),
    )
    return View(
        facts=(model.title("targets of space", state.space), model.seen_by(state.factory, state.time)),
        warnings=(*model.staleness(state.factory, state.time, now), *map(model.warning, warnings)),
        tables=(
            Table(
                columns=TARGET_LIST_COLUMNS,
                rows=tuple(target_row(target, 1.0, late) for target in targets),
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
