"""`python -m tools.pages.pictures docs/pictures` draws the pictures of the documents.

They are screens of the dashboard over a simulated site, driven by its keys, as SVG without external fonts.
`recording.svg` plays several of them, one after the other.
"""

from __future__ import annotations

import asyncio
import re
import sys
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from vacnet.cli.files import read_scenario_file
from vacnet.cli.simulate import build_site
from vacnet.cli.simulated_space import SimulatedSource
from vacnet.console.dashboard.app import Dashboard
from vacnet.console.dashboard.screen import DashboardOptions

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
    Frame(8_400.0, ("escape", "2", "enter"), 3.0),
    Frame(8_400.0, ("1", "t", "left_curly_bracket"), 2.5),
    Frame(8_400.0, ("left_curly_bracket", "left_curly_bracket"), 2.5),
    Frame(16_200.0, ("t",), 3.0),
)


async def draw(story: Sequence[Frame]) -> list[str]:
    """Return the screens of a story, as SVG."""
    site = build_site([read_scenario_file(SCENARIO)])
    source = SimulatedSource(site, pace=1.0, seed=SEED)  # not entered, so only `pass_time` advances its clock
    dashboard = Dashboard(source, source.space(), DashboardOptions(simulated=True, clock=source.clock))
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
            await pilot.pause()
            screens.append(_self_contained(dashboard.export_screenshot(title="vacnet space")))
    return screens


def _self_contained(svg: str) -> str:
    """Remove the font that would be fetched from the web, and keep spaces that viewers would fold."""
    alone = re.sub(r"@font-face \{.*?\}\s*", "", svg, flags=re.DOTALL).replace("Fira Code, ", "")
    alone = alone.replace("Fira Code", "monospace")
    return alone.replace("<svg ", '<svg xml:space="preserve" ', 1)


def play(screens: Sequence[str], story: Sequence[Frame]) -> str:
    """Return one SVG that shows the screens one after the other, in a loop."""
    total = sum(frame.shown_seconds for frame in story)
    head = re.match(r"<svg [^>]*>", screens[0])
    if head is None:
        raise ValueError("no screen was drawn")
    parts, begun = [], 0.0
    for number, (screen, frame) in enumerate(zip(screens, story, strict=True)):
        inner = screen[screen.index(">") + 1 : screen.rindex("</svg>")]
        ended = begun + frame.shown_seconds
        times = (0.0, begun / total, ended / total, 1.0)
        values = "hidden;visible;hidden;hidden" if begun else "visible;visible;hidden;hidden"
        key_times = ";".join(f"{time:.4f}" for time in times)
        animate = (
            f'<animate attributeName="visibility" calcMode="discrete" values="{values}" '
            f'keyTimes="{key_times}" dur="{total:g}s" repeatCount="indefinite"/>'
        )
        parts.append(f'<g visibility="hidden">{animate}{_renamed(inner, number)}</g>')
        begun = ended
    return f"{head[0]}{''.join(parts)}</svg>"


def _renamed(inner: str, number: int) -> str:
    """Return a screen whose ids differ from those of the others."""
    return re.sub(r"terminal-\d+", f"screen{number}", inner)


def main(arguments: list[str]) -> None:
    """Write the pictures into the directory that is given."""
    directory = Path(arguments[0])
    screens = asyncio.run(draw(STORY))
    (directory / "dashboard.svg").write_text(screens[STORY.index(STILL)], encoding="utf-8")
    (directory / "recording.svg").write_text(play(screens, STORY), encoding="utf-8")


if __name__ == "__main__":
    main(sys.argv[1:])
