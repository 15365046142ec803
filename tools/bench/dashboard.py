"""The dashboard at 5,000 factories x 20 targets: its first screen, a key, and a redraw of everything.

The first two are measured from outside, with `vacnet space` in a 160x50 pseudo terminal and a canned factory:
from its start to its footer, and from a key to the line that it changes. The third is the processor time for
drawing the whole screen when all data are new. Each alternates with its baseline: importing the same
libraries, and a screen of the same size with nothing but text (`plain_screen`).
"""

from __future__ import annotations

import asyncio
import gc
import os
import pty
import re
import select
import struct
import subprocess
import sys
import tempfile
import termios
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from fcntl import ioctl
from pathlib import Path
from random import Random

import msgspec
from textual.pilot import Pilot

from tests.support import scenes
from tests.support.answer_builders import GIB, make_factory, make_machine, make_target, make_view
from tests.support.canned_factory import answering
from tools.bench.figure import Figure, quantile, quantiles
from tools.bench.plain_screen import PlainScreen
from tools.bench.start_up import seconds_of
from vacnet.api.answers import Machines, SpaceState
from vacnet.api.client import Client
from vacnet.api.space import FactoryState, TargetState
from vacnet.console.dashboard.app import Dashboard
from vacnet.console.dashboard.screen import DashboardOptions

FACTORIES, TARGETS, MACHINES = 5_000, 20, 30
COLUMNS, LINES = 160, 50
STARTS, KEYS, REDRAWS = 7, 40, 40
START_RATIO_MAX = 2.0
KEY_RATIO_MAX = 1.5
REDRAW_RATIO_MAX = 5.0
PATIENCE_SECONDS = 30.0
FACTORY = "node0000.example.org"
FOOTER = b"q quit"
STYLES = re.compile(rb"\x1b\[[0-9;]*m")
PROGRAM = "import os; os.open(os.ttyname(0), os.O_RDWR); from vacnet.cli import main; main()"
SPACE = ("-c", PROGRAM, "space")
PLAIN = ("-m", "tools.bench.plain_screen")
LIBRARIES = (sys.executable, "-c", "import cyclopts, http.client, textual.app, textual.widgets")


def measure(_seconds: float) -> Iterator[Figure]:
    """Measure all three; it takes half a minute."""
    with tempfile.TemporaryDirectory(prefix="vn") as directory:
        for factories in (3, FACTORIES):
            with answering(Path(directory, f"{factories}.sock"), _answers(factories)) as socket:
                yield _first_screen(socket, factories)
                if factories == FACTORIES:
                    yield from _keys(socket)
    spent, plain = asyncio.run(_redraws())
    how = f"{FACTORIES} factories x {TARGETS} targets, {COLUMNS}x{LINES}, {REDRAWS} times"
    limits = {"p50": REDRAW_RATIO_MAX, "p95": None}
    yield from quantiles(
        "dashboard: a redraw of everything, ", spent, plain, "ms of a processor", how, limits
    )


def _first_screen(socket: Path, factories: int) -> Figure:
    spent, libraries = [], []
    for _ in range(STARTS):
        began = time.perf_counter()
        with _terminal(SPACE, socket):
            spent.append(time.perf_counter() - began)
        libraries.append(seconds_of(*LIBRARIES))
    how = f"{factories} factories; median of {STARTS}, from {min(spent):.2f} to {max(spent):.2f} s"
    name = f"dashboard: first screen, {factories} factories"
    return Figure(name, quantile(spent, 0.5), "s", START_RATIO_MAX, how, quantile(libraries, 0.5))


def _keys(socket: Path) -> Iterator[Figure]:
    spent, plain = [], []
    with _terminal(SPACE, socket) as screen, _terminal(PLAIN, socket, b"turn 0") as floor:
        screen.press(b"2", shows=b"node0000.example.org: live")
        for number in range(1, KEYS + 1):
            spent.append(screen.press(b"j", shows=b"node%04d.example.org: live" % number))
            plain.append(floor.press(b"j", shows=b"turn %d" % number))
            time.sleep(0.05)  # as a person pauses: at another moment of the second each time
    how = f"{FACTORIES} factories, {KEYS} times from the key to the line that it changes"
    yield from quantiles("dashboard: a key, ", spent, plain, "ms", how, {"p50": KEY_RATIO_MAX, "p95": None})


class Terminal:
    """The screen of a command, as bytes."""

    def __init__(self, descriptor: int) -> None:
        """Read and write at our end of the pseudo terminal."""
        self._descriptor, self._output = descriptor, b""

    def press(self, key: bytes, *, shows: bytes) -> float:
        """Press a key and return the milliseconds until something is shown."""
        self._output, began = b"", time.perf_counter()
        os.write(self._descriptor, key)
        self.wait_for(shows)
        return 1000 * (time.perf_counter() - began)

    def wait_for(self, text: bytes) -> None:
        """Read until a text was shown."""
        while text not in STYLES.sub(b"", self._output):
            if not select.select([self._descriptor], [], [], PATIENCE_SECONDS)[0]:
                raise TimeoutError(f"{text!r} was not shown within {PATIENCE_SECONDS} s")
            self._output += os.read(self._descriptor, 1 << 16)


@contextmanager
def _terminal(program: tuple[str, ...], socket: Path, shows: bytes = FOOTER) -> Iterator[Terminal]:
    """Run a program in a terminal and wait for its first screen."""
    ours, theirs = pty.openpty()
    ioctl(theirs, termios.TIOCSWINSZ, struct.pack("HHHH", LINES, COLUMNS, 0, 0))
    environment = {**os.environ, "VACNET_SOCKET": str(socket), "TERM": "xterm-256color", "LC_ALL": "C.UTF-8"}
    process = subprocess.Popen(
        [sys.executable, *program],
        stdin=theirs,
        stdout=theirs,
        stderr=theirs,
        env=environment,
        start_new_session=True,
    )
    os.close(theirs)
    terminal = Terminal(ours)
    try:
        terminal.wait_for(shows)
        yield terminal
    finally:
        process.kill()
        process.wait()
        os.close(ours)


async def _redraws() -> tuple[list[float], list[float]]:
    """Return the milliseconds of redraws, each with other data, and of a plain screen."""
    app, plain = Dashboard(Client("/nowhere"), _space(FACTORIES), DashboardOptions()), PlainScreen()
    spent, floor = [], []
    async with app.run_test(size=(COLUMNS, LINES)) as pilot, plain.run_test(size=(COLUMNS, LINES)) as other:
        gc.freeze()  # as the command does
        for turn in range(REDRAWS):
            app.live.space = _space(FACTORIES, turn)
            spent.append(await _redraw(pilot, app.update_panes))
            floor.append(await _redraw(other, plain.renew))
    return spent, floor


async def _redraw(pilot: Pilot[None], update_panes: Callable[[], None]) -> float:
    """Return the processor time of one redraw, in milliseconds."""
    await pilot.pause(0.0)
    began = time.thread_time()
    update_panes()
    await pilot.pause(0.0)
    return 1000 * (time.thread_time() - began)


def _answers(factories: int) -> dict[str, object]:
    machines = tuple(make_machine(n, f"target-{n % TARGETS:02d}", "running") for n in range(MACHINES))
    return {
        "/v1/space": msgspec.json.encode(_space(factories)),  # encoded once: the command is measured
        "/v1/machines": Machines(factory=FACTORY, time=scenes.NOW, machines=machines),
    }


def _space(factories: int, seed: int = 0) -> SpaceState:
    """Return a space; each seed gives other numbers."""
    random = Random(seed)
    return make_view(
        tuple(_factory(number, random) for number in range(factories)),
        tuple(_target(number, random) for number in range(TARGETS)),
        factory=FACTORY,
        time=time.time() + 3600,  # in the future: it is never old, however long this takes
    )


def _factory(number: int, random: Random) -> FactoryState:
    free = random.randint(0, 16)
    return make_factory(
        f"node{number:04d}.example.org",
        itself=number == 0,
        heard_seconds=random.random(),
        processors_free=free,
        machines_running=16 - free,
        load=16.0 - free,
        memory_free_bytes=random.randint(1, 64) * GIB,
    )


def _target(number: int, random: Random) -> TargetState:
    return make_target(
        f"target-{number:02d}",
        random.choice(("open", "growing", "back-off")),
        "5 tickets of 9 taken, 4 proofs",
        share=1 / TARGETS,
        got=random.random() / 10,
        machines_running=random.randint(0, 500),
        outcomes=scenes.outcomes("".join(random.choices("one", k=24))),
    )
