"""Orders: each is shown as a command, given only with `--write` and a reason, and to this factory alone."""

import shlex
from contextlib import nullcontext

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests import wording
from tests.support import scenes
from tests.support.answer_builders import make_machine, make_target
from tests.unit.console.dashboard.screens import LARGE, opened
from tests.unit.console.dashboard.sources import HERE, FakeSource
from vacnet.api.answers import DrainOrder, HoldOrder, StopOrder
from vacnet.console.dashboard import keys as dashboard_keys
from vacnet.console.dashboard.pane import LinePopup, TextPopup

pytestmark = pytest.mark.medium

DRAINING_HERE = scenes.space(
    (msgspec.structs.replace(scenes.VAC01, flags=("draining",)), scenes.VAC02, scenes.VAC03)
)
HELD_IN_SPACE = scenes.space(
    (scenes.VAC01,), (make_target("lhcb-prod", "held", "held across the space: queue is broken"),)
)
HELD = scenes.space((scenes.VAC01,), (make_target("lhcb-prod", "open", "open", held_here=True),))
GIVEN = {
    "hold": (FakeSource(), ["h"], ("lhcb-prod", HoldOrder(held=True, reason="new DIMMs", who="ops"))),
    "release": (
        FakeSource(state=HELD),
        ["h"],
        ("lhcb-prod", HoldOrder(held=False, reason="new DIMMs", who="ops")),
    ),
    "release in space": (
        FakeSource(state=HELD_IN_SPACE),
        ["h"],
        ("lhcb-prod", HoldOrder(held=False, space=True, reason="new DIMMs", who="ops")),
    ),
    "drain": (FakeSource(), ["2", "d"], DrainOrder(reason="new DIMMs", who="ops")),
    "stop": (FakeSource(), ["3", "x"], ("1795520000_lhcb-prod_04", StopOrder(reason="new DIMMs", who="ops"))),
}


@pytest.mark.parametrize("order", GIVEN)
async def test_with_write_an_order_asks_for_a_reason_and_is_given(order):
    source, keys, expected = GIVEN[order]
    async with opened(source, write=True) as shown:
        await shown.press(*keys)
        assert isinstance(shown.app.screen, LinePopup)
        before = shown.text
        assert await shown.press("enter") != before, "it asks again"
        await shown.press("space", "enter")
        assert source.orders == []
        await shown.press(*"new", "space", *"DIMMs", "enter")
        assert source.orders == [expected]
        assert isinstance(shown.app.screen, TextPopup), "it says what came of it"


@pytest.mark.parametrize("order", GIVEN)
async def test_esc_gives_no_order(order):
    _, keys, _ = GIVEN[order]
    source = FakeSource(state=GIVEN[order][0].state)
    async with opened(source, write=True) as shown:
        await shown.press(*keys, *"oops", "escape")
        assert len(shown.app.screen_stack) == 1
        assert source.orders == []


async def test_the_footer_says_which_way_an_order_goes_for_what_is_chosen():
    async with opened(FakeSource(state=DRAINING_HERE), size=LARGE, write=True) as shown:
        assert "d undrain" in await shown.press("2")
        text = await shown.press("down")
        assert ("d drain" in text, "d undrain" in text) == (True, False)
    async with opened(FakeSource(state=HELD), size=LARGE, write=True) as shown:
        assert "h release" in shown.text


async def test_taking_a_drain_back_needs_no_reason_but_a_yes():
    source = FakeSource(state=DRAINING_HERE)
    async with opened(source, write=True) as shown:
        await shown.press("2", "d")
        assert isinstance(shown.app.screen, LinePopup)
        await shown.press("escape")
        assert source.orders == []
        await shown.press("d", "enter")
        assert source.orders == [("undrain", "ops")]


@pytest.mark.parametrize("write", [True, False])
async def test_a_restart_needs_write_and_a_yes(*, write):
    source = FakeSource()
    async with opened(source, write=write) as shown:
        text = await shown.press("r")
        assert ("vacnet target restart lhcb-prod" in text) != write
        await shown.press("escape")
        assert source.orders == []
        await shown.press("r", "enter")
        assert source.orders == [("restart", "lhcb-prod", "ops")] * write


@pytest.mark.parametrize(
    "kind",
    [{"stays": True}, {}, {"spare": 2}, {"stays": True, "held_here": True}],
    ids=["long-running", "pilots", "spares", "held"],
)
def test_a_dialog_says_what_happens_to_this_kind_of_machine(kind):
    target = make_target("shop", **kind)
    host = msgspec.structs.replace(scenes.VAC01, processors_by_target={"shop": 1})
    elsewhere = make_target("other", stays=not target.stays)
    orders = (
        dashboard_keys.hold(target, HERE, "ops"),
        dashboard_keys.restart(target, "ops"),
        dashboard_keys.drain(host, "ops", (target, elsewhere)),
        dashboard_keys.stop(make_machine(1, "shop", "running", stays=target.stays), "ops"),
    )
    wording.check([f"{order.title}: {order.consequence}" for order in orders])


def test_undrain_reports_a_setting_that_still_drains():
    line = "[factory] draining = true"

    class Kept(FakeSource):
        def undrain(self, who=""):
            return msgspec.structs.replace(super().undrain(who), in_settings=line, setting=line)

    text = dashboard_keys.drain(DRAINING_HERE.factories[0], "ops", ()).give(Kept(), "")
    assert line in text


@pytest.mark.parametrize("order", GIVEN)
async def test_without_write_there_is_the_command_to_run(order):
    source = FakeSource(state=GIVEN[order][0].state)
    async with opened(source, asked=("--socket", "/s")) as shown:
        text = await shown.press(*GIVEN[order][1])
        assert "vacnet space --write --socket /s" in text
        assert "--reason REASON" in text
        assert source.orders == []


@pytest.mark.parametrize("write", [True, False])
async def test_without_ssh_an_order_for_another_host_is_shown_as_a_command(*, write):
    source = FakeSource()
    async with opened(source, write=write) as shown:
        text = await shown.press("2", "down", "d")
        assert "vac02.example.org" in text
        assert "vacnet drain --factory vac02.example.org --reason REASON" in text
        text = await shown.press("escape", "enter", "x")
        assert "vacnet stop 1795520000_lhcb-prod_00 --factory vac02.example.org" in text
        assert source.orders == []


async def test_orders_and_logs_of_another_host_go_through_its_own_connection():
    here, there, reached = FakeSource(), FakeSource(), []

    def reach(factory, arguments):
        reached.append((factory, arguments[0]))
        return nullcontext(there)

    async with opened(here, write=True, reach=reach) as shown:
        await shown.press("2", "down", "d", "x", "enter")
        await shown.press("escape", "enter", "l")
        await shown.press("escape", "x", "y", "enter")
    assert reached == [("vac02.example.org", command) for command in ("drain", "logs", "stop")]
    assert (len(here.orders), len(there.orders)) == (0, 3)


async def test_an_observer_is_shown_where_to_give_an_order():
    async with opened(observes=True) as shown:
        await shown.press("h")
        assert HERE in shown.app.screen.text
        wording.check(shown.app.screen.text)


async def test_an_order_that_is_refused_says_why():
    source = FakeSource(failing={"hold": "not allowed: ask root"})
    async with opened(source, write=True) as shown:
        assert "not allowed: ask root" in await shown.press("h", "x", "enter")


@given(st.text(min_size=1))
def test_nothing_from_a_name_reaches_a_shell_unquoted(name):
    target = msgspec.structs.replace(scenes.LHCB, name=name)
    machine = make_machine(1, "lhcb-prod", "running", id=name, factory=HERE)
    hold, stop = dashboard_keys.hold(target, HERE, "ops"), dashboard_keys.stop(machine, "ops")
    assert shlex.split(hold.command(HERE)) == ["vacnet", "target", "hold", name, "--reason", "REASON"]
    assert shlex.split(stop.command(HERE)) == ["vacnet", "stop", name, "--reason", "REASON"]
