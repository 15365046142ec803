"""What an order to wake a target does, and how often."""

import math

import pytest

from tests.unit.agent.small_space import (
    BACK_OFF,
    HERE,
    NOW,
    OPEN,
    PROBING,
    TARGET,
    WOKEN,
    counted,
    make_report,
    make_status,
)
from vacnet.agent.waking import WakeOrders
from vacnet.decide.target_status import Claim
from vacnet.gossip.rows import BackoffWindow

PAUSED = make_status(window=BackoffWindow(1, "other", NOW, length_seconds=3600.0, streak=4))


def wake(orders, status, at=NOW):
    orders.ordered_at = at
    return orders.carry_out(status, HERE, at)


def test_without_an_order_nothing_is_due():
    assert WakeOrders().due(PAUSED, NOW) == math.inf
    assert WakeOrders().carry_out(PAUSED, HERE, NOW) is None


@pytest.mark.parametrize("window", [BACK_OFF, PROBING], ids=["in a back-off", "before the probe"])
def test_waking_opens_the_next_window_without_a_back_off(window):
    assert wake(WakeOrders(), make_status(window=window)) == BackoffWindow(2, HERE, NOW, 0.0, streak=0)


@pytest.mark.parametrize(
    "status",
    [
        pytest.param(make_status(window=WOKEN), id="is woken already"),
        pytest.param(make_status(claims=(Claim("other", 0, NOW + 30),)), id="has a claimed probe"),
        pytest.param(make_status(TARGET, PROBING, make_report("other", proofs=1, tickets=1)), id="grows"),
        pytest.param(make_status(window=OPEN), id="is open"),
    ],
)
def test_waking_leaves_the_window_of_a_target_that(status):
    assert wake(WakeOrders(), status) == status.window


@pytest.mark.parametrize(
    ("proof_started_at", "waits"),
    [
        pytest.param(None, True, id="no work yet"),
        pytest.param(NOW - 1, True, id="work before the order"),
        pytest.param(NOW + 1, False, id="work after the order"),
    ],
)
def test_an_order_waits_for_the_verdict_of_a_running_probe(proof_started_at, waits):
    orders = WakeOrders(ordered_at=NOW)
    window = orders.carry_out(make_status(taken=1, proof_started_at=proof_started_at), HERE, NOW + 5)
    assert (window is None) is waits


def test_orders_that_bring_no_work_are_carried_out_ever_further_apart_up_to_a_minute():
    orders = WakeOrders()
    times = [second for second in range(200) if wake(orders, PAUSED, NOW + second)]
    assert times == [0, 5, 15, 35, 75, 135, 195]


def test_an_order_that_comes_too_early_is_kept_for_its_time():
    orders = WakeOrders()
    wake(orders, PAUSED)
    wake(orders, PAUSED, NOW + 1)
    assert orders.due(PAUSED, NOW + 1) == NOW + 5
    assert orders.carry_out(PAUSED, HERE, NOW + 5) is not None


@pytest.mark.parametrize(
    ("proof_started_at", "is_carried_out"),
    [pytest.param(NOW - 1, False, id="older work"), pytest.param(NOW, True, id="work since")],
)
def test_an_order_need_not_wait_if_the_last_one_brought_work(proof_started_at, is_carried_out):
    orders = WakeOrders()
    wake(orders, PAUSED)
    window = wake(orders, make_status(window=BACK_OFF, proof_started_at=proof_started_at), NOW + 1)
    assert (window is not None) is is_carried_out


@pytest.mark.parametrize(("later", "streak"), [(599, 4), (600, 0)])
def test_waking_again_in_vain_keeps_the_streak_for_ten_minutes(later, streak):
    orders = WakeOrders()
    wake(orders, PAUSED)
    assert wake(orders, PAUSED, NOW + later).streak == streak


def test_a_probe_goes_first_if_the_back_off_began_although_jobs_were_counted():
    assert wake(WakeOrders(), make_status(window=PAUSED.window, demand=counted(30))).streak == 1
