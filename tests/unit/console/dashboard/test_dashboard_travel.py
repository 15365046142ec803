"""Time travel by its keys, over four snapshots, and the rules behind it."""

import msgspec
import pytest

from tests import wording
from tests.support import scenes
from tests.support.past import event
from tests.support.scenes import NOW
from tests.unit.console.dashboard.screens import LARGE, opened
from tests.unit.console.dashboard.sources import SNAPSHOTS, FakeSource
from vacnet.console.dashboard import screen
from vacnet.console.dashboard.data import TimeTravel
from vacnet.console.dashboard.pane import LinePopup, TextPopup

pytestmark = pytest.mark.medium

AGO = [7_200.0, 1_200.0, 610.0, 10.0]


def ago(shown):
    """Return how old the snapshot shown is."""
    assert shown.app.travel.snapshot is not None
    return NOW - shown.app.travel.made


async def test_t_goes_to_the_newest_snapshot_and_back_to_now():
    async with opened(FakeSource(snapshots=SNAPSHOTS)) as shown:
        assert "PAST 12:02:51, 10s ago" in await shown.press("t")
        assert "LIVE" in await shown.press("t")


async def test_brackets_step_through_the_snapshots_and_stop_at_both_ends():
    async with opened(FakeSource(snapshots=SNAPSHOTS)) as shown:
        await shown.press("t")
        seen = []
        for key in ["left_square_bracket"] * 4 + ["right_square_bracket"] * 4:
            await shown.press(key)
            seen.append(ago(shown))
        assert seen == [610.0, 1_200.0, 7_200.0, 7_200.0, 1_200.0, 610.0, 10.0, 10.0]


async def test_braces_jump_ten_minutes_and_say_where_the_record_begins():
    async with opened(FakeSource(snapshots=SNAPSHOTS)) as shown:
        await shown.press("t", "left_curly_bracket")
        assert ago(shown) == 610.0
        await shown.press("left_curly_bracket", "left_curly_bracket")
        assert ago(shown) == 7_200.0
        await shown.press("left_curly_bracket")
        wording.check(await shown.message())
        assert ago(shown) == 7_200.0
        await shown.press("right_curly_bracket")
        assert ago(shown) == 1_200.0, "no snapshot was kept for so long: the next one"


async def test_g_goes_to_a_time_and_says_what_is_no_time():
    async with opened(FakeSource(snapshots=SNAPSHOTS)) as shown:
        await shown.press("t", "g", *"yesterdey", "enter")
        assert isinstance(shown.app.screen, LinePopup)
        assert "'yesterdey'" in shown.text
        await shown.press(*["backspace"] * 9, *"20m", "enter")
        assert ago(shown) == 1_200.0
        await shown.press("g", "escape")
        assert ago(shown) == 1_200.0


async def test_playing_shows_one_after_the_other_and_stops_at_the_newest(monkeypatch):
    monkeypatch.setattr(screen, "REFRESH_SECONDS", 1e6)  # the test asks, and no timer does
    async with opened(FakeSource(snapshots=SNAPSHOTS)) as shown:
        await shown.press("t", "g", *"2h", "enter")
        assert "PLAYING" in await shown.press("p")
        seen = []
        while shown.app.travel.playing:
            shown.app.poll()
            await shown.settled()
            seen.append(ago(shown))
        assert seen == [1_200.0, 610.0, 10.0, 10.0]
        assert "PAST" in shown.text


async def test_the_past_is_whole_and_nothing_of_now_is_mixed_into_it():
    source = FakeSource(
        snapshots=SNAPSHOTS, happened=(event(1, 9_000, "one.before"), event(2, 60, "one.later"))
    )
    async with opened(source, LARGE) as shown:
        text = await shown.press("t", "g", *"2h", "enter")
        assert "vac02.example.org holds the only ticket" in text
        assert "one.before" in text
        assert "one.later" not in text
        assert not shown.app.panes["machines"].listing.all
        asked = shown.source.asked["machines"]
        shown.app.poll_machines()
        await shown.settled()
        assert shown.source.asked["machines"] == asked


async def test_the_present_is_as_new_as_ever_after_a_long_look_at_the_past(monkeypatch):
    monkeypatch.setattr(screen, "REFRESH_SECONDS", 1e6)  # the test asks, and no timer does
    async with opened(FakeSource(snapshots=SNAPSHOTS)) as shown:
        await shown.press("t")
        asked = shown.source.asked["space"]
        shown.app.poll()
        await shown.settled()
        assert shown.source.asked["space"] == asked + 1
        assert "PAST" in shown.text


async def test_nothing_is_ordered_in_the_past():
    async with opened(FakeSource(snapshots=SNAPSHOTS), write=True) as shown:
        await shown.press("t", "h", "2", "d", "3", "x")
        assert len(shown.app.screen_stack) == 1
        assert shown.source.orders == []


async def test_why_shows_the_past_decision():
    async with opened(FakeSource(snapshots=SNAPSHOTS), LARGE) as shown:
        await shown.press("t", "w")
        assert isinstance(shown.app.screen, TextPopup)
        assert shown.source.asked["why"] == 0
        assert shown.source.asked["decision"] >= 2


@pytest.mark.parametrize("trouble", ["", "no factory is listening"])
async def test_without_snapshots_the_present_stays(trouble):
    source = FakeSource()
    async with opened(source) as shown:
        source.failing = {"past": trouble} if trouble else {}
        assert "LIVE" in await shown.press("t")
        wording.check(await shown.message())
        assert shown.app.travel.snapshot is None


async def test_a_past_that_cannot_be_read_any_more_leaves_the_snapshot_before():
    async with opened(FakeSource(snapshots=SNAPSHOTS)) as shown:
        await shown.press("t")
        shown.source.failing["past"] = "the disk is at fault"
        await shown.press("left_square_bracket")
        await shown.sees("the disk is at fault")
        assert ago(shown) == 10.0


async def test_from_a_frozen_snapshot_one_travels_to_its_time_and_comes_back_to_it():
    async with opened(FakeSource(snapshots=SNAPSHOTS)) as shown:
        await shown.press("z")
        shown.app.frozen.space = msgspec.structs.replace(scenes.HEALTHY, time=NOW - 1_000)
        await shown.press("t")
        assert ago(shown) == 1_200.0
        assert "FROZEN" in await shown.press("t")


async def test_a_long_record_is_read_to_the_moment_and_once():
    source = FakeSource(
        snapshots=SNAPSHOTS, happened=tuple(event(n, 9_000 - n, "some") for n in range(1, 5_001))
    )
    travel = TimeTravel(source)
    await travel.go(NOW - 7_000)
    assert travel.snapshot is not None
    assert travel.snapshot.events[-1].time <= NOW - 7_000
    assert len(travel.snapshot.events) == 1_000
    asked = source.asked["events"]
    await travel.step(1)
    assert travel.snapshot.events[-1].serial == 5_000
    assert source.asked["events"] - asked <= 4
    asked = source.asked["events"]
    await travel.step(1)
    assert source.asked["events"] - asked == 1, "what was read is not read again"


async def test_an_unreadable_snapshot_is_reported_and_skipped():
    unreadable = msgspec.structs.replace(SNAPSHOTS[2], space=None)
    async with opened(FakeSource(snapshots=(*SNAPSHOTS[:2], unreadable, SNAPSHOTS[3]))) as shown:
        await shown.press("t", "left_square_bracket")
        wording.check(await shown.message())
        assert "PAST 12:02:51" in shown.text
        await shown.press("left_square_bracket")
        assert ago(shown) == 1_200.0


async def test_two_steps_asked_for_at_once_are_two_steps():
    async with opened(FakeSource(snapshots=SNAPSHOTS)) as shown:
        await shown.press("t")
        with shown.source.hanging("past"):
            await shown.type("left_square_bracket", "left_square_bracket")
            await shown.until(lambda: shown.source.at_once["past"] == 1)
        await shown.settled()
        assert ago(shown) == 1_200.0


async def test_a_late_snapshot_does_not_replace_the_present():
    async with opened(FakeSource(snapshots=SNAPSHOTS)) as shown:
        await shown.press("t")
        with shown.source.hanging("past"):
            await shown.type("left_square_bracket")
            await shown.until(lambda: shown.source.at_once["past"] == 1)
            await shown.type("t")
        await shown.until(lambda: shown.source.at_once["past"] == 0)
        await shown.settled()
        assert "LIVE" in shown.text


async def test_the_newest_snapshot_has_the_machines_of_then():
    travel = TimeTravel(FakeSource(snapshots=SNAPSHOTS))
    await travel.go(NOW)
    assert travel.snapshot is not None
    assert travel.snapshot.machines.machines == scenes.MACHINES["working"].machines
