"""The whole screen as text, in the states of the commands' goldens and wherever keys lead."""

from collections.abc import Mapping

import pytest

from tests import wording
from tests.support import past, scenes
from tests.support.answer_builders import make_factory
from tests.unit.console.dashboard.screens import LARGE, SMALL, opened
from tests.unit.console.dashboard.sources import GONE, HERE, SNAPSHOTS, FakeSource

WHERE: Mapping[str, tuple[str, ...]] = {
    "machines": ("3",),
    "machines-ended": ("3", "e"),
    "machines-afar": ("2", "down", "enter"),
    "events": ("4",),
    "filter": ("2", "slash", *"vac03", "enter"),
    "nothing-matches": ("slash", *"xyz", "enter"),
    "frozen": ("z",),
    "past": ("t", "left_square_bracket"),
    "help": ("question_mark",),
    "help-past": ("t", "3", "question_mark"),
    "why": ("w",),
    "raw": ("2", "y"),
    "log": ("3", "l"),
    "refused": ("2", "down", "d"),
    "go-to": ("t", "g"),
}


def of(scene):
    """Return a source for a state."""
    machines = {HERE: scenes.MACHINES["ended"]} if scene == "machines-ended" else None
    source = FakeSource(
        state=scenes.SPACES.get(scene, scenes.HEALTHY),
        happened=past.HAPPENED.get(scene, past.HAPPENED["healthy"]),
        snapshots=SNAPSHOTS,
    )
    if machines:
        source.machines = machines
    if scene in {"empty", "back-off", "black-hole"}:
        source.machines = {HERE: scenes.MACHINES["empty"]}
    return source


@pytest.mark.parametrize(
    ("scene", "width"), [*((scene, 80) for scene in scenes.SPACES), ("one-silent", 160), ("empty", 160)]
)
async def test_recorded_screen(scene, width):
    async with opened(of(scene), SMALL if width == 80 else LARGE) as shown:
        wording.check_named(f"dashboard-{scene}-{width}", shown.text)


@pytest.mark.medium
@pytest.mark.parametrize("where", WHERE)
async def test_recorded_screen_after_keys(where):
    async with opened(of(where)) as shown:
        wording.check_named(f"dashboard-{where}-80", await shown.press(*WHERE[where]))


async def test_a_factory_that_goes_leaves_its_last_snapshot_and_says_so():
    now = [scenes.NOW]
    async with opened(of("healthy"), clock=lambda: now[0]) as shown:
        now[0] += 42
        shown.source.failing = dict.fromkeys(("space", "events", "machines", "decision"), GONE)
        for ask in (shown.app.poll, shown.app.poll_machines):
            ask()
            await shown.settled()
        wording.check_named("dashboard-no-daemon-80", shown.text)
        wording.check_named("dashboard-no-daemon-machines-80", await shown.press("3"))


@pytest.mark.medium
async def test_a_reason_is_asked_for():
    async with opened(of("healthy"), write=True) as shown:
        wording.check_named("dashboard-reason-80", await shown.press("h", *"new"))


@pytest.mark.medium
async def test_the_answer_to_an_order_is_shown():
    async with opened(of("healthy"), write=True) as shown:
        wording.check_named("dashboard-ordered-80", await shown.press("2", "d", *"new", "enter"))


async def test_recorded_screen_in_ascii():
    async with opened(of("one-silent"), ascii_signs=True) as shown:
        assert shown.text.isascii()
        wording.check_named("dashboard-one-silent-80-ascii", shown.text)


async def test_factories_in_trouble_come_first():
    async with opened(FakeSource(state=many()), SMALL) as shown:
        wording.check_named("dashboard-many-80", shown.text)


def many():
    """Return a space of 200 factories, of which one is silent and one drains."""
    live = tuple(make_factory(f"node{number:03d}.example.org") for number in range(2, 200))
    return scenes.space((scenes.VAC01, *live, scenes.SILENT_04, scenes.DRAINING_02))
