"""The events of all factories come in the order of time, and their number is bounded."""

import time

import msgspec
import pytest

from tests import codes
from vacnet.api.answers import RefusedError
from vacnet.api.events import OF_FACTORY_MAX, OF_SPACE_MAX, EventFilter
from vacnet.api.history import EventState
from vacnet.factory.queries.space_events import own_events, parse_query, space_events
from vacnet.record.store import Record


def answering(times):
    async def ask(name):
        if name not in times:
            raise RefusedError(409, "remote.too-old")
        return [EventState(serial=1, time=at, name="x", fields={}, warning=False) for at in times[name]]

    return ask


async def test_the_newest_events_are_merged_and_hosts_without_an_answer_are_named():
    ask = answering({"a": [1, 4, 5], "b": [2, 3, 6]})
    found = await space_events(EventFilter(tail=4), "abc", {"d": "remote.silent"}, ask)
    assert [(one.factory, one.event.time) for one in found.events] == [("b", 3), ("a", 4), ("a", 5), ("b", 6)]
    assert (found.missing, found.complete_since) == ({"c": "remote.too-old", "d": "remote.silent"}, 0)


async def test_the_list_begins_where_it_has_the_events_of_all_hosts():
    ask = answering({"busy": range(100, 100 + OF_FACTORY_MAX), "quiet": [50, 150]})
    found = await space_events(EventFilter(), ["busy", "quiet"], {}, ask)
    assert (found.complete_since, len(found.events)) == (100, OF_FACTORY_MAX + 1)


async def test_many_hosts_give_a_bounded_answer():
    times = {f"wn{number}": range(1, 501) for number in range(50)}
    found = await space_events(EventFilter(), list(times), {}, answering(times))
    assert (found.complete_since, len(found.events)) == (301, OF_SPACE_MAX)


async def test_a_factory_searches_all_its_events(tmp_path):
    clocks = {"wall": time.time, "boottime": time.monotonic, "boot_id": "boot"}
    record = await Record.open(tmp_path / "vacnet.db", factory="wn01", **clocks)
    for number in range(2100):
        record.add_event("machine.ended", {"target": f"t{number % 1000}", "number": number}, warning=False)
        if number % 100 == 99:
            await record.events(None, 1)  # a full queue drops events
    found = await own_events(record, EventFilter(target="t0", names=("machine.*",)))
    last = await own_events(record, EventFilter(tail=2))
    await record.close()
    assert [one.fields["number"] for one in (*found, *last)] == [0, 1000, 2000, 2098, 2099]


@pytest.mark.parametrize(
    ("text", "code"),
    [
        (msgspec.json.encode(EventFilter(names=("x" * 200,))).decode(), "events.long-filter"),
        ('["","",[],false,0,0]', "events.bad-filter"),
        ("", "events.bad-filter"),
    ],
)
def test_a_bad_query_is_refused(text, code):
    with codes.raises(RefusedError, code):
        parse_query(text)
