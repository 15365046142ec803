"""The table of keys, and what each does when it is pressed on the dashboard itself."""

import itertools

import msgspec
import pytest
from rich.cells import cell_len
from textual.events import Key
from textual.widgets import Input

from tests import wording
from tests.support import scenes
from tests.support.past import event
from tests.unit.console.dashboard.screens import LARGE, opened
from tests.unit.console.dashboard.sources import HERE, SNAPSHOTS, FakeSource
from vacnet.console.dashboard import keys as dashboard_keys
from vacnet.console.dashboard.app import Dashboard
from vacnet.console.dashboard.orders import OrderingScreen
from vacnet.console.dashboard.pane import LinePopup, TextPopup
from vacnet.console.dashboard.rows import KINDS

pytestmark = pytest.mark.medium

PLACES = list(itertools.product(KINDS, (False, True)))


def test_keys_and_actions_match():
    names = vars(Dashboard) | vars(OrderingScreen)
    own = {name.removeprefix("action_") for name in names if name.startswith("action_")}
    assert {key.name for key in dashboard_keys.KEYS} == own


@pytest.mark.parametrize(("pane", "past"), PLACES)
def test_a_key_means_one_thing_in_one_place(pane, past):
    keys = [name for key in dashboard_keys.active(pane, past=past) for name in key.keys.split(",")]
    assert len(keys) == len(set(keys))
    shown = [key.label for key in dashboard_keys.active(pane, past=past)]
    assert len(shown) == len(set(shown))


def test_a_key_means_the_same_action_everywhere():
    """The bindings of the screen are by key alone: what is not for here and now does nothing."""
    for keys in {key.keys for key in dashboard_keys.KEYS}:
        assert len({key.action for key in dashboard_keys.KEYS if key.keys == keys}) == 1


@pytest.mark.parametrize(("pane", "past"), PLACES)
@pytest.mark.parametrize("write", [False, True])
def test_the_footer_begins_with_the_help_and_the_way_out_and_then_what_is_special_here(pane, past, write):
    text = list(dashboard_keys.footer(pane, past=past, write=write))
    assert text[:2] == ["? keys", "q quit"]
    assert len(text) == len(set(text))
    orders = [key.brief for key in dashboard_keys.active(pane, past=past) if key.orders]
    assert [brief for brief in orders if brief in text] == (orders if write else [])
    assert past == ("[ ] step" in text)
    assert "w why" in text[:9]


@pytest.mark.parametrize(("pane", "past"), PLACES)
def test_the_help_has_a_line_for_each_key_that_fits_a_small_terminal(pane, past):
    text = list(dashboard_keys.help_lines(pane, past=past))
    assert len(text) == len(list(dashboard_keys.active(pane, past=past)))
    assert max(map(cell_len, text)) <= 76


@pytest.mark.parametrize("pane", KINDS)
def test_nothing_can_be_ordered_in_the_past(pane):
    assert not any(key.orders for key in dashboard_keys.active(pane, past=True))


def test_keys_that_give_orders_are_marked():
    assert {key.name for key in dashboard_keys.KEYS if key.orders} == {"hold", "restart", "drain", "stop"}


def selected(shown):
    """Return the name of what the keys are about."""
    pane = shown.app.pane
    return pane.kind.name_of(pane.listing.selected)


def read(shown):
    """Return the text that opened over the screen."""
    popup = shown.app.screen
    assert isinstance(popup, TextPopup)
    return popup.text


@pytest.mark.parametrize(
    ("pane", "past"), [*((pane, False) for pane in KINDS), ("targets", True), ("machines", True)]
)
async def test_every_key_of_the_table_can_be_pressed_in_every_pane_and_in_the_past(pane, past):
    async with opened(FakeSource(snapshots=SNAPSHOTS), LARGE) as shown:
        await shown.press(str(list(KINDS).index(pane) + 1), *(["t"] if past else []))
        keys = {name for key in dashboard_keys.KEYS for name in key.keys.split(",")}
        for key in sorted(keys - {"q", "t", "slash"}):
            await shown.press(key)
            while len(shown.app.screen_stack) > 1:
                await shown.press("escape")
            shown.app.action_pane(pane)
            assert shown.app.is_running
            assert (shown.app.travel.snapshot is not None) == past


async def test_numbers_and_tab_go_to_panes_and_on_a_low_screen_show_them_alone():
    async with opened() as shown:
        for key, title in zip("1234", KINDS.values(), strict=True):
            assert f" {key} {title.title} " in await shown.press(key)
        await shown.press("tab")
        assert shown.app.active == "targets"
        await shown.press("shift+tab")
        assert shown.app.active == "events"


async def test_lines_are_chosen_by_arrows_letters_pages_and_ends():
    async with opened() as shown:
        names = []
        for key in ("1", "down", "j", "down", "k", "up", "end", "home", "pagedown", "pageup"):
            await shown.press(key)
            names.append(selected(shown))
        lhcb, atlas, ska = "lhcb-prod", "atlas-mcore", "ska-sim"
        assert names == [lhcb, atlas, ska, ska, atlas, lhcb, ska, lhcb, ska, lhcb]


async def test_enter_on_a_factory_asks_it_for_its_machines_and_esc_comes_back():
    async with opened() as shown:
        text = await shown.press("2", "down", "enter")
        assert "of vac02.example.org" in text
        assert [one.factory for one in shown.app.live.machines.machines] == ["vac02.example.org"]
        await shown.press("escape")
        assert (shown.app.active, selected(shown)) == ("factories", "vac02.example.org")


async def test_enter_on_a_target_shows_its_machines():
    async with opened() as shown:
        await shown.press("enter")
        assert {one.target for one in shown.app.live.machines.machines} == {"lhcb-prod"}
        assert "of lhcb-prod" in shown.text
        assert shown.app.active == "machines"


async def test_enter_on_a_machine_opens_its_log_of_which_nothing_acts_on_the_terminal():
    async with opened() as shown:
        text = await shown.press("3", "enter")
        assert ("log", "1795520000_lhcb-prod_04", 500) in shown.source.orders
        assert r"second \x1b[31mline" in text
        assert "vac01-04.example.org's log" in text


async def test_the_log_of_a_machine_elsewhere_is_a_command_to_run_there():
    async with opened() as shown:
        text = await shown.press("2", "down", "enter", "l")
        assert "vacnet logs 1795520000_lhcb-prod_00" in text
        assert "vac02.example.org" in text
        assert shown.source.orders == []


async def test_a_filter_applies_while_it_is_typed_and_esc_clears_it():
    async with opened() as shown:
        await shown.press("slash", *"ska")
        assert [one.name for one in shown.app.pane.listing.shown] == ["ska-sim"]
        assert "1 of 3" in await shown.press("enter")
        assert "/ska" in shown.text
        await shown.press("escape")
        assert len(shown.app.pane.listing.shown) == 3


async def test_esc_in_the_line_of_a_filter_drops_it_at_once():
    async with opened() as shown:
        await shown.press("slash", *"!ska")
        assert len(shown.app.pane.listing.shown) == 2
        await shown.press("escape")
        assert len(shown.app.pane.listing.shown) == 3
        assert not shown.app.query_one("#filter", Input).has_class("open")
        await shown.press("q")
        assert not shown.app.is_running


async def test_going_to_another_pane_ends_the_typing_of_a_filter_and_keeps_it():
    async with opened() as shown:
        await shown.press("slash", *"ska", "tab", "j")
        assert shown.app.active == "factories"
        assert shown.app.panes["factories"].listing.filter == ""
        assert shown.app.panes["targets"].listing.filter == "ska"


async def test_the_selection_survives_a_filter_that_matches_nothing():
    async with opened() as shown:
        await shown.press("down")
        assert "'xyz'" in await shown.press("slash", *"xyz", "enter")
        await shown.press("w", "c", "y", "enter", "escape")
        assert selected(shown) == "atlas-mcore"


async def test_sorting_goes_through_the_orders_and_turns_round():
    async with opened() as shown:
        orders = [order.name for order in shown.app.pane.listing.orders]
        for name in (*orders[1:], orders[0]):
            assert f"by {name}" in await shown.press("s")
        assert "reversed" in await shown.press("S")
        assert shown.app.pane.listing.shown[0].name == "ska-sim"
        assert selected(shown) == "lhcb-prod"


async def test_plus_gives_a_pane_the_whole_screen_and_esc_takes_it_back():
    async with opened(size=LARGE) as shown:
        assert "2 Hosts" not in await shown.press("plus")
        assert "2 Hosts" in await shown.press("escape")


async def test_why_is_asked_of_the_target_that_is_meant_in_every_pane():
    async with opened(size=LARGE) as shown:
        assert "why lhcb-prod" in await shown.press("w")
        assert "why atlas-mcore" in await shown.press("escape", "3", "down", "w")
        assert "why lhcb-prod" in await shown.press("escape", "2", "w")
        await shown.press("escape", "4", "w")
        wording.check(await shown.message())


async def test_raw_is_all_that_is_known_and_copying_takes_the_name():
    async with opened() as shown:
        await shown.press("y")
        assert '"origin": "/etc/vacnet/vacnet.toml:12"' in read(shown)
        await shown.press("c")
        assert shown.app.clipboard == read(shown)
        await shown.press("escape", "c")
        assert shown.app.clipboard == "lhcb-prod"


async def test_ended_machines_are_asked_for_too_and_no_more_when_pressed_again():
    source = FakeSource(machines={HERE: scenes.MACHINES["ended"]})
    async with opened(source) as shown:
        await shown.press("3")
        assert len(shown.app.pane.listing.shown) == 2
        assert "Nothing to do" in await shown.press("e")
        assert len(shown.app.pane.listing.shown) == 5
        await shown.press("e")
        assert len(shown.app.pane.listing.shown) == 2


async def test_the_help_lists_the_keys_of_here_and_now_and_no_others():
    async with opened(FakeSource(snapshots=SNAPSHOTS)) as shown:
        hold, play = (
            next(key.description for key in dashboard_keys.KEYS if key.name == name)
            for name in ("hold", "play")
        )
        await shown.press("question_mark")
        assert (hold in read(shown), play in read(shown)) == (True, False)
        await shown.press("escape", "t", "question_mark")
        assert (hold in read(shown), play in read(shown)) == (False, True)


async def test_a_question_on_its_way_holds_up_no_key():
    async with opened() as shown:
        with shown.source.hanging("why"):
            await shown.type("w")
            await shown.until(lambda: shown.source.at_once["why"] == 1)
            await shown.type("down")
            assert selected(shown) == "atlas-mcore"
            assert len(shown.app.screen_stack) == 1
        await shown.settled()
        assert isinstance(shown.app.screen, TextPopup)


@pytest.mark.parametrize("question", ["space", "machines", "events", "peers", "decision", "past"])
async def test_whatever_hangs_the_keys_go_on(question):
    async with opened(FakeSource(snapshots=SNAPSHOTS)) as shown:
        with shown.source.hanging(question):
            for ask in (shown.app.poll, shown.app.poll_machines, shown.app._poll_delay):
                ask()
            await shown.type("3", "t")
            await shown.until(lambda: shown.source.at_once[question] >= 1)
            await shown.type("1", "down", "down")
            assert selected(shown) == "ska-sim"
            await shown.type("y")
            assert isinstance(shown.app.screen, TextPopup)


async def test_another_factory_answers_while_one_hangs():
    async with opened() as shown:
        with shown.source.hanging("machines"):
            await shown.type("2", "down", "enter")
            await shown.until(lambda: shown.source.at_once["machines"] == 1)
            assert "vac02.example.org" in shown.text.splitlines()[4]
            shown.source.gates.pop("machines")
            await shown.type("escape", "up", "enter")
            await shown.until(lambda: shown.app.live.machines.asked_at is not None)
            assert str(shown.app.live.machines.scope) == HERE
        await shown.settled()
        assert str(shown.app.live.machines.scope) == HERE


async def test_what_comes_later_does_not_change_a_frozen_snapshot():
    async with opened() as shown:
        before = await shown.press("z")
        shown.source.state = scenes.ONE_SILENT
        shown.source.happened = (*shown.source.happened, event(99, 0, "factory.silent"))
        shown.app.poll()
        await shown.settled()
        assert shown.app.live.space is scenes.ONE_SILENT
        assert shown.text == before
        assert "LIVE" in await shown.press("z")
        assert "16 silent" in shown.text


async def test_a_frozen_snapshot_has_no_machines_that_were_not_asked_then():
    async with opened(size=LARGE) as shown:
        await shown.press("z", "2", "down", "enter")
        wording.check(await shown.message())
        assert "of vac02" not in shown.text


async def test_ctrl_c_ends_it_also_from_a_text_and_from_a_line():
    for keys in (["y"], ["slash"], ["t"], []):
        async with opened() as shown:
            await shown.press(*keys, "ctrl+c")
            assert not shown.app.is_running


async def test_a_key_of_the_past_does_nothing_in_the_present():
    async with opened(FakeSource(snapshots=SNAPSHOTS)) as shown:
        before = shown.text
        for key in dashboard_keys.KEYS:
            if key.past:
                await shown.press(*([] if key.keys == "t" else [key.keys]))
        assert shown.text == before
        assert (shown.source.asked["past"], shown.app.travel.playing) == (0, False)


async def test_a_click_chooses_a_second_goes_in_and_the_wheel_moves():
    async with opened() as shown:
        assert await shown.pilot.click("#factories", offset=(5, 4))
        await shown.settled()
        assert (shown.app.active, selected(shown)) == ("factories", "vac03.example.org")
        await shown.pilot.click("#targets", offset=(5, 5))
        assert selected(shown) == "atlas-mcore"
        shown.app.panes["targets"].on_mouse_scroll_down()
        await shown.settled()
        assert selected(shown) == "ska-sim"
        shown.app.panes["targets"].on_mouse_scroll_up()
        await shown.settled()
        assert selected(shown) == "lhcb-prod"
        await shown.pilot.click("#factories", offset=(5, 3), times=2)
        await shown.settled()
        assert "of vac02.example.org" in shown.text


async def test_a_click_beside_all_lines_chooses_only_the_pane():
    async with opened() as shown:
        for line in (0, 1, 9):
            await shown.press("1")
            await shown.pilot.click("#factories", offset=(5, line))
            await shown.settled()
            assert (shown.app.active, selected(shown)) == ("factories", "vac01.example.org")


async def test_the_line_of_an_order_is_not_a_filter():
    async with opened(write=True) as shown:
        await shown.press("h", "slash")
        assert isinstance(shown.app.screen, LinePopup)
        assert shown.app.panes["targets"].listing.filter == ""


async def test_a_filter_that_is_typed_at_once_runs_no_commands():
    async with opened() as shown:
        await shown.press("3")
        for key, character in (("slash", "/"), ("w", "w"), ("slash", "/"), ("l", "l")):
            shown.app.post_message(Key(key, character))
        await shown.settled()
        assert (shown.app.pane.listing.filter, len(shown.app.screen_stack)) == ("w/l", 1)


async def test_w_on_a_host_asks_that_host():
    asked = []

    class Asking(FakeSource):
        space_machines = FakeSource.machines_of

        def why_of(self, factory, target):
            asked.append(factory)
            return self.why(target)

    async with opened(Asking()) as shown:
        await shown.press("2", "down", "w")
    assert asked == ["vac02.example.org"]


async def test_w_on_a_target_that_this_host_cannot_run_asks_another():
    class Small(FakeSource):
        space_machines = FakeSource.machines_of

        def why(self, target):
            state = super().why(target)
            return msgspec.structs.replace(state, why=msgspec.structs.replace(state.why, too_large="no GPU"))

        def why_of(self, factory, target):
            state = super().why(target)
            return msgspec.structs.replace(state, why=msgspec.structs.replace(state.why, factory=factory))

    async with opened(Small()) as shown:
        assert "lhcb-prod on vac02.example.org" in await shown.press("w")
