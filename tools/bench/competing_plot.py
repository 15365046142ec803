"""`python -m tools.bench.competing_plot TIMES PICTURE`: draw the times that `competing` has saved."""

from __future__ import annotations

import argparse
import math
from collections.abc import Iterator, Sequence
from pathlib import Path
from statistics import median

import msgspec

BACKLOGS, TRICKLE = ("first", "second", "third"), "trickle"
PLACES, FIXED_WORKERS = 12, 3
LIBRARY = "celery"

_COLOURS = dict(zip((*BACKLOGS, TRICKLE), ("#0b66b2", "#b8500a", "#0a7a5a", "#6e7781"), strict=True))
_LEFT, _WIDTH, _WORKER_HEIGHT, _STEPS = 64, 716, 8, 240
_PANEL_HEIGHT = PLACES * _WORKER_HEIGHT
_FIXED_BOTTOM, _VACNET_BOTTOM = 140, 280
_FRAME = """\
<svg xmlns="http://www.w3.org/2000/svg" width="800" height="316" viewBox="0 0 800 316" role="img" \
font-family="Helvetica, Arial, sans-serif" font-size="12" fill="#1f2328">
<title>{title}</title>
<rect x="0.5" y="0.5" width="799" height="315" rx="6" fill="#fff" stroke="#d0d7de"/>
{parts}
</svg>
"""


class Job(msgspec.Struct, frozen=True):
    """Its times are seconds since the first backlog was submitted."""

    queue: str
    submitted: float
    started: float
    ended: float


class Run(msgspec.Struct, frozen=True):
    """The jobs of one library that were submitted while the backlogs came in turn."""

    fixed: list[Job]
    vacnet: list[Job]


def busy_workers(jobs: Sequence[Job], first: float, last: float) -> float:
    """Return how many of the jobs ran on average between two times."""
    return sum(max(0, min(job.ended, last) - max(job.started, first)) for job in jobs) / (last - first)


def draw(run: Run) -> str:
    """Return an SVG with the busy workers of each queue, in two panels on one time axis."""
    seconds = 60 * math.ceil(max(job.ended for job in (*run.fixed, *run.vacnet)) / 60)
    fixed, ours = (_minutes(max(_seconds(side, one) for one in BACKLOGS)) for side in (run.fixed, run.vacnet))
    parts = [
        *_heading(_FIXED_BOTTOM, "Fixed split: three workers for each of four queues", fixed),
        *_panel(run.fixed, _FIXED_BOTTOM, seconds, lanes=True),
        *_heading(_VACNET_BOTTOM, "vacnet: the same twelve workers go where the jobs are", ours),
        *_panel(run.vacnet, _VACNET_BOTTOM, seconds, lanes=False),
    ]
    for minute in range(0, seconds // 60, 5):
        x = _x(60 * minute, seconds)
        parts.append(f'<path d="M{x:.1f} {_VACNET_BOTTOM}v5" stroke="#57606a"/>')
        parts.append(_text(x, _VACNET_BOTTOM + 20, f"{minute} min", "middle"))
    title = f"Busy workers of each queue. A backlog takes {fixed} with a fixed split, and {ours} with vacnet."
    return _FRAME.format(title=title, parts="\n".join(parts))


def _heading(bottom: int, name: str, time: str) -> Iterator[str]:
    y, style = bottom - _PANEL_HEIGHT - 10, 'font-size="16" font-weight="bold"'
    yield _text(_LEFT, y, name, "start", style)
    yield _text(_LEFT + _WIDTH, y, f"a backlog takes {time}", "end", style)


def _panel(jobs: Sequence[Job], bottom: int, seconds: float, *, lanes: bool) -> Iterator[str]:
    """With `lanes`, each queue is drawn in the place of its own workers, and otherwise on top of the last."""
    top = bottom - _PANEL_HEIGHT
    yield f'<rect x="{_LEFT}" y="{top}" width="{_WIDTH}" height="{_PANEL_HEIGHT}" fill="#eef1f4"/>'
    yield _text(_LEFT - 6, top + 9, str(PLACES), "end")
    yield _text(_LEFT - 6, bottom, "0", "end")
    yield _text(-(top + bottom) / 2, 28, "busy workers", "middle", 'transform="rotate(-90)"')
    step, lower = seconds / _STEPS, [float(bottom)] * _STEPS
    xs = [_x((at + 0.5) * step, seconds) for at in range(_STEPS)]
    for number, (queue, colour) in enumerate(_COLOURS.items(), 1):
        own = [job for job in jobs if job.queue == queue]
        busy = (busy_workers(own, at * step, (at + 1) * step) for at in range(_STEPS))
        upper = [y - count * _WORKER_HEIGHT for y, count in zip(lower, busy, strict=True)]
        outline = [*zip(xs, upper, strict=True), *reversed([*zip(xs, lower, strict=True)])]
        yield f'<polygon fill="{colour}" points="{" ".join(f"{x:.0f},{y:.1f}" for x, y in outline)}"/>'
        if queue in BACKLOGS:
            at = int(median((job.started + job.ended) / 2 for job in own) / step)
            label = f"queue {number}: {_minutes(_seconds(jobs, queue))}"
            yield _text(xs[at], (lower[at] + upper[at]) / 2 + 4, label, "middle", 'fill="#fff"')
        elif lanes:
            yield _text(_LEFT + 8, top + 16, f"queue {number}: only a few jobs", "start", 'fill="#57606a"')
        lower = [bottom - number * FIXED_WORKERS * _WORKER_HEIGHT] * _STEPS if lanes else upper
        if lanes:
            yield f'<path d="M{_LEFT} {lower[0]}h{_WIDTH}" stroke="#fff"/>'


def _seconds(jobs: Sequence[Job], queue: str) -> float:
    own = [job for job in jobs if job.queue == queue]
    return max(job.ended for job in own) - min(job.submitted for job in own)


def _minutes(seconds: float) -> str:
    return f"{seconds / 60:.1f} min"


def _x(at: float, seconds: float) -> float:
    return _LEFT + _WIDTH * at / seconds


def _text(x: float, y: float, words: str, anchor: str, style: str = "") -> str:
    return f'<text x="{x:.0f}" y="{y:.0f}" text-anchor="{anchor}" {style}>{words}</text>'


def _main() -> None:
    parser = argparse.ArgumentParser(prog="python -m tools.bench.competing_plot", description=__doc__)
    parser.add_argument("times", type=Path, help="the file that `TIMES` named")
    parser.add_argument("picture", type=Path, help="the SVG file to write")
    options = parser.parse_args()
    runs = msgspec.json.decode(options.times.read_bytes(), type=dict[str, Run])
    options.picture.write_text(draw(runs[LIBRARY]), encoding="utf-8")


if __name__ == "__main__":
    _main()
