"""How machines ended: `vacnet history`, counted by target, time, outcome, code, kind or factory.

Rates refer to the time that the record covers. Hours and days are in local time, and those in which no
machine ended have a row too. The mean life counts only machines that have run.
"""

from __future__ import annotations

import math
import time
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping

import msgspec

from vacnet import quantities
from vacnet.api.answers import History, SpaceHistory
from vacnet.api.history import TallyState
from vacnet.console import model
from vacnet.console.host_names import common_domain, natural_key, short_name
from vacnet.console.model import EMPTY, Bar, Cell, Column, Row, Span, Table, Tone, View, cell
from vacnet.console.targets import OUTCOMES
from vacnet.console.work import work_legend, work_tables, work_warnings
from vacnet.outcomes import Kind, means

HOUR = 3600.0
RATE_SECONDS_MIN = 60.0
"""A rate over less time than this means nothing."""
LATE_START_SECONDS = 2.0
"""If the record begins at most this many seconds late, it counts as complete."""
ALL = "all"
NOTHING_ENDED = (
    "No machines ended in this period. `vacnet machines` shows what is running; if nothing is, run `vacnet "
    "why TARGET`."
)
NOT_COUNTED: Mapping[str, str] = {
    "remote.too-old": "vacnet is too old",
    "remote.silent": "silent",
    "remote.departed": "departed",
    "remote.unheard": "in the peers file, but not heard from",
    "remote.invalid": "impossible values",
    "remote.too-much": "too many counts; choose a shorter period",
}
"""Why a factory's machines are missing from the figures of a space, by the code of the problem."""
NAMED_MAX = 10


class Slot(msgspec.Struct, frozen=True):
    """The name of a row, and the time that it covers in Unix seconds."""

    name: str
    begin: float
    end: float


class Dimension(msgspec.Struct, frozen=True):
    """What the rows stand for, and their columns."""

    title: str
    key: Callable[[TallyState], str]
    columns: tuple[Column, ...]
    time_format: str = ""
    """The format of hours or days; their rows have no gaps. Empty: the rows do not stand for times."""


_COUNTS = tuple(
    Column(key=kind, title=sign.name, right=True, drop=2 if kind == Kind.NEUTRAL else 0)
    for kind, sign in OUTCOMES.items()
)
_ENDED = Column(key="ended", title="ended", right=True)
_PART = Column(key="part", title="part", right=True)
_RATE = Column(key="rate", title="per hour", right=True, drop=5)
_BAR = Column(key="bar", width=8, width_max=20, drop=6)
_LIFE = Column(key="life", title="mean life", right=True, drop=1)
_LAST = Column(key="last", title="last", drop=9, below=True, width=24, lines_max=2)
_BY_ORIGIN = (_ENDED, _RATE, *_COUNTS, _LIFE, _LAST)
_BY_ENDING = (_ENDED, _PART, _BAR, _RATE, _LIFE, _LAST)
_HOUR_FORMAT = "%m-%d %H:%M"
_DAY_FORMAT = "%Y-%m-%d"


def _outcome(tally: TallyState) -> str:
    return OUTCOMES[tally.outcome].name if tally.outcome in OUTCOMES else tally.outcome


def _code(tally: TallyState) -> str:
    """Return a code, with the outcome if the code usually means another, such as 200 without a message."""
    return str(tally.code) if means(tally.code, tally.outcome) else f"{tally.code} {_outcome(tally)}"


def _time_formatter(format_: str) -> Callable[[TallyState], str]:
    return lambda tally: time.strftime(format_, time.localtime(tally.hour))


DIMENSIONS: Mapping[str, Dimension] = {
    "target": Dimension("TARGET", lambda tally: tally.target, _BY_ORIGIN),
    "hour": Dimension("HOUR", _time_formatter(_HOUR_FORMAT), (_ENDED, _BAR, *_COUNTS, _LIFE), _HOUR_FORMAT),
    "day": Dimension(
        "DAY", _time_formatter(_DAY_FORMAT), (_ENDED, _RATE, _BAR, *_COUNTS, _LIFE), _DAY_FORMAT
    ),
    "outcome": Dimension("OUTCOME", _outcome, _BY_ENDING),
    "code": Dimension("CODE", _code, _BY_ENDING),
    "kind": Dimension("KIND", lambda tally: tally.kind or model.UNKNOWN, _BY_ORIGIN),
    "factory": Dimension("FACTORY", lambda tally: tally.factory, _BY_ORIGIN),
}


def history_view(
    state: History, now: float, by: str, asked: float, until: float = math.inf, targets: Collection[str] = ()
) -> View:
    """Return the view of a history.

    Args:
        state: The counts.
        now: The time in Unix seconds, like `asked` and `until`.
        by: One of `DIMENSIONS`.
        asked: The requested beginning; the record may begin later.
        until: The end, if it is before the time of the answer.
        targets: The only targets whose work is shown; all if there are none.
    """
    dimension = DIMENSIONS[by]
    ended = sum(tally.ended for tally in state.tallies)
    begins = ", when the record begins" if state.since > asked + LATE_START_SECONDS else ""
    end = min(state.time, until)
    ends = f", until {model.date_time(end)}" if end < state.time else ""
    missing = not_counted(state.missing) if isinstance(state, SpaceHistory) else ()
    work = state.work if isinstance(state, SpaceHistory) and by == "target" else None
    notes = [
        *(f"machines {one}" if work else one for one in missing),
        *(work_warnings(work, state.since) if work else ()),
    ]
    return View(
        facts=(
            model.title("history of", _whose(state)),
            cell(f"since {model.date_time(state.since)}{begins}{ends}"),
            model.machine_count(ended, " ended"),
        ),
        warnings=(*model.staleness(state.factory, state.time, now), *map(model.warning, notes)),
        tables=(
            *(work_tables(work, targets, now) if work else ()),
            Table(
                columns=(
                    Column(key="name", title="MACHINES OF" if work else dimension.title),
                    *dimension.columns,
                ),
                rows=tuple(_rows(state, dimension, now, end)) if state.tallies else (),
                empty=NOTHING_ENDED,
            ),
        ),
        legend=work_legend(work) if work else (),
    )


def _whose(state: History) -> str:
    return (
        factories_counted(state.counted, state.missing) if isinstance(state, SpaceHistory) else state.factory
    )


def factories_counted(counted: int, missing: Mapping[str, str]) -> str:
    """Return `3 factories`, or `2 of 3 factories`."""
    of = f"{counted} of " if missing else ""
    return of + quantities.plural(counted + len(missing), "factory")


def not_counted(missing: Mapping[str, str]) -> Iterator[str]:
    """Yield which factories are missing from the figures of a space, with a line for each reason."""
    names: dict[str, list[str]] = {}
    for name, code in missing.items():
        names.setdefault(NOT_COUNTED.get(code, "no response"), []).append(name)
    for reason, some in sorted(names.items()):
        yield f"not counted ({reason}): {first_names(some)}"


def first_names(names: Collection[str]) -> str:
    """Return the first few names, and how many more there are."""
    more = f" and {len(names) - NAMED_MAX} more (see --json)" if len(names) > NAMED_MAX else ""
    return ", ".join(sorted(names, key=natural_key)[:NAMED_MAX]) + more


def _rows(state: History, dimension: Dimension, now: float, end: float) -> Iterator[Row]:
    groups: dict[str, list[TallyState]] = {}
    domain = common_domain({tally.factory for tally in state.tallies}) if dimension.title == "FACTORY" else ""
    for tally in state.tallies:
        groups.setdefault(short_name(dimension.key(tally), domain), []).append(tally)
    if dimension.time_format:
        slots = list(_slots(state.since, end, dimension.time_format))
    else:
        slots = [Slot(name, state.since, end) for name in _sort_names(groups)]
    total = sum(tally.ended for tally in state.tallies)
    most = max(sum(tally.ended for tally in group) for group in groups.values())
    for slot in slots:
        yield _row(slot, groups.get(slot.name, []), total, most, now)
    if len(slots) > 1:
        yield _row(Slot(ALL, state.since, end), list(state.tallies), total, 0, now)


def _slots(since: float, until: float, format_: str) -> Iterator[Slot]:
    """Yield all hours or days between two times; a day can have 23 or 25 hours."""
    name = ""
    begin = since
    hour = since
    while hour < until or not name:
        current = time.strftime(format_, time.localtime(hour // HOUR * HOUR))
        if name and current != name:
            yield Slot(name, begin, hour)
            begin = hour
        name = current
        hour = hour // HOUR * HOUR + HOUR
    yield Slot(name, begin, until)


def _sort_names(names: Iterable[str]) -> list[str]:
    """Sort names alphabetically, but outcomes in the same order as in all tables."""
    known = [sign.name for sign in OUTCOMES.values()]
    return sorted(
        names, key=lambda name: (known.index(name) if name in known else len(known), natural_key(name))
    )


def _row(slot: Slot, tallies: list[TallyState], total: int, most: int, now: float) -> Row:
    """Return one row; `most` fills its bar, and 0 means that it has none."""
    ended = sum(tally.ended for tally in tallies)
    ran = sum(tally.ran for tally in tallies)
    life = quantities.duration(sum(tally.lived_seconds for tally in tallies) / ran) if ran else ""
    seconds = slot.end - slot.begin
    is_sum = slot.name == ALL
    cells = {
        "name": cell(model.clean(slot.name), Tone.FAINT if is_sum else Tone.STRONG),
        "ended": cell(ended, Tone.PLAIN if ended else Tone.FAINT),
        "part": cell(_percent(ended, total)),
        "rate": cell(f"{ended * HOUR / seconds:.1f}" if seconds >= RATE_SECONDS_MIN else model.UNKNOWN),
        "bar": Cell(bar=Bar(ended / most)) if most and ended else EMPTY,
        **{kind: _part(tallies, kind, ended) for kind in OUTCOMES},
        "life": cell(life or (model.UNKNOWN if tallies else "")),
        "last": EMPTY if is_sum or not tallies else _last(tallies, now),
    }
    return Row(cells=cells)


def _part(tallies: list[TallyState], kind: str, ended: int) -> Cell:
    count = sum(tally.ended for tally in tallies if tally.outcome == kind)
    return cell(f"{count} {_percent(count, ended):>4}", OUTCOMES[kind].tone) if count else EMPTY


def _percent(count: int, whole: int) -> str:
    """Return a part in percent; only an empty part is 0%, and only the whole is 100%."""
    if 0 < count * 200 < whole:
        return "<1%"
    return ">99%" if 0 < (whole - count) * 200 < whole else f"{count / whole:.0%}"


def _last(tallies: list[TallyState], now: float) -> Cell:
    newest = max(tallies, key=lambda tally: tally.last)
    message = f'"{newest.code} {newest.words}"' if newest.words else str(newest.code)
    return Cell((Span(f"{model.age(now - newest.last)} ago: ", Tone.FAINT), Span(model.clean(message))))
