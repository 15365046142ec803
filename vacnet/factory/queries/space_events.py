"""Collects the events of all live factories. Each factory filters its own, so that few are sent."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping, Sequence
from http import HTTPStatus

import msgspec

from vacnet.api.answers import RefusedError
from vacnet.api.events import OF_FACTORY_MAX, OF_SPACE_MAX, EventFilter, HostEvent, SpaceEvents
from vacnet.api.history import EventState
from vacnet.factory.queries.ask_all import ask_all
from vacnet.factory.queries.documents import SUBJECT
from vacnet.gossip.constants import ITEM_KEY_BYTES_MAX
from vacnet.record.store import Record

PAGE = 1000


def parse_query(text: str) -> EventFilter:
    """Read a query from its JSON; raise RefusedError if it is invalid or too long to be sent on."""
    if len((SUBJECT + text).encode(errors="replace")) > ITEM_KEY_BYTES_MAX:
        remedy = "use fewer or shorter names, such as `machine.*`"
        raise RefusedError(HTTPStatus.BAD_REQUEST, "events.long-filter", "the filters are too long", remedy)
    try:
        return msgspec.json.decode(text, type=EventFilter)
    except (msgspec.MsgspecError, UnicodeError) as error:
        raise RefusedError(HTTPStatus.BAD_REQUEST, "events.bad-filter", f"query: {error}") from None


async def own_events(record: Record, query: EventFilter) -> list[EventState]:
    """Return the newest events that match, oldest first."""
    most = min(query.tail, OF_FACTORY_MAX)
    found: list[EventState] = []
    page = await record.events(None, PAGE)
    while page:
        found = [*filter(query.matches, page), *found]
        if len(found) >= most or all(event.time < query.since for event in page):
            break
        last = page[0].serial - 1
        page = [event for event in await record.events(max(0, last - PAGE), PAGE) if event.serial <= last]
    return found[-most:]


async def space_events(
    query: EventFilter,
    live: Sequence[str],
    silent: Mapping[str, str],
    ask: Callable[[str], Awaitable[list[EventState]]],
) -> SpaceEvents:
    """Merge the answers in the order of time. `live` includes this factory."""
    events: list[HostEvent] = []
    cut_at = [0.0]

    def keep_newest() -> None:
        events.sort(key=lambda one: (one.event.time, one.factory, one.event.serial))
        if len(events) > query.tail == OF_SPACE_MAX:
            cut_at.append(events[-query.tail].event.time)
        del events[: -query.tail]

    def take(name: str, answer: list[EventState]) -> bool:
        events.extend(HostEvent(factory=name, event=one) for one in answer[-OF_FACTORY_MAX:])
        if len(answer) >= OF_FACTORY_MAX and query.tail > OF_FACTORY_MAX:
            cut_at.append(answer[-OF_FACTORY_MAX].time)
        if len(events) > 2 * OF_SPACE_MAX:
            keep_newest()
        return True

    missing = await ask_all(live, ask, take)
    keep_newest()
    since = max(cut_at)
    complete = tuple(one for one in events if one.event.time >= since)  # or some hosts would seem quiet
    return SpaceEvents(events=complete, complete_since=since, missing={**missing, **silent})
