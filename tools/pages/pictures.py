"""`python -m tools.pages.pictures` draws the pictures of the documents; with a directory, a larger set.

They are screens of the real dashboard. `recording.svg` plays several screens of a simulated site, one after
the other; the others show made-up sites.
"""

from __future__ import annotations

import asyncio
import re
import sys
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from rich.terminal_theme import TerminalTheme
from textual.filter import NoColor

from tests.support.answer_builders import NOW
from tools.pages.screen_svg import DARK, LIGHT, screen_svg, screen_text
from tools.pages.sites import DRAINING, OVERLOADED, SILENT, SUSPECT, Site, SiteSource
from vacnet.cli.files import read_scenario_file
from vacnet.cli.simulate import build_site
from vacnet.cli.simulated_space import SimulatedSource
from vacnet.console.dashboard.app import Dashboard
from vacnet.console.dashboard.screen import DashboardOptions
from vacnet.console.plot.colours import Depth

SCENARIO = Path("conf/scenarios/queue-empties.toml")
SIZE = (110, 30)
SEED = 1
STEP_SECONDS = 20.0
"""How much simulated time passes in one step."""


@dataclass(frozen=True, slots=True)
class Frame:
    """Keys that are pressed at a moment, and how long the screen after them is shown."""

    at: float
    """Simulated seconds."""
    keys: Sequence[str] = ()
    shown_seconds: float = 1.5


STILL = Frame(8_400.0, shown_seconds=2.5)
"""An hour and twenty minutes after the queue of `grid` ran dry."""
STORY = (
    Frame(15.0),
    Frame(400.0),
    Frame(1_500.0),
    Frame(6_900.0),
    Frame(7_500.0),
    STILL,
    Frame(8_400.0, ("w",), 4.0),
    Frame(8_400.0, ("escape", "tab", "enter"), 3.0),
    Frame(8_400.0, ("escape", "t", "left_curly_bracket"), 2.5),
    Frame(8_400.0, ("left_curly_bracket", "left_curly_bracket"), 2.5),
    Frame(16_200.0, ("t",), 3.0),
)


@dataclass(frozen=True, slots=True)
class Still:
    """A site, and the terminal that shows it."""

    site: Site
    size: tuple[int, int] = (80, 24)
    theme: TerminalTheme = DARK
    depth: Depth = Depth.FULL
    ascii_signs: bool = False


SIXTY = Site(troubles={3: DRAINING, 4: SILENT, 59: SUSPECT, 60: OVERLOADED})
LONG_NAMES = Site(
    hosts=24,
    name="worker-node-rack7-{}.tier2.physics.university.example.org",
    space="vac.tier2.physics.university.example.org",
    shares={"lhcb-production-multicore": 0.5, "atlas-analysis-high-memory": 0.3, "gridpp": 0.2},
    troubles={2: DRAINING, 19: OVERLOADED},
)
STILLS = {
    "dashboard": Still(SIXTY, (120, 40)),
    "60-hosts-80x24": Still(SIXTY),
    "60-hosts-200x50": Still(SIXTY, (200, 50)),
    "5-hosts": Still(Site(hosts=5)),
    "5000-hosts": Still(Site(hosts=5000, name="vac{:04}.example.org", troubles={77: SILENT}), (120, 40)),
    "long-names": Still(LONG_NAMES),
    "light": Still(SIXTY, (120, 40), LIGHT),
    "no-colour": Still(SIXTY, depth=Depth.NONE),
    "linux-console": Still(SIXTY, depth=Depth.BASIC, ascii_signs=True),
    "phone": Still(SIXTY, (60, 50)),
}


async def draw(story: Sequence[Frame]) -> list[str]:
    """Return the screens of a story, as SVG."""
    site = build_site([read_scenario_file(SCENARIO)])
    source = SimulatedSource(site, pace=1.0, seed=SEED)  # not entered, so only `pass_time` advances its clock
    dashboard = Dashboard(source, source.space(), DashboardOptions(simulated=True, clock=source.clock))
    dashboard.depth = Depth.FULL
    screens = []
    async with dashboard.run_test(size=SIZE) as pilot:
        for frame in story:
            source.pass_time(frame.at, STEP_SECONDS)
            for key in frame.keys:
                await pilot.press(key)
                await dashboard.workers.wait_for_complete()
            await dashboard.poller.space()
            await dashboard.poller.events()
            await dashboard.poller.machines()
            dashboard.update_panes()
            await dashboard.workers.wait_for_complete()
            await pilot.pause()
            screens.append(screen_svg(dashboard, DARK))
    return screens


async def draw_still(still: Still) -> tuple[str, str]:
    """Return the first screen of a made-up site, as SVG and as text."""
    source = SiteSource(still.site)
    dashboard = Dashboard(
        source, source.space(), DashboardOptions(clock=lambda: NOW, ascii_signs=still.ascii_signs)
    )
    dashboard.depth = still.depth
    if still.depth is Depth.NONE:
        dashboard._filters.append(NoColor())  # noqa: SLF001 (as textual does with NO_COLOR)
    async with dashboard.run_test(size=still.size) as pilot:
        await pilot.pause()
        await dashboard.workers.wait_for_complete()
        await pilot.pause()
        return screen_svg(dashboard, still.theme), screen_text(dashboard)


def play(screens: Sequence[str], story: Sequence[Frame]) -> str:
    """Return one SVG that shows the screens one after the other, in a loop."""
    total = sum(frame.shown_seconds for frame in story)
    head = re.match(r"<svg [^>]*>", screens[0])
    if head is None:
        raise ValueError("no screen was drawn")
    parts, begun = [], 0.0
    for screen, frame in zip(screens, story, strict=True):
        inner = screen[screen.index(">") + 1 : screen.rindex("</svg>")]
        ended = begun + frame.shown_seconds
        times = (0.0, begun / total, ended / total, 1.0)
        values = "hidden;visible;hidden;hidden" if begun else "visible;visible;hidden;hidden"
        key_times = ";".join(f"{time:.4f}" for time in times)
        animate = (
            f'<animate attributeName="visibility" calcMode="discrete" values="{values}" '
            f'keyTimes="{key_times}" dur="{total:g}s" repeatCount="indefinite"/>'
        )
        parts.append(f'<g visibility="hidden">{animate}{inner}</g>')
        begun = ended
    return f"{head[0]}{''.join(parts)}</svg>"


def main(arguments: list[str]) -> None:
    """Write the pictures that the documents show or, if a directory is given, all of them."""
    directory = Path(arguments[0] if arguments else "docs/pictures")
    directory.mkdir(parents=True, exist_ok=True)
    for name in STILLS if arguments else ("dashboard",):
        (directory / f"{name}.svg").write_text(asyncio.run(draw_still(STILLS[name]))[0], encoding="utf-8")
    (directory / "recording.svg").write_text(play(asyncio.run(draw(STORY)), STORY), encoding="utf-8")


if __name__ == "__main__":
    main(sys.argv[1:])
