"""Commands about ended machines: `vacnet history` counts them, `vacnet accounting` adds up their usage."""

from __future__ import annotations

import math
import os
import time
from pathlib import Path
from typing import Annotated, Literal

import msgspec

from vacnet.accounting.spool import FILE_FORMATS, FILE_MACHINES_MAX, new_name, publish, write
from vacnet.accounting.sums import Sum, as_csv, sums
from vacnet.api.answers import HISTORY_SECONDS_MAX, SCHEMA, TimelineState
from vacnet.api.client import Client, ClientError
from vacnet.api.history import AccountedMachine, AccountingOwner
from vacnet.api.timeline import OTHERS, Point, Timeline
from vacnet.cli import output
from vacnet.cli.app import LOCAL, TARGET, FactoryOptions
from vacnet.cli.errors import CommandError, UsageError
from vacnet.cli.lists import space_history, unknown_target
from vacnet.config.sections import AccountingFormat
from vacnet.console.accounting import accounting_view
from vacnet.console.history import HOUR, history_view
from vacnet.exits import Exit
from vacnet.quantities import plural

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
    """Summarise how this factory's machines ended, and how long they ran.

    The kinds are VM, DC (docker), SC (apptainer) and PR (process). `--by code` uses
    the codes of shutdown messages. With --space or `--by factory`, all live
    factories are asked for up to 20 s, and those that are not counted are named.

    With --json the counts are always by target, hour and code and, across the
    space, by factory. Exit code 66 if there is no such target.

    With --plot or --svg it draws the processors of the whole space over time instead,
    by target or by kind; --json then gives the numbers of the plot.

    Example: vacnet history --since 7d --by day

    Example: vacnet history --plot --since 30d

    Example: vacnet history lhcb-prod --by code

    Args:
        target: Count only these targets.
        since: Count from this time: 2026-11-24, or 7d for seven days ago; at most 92d [default: 24h].
        until: Count up to this time, rounded up to a full hour; default: now.
        by: What each row stands for.
        space: Count the machines of all live factories.
        plot: Draw the processors of the space over time.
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
    with output.WaitingLine("counting ended machines"):
        if space or by == "factory":
            counted = space_history(client, begin, end, by, json=options.json)
        else:
            counted = client.history(int(begin))
    _check_targets(target, {tally.target for tally in counted.tallies}, client)
    chosen = (one for one in counted.tallies if one.hour < end and (not target or one.target in target))
    answer = msgspec.structs.replace(counted, tallies=tuple(chosen))
    output.print_table(answer, lambda state: history_view(state, time.time(), by, begin, end), options)


def _check_targets(names: tuple[str, ...], recorded: set[str], client: Client) -> None:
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
        raise UsageError("usage.conflict", "a plot --by kind always shows all targets", "name no target")
    if period[1] < period[0] + 1:
        raise UsageError("time.empty-period", "--until must be later than --since")
    client, console = output.client_for(options, ANSWER_SECONDS), table.console_for()
    points = (
        svg.POINTS if file or options.json else min(svg.POINTS, cells.points_for(printed.width_of(console)))
    )
    with output.WaitingLine("reading the timeline"):
        space, timeline = client.space(), _timeline(client, period, points)
    palette = colours.palette_of(space.targets, timeline, colours.depth_of(console))
    if targets:
        _check_targets(targets, {name for one in timeline.points if one for name in one.by_target}, client)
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
        text = "the running factory is of an older release, which keeps no timeline"
        raise CommandError("history.no-timeline", text, "restart it with this release") from error


def _with_only(targets: tuple[str, ...], point: Point) -> Point:
    """Return a point in which all but some targets are added up as `OTHERS`."""
    named = {name: used for name, used in point.by_target.items() if name in targets}
    others = sum(used for name, used in point.by_target.items() if name not in targets)
    return msgspec.structs.replace(point, by_target=named | {OTHERS: round(others, 3)})


# --- accounting ---------------------------------------------------------------------------------------

SumBy = Literal["target", "group", "month", "machine"]
Format = Literal["table", "csv", "json", "apel", "apel-0.4", "auditor"]
RECORD_FORMATS = frozenset(AccountingFormat)


class Accounted(msgspec.Struct, frozen=True, kw_only=True):
    """Usage by machines that ran and ended between two times."""

    schema: int = SCHEMA
    owner: AccountingOwner
    since: float
    """Unix time, like `until`."""
    until: float
    sums: tuple[Sum, ...]
    """Per target, group, month or machine, depending on `--by`."""
    machines: tuple[AccountedMachine, ...] = ()
    """With `--by machine`: each of them."""


def accounting(
    *target: Annotated[str, TARGET],
    since: str = "30d",
    until: str = "",
    by: SumBy = "target",
    format: Format = "table",  # noqa: A002 (the name of the option)
    spool: Path | None = None,
    options: FactoryOptions = LOCAL,
) -> None:
    """Show machine resource usage, or export it for spreadsheets, APEL and AUDITOR.

    It counts machines that ended between --since and --until, each with everything
    that it used. A factory with a `spool` in [accounting] writes files for APEL or
    AUDITOR by itself every hour; this command can write them again.

    Example: vacnet accounting --since 2026-11-01 --until 2026-12-01 --by group

    Example: vacnet accounting --by machine --format csv > machines.csv

    Args:
        target: Count only these targets.
        since: Count from this time: yesterday, 2026-11-01, or 30d for thirty days ago [default: 30d].
        until: Count up to this time; default: now.
        by: What each row stands for. `group` is the VOMS group of the target, months are in UTC.
        format: `csv` for spreadsheets; `apel` (job records 0.3), `apel-0.4` and `auditor` list each machine.
        spool: Write the records for APEL or AUDITOR into this directory, instead of printing them.
        options: Whom to ask and how to print.
    """
    begin = output.time_option("--since", since)
    end = output.time_option("--until", until) if until else time.time()
    client = output.client_for(options, ANSWER_SECONDS)
    with output.WaitingLine("adding up resource usage"):
        owner, machines = _machines(client, begin, end, target)
    if format in RECORD_FORMATS:
        _write_records(machines, owner, AccountingFormat(format), spool)
        return
    if spool is not None:
        raise UsageError("usage.needs-option", "--spool needs --format apel, apel-0.4 or auditor")
    each, totals = (machines if by == "machine" else []), sums(machines, by)
    if format == "csv":
        print(as_csv(each, AccountedMachine) if by == "machine" else as_csv(totals, Sum), end="")
    elif format == "json" or options.json:
        answer = Accounted(owner=owner, since=begin, until=end, sums=tuple(totals), machines=tuple(each))
        output.print_json(answer)
    else:
        output.print_view(accounting_view(owner.factory, begin, end, totals, by), options)


def _machines(
    client: Client, begin: float, end: float, targets: tuple[str, ...]
) -> tuple[AccountingOwner, list[AccountedMachine]]:
    """Return the owner of the accounts, and the machines of these targets, or of all if none is named."""
    # Round up, to include machines that ended within the current second.
    answers = list(client.accounting(int(begin), math.ceil(end)))
    machines = [machine for answer in answers for machine in answer.machines]
    _check_targets(targets, {machine.target for machine in machines}, client)
    return answers[0].owner, [one for one in machines if not targets or one.target in targets]


def _write_records(
    machines: list[AccountedMachine], owner: AccountingOwner, format_: AccountingFormat, spool: Path | None
) -> None:
    """Print all records or, with a spool directory, write them to as many files as the service needs."""
    file_format = FILE_FORMATS[format_]
    if spool is None:
        print(file_format.encode(machines, owner), end="")
        return
    if not machines:
        print("no machines ended in this period, so no file was written")
        return
    waiting = spool / f".vacnet-{os.getpid()}"
    starts = range(0, len(machines), FILE_MACHINES_MAX)
    try:
        for start in starts:
            name = new_name()
            write(waiting, name, file_format.encode(machines[start : start + FILE_MACHINES_MAX], owner))
            publish(waiting / name, spool / file_format.path(name))
        waiting.rmdir()
    except OSError as error:
        text = f"--spool {spool}: {error.strerror}"
        raise CommandError("spool.unwritable", text, "choose another directory") from error
    print(f"wrote records for {plural(len(machines), 'machine')} to {plural(len(starts), 'file')} in {spool}")
