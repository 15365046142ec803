"""The plot of the web page: `GET /plot.svg?range=24h&by=target&scheme=light&width=1100&height=480`."""

from __future__ import annotations

import asyncio
import re
import time
from collections.abc import Iterable
from typing import TypeVar

from aiohttp import web

from vacnet.api.answers import SpaceState
from vacnet.api.client import Client, ClientError
from vacnet.api.timeline import Timeline
from vacnet.console.plot import svg
from vacnet.console.plot.axes import DAY, HOUR
from vacnet.console.plot.colours import palette_of
from vacnet.console.plot.stack import By
from vacnet.ports import CLIENT_REQUESTS_MAX

RANGES = {"1h": HOUR, "24h": DAY, "7d": 7 * DAY, "30d": 30 * DAY, "90d": 90 * DAY}
STACKINGS: tuple[By, ...] = ("target", "kind")
PIXELS_MIN = 320
PIXELS_MAX = 4000
FRESH_SECONDS = 10.0
"""The factory is asked for a range at most this often, however many visitors there are."""

_Word = TypeVar("_Word", bound=str)


class PlotHandler:
    """Draws the plot for visitors, one at a time."""

    def __init__(self, client: Client) -> None:
        """Prepare to ask a factory."""
        self._client = client
        self._lock = asyncio.Lock()
        self._waiting = 0
        self._answers: dict[int, tuple[float, SpaceState, Timeline]] = {}

    async def answer(self, request: web.Request) -> web.Response:
        seconds = RANGES[_choice(request, "range", RANGES)]
        by = _choice(request, "by", STACKINGS)
        dark = _choice(request, "scheme", ("light", "dark")) == "dark"
        size = _pixels(request, "width", svg.WIDTH), _pixels(request, "height", svg.HEIGHT)
        if self._waiting >= CLIENT_REQUESTS_MAX:  # requests wait here even if their clients have left
            raise web.HTTPServiceUnavailable(text="too many plots are being drawn; try again later")
        self._waiting += 1
        try:
            async with self._lock:
                space, timeline = await asyncio.to_thread(self._ask, seconds)
        except ClientError as error:
            raise web.HTTPServiceUnavailable(text=str(error)) from error
        finally:
            self._waiting -= 1
        palette = palette_of(space.targets, timeline)
        picture = svg.plot_svg(timeline, palette, space.space, by=by, dark=dark, size=size)
        return web.Response(text=picture, content_type="image/svg+xml", headers={"Cache-Control": "no-store"})

    def _ask(self, seconds: int) -> tuple[SpaceState, Timeline]:
        if seconds not in self._answers or time.monotonic() - self._answers[seconds][0] > FRESH_SECONDS:
            space = self._client.space()
            timeline = self._client.timeline(space.time - seconds, space.time, svg.POINTS)
            self._answers[seconds] = time.monotonic(), space, timeline
        return self._answers[seconds][1:]


def _choice(request: web.Request, name: str, choices: Iterable[_Word]) -> _Word:
    """Return the choice that a request names, or the first if it names none."""
    given = request.query.get(name)
    for choice in choices:
        if given in {choice, None}:
            return choice
    raise web.HTTPBadRequest(text=f"{name} must be one of {', '.join(choices)}")


def _pixels(request: web.Request, name: str, default: int) -> int:
    given = request.query.get(name, "")
    return min(PIXELS_MAX, max(PIXELS_MIN, int(given))) if re.fullmatch("[0-9]{1,5}", given) else default
