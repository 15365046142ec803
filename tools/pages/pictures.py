"""`python -m tools.pages.pictures` draws the pictures of the documents; with a directory, a larger set.

They are screens of the real dashboard. Those of the documents show simulated sites, so that their numbers
agree; `recording.svg` plays several screens, one after the other. The larger set shows made-up sites.
"""

from __future__ import annotations

import asyncio
import re
import sys
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from msgspec.structs import replace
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

BUSY_SITE = Path("tools/pages/busy-site.toml")
QUEUE_EMPTIES = Path("conf/scenarios/queue-empties.toml")
SIZE = (100, 31)
"""With more columns, the text is too small on a page that is 830 pixels wide."""
SPACE = "sim.example.org"
PLOT_SECONDS = 7_200
SEED = 1
STEP_SECONDS = 20.0
"""How much simulated time passes in one step."""


@dataclass(frozen=True, slots=True)
class Frame:
    """A moment, and how long its screen is shown."""

    at: float
    """Simulated seconds."""
    shown_seconds: float = 1.5


BUSY = Frame(8_400.0)
STORY = (Frame(7_220.0, 3.0), *(Frame(at) for at in range(8_000, 19_000, 1_000)), Frame(19_000.0, 4.0))
"""It begins on a full site, as the queue of `grid` runs dry, and ends when `grid` has its share again."""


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
    "60-hosts-120x40": Still(SIXTY, (120, 40)),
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


async def draw(scenario: Path, story: Sequence[Frame]) -> list[str]:
    """Return the screens of a story, as SVG."""
    site = replace(build_site([read_scenario_file(scenario)]), name=SPACE)
    source = SimulatedSource(site, pace=1.0, seed=SEED)  # not entered, so only `pass_time` advances its clock
    dashboard = Dashboard(source, source.space(), DashboardOptions(simulated=True, clock=source.clock))
    dashboard.depth = Depth.FULL
    dashboard.history.zoom(0)  # a chosen range stays the same from screen to screen
    dashboard.history.seconds = PLOT_SECONDS
    screens = []
    async with dashboard.run_test(size=SIZE) as pilot:
        for frame in story:
            source.pass_time(frame.at, STEP_SECONDS)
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
    """Return one SVG that shows the screens in a loop; without animation, the first."""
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
        parts.append(f'<g visibility="{"hidden" if begun else "visible"}">{animate}{inner}</g>')
        begun = ended
    return f"{head[0]}{''.join(parts)}</svg>"


def main(arguments: list[str]) -> None:
    """Write the pictures that the documents show or, if a directory is given, all of them."""
    directory = Path(arguments[0] if arguments else "docs/pictures")
    directory.mkdir(parents=True, exist_ok=True)
    for name in STILLS if arguments else ():
        (directory / f"{name}.svg").write_text(asyncio.run(draw_still(STILLS[name]))[0], encoding="utf-8")
    (directory / "dashboard.svg").write_text(asyncio.run(draw(BUSY_SITE, [BUSY]))[0], encoding="utf-8")
    recording = play(asyncio.run(draw(QUEUE_EMPTIES, STORY)), STORY)
    (directory / "recording.svg").write_text(recording, encoding="utf-8")


if __name__ == "__main__":
    main(sys.argv[1:])
