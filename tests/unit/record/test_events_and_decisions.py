"""Events and decisions: bounded, in order, with serials that are used once."""

import sqlite3
from pathlib import Path

import pytest

from vacnet.api.rules import Decision, Reason
from vacnet.record import schema, state
from vacnet.record.state import EVENT_SECONDS_MAX, EVENTS_MAX


async def test_events_page_by_serial_and_none_means_the_newest(record):
    for number in range(10):
        record.add_event("machine.started", {"number": number}, warning=number == 3)
    page = await record.events(3, 4)
    assert [(event.serial, event.fields["number"]) for event in page] == [(4, 3), (5, 4), (6, 5), (7, 6)]
    assert [event.warning for event in page] == [True, False, False, False]
    assert [event.serial for event in await record.events(None, 3)] == [8, 9, 10]
    assert await record.events(10, 5) == []


async def test_an_event_with_a_value_that_json_has_no_form_for_is_kept_as_text(record):
    record.add_event("odd", {"path": Path("/var/lib"), "bytes": b"\xff", "none": None, "list": (1, 2)})
    (event,) = await record.events(None, 1)
    assert event.fields == {"path": "/var/lib", "bytes": "/w==", "none": None, "list": [1, 2]}


async def test_fields_changed_by_their_giver_later_do_not_change_the_event(record):
    fields = {"machines": 1}
    record.add_event("counted", fields)
    fields["machines"] = 2
    assert [event.fields for event in await record.events(None, 1)] == [{"machines": 1}]


async def test_what_the_kernel_dropped_is_added_up_since_a_moment(record, clocks):
    record.add_event("gossip.dropped", {"datagrams": 5}, warning=True)
    clocks.wall += 100
    record.add_event("gossip.dropped", {"datagrams": 7}, warning=True)
    record.add_event("gossip.else", {"datagrams": 9})
    assert await record.dropped(clocks.wall - 100) == 12
    assert await record.dropped(clocks.wall) == 7
    assert await record.dropped(clocks.wall + 1) == 0


async def test_a_decision_comes_back_with_its_reasons(record):
    reasons = (
        Reason("mandelbrot", "chosen", "largest deficit", {"deficit": 3.5, "share": 1}),
        Reason("idle", "window.back-off", "for 12 s yet", {"opener": "node2"}),
    )
    decision = Decision(at=5_000.0, chosen="mandelbrot", reasons=reasons)
    record.add_decision(decision)
    _, kept = await record.decision_at(2e12)
    assert kept == decision


async def test_a_decision_of_a_moment_gone_by_is_found(record):
    record.add_decision(Decision(at=1.0, chosen="mandelbrot", reasons=()))
    made, found = await record.decision_at(2e12)
    assert found.chosen == "mandelbrot"
    assert await record.decision_at(made - 0.001) is None


@pytest.fixture
def connection():
    connection = sqlite3.connect(":memory:", isolation_level=None)
    schema.migrate(connection)
    yield connection
    connection.close()


@pytest.mark.medium
def test_a_ring_is_bounded_by_count_and_keeps_the_newest(connection):
    connection.execute("BEGIN")
    added = EVENTS_MAX + 3 * state.PRUNE_EVERY
    for number in range(added):
        state.add_event(connection, 1e9, "n", {"number": number}, warning=False)
    (count,) = connection.execute("SELECT count(*) FROM events").fetchone()
    assert EVENTS_MAX <= count < EVENTS_MAX + state.PRUNE_EVERY
    assert state.events(connection, None, 1)[0].fields == {"number": added - 1}


def test_a_ring_is_bounded_by_age_and_never_uses_a_serial_twice(connection):
    for _ in range(state.PRUNE_EVERY - 1):
        state.add_event(connection, 0.0, "old", {}, warning=False)
    state.add_event(connection, EVENT_SECONDS_MAX + 1, "new", {}, warning=False)
    assert [event.name for event in state.events(connection, 0, 1000)] == ["new"]
    connection.execute("DELETE FROM events")
    state.add_event(connection, EVENT_SECONDS_MAX + 1, "newer", {}, warning=False)
    assert [event.serial for event in state.events(connection, 0, 10)] == [state.PRUNE_EVERY + 1]
