"""The events of all factories: which are wanted, and the answer."""

from __future__ import annotations

from fnmatch import fnmatchcase
from typing import Annotated

import msgspec

from vacnet.api.history import EventState

OF_FACTORY_MAX = 1000
OF_SPACE_MAX = 10_000
"""The most events that one factory sends, and that an answer has. The newest are kept."""


class EventFilter(msgspec.Struct, frozen=True, array_like=True):
    """Which events are wanted; an empty field matches all. It is short, because it must fit into a query."""

    target: str = ""
    machine: str = ""
    """Name or id."""
    names: tuple[str, ...] = ()
    """Patterns such as `machine.*`; one of them must match."""
    warnings: bool = False
    since: float = 0.0
    """Unix seconds."""
    tail: Annotated[int, msgspec.Meta(ge=1, le=OF_SPACE_MAX)] = OF_SPACE_MAX

    def matches(self, event: EventState) -> bool:
        fields = event.fields
        return (
            event.time >= self.since
            and (event.warning or not self.warnings)
            and self.target in ("", fields.get("target"))
            and self.machine in ("", fields.get("machine"), fields.get("id"))
            and (not self.names or any(fnmatchcase(event.name, name) for name in self.names))
        )


class HostEvent(msgspec.Struct, frozen=True, kw_only=True):
    """An event of any factory: one line of the output of `vacnet events --space`."""

    schema: int = 1
    factory: str
    event: EventState


class SpaceEvents(msgspec.Struct, frozen=True, kw_only=True):
    """`GET /v1/space/events?query=JSON`: the newest events of all live factories, oldest first."""

    schema: int = 1
    events: tuple[HostEvent, ...]
    complete_since: float = 0.0
    """Events before this time are left out because there are too many. 0 if there are not."""
    missing: dict[str, str]
    """Factories whose events are not listed, each with the reason, such as `remote.silent`."""
