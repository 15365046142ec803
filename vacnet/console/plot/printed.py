"""The plot as commands print it: with a title, a legend and a list of its marks."""

from __future__ import annotations

from rich.console import Console
from rich.text import Text

from vacnet.api.timeline import UPDATE, Timeline
from vacnet.console import model, table
from vacnet.console.plot import axes
from vacnet.console.plot.cells import FAINT, GUTTER, legend, plot_lines, points_for
from vacnet.console.plot.colours import Palette
from vacnet.console.plot.stack import By, stack_of

HEIGHT = 16
FILE_WIDTH = 100
"""The width if the output goes to a file or a pipe."""
MARKS_LISTED = 8


def width_of(console: Console) -> int:
    return console.width if console.is_terminal else FILE_WIDTH


def print_plot(
    timeline: Timeline,
    palette: Palette,
    title: str,
    console: Console,
    *,
    by: By = "target",
    ascii_signs: bool = False,
    elapsed: bool = False,
) -> None:
    width = width_of(console)
    ascii_signs = ascii_signs or not table.knows_unicode(console.file)
    about = f": processors by {by}, {axes.period(timeline, elapsed=elapsed)}"
    entries = legend(stack_of(timeline, palette, by, points_for(width)), ascii_signs=ascii_signs)
    entries += [Text("(of all processors in this time)", FAINT)] if entries else []
    heading = table.wrap(Text.assemble((model.clean(title), "bold"), about), width)
    lines = [
        *(table.finish(line, ascii_signs=ascii_signs) for line in heading),
        *plot_lines(timeline, width, HEIGHT, palette, by=by, ascii_signs=ascii_signs, elapsed=elapsed),
        *_legend_lines(entries, width),
        *(table.finish(line, ascii_signs=ascii_signs) for line in _mark_lines(timeline, elapsed=elapsed)),
    ]
    for line in lines:
        console.print(line)


def _legend_lines(entries: list[Text], width: int) -> list[Text]:
    lines: list[Text] = []
    for entry in entries:
        if lines and lines[-1].cell_len + len(table.GAP) + entry.cell_len <= width:
            lines[-1] += Text(table.GAP) + entry
        else:
            lines.append(Text(" " * GUTTER) + entry)
    return lines


def _mark_lines(timeline: Timeline, *, elapsed: bool) -> list[Text]:
    """Return the latest marks in the order of time; updates are the last to be left out."""
    ranked = sorted(timeline.marks, key=lambda mark: (mark.kind == UPDATE, mark.time))
    lines = [
        Text.assemble(
            (f"{axes.moment_label(timeline, mark.time, elapsed=elapsed):>{GUTTER + 12}}  ", FAINT),
            model.clean(mark.text),
        )
        for mark in sorted(ranked[-MARKS_LISTED:], key=lambda mark: mark.time)
    ]
    if len(ranked) > MARKS_LISTED:
        lines.append(Text(f"{' ' * GUTTER}and {len(ranked) - MARKS_LISTED} more; --json has all", FAINT))
    return [Text(), *lines] if lines else []
