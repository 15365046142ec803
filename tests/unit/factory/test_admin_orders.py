"""Drains and holds as the record keeps them, and what they mean beside the settings."""

import time
from types import SimpleNamespace

import msgspec
import pytest

from tests import wording
from vacnet.config.sections import FactorySettings
from vacnet.factory.control import orders
from vacnet.factory.holds_and_drains import (
    Drain,
    Holds,
    HostHold,
    after_undrain,
    deadline,
    decode_drains,
    decode_holds,
    draining,
    encode_drains,
    encode_holds,
    with_drain,
)
from vacnet.fetch.gocdb import Outage
from vacnet.gossip.rows import Hold

pytestmark = pytest.mark.usefixtures("utc")


def _drain(**changes):
    values = {"reason": "new DIMMs", "who": "andrew", "since": time.time(), **changes}
    return Drain(**values)


def _settings(**changes):
    return FactorySettings(name="f", processors=1, **changes)


def test_a_drain_is_described_with_time_reason_and_user():
    since = time.time()
    clock = time.strftime("%H:%M", time.gmtime(since))
    assert f" {clock}" in _drain(since=since).summary()
    assert time.strftime("%Y-%m-%d") not in _drain(since=since).summary()
    wording.check([_drain(since=0.0).summary(), _drain(since=0.0, now=True).summary()])


def test_a_time_that_is_near_is_reported_to_the_second():
    wording.check([_drain(since=0.0, by=by).in_full() for by in (20.0, 3_620.0)])


def test_a_machine_that_is_being_ended_does_not_last_until_its_deadline():
    now = time.time()
    running = SimpleNamespace(grace_seconds=30.0, state="running", deadline=now + 86_400)
    stopping = SimpleNamespace(grace_seconds=30.0, state="stopping", deadline=now + 86_400)
    assert orders.ends_by(running) == running.deadline
    assert now < orders.ends_by(stopping) < now + 3_600


def test_another_day_is_reported_with_its_date():
    wording.check(_drain(since=0.0, by=90_000.0, boot_id="b").in_full())


def test_stored_drains_are_restored_and_older_releases_read_the_oldest():
    drains = _drain(by=5.0), _drain(reason="switch", boot_id="boot-1", range_id="rack")
    assert decode_drains(encode_drains(drains)) == drains
    assert msgspec.json.decode(encode_drains(drains), type=Drain) == drains[0]
    assert decode_drains(encode_drains(())) == ()


@pytest.mark.parametrize(
    ("given", "left"),
    [
        ("memory, switch@rack", "memory switch"),
        ("memory, switch@rack, @rack", "memory"),
        ("memory, switch@rack, @rack, @rack", "memory"),
        ("memory, switch@rack, @half", "memory"),
        ("memory, switch@rack, @", ""),
        ("memory, switch@rack, hurry@rack", "memory hurry"),
        ("memory, switch@rack, switch@half", "memory switch"),
        ("memory, switch@rack, switch, @rack", "memory"),
        ("memory, switch@rack, memory, @half", "memory"),
        ("memory, switch@rack, disk", "disk"),
        ("switch@rack, memory, @rack", "memory"),
        ("switch@rack, switch, @rack", ""),
        ("switch@rack, @half", ""),
        ("switch@rack, power@row, @row, @row", "switch"),
        ("switch@rack, power@row, @rack", "power"),
        ("switch@rack, power@row, @row, @rack", ""),
        ("kernel, @rack", ""),
        ("kernel, kernel@rack, @rack", ""),
    ],
)
def test_an_order_for_a_range_keeps_drains_with_other_reasons(given, left):
    """`REASON@RANGE` drains, and `@RANGE` undrains; without a range, the order is for this host alone."""
    drains = ()
    for reason, _, range_id in (order.partition("@") for order in given.split(", ")):
        new = _drain(reason=reason, range_id=range_id)
        drains = with_drain(drains, new) if reason else after_undrain(drains, range_id)
    assert [one.reason for one in drains] == left.split()


@pytest.mark.parametrize("kept", ["{", "[]", '{"reason": 1}'])
def test_an_invalid_stored_drain_is_an_error(kept):
    with pytest.raises(ValueError, match=r"."):
        decode_drains(kept)


def test_either_the_settings_or_an_order_drain():
    assert draining(_settings(), ()) == ""
    assert draining(_settings(draining=True), ()) == "[factory] draining = true"
    assert draining(_settings(), [_drain(since=0.0)]) == _drain(since=0.0).summary()
    both = draining(_settings(draining=True), [_drain(since=0.0)])
    assert both.endswith("(andrew); [factory] draining = true")


def test_an_outage_of_the_site_drains_beside_an_order_with_its_own_deadline():
    outage = Outage(start=21_600.0, end=140_400.0, description="Cooling")
    told = draining(_settings(draining=True), [_drain(since=0.0)], outage)
    wording.check(told)
    assert deadline(_settings(shutdown_time=500), [_drain(by=400.0)], 300.0) == 300.0


def test_the_earlier_of_two_deadlines_counts():
    assert deadline(_settings(), [_drain()]) is None
    assert deadline(_settings(shutdown_time=500), [_drain(by=400.0)]) == 400.0
    assert deadline(_settings(shutdown_time=300), [_drain(by=400.0)]) == 300
    assert deadline(_settings(), [_drain(since=100.0, now=True)]) == 100.0
    assert deadline(_settings(), [_drain(by=300.0), _drain(), _drain(by=400.0)]) == 300.0


HERE = HostHold(reason="bad image", who="andrew", since=1_700_000_000.0)
SAID = Hold(3, "f2", 90.0, held=True, reason="ticket 4711")


def test_stored_holds_are_restored():
    holds = Holds().with_here("a", HERE).with_space("b", SAID, wall=1000.0, now=100.0)
    assert decode_holds(encode_holds(holds)) == holds
    assert decode_holds("") == Holds()


def test_a_hold_of_the_space_is_as_old_after_a_boot_as_before():
    holds = Holds().with_space("b", SAID, wall=1000.0, now=100.0)
    assert holds.for_gossip(wall=1500.0, now=5.0) == {
        "b": Hold(3, "f2", -505.0, held=True, reason="ticket 4711")
    }
    assert holds.for_gossip(wall=10.0, now=5.0)["b"].at == 5.0


def test_a_hold_of_this_host_is_replaced_and_ended():
    holds = Holds().with_here("a", HERE)
    assert holds.summaries()["a"].endswith("bad image (andrew)")
    assert holds.with_here("a", None).summaries() == {}


def test_invalid_stored_holds_are_an_error():
    with pytest.raises(ValueError, match="Expected `object`"):
        decode_holds('{"here": 7}')
