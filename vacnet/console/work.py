"""What a space has done, and what has happened in it: the first part of `vacnet history --space`."""

from __future__ import annotations

import time
from collections.abc import Collection, Iterator, Sequence
from itertools import groupby

from msgspec.structs import replace

from vacnet.api.incidents import Incident, IncidentKind
from vacnet.api.work import LOW_CPU_SECONDS, TargetWork, WorkHistory
from vacnet.console import model
from vacnet.console.host_names import as_ranges, common_domain, natural_key, short_name
from vacnet.console.jobs import at_least
from vacnet.console.model import EMPTY, Cell, Column, Row, Table, Tone, cell
from vacnet.console.targets import efficiency
from vacnet.quantities import HOUR, MINUTE, duration

EXACT_PART = 0.02
"""A count is marked if a larger part of it than this is estimated or unknown."""
INCIDENTS_SHOWN = 60
_WORK_COLUMNS = (
    Column(key="name", title="TARGET"),
    Column(key="done", title="done", right=True),
    Column(key="failed", title="failed", right=True),
    Column(key="ended", title="ended", right=True),
    Column(key="wait", title="longest wait", short="wait", right=True),
    Column(key="cpu", title="cpu", right=True),
    Column(key="empty", title="empty", right=True),
    Column(key="room", title="waited for room", drop=1, below=True, named_below=True, width=15),
)
_INCIDENT_COLUMNS = (
    Column(key="began", title="FROM"),
    Column(key="ended", title="to"),
    Column(key="who", title="who", width=12, lines_max=3),
    Column(key="what", title="what", width=30, lines_max=4),
)
_TONES: dict[str, Tone] = {
    IncidentKind.ABSENCE: Tone.BAD,
    IncidentKind.WARNING: Tone.WARN,
    IncidentKind.GAP: Tone.FAINT,
}
_NOUNS = {"gpus": "GPUs"}


def work_tables(history: WorkHistory, targets: Collection[str], now: float) -> tuple[Table, ...]:
    """Return the work of each target, and the incidents. With `targets`, leave out other targets."""
    if not (point := history.points[0]):
        return ()
    names = sorted((name for name in point.by_target if not targets or name in targets), key=natural_key)
    incidents = [
        one for one in history.incidents if not (targets and one.targets) or {*targets} & {*one.targets}
    ]
    return (
        Table(columns=_WORK_COLUMNS, rows=tuple(_work_row(name, point.by_target[name]) for name in names)),
        Table(
            columns=_INCIDENT_COLUMNS,
            rows=tuple(_incident_rows(incidents, now)),
            empty="No deployments, absent hosts, warnings or backlogs.",
        ),
    )


def work_legend(history: WorkHistory) -> tuple[Cell, ...]:
    if not history.points[0]:
        return ()
    texts = (
        "ended: may have failed",
        "12+: at least",
        "~12: estimated",
        "empty: processor time without work",
    )
    return tuple(cell(text, Tone.FAINT) for text in texts)


def work_warnings(history: WorkHistory, since: float) -> Iterator[str]:
    """Yield what is missing from the figures since a time, and the pilots that have used almost no CPU."""
    if history.first_seen is None:
        yield "this factory has no figures of jobs for this time"
    elif history.first_seen > since + 2 * MINUTE:
        yield f"the figures of jobs begin at {model.date_time(history.first_seen)}"
    for name, work in sorted(point.by_target.items()) if (point := history.points[0]) else ():
        if work.low_cpu_seconds >= LOW_CPU_SECONDS:
            yield f"{name} has held processors for {duration(work.low_cpu_seconds)}, and used almost none"


def _work_row(name: str, work: TargetWork) -> Row:
    judged = work.succeeded + work.failed
    is_estimated = work.estimated > EXACT_PART * judged
    is_unjudged = work.unjudged > EXACT_PART * judged

    def count(jobs: float) -> str:
        if not work.counts_jobs:
            return ""
        return at_least(round(jobs), is_partial=work.is_partial or is_unjudged, is_estimated=is_estimated)

    wait = work.longest_wait_seconds
    short = sorted(work.short_seconds.items(), key=lambda one: -one[1])
    cells = {
        "name": cell(model.clean(name), Tone.STRONG),
        "done": cell(count(work.succeeded)),
        "failed": cell(count(work.failed), Tone.BAD if round(work.failed) else Tone.FAINT),
        "ended": cell(at_least(round(work.unjudged), is_partial=work.is_partial)) if is_unjudged else EMPTY,
        "wait": EMPTY if wait is None else cell(duration(wait) + "+" * work.is_wait_partial),
        "cpu": EMPTY if work.cpu_efficiency is None else cell(efficiency(work.cpu_efficiency)),
        "empty": cell(duration(work.empty_seconds)) if round(work.empty_seconds) else EMPTY,
        "room": cell(
            ", ".join(
                f"{duration(seconds)} for {model.clean(_NOUNS.get(what, what))}" for what, seconds in short
            )
        ),
    }
    return Row(cells=cells)


def _incident_rows(incidents: Sequence[Incident], now: float) -> Iterator[Row]:
    lines = list(_folded(incidents))
    domain = common_domain({name for one in lines for name in one.factories})
    if (hidden := len(lines) - INCIDENTS_SHOWN) > 0:
        yield Row(
            cells={"what": cell(f"{hidden} earlier ones are left out; see --json or --until", Tone.FAINT)}
        )
    for one in lines[-INCIDENTS_SHOWN:]:
        hosts = ",".join(as_ranges(short_name(name, domain) for name in one.factories))
        who = " on ".join(filter(None, (model.summarize_names(one.targets) if one.targets else "", hosts)))
        what = f"backlog: up to {one.jobs} {one.text}" if one.kind == IncidentKind.BACKLOG else one.text
        what = f"host {what}" if one.kind == IncidentKind.ABSENCE else what
        cells = {
            "began": cell(_time(one.began, now)),
            "ended": cell("now" if one.ended is None else _time(one.ended, now)),
            "who": cell(model.clean(who), Tone.STRONG),
            "what": cell(model.clean(what), _TONES.get(one.kind, Tone.PLAIN)),
        }
        yield Row(cells=cells)


def _folded(incidents: Sequence[Incident]) -> Iterator[Incident]:
    """Yield one for the hosts or targets that had the same in the same minutes, as in a power cut."""

    def alike(one: Incident) -> object:
        return one.kind, one.text, one.jobs, one.began // MINUTE, one.ended and one.ended // MINUTE

    in_order = sorted(incidents, key=lambda one: (one.began // MINUTE, one.kind, one.text, one.began))
    folded = []
    for _, run in groupby(in_order, alike):
        same = list(run)
        factories = sorted({name for one in same for name in one.factories})
        targets = sorted({name for one in same for name in one.targets})
        folded.append(replace(same[0], factories=tuple(factories), targets=tuple(targets)))
    yield from sorted(folded, key=lambda one: one.began)


def _time(at: float, now: float) -> str:
    """Return the time of day, with the date unless it is from the last hours."""
    return time.strftime("%H:%M" if now - at < 20 * HOUR else "%m-%d %H:%M", time.localtime(at))
