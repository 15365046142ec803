"""The first screen: what it says, and where its keys lead."""

from types import SimpleNamespace

import pytest
from rich.cells import cell_len

from tests import wording
from tests.support import scenes
from tests.support.answer_builders import NOW, make_factory
from tests.support.past import event
from tests.unit.console.dashboard.screens import SMALL, opened
from tests.unit.console.dashboard.sources import GONE, SNAPSHOTS, FakeSource
from tools.pages.sites import DRAINING, OVERLOADED, SILENT, Site, SiteSource
from vacnet.api.client import ClientError
from vacnet.api.processors import count_processors, of_whole_space
from vacnet.api.timeline import Sample, point_of, timeline_of
from vacnet.console.bars import target_bar
from vacnet.console.dashboard import history, story
from vacnet.console.needs import Urgency, needs_of
from vacnet.console.plot.colours import Depth
from vacnet.console.space import space_view, unused

pytestmark = pytest.mark.medium

TROUBLED = Site(name="vac{}.example.org", troubles={3: DRAINING, 40: SILENT, 12: OVERLOADED})


class RecordingSource(FakeSource):
    """A source that has a timeline, or fails with the code in `failing`."""

    def timeline(self, since, until, points):
        self.asked["timeline"] += 1
        if code := self.failing.get("timeline"):
            raise ClientError(code, "no")
        return SiteSource(TROUBLED).timeline(since, until, points)


def of(site=TROUBLED, **changes):
    return RecordingSource(state=SiteSource(site).space(), **changes)


@pytest.mark.parametrize("scene", scenes.SPACES)
async def test_recorded_first_screen_of_an_older_factory(scene):
    async with opened(FakeSource(state=scenes.SPACES[scene]), overview=True) as shown:
        wording.check_named(f"first-screen-{scene}", shown.text)


async def test_recorded_first_screen_of_sixty_hosts_in_ascii():
    async with opened(of(), overview=True, ascii_signs=True) as shown:
        assert shown.text.isascii()
        assert "\\" not in shown.text
        wording.check_named("first-screen-sixty", shown.text)


@pytest.mark.parametrize("size", [(1, 1), (20, 5), (40, 12), SMALL, (60, 50), (200, 50)])
@pytest.mark.parametrize("hosts", [1, 700])
async def test_it_fits_any_terminal(size, hosts):
    async with opened(of(Site(hosts=hosts, troubles={1: DRAINING})), size, overview=True) as shown:
        text = await shown.press("tab", "down", "right")
        assert text.strip()
        assert max(map(cell_len, text.splitlines())) <= size[0]


def test_the_worst_comes_first_and_nothing_when_all_is_well():
    needs = needs_of(of().state, ".example.org")
    assert [(one.who, one.urgency) for one in needs] == list(
        zip(("vac40", "vac12", "vac3"), (Urgency.BROKEN, Urgency.WARNING, Urgency.INTENDED), strict=True)
    )
    assert needs_of(of(Site()).state, "") == []


def test_many_hosts_alike_share_a_line_until_all_are_asked_for():
    state = of(Site(troubles=dict.fromkeys(range(2, 22), SILENT))).state
    assert (len(needs_of(state, "")), len(needs_of(state, "", folded=False))) == (1, 20)


def test_printed_once_trouble_is_first_and_2_is_before_10():
    rows = space_view(of().state, NOW).tables[1].rows
    assert [row.cells["name"].text[2:] for row in rows[:6]] == [
        "vac40",
        "vac3",
        "vac12",
        "vac1",
        "vac2",
        "vac4",
    ]


@pytest.mark.parametrize(("has", "drawn"), [(2, "##────  "), (6, "######  "), (8, "######│#")])
def test_a_bar_shows_what_is_due_also_if_the_target_has_more(has, drawn):
    assert "".join(sign for sign, _ in target_bar(has, 6, 8, ("#", "")).inks(8)) == drawn


@pytest.mark.parametrize(("known", "shown"), [(20, 60), (400, 420), (5000, 5400), (10**6, 86_400)])
async def test_the_plot_fits_the_data_that_there_is(known, shown):
    def timeline(since, until, points):
        return timeline_of([Sample(NOW - known, known, point_of(of().state))], since, until, points)

    fitted = history.History(SimpleNamespace(timeline=timeline), lambda: NOW)
    fitted.points = 74
    await fitted.renew(of().state)
    assert fitted.seconds == shown


def test_what_the_targets_have_adds_up_to_what_is_in_use():
    state = of().state
    assert sum(one.processors for one in of_whole_space(state)) == state.processors.in_use


async def test_the_colours_of_the_plot_reach_the_right_edge():
    async with opened(of(), overview=True) as shown:
        shown.app.depth = Depth.FULL
        shown.app.draw()
        await shown.settled()
        assert not shown.app.screen.get_style_at(SMALL[0] - 1, 11).bgcolor.is_default


async def test_enter_goes_deeper_and_escape_comes_back():
    async with opened(of(), overview=True) as shown:
        await shown.press("tab", "right", "enter")
        assert (shown.app.on_overview, shown.app.live.machines.scope.factory) == (False, "vac41.example.org")
        for keys in (["escape"], ["4", "escape"], ["1", "escape"], ["slash", "x", "enter", "0"]):
            await shown.press(*keys)
            assert shown.app.on_overview


async def test_a_click_selects_a_host_or_a_target():
    async with opened(of(), overview=True) as shown:
        lines = shown.text.splitlines()
        hosts = next(number for number, line in enumerate(lines) if "Tab selects" in line) + 1
        cms = max(number for number, line in enumerate(lines[:hosts]) if line[2:6] == "cms ")
        for line, name in ((hosts, shown.app.overview.hosts[1].name), (cms, "cms")):
            await shown.pilot.click("#overview", offset=(shown.app.overview.grid.tile_width, line))
            await shown.settled()
            assert shown.app.pane.listing.selected.name == name


async def test_the_range_goes_from_five_minutes_to_ninety_days():
    async with opened(of(), overview=True) as shown:
        for key, seconds in (
            ("right_square_bracket", 5 * history.MINUTE),
            ("left_square_bracket", 90 * history.DAY),
        ):
            await shown.press(*[key] * len(history.RANGES))
            assert shown.app.history.timeline.since == NOW - seconds


async def test_the_cursor_makes_the_screen_that_of_its_moment():
    async with opened(of(snapshots=SNAPSHOTS), overview=True) as shown:
        await shown.press("t", "left")
        assert shown.app.snapshot.space is SNAPSHOTS[1].space
        assert "vac04" in shown.text


@pytest.mark.parametrize(("code", "is_recorded"), [("control.refused", False), ("test.failed", True)])
async def test_only_an_older_factory_is_not_asked_for_its_timeline_again(code, is_recorded):
    async with opened(of(failing={"timeline": code}), overview=True) as shown:
        past = shown.app.history
        assert (past.is_recorded, bool(past.trouble), past.timeline is None) == (is_recorded,) * 3


async def test_a_factory_that_goes_is_the_first_need():
    async with opened(of(), overview=True) as shown:
        shown.source.failing = {"space": GONE}
        shown.app.poll()
        await shown.settled()
        assert "control.sock" in shown.text.splitlines()[2]


def test_a_story_has_one_line_a_machine_and_folds_all_but_trouble():
    def life(number, outcome):
        machine = {"machine": f"m{number}", "id": f"{number}"}
        yield event(0, 0, "machine.started", target="a", **machine)
        yield event(0, 0, "machine.ended", outcome=outcome, **machine)

    events = [one for number, end in enumerate(("ok", "ok", "error", "error")) for one in life(number, end)]
    lines = story.story([*events, event(0, 0, "decision")])
    assert [line.fields.get(story.FOLDED) or story.subject(line) for line in lines] == [
        ["m0", "m1"],
        "m2",
        "m3",
        "",
    ]
    assert lines[1].fields["target"] == "a"


def test_only_hosts_that_drain_count_as_drained():
    hosts = [
        make_factory(name, processors_total=8, processors_free=free, flags=flags)
        for name, free, flags in (("a", 1, ()), ("b", 2, ("draining", "veto")), ("c", 4, ("veto",)))
    ]
    assert unused(count_processors(hosts), hosts) == [("idle", 1), ("drained", 2), ("blocked", 4)]


def test_the_processors_of_a_host_that_may_be_away_are_not_called_silent():
    free = {"state": "silent", "processors_total": 2, "processors_free": 2}
    hosts = [make_factory("dead", **free), make_factory("desk", may_be_away=True, **free)]
    assert unused(count_processors(hosts), hosts) == [("idle", 0), ("silent", 2), ("away", 2)]
