"""The dashboard without a terminal: opened, driven, and read as the text that stands on the screen."""

import asyncio
import io
from contextlib import asynccontextmanager
from dataclasses import dataclass
from datetime import UTC, datetime

from rich.console import Console
from textual import events
from textual.pilot import Pilot

from tests.support.scenes import NOW
from tests.unit.console.dashboard.sources import FakeSource
from tools.waiting import eventually
from vacnet.cli.output import parse_time
from vacnet.console.dashboard.app import Dashboard
from vacnet.console.dashboard.screen import DashboardOptions

DEADLINE_SECONDS = 120.0
SMALL, LARGE = (80, 24), (160, 50)
HOPS = 4
"""A key goes from the application to the screen, to its binding and back: a message each."""
NAMES = {"!": "exclamation_mark"}
SIGNS = {"space": " "}


def text_of(app):
    """Return the whole screen as text."""
    width, height = app.size
    console = Console(file=io.StringIO(), record=True, width=width, height=height, color_system=None)
    console.print(app.screen._compositor.render_update(full=True))
    return "".join(f"{line.rstrip()}\n" for line in console.export_text().splitlines()[:height])


@dataclass(frozen=True, slots=True)
class OpenDashboard:
    """A running dashboard, and the means to drive it."""

    app: Dashboard
    source: FakeSource
    pilot: Pilot[None]

    @property
    def text(self):
        return text_of(self.app)

    async def press(self, *keys):
        """Press keys, and return what is shown when all that they asked for was answered."""
        for key in keys:
            await self.type(key)
            await self._answered()
        return self.text

    async def type(self, *keys):
        """Press keys, and wait until they were heard, but for no answer.

        As `Pilot.press`, which sleeps until the process is idle: this one waits for the queues alone.
        """
        for key in keys:
            name, sign = NAMES.get(key, key), SIGNS.get(key, key if len(key) == 1 else None)
            self.app.post_message(events.Key(name, sign))
            await self._heard()

    async def settled(self):
        """Wait until nothing is on its way."""
        await self._heard()
        await self._answered()

    async def _answered(self):
        # Also without a worker: one may have ended just now, and its answer is not laid out yet.
        while True:
            await self.app.workers.wait_for_complete()
            await self._heard()
            if not self.app.workers:
                return

    async def _heard(self):
        for _ in range(HOPS):
            await self.pilot.pause(0.0)

    async def message(self):
        """Wait for a notification, and return the newest one."""
        await self.until(lambda: self.app._notifications)
        return [*self.app._notifications][-1].message

    async def sees(self, words):
        """Wait until words stand on the screen, in however many lines; the test fails when they never do."""
        async with asyncio.timeout(DEADLINE_SECONDS):
            while words not in " ".join(self.text.replace("▌", "").split()):
                await self.pilot.pause(0.0)

    async def until(self, condition):
        await eventually(condition, seconds=DEADLINE_SECONDS)


def options(**changes):
    """Return options whose clock stands still."""
    values = {
        "clock": lambda: NOW,
        "who": "ops",
        "past_moment": lambda text: parse_time(text, datetime.fromtimestamp(NOW, UTC), past=True),
    }
    return DashboardOptions(**{**values, **changes})


@asynccontextmanager
async def opened(source=None, size=SMALL, *, overview=False, **changes):
    """Open the panes or the first screen at a size, and wait until the first questions are answered."""
    source = source or FakeSource()
    app = Dashboard(source, source.state, options(**changes))
    app.NOTIFICATION_TIMEOUT = 2 * DEADLINE_SECONDS  # a word that goes after a few seconds may never be seen
    async with app.run_test(size=size, notifications=True) as pilot:
        shown = OpenDashboard(app, source, pilot)
        await shown.settled()
        if not overview:
            await shown.press("1")
        yield shown
