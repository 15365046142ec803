"""Events as a story: one line for each machine, and one for a run of events of the same kind.

Trouble is never folded. A line is an event too, so that it can be filtered and opened like any other.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Mapping, Sequence
from itertools import groupby

from msgspec.structs import replace

from vacnet.api.answers import SpaceState
from vacnet.api.conditions import TOPICS
from vacnet.api.history import EventState

LIFE = frozenset({"machine.starting", "machine.started", "machine.proved", "machine.ended"})
"""The steps of a machine's life; its line shows the last one."""
FOLDED = "folded"
"""The field that lists the subjects of a folded line."""
SENTENCES: Mapping[str, str] = {
    "machine.starting": "starting for {target}",
    "machine.started": "started for {target}",
    "machine.proved": "found work for {target}",
    "machine.ended": "ended for {target}: {outcome}, {message}",
    "factory.live": "joined",
    "factory.silent": "became unreachable",
    "factory.departed": "stopped",
    "factory.started": "started with vacnet {version}",
    "factory.stopped": "stopped; machines left running: {machines}",
    "factory.updated": "updated to vacnet {version}",
    "factory.draining": "is draining: {why}",
    "factory.drained-earlier": "began a drain that has since ended",
    "factory.drained-by-order": "{drain}",
    "factory.undrained": "stopped draining",
    "target.woken": "woken by {who}",
    "loop.stalled": "stalled for {seconds} s",
    "veto.began": "starts nothing: {why}",
    "veto.ended": "{condition} no longer blocks new machines",
    **{f"{topic}.bad": "{why}" for topic in TOPICS},
    **{f"{topic}.good": f"the warning `{topic}` has ended" for topic in TOPICS},
}
"""Other events are shown with their name and fields."""


def story(events: Sequence[EventState]) -> list[EventState]:
    """Return the lines for some events; both are oldest first."""
    lines = []
    for _, run in groupby(_last_steps(events), _kind):
        *earlier, last = alike = list(run)
        subjects = {FOLDED: [subject(event) for event in alike]} if earlier else {}
        lines.append(replace(last, fields=last.fields | subjects))
    return lines


def with_others(
    own: Sequence[EventState], others: Sequence[EventState], space: SpaceState
) -> list[EventState]:
    """Return the events of this host and those of the others up to the time of `space`, oldest first."""
    named = [
        replace(event, fields={"factory": space.factory} | event.fields)
        if event.name.startswith("factory.") and event.name in SENTENCES
        else event
        for event in own
    ]
    earlier = [event for event in others if event.time <= space.time]
    return sorted([*named, *earlier], key=lambda event: event.time)


def is_trouble(event: EventState) -> bool:
    return event.warning or event.fields.get("outcome") == "error"


def subject(event: EventState) -> str:
    """Return the machine, factory or target that an event is about; empty: none."""
    return str(next(filter(None, map(event.fields.get, ("machine", "factory", "target"))), ""))


def sentence(event: EventState) -> str:
    """Return what happened to the subject; empty if there is no sentence for this kind of event."""
    return SENTENCES.get(event.name, "").format_map(defaultdict(str, event.fields)).rstrip(",: ")


def _last_steps(events: Sequence[EventState]) -> list[EventState]:
    """Replace the steps of each machine by its last one, with the fields of all."""
    kept: dict[object, EventState] = {}
    for number, event in enumerate(events):
        machine = str(event.fields.get("id") or subject(event)) if event.name in LIFE else ""
        before = kept.pop(machine, None)
        fields = before.fields | event.fields if before else event.fields
        is_last = not machine or is_trouble(event) or event.name == "machine.ended"
        kept[number if is_last else machine] = replace(event, fields=fields)
    return list(kept.values())


def _kind(event: EventState) -> object:
    """Return what the events of a run have in common."""
    return (event.name, sentence(event)) if event.name in SENTENCES and not is_trouble(event) else object()
