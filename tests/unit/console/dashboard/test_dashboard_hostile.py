"""The dashboard against names, numbers and terminals that nobody should have."""

import msgspec
import pytest

from tests.support import scenes
from tests.support.answer_builders import make_factory, make_machine
from tests.support.scenes import NOW
from tests.unit.console.dashboard.screens import LARGE, opened
from tests.unit.console.dashboard.sources import DECIDED, GONE, HERE, SNAPSHOTS, FakeSource
from tests.unit.console.dashboard.test_dashboard_pane import HOSTILE, ODD
from vacnet.api.answers import Machines
from vacnet.console.factories import NO_FACTORIES
from vacnet.console.targets import NO_TARGETS

pytestmark = pytest.mark.medium

SIZES = [(1, 1), (1, 3), (2, 40), (250, 2), (10, 3), (20, 7), (20, 10), (79, 23), (300, 90)]


def hostile():
    """Return a source of which every name and every word is an attack."""
    state = scenes.space(ODD["factories"], ODD["targets"], warnings=HOSTILE, space=HOSTILE[0])
    machines = Machines(factory=HERE, time=NOW, machines=ODD["machines"])
    return FakeSource(
        state=state, machines={HERE: machines}, happened=ODD["events"], log=b"\x1b[2J\x9b\xff\r\n"
    )


def acts(text):
    """Return what of a text would act on a terminal."""
    return {sign for sign in text if not sign.isprintable() and sign != "\n"}


async def test_no_name_and_no_word_acts_on_the_terminal_from_the_first_screen():
    async with opened(hostile(), LARGE, overview=True) as shown:
        for key in ("down", "tab", "right", "right", "end", "!"):
            assert acts(await shown.press(key)) == set(), key


async def test_no_name_and_no_word_acts_on_the_terminal_wherever_it_is_shown():
    async with opened(hostile(), LARGE, write=True) as shown:
        for keys in (
            "1",
            "2",
            "3",
            "4",
            "1 y",
            "1 w",
            "1 c",
            "1 h",
            "2 d",
            "3 l",
            "3 x",
            "4 enter",
            "1 enter",
        ):
            assert acts(await shown.press(*keys.split())) == set(), keys
            for _ in range(len(shown.app.screen_stack) - 1):
                await shown.press("escape")
            await shown.press("down")


async def test_summarize_failure_do_not_act_on_the_terminal_either():
    source = FakeSource(snapshots=SNAPSHOTS)
    async with opened(source, LARGE, write=True) as shown:
        words = "\x1b[2J[red]\u202e"
        source.failing = dict.fromkeys(("space", "events", "machines", "why", "past", "hold", "peers"), words)
        shown.app.poll()
        shown.app.poll_machines()
        for keys in ("3", "4", "1 w", "t", "1 h x enter"):
            await shown.press(*keys.split())
            await shown.sees(r"\x1b[2J[red]\u202e")
            assert acts(shown.text) == set(), keys
            for _ in range(len(shown.app.screen_stack) - 1):
                await shown.press("escape")


@pytest.mark.parametrize(
    ("scene", "size"), [*(("partitioned", size) for size in SIZES), ("empty", (1, 1)), ("empty", (20, 7))]
)
async def test_any_terminal_has_something_in_it_and_the_keys_go_on(scene, size):
    async with opened(FakeSource(state=scenes.SPACES[scene], snapshots=SNAPSHOTS), size) as shown:
        await shown.press(
            "3", "down", "1", "plus", "s", "slash", "a", "escape", "t", "t", "z", "question_mark"
        )
        await shown.press("escape")
        assert _height(shown) == size[1]
        assert shown.text.strip()
        await shown.press("q")
        assert not shown.app.is_running


def _height(shown):
    """Return how many lines the parts of the screen take together."""
    app = shown.app
    parts = [app.query_one("#head"), *app.panes.values(), app.query_one("#summary"), app.query_one("#foot")]
    return sum(part.size.height for part in parts if part.display)


async def test_many_resizes_end_with_the_right_screen():
    async with opened(FakeSource(state=scenes.ONE_SILENT)) as shown:
        before = shown.text
        for width, height in [*SIZES, *((width, 60 - width // 5) for width in range(10, 250, 24)), (80, 24)]:
            await shown.pilot.resize_terminal(width, height)
        await shown.settled()
        await shown.press("1")
        assert shown.text == before


async def test_a_space_without_anything_says_what_to_do():
    decided = msgspec.structs.replace(DECIDED, decision=None)
    source = FakeSource(state=scenes.space((), ()), machines={}, happened=(), decided=decided)
    async with opened(source, LARGE) as shown:
        assert NO_TARGETS in shown.text
        assert NO_FACTORIES in shown.text
        for key in ("1", "2", "3", "4"):
            await shown.press(key, "down", "end", "enter", "w", "y", "c", "s", "S", "d", "h", "x", "l")
            assert len(shown.app.screen_stack) == 1


@pytest.mark.parametrize("odd", [-1e15, 1e15, float("inf"), float("-inf"), float("nan")])
async def test_ages_and_times_of_nonsense_are_shown_all_the_same(odd):
    garbage = msgspec.structs.replace(scenes.HEALTHY, factories=tuple(_garbage(odd)), warnings=("x",))
    machine = make_machine(
        1, "t", "running", created=odd, started=odd, deadline=odd, hours=odd, cpu_efficiency=odd
    )
    machines = Machines(factory=HERE, time=odd, machines=(machine,), age_seconds=odd)
    async with opened(FakeSource(state=garbage, machines={HERE: machines}), LARGE) as shown:
        assert "vac09" in shown.text
        assert "vac01-01.example.org" in await shown.press("3")
        await shown.press(*"sssssss")


def _garbage(odd):
    return [scenes.VAC01, make_factory("vac09", heard_seconds=odd, load=odd, deadline_seconds=odd)]


async def test_a_clock_that_went_back_makes_nothing_older_and_one_that_jumped_says_so():
    now = [NOW]
    async with opened(clock=lambda: now[0]) as shown:
        now[0] = NOW - 9e4
        shown.app.draw()
        await shown.settled()
        assert "  LIVE" in shown.text.splitlines()[0]
        now[0] = NOW + 9e4
        shown.app.draw()
        await shown.settled()
        assert "NOT LIVE" in shown.text.splitlines()[0]
        assert "1d01h" in shown.text


async def test_the_first_answer_stays_if_all_requests_fail():
    source = FakeSource(failing=dict.fromkeys(("space", "events", "machines", "peers", "decision"), GONE))
    async with opened(source, LARGE) as shown:
        assert "lhcb-prod" in shown.text
        assert GONE in shown.text
