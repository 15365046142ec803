"""The top of every screen of the dashboard: the headline, and who needs an admin."""

from __future__ import annotations

from collections.abc import Sequence

import msgspec
from rich.cells import cell_len
from rich.text import Text

from vacnet import quantities
from vacnet.api.answers import SpaceState
from vacnet.api.processors import of_whole_space
from vacnet.api.timeline import Mark
from vacnet.console import jobs, model, space, table, targets
from vacnet.console.dashboard.data import ScreenData
from vacnet.console.model import Cell, Column, Tone
from vacnet.console.needs import SIGNS, Need, Urgency

LEFT = Column(key="")
NEED_LINES_MAX = 4
STALE = "NOT LIVE"


class Mode(msgspec.Struct, frozen=True, kw_only=True):
    """Which time the screen shows."""

    name: str = "LIVE"
    """`LIVE`, `FROZEN`, `PAST` or `PLAYING`."""
    since: float = 0.0
    """The time of a frozen or past snapshot, in Unix seconds."""
    simulated: bool = False


LIVE = Mode()


def alarms(snapshot: ScreenData, mode: Mode, now: float) -> list[Need]:
    """Return how old live data is, and why, if it is out of date."""
    late = model.staleness(snapshot.here, snapshot.space.time, now)
    texts = (*(cell.spans[-1].text for cell in late), str(snapshot.trouble or ""))
    return [Need(Urgency.BROKEN, "no response", text) for text in texts if text and mode == LIVE]


def _mode(mode: Mode, answered: float, now: float) -> Text:
    late = mode == LIVE and model.late_by(answered, now) > model.STALE_SECONDS
    name = f"{'SIMULATED ' if mode.simulated else ''}{STALE if late else mode.name}"
    if mode.name == "LIVE":
        return Text.assemble(
            (name, table.STYLES[Tone.BAD if late else Tone.GOOD]), (f" {model.clock(answered)}", "dim")
        )
    is_recent = now - mode.since < 12 * quantities.HOUR
    when = model.clock(mode.since) if is_recent else model.date_time(mode.since)
    return Text.assemble(
        (f"{name} {when}, {quantities.duration(now - mode.since)} ago", table.STYLES[Tone.CAUTION])
    )


def spread(left: Text, right: Text, width: int) -> Text:
    """Return a line with a text at each end, or only the left one if both do not fit."""
    blanks = width - left.cell_len - right.cell_len
    return Text.assemble(left, " " * blanks, right) if blanks > 1 else left


def headline(state: SpaceState, mode: Mode, update: Mark | None, now: float, width: int) -> list[Text]:
    """Return the name of the space, its version and which time is shown; how full it is; and its jobs."""
    name = Text(model.clean(state.space), "bold")
    version = Text(space.version_in_use(state, update))
    time = _mode(mode, state.time, now)
    room = width - time.cell_len - len(table.GAP)
    is_beside = name.cell_len + len(table.BETWEEN_FACTS) + version.cell_len <= room
    first = (
        Text.assemble(name, table.BETWEEN_FACTS, version)
        if is_beside
        else table.fit(name, max(1, room), LEFT)
    )
    lines = [
        Text(table.BETWEEN_FACTS).join(map(table.text_of, space.usage(state, brief=brief)))
        for brief in (False, True)
    ]
    usage = spread(lines[lines[0].cell_len > width], table.text_of(space.machines_running(state)), width)
    top = [spread(first, time, width), *([] if is_beside else [version]), usage]
    return [*top, *_pipes(state, width), *_jobs(state, width)]


def _pipes(state: SpaceState, width: int) -> list[Text]:
    if not any(one.pipe for one in state.targets):
        return []
    line = Text(table.BETWEEN_FACTS).join(map(table.text_of, targets.pipe_facts(of_whole_space(state))))
    return [table.fit(line, max(1, min(width, line.cell_len)), LEFT)]


def _jobs(state: SpaceState, width: int) -> list[Text]:
    full, short = (
        Text(table.BETWEEN_FACTS).join(map(table.text_of, jobs.job_facts(state.targets, brief=brief)))
        for brief in (False, True)
    )
    line = full if full.cell_len <= width else short
    return [table.fit(line, max(1, min(width, line.cell_len)), LEFT)] if line else []


def need_lines(needs: Sequence[Need], width: int, lines_max: int) -> list[Text]:
    """Return a line for each need that fits; a long one takes more if there are lines to spare."""
    shown = needs[:lines_max]
    lines = []
    who = min(width // 3, max((cell_len(model.clean(need.who)) for need in shown), default=0))
    spare = lines_max - len(shown)
    for need in shown:
        name = table.fit(Text(model.clean(need.who), "bold"), max(1, who), LEFT)
        start = Text.assemble(table.text_of(Cell((SIGNS[need.urgency],))), " ", name, table.GAP)
        room = max(1, width - start.cell_len)
        text = Text(model.clean(need.text))
        first, *rest = (
            table.wrap(text, room, 1 + min(spare, NEED_LINES_MAX - 1))
            if spare and text.cell_len > room
            else [text]
        )
        spare -= len(rest)
        lines += [
            table.fit(start + first, min(width, (start + first).cell_len), LEFT),
            *(Text(" " * start.cell_len) + line for line in rest),
        ]
    if len(needs) > len(shown):
        more = Text(f"  {len(needs) - len(shown)} more: press !", "bold")
        lines[-1] = Text.assemble(table.fit(lines[-1], max(1, width - more.cell_len), LEFT), more)
    return lines
