"""`vacnet history`: counts ended machines, or draws processors over time."""

from __future__ import annotations

import math
import time
from pathlib import Path
from typing import Annotated, Literal

import msgspec

from vacnet.api.answers import HISTORY_SECONDS_MAX, History, TimelineState
from vacnet.api.client import Client, ClientError
from vacnet.api.timeline import OTHERS, Point, Timeline
from vacnet.cli import output
from vacnet.cli.app import LOCAL, TARGET, FactoryOptions
from vacnet.cli.lists import space_history, unknown_target
from vacnet.command_errors import CommandError, UsageError
from vacnet.console.history import HOUR, history_view
from vacnet.console.status_line import WaitingLine
from vacnet.exits import Exit

By = Literal["target", "hour", "day", "outcome", "code", "kind", "factory"]

ANSWER_SECONDS = 30.0
"""How long to wait for an answer: on a slow disk, counting the machines of months takes seconds."""


def history(
    *target: Annotated[str, TARGET],
    since: str = "24h",
    until: str = "",
    by: By = "target",
    space: bool = False,
    plot: bool = False,
    svg: Path | None = None,
    dark: bool = False,
    options: FactoryOptions = LOCAL,
) -> None:
    """Summarise how workers ended and, with --space, what happened.

    `--by kind` groups workers into VM (virtual machine), DC (Docker), SC
    (Apptainer) and PR (process). `--by code` groups them by the code in their
    shutdown message.

    With --space, the command first tells what happened in the whole space: each
    target's jobs, failures, waits and CPU efficiency, and then the deployments,
    absent hosts, warnings and backlogs. To count the workers, it queries all live
    factories for up to 20 seconds, and lists any that could not be counted. So does
    `--by factory`.

    With --json, the counts are always grouped by target, hour and code, and also by
    factory if they cover the whole space. The exit code is 66 if a target does not
    exist.

    With --plot or --svg, the command instead plots how many processors were in use
    in the whole space, by target or by kind. --json then prints the data of the
    plot.

    Example: vacnet history --space --since 12h

    Example: vacnet history --since 7d --by day

    Example: vacnet history --plot --since 30d

    Example: vacnet history lhcb-prod --by code

    Args:
        target: Count only these targets.
        since: Count from this time: 2026-11-24, or 7d for seven days ago. The limit is 92d [default: 24h].
        until: Count up to this time, rounded up to a full hour; default: now.
        by: How to group the rows.
        space: Tell what happened in the whole space, and count the workers of all live factories.
        plot: Plot the processors that were in use in the space over time.
        svg: Save the plot in this file, as SVG.
        dark: Give the SVG a dark background.
        options: Whom to ask and how to print.
    """
    begin = output.time_option("--since", since)
    if time.time() - begin > HISTORY_SECONDS_MAX + 1:
        days = HISTORY_SECONDS_MAX // 86_400
        raise UsageError("time.too-old", f"--since {since!r} is too long ago: the limit is {days} days")
    picture = SvgFile.from_options(svg, dark=dark)
    if plot or picture:
        end = output.time_option("--until", until) if until else time.time()
        _plot(target, (begin, end), by, picture, options)
    else:
        end = math.ceil(output.time_option("--until", until) / HOUR) * HOUR if until else math.inf
        _count(target, (begin, end), by, options, space=space)


def _count(
    target: tuple[str, ...], period: tuple[float, float], by: By, options: FactoryOptions, *, space: bool
) -> None:
    begin, end = period
    client = output.client_for(options, ANSWER_SECONDS)
    with WaitingLine("counting ended machines"):
        if space or by == "factory":
            counted = _with_work(space_history(client, begin, end, by, json=options.json), client, period)
        else:
            counted = client.history(int(begin))
    check_targets(target, {tally.target for tally in counted.tallies}, client)
    chosen = (one for one in counted.tallies if one.hour < end and (not target or one.target in target))
    answer = msgspec.structs.replace(counted, tallies=tuple(chosen))
    output.print_table(
        answer, lambda state: history_view(state, time.time(), by, begin, end, target), options
    )


def _with_work(counted: History, client: Client, period: tuple[float, float]) -> History:
    begin, end = period
    if begin + 1 > (end := min(end, time.time())):
        return counted
    try:
        return msgspec.structs.replace(counted, work=client.work(begin, end, 1))
    except ClientError as error:
        if error.exit_code is not Exit.NO_INPUT:  # an older release, or no snapshots
            raise
        return counted


def check_targets(names: tuple[str, ...], recorded: set[str], client: Client) -> None:
    """Raise CommandError for a target that is neither among the recorded ones nor known to the factory."""
    if recorded.issuperset(names):
        return
    known = recorded | {target.name for target in client.space().targets}
    for name in names:
        if name not in known:
            raise unknown_target(name, known)


# --- the plot -----------------------------------------------------------------------------------------


class SvgFile(msgspec.Struct, frozen=True):
    """What --svg and --dark ask for."""

    path: Path
    dark: bool

    @classmethod
    def from_options(cls, svg: Path | None, *, dark: bool) -> SvgFile | None:
        if dark and svg is None:
            raise UsageError("usage.needs-option", "--dark needs --svg")
        return None if svg is None else cls(svg, dark)

    def write(self, picture: str) -> None:
        try:
            self.path.write_text(picture, encoding="utf-8")
        except OSError as error:
            text = f"--svg {self.path}: {error.strerror}"
            raise CommandError("svg.unwritable", text, "choose another file") from error
        output.print_message(f"vacnet: wrote the plot to {self.path}")


def _plot(
    targets: tuple[str, ...],
    period: tuple[float, float],
    by: By,
    file: SvgFile | None,
    options: FactoryOptions,
) -> None:
    from vacnet.console import table  # late, like the next: counting for --json needs no rich
    from vacnet.console.plot import cells, colours, printed, svg

    if by not in ("target", "kind"):
        raise UsageError(
            "usage.conflict", f"a plot cannot be drawn --by {by}", "use --by target or --by kind"
        )
    if targets and by == "kind":
        raise UsageError(
            "usage.conflict", "a plot --by kind always shows all targets", "omit the target names"
        )
    if period[1] < period[0] + 1:
        raise UsageError("time.empty-period", "--until must be later than --since")
    client = output.client_for(options, ANSWER_SECONDS)
    console = table.console_for()
    points = (
        svg.POINTS if file or options.json else min(svg.POINTS, cells.points_for(printed.width_of(console)))
    )
    with WaitingLine("reading the timeline"):
        space = client.space()
        timeline = _timeline(client, period, points)
    palette = colours.palette_of(space.targets, timeline, colours.depth_of(console))
    if targets:
        check_targets(targets, {name for one in timeline.points if one for name in one.by_target}, client)
        timeline = msgspec.structs.replace(
            timeline, points=tuple(point and _with_only(targets, point) for point in timeline.points)
        )
        if not set(targets) <= set(palette.names):
            palette = colours.palette_for({}, timeline, palette.depth)
    if file:
        file.write(svg.plot_svg(timeline, palette, space.space, by=by, dark=file.dark))
    if options.json:
        output.print_json(TimelineState(factory=space.factory, time=space.time, timeline=timeline))
    elif not file:
        printed.print_plot(timeline, palette, space.space, console, by=by, ascii_signs=options.ascii)


def _timeline(client: Client, period: tuple[float, float], points: int) -> Timeline:
    try:
        return client.timeline(*period, points)
    except ClientError as error:
        if error.exit_code is not Exit.NO_INPUT:
            raise
        text = "the running factory is an older release, which does not record the data for plots"
        raise CommandError("history.no-timeline", text, "restart the factory with this release") from error


def _with_only(targets: tuple[str, ...], point: Point) -> Point:
    """Return a point in which all but some targets are added up as `OTHERS`."""
    named = {name: used for name, used in point.by_target.items() if name in targets}
    others = sum(used for name, used in point.by_target.items() if name not in targets)
    return msgspec.structs.replace(point, by_target=named | {OTHERS: round(others, 3)})
