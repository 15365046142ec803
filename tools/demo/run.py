"""The demo from start to end: a server, a space, the story, and the summary.

Ctrl-C, SIGTERM and a closed terminal set one flag that everything checks, so everything that was started is
ended in order. Only the picture and the summary are kept.
"""

from __future__ import annotations

import shutil
import signal
import tempfile
import textwrap
import threading
import time
from dataclasses import dataclass
from pathlib import Path

from tools.demo.clock import Clock
from tools.demo.models import MODELS, Site
from tools.demo.picture import COLUMNS_MAX, drawable, picture, preview
from tools.demo.screen import screen
from tools.demo.server import Work, serving
from tools.demo.story import Action, Observation, Story
from tools.demo.summary import Workers, read, summary, verdict
from tools.space import Space
from vacnet.console import table

OUT = Path("demo-out")
TICK_SECONDS = 0.5
BROKEN_FACTORY = 3
"""Where `faulty` fails; the last one where there are fewer."""
TILES_PER_FACTORY = 60
"""Each of the two batches takes half a minute or so with four processors a factory."""
INTERRUPTED = 130
"""The exit code of a program that Ctrl-C ended, by shell convention."""
UNBROKEN = 1 << 16
"""The width of a line if there is no terminal."""

_SETTINGS = """\
[pipes.demo]
vacuum_pipe_url = "{address}/vacuum-pipe.json"
target_share = 1
{site.pipe}

[targets.demo-faulty]
user_data_option_broken_on = "factory{broken}.{site.space}.example"
{site.settings}
"""
_INTERRUPTED = "Interrupted: machines that still ran were ended and have no outcome in the records."


@dataclass(frozen=True, slots=True, kw_only=True)
class Options:
    """The options of the command line."""

    model: str = "process"
    """The machine model, a key of `MODELS`."""
    factories: int = 3
    seed: int = 1
    tiles: int = 0
    """0: as many as fit the number of factories."""
    rough: bool = False
    processors: int = 4
    out: Path = OUT


def run(options: Options) -> int:
    """Run the demo and return its exit code: 0 when the records agree, 130 when it was interrupted.

    Raises:
        ModelError: this host cannot make machines of the model.
    """
    stop = threading.Event()
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, lambda _number, _frame: stop.set())
    tiles = options.tiles or TILES_PER_FACTORY * options.factories
    work, clock = Work(picture(options.seed, tiles, rough=options.rough)), Clock()
    directory = Path(tempfile.mkdtemp(prefix="vacnet-demo-"))
    try:
        with (
            MODELS[options.model](directory) as site,
            serving(work, site.address, site.python, clock.now) as address,
            _make_space(options, directory, site, address) as space,
        ):
            failure = _play(space, work, clock, stop, site.patience)
            space.stop()
            return _report(options, space, work, failure=failure, interrupted=stop.is_set())
    finally:
        shutil.rmtree(directory, ignore_errors=True)


def _make_space(options: Options, directory: Path, site: Site, address: str) -> Space:
    broken = min(BROKEN_FACTORY, options.factories)
    fragment = _SETTINGS.format(address=address, site=site, broken=broken)
    return Space.make(
        directory, options.factories, name=site.space, processors=options.processors, fragment=fragment
    )


def _play(space: Space, work: Work, clock: Clock, stop: threading.Event, patience: float) -> str:
    """Start the factories and play the story until it ends or is stopped; return what failed."""
    for member in space.members:
        member.start()
    story, start = Story(patience=patience), time.monotonic()
    with screen(work.canvas) as shown:
        while not story.ended and not stop.is_set():
            seen = _observe(space, work)
            clock.tick()
            action = story.advance(seen, clock.now())
            if action is not None:
                _act(action, space, work)
                seen = _observe(space, work)
                story.write_caption(seen)
            shown.show(seen, story.caption, time.monotonic() - start)
            stop.wait(TICK_SECONDS)
    return story.failure


def _observe(space: Space, work: Work) -> Observation:
    """Ask the first factory that answers; none does while they are starting."""
    state = next((state for member in space.members if (state := member.space())), None)
    return Observation(state, len(space.members), work.progress())


def _act(action: Action, space: Space, work: Work) -> None:
    match action:
        case Action.FIRST_BATCH:
            work.add_batch(0)
        case Action.SECOND_BATCH:
            work.add_batch(1)
        case Action.DRAIN:
            space.settings("drain", "[factory]\ndraining = true\n")


def _report(options: Options, space: Space, work: Work, *, failure: str, interrupted: bool) -> int:
    """Print and keep the summary and the picture."""
    records = read((member.name, member.state) for member in space.members)
    workers = Workers(frozenset(work.takers()), work.turned_away())
    progress = work.progress()
    path = options.out / f"mandelbrot-{options.seed}.png"
    work.canvas.save(path)
    lines = summary(records, workers, f"{progress.done} of {progress.total} tiles done")
    result, agree = ([_INTERRUPTED], False) if interrupted else verdict(records, workers, failure)
    lines += result
    (options.out / "summary.txt").write_text("\n".join(lines) + "\n", encoding="utf-8")
    console = table.console_for()
    if console.is_terminal and drawable(console):
        console.print(*preview(work.canvas, min(COLUMNS_MAX, console.width)), sep="\n")
    width = console.width if console.is_terminal else UNBROKEN
    for line in [*lines, f"The picture: {path.resolve()}"]:
        print(textwrap.fill(line, width, break_long_words=False, break_on_hyphens=False))
    return INTERRUPTED if interrupted else int(not agree)
