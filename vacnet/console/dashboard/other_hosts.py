"""Drains and updates of other hosts, in the form of events: a factory records only its own.

They are the differences between the views that the dashboard gets. Earlier ones are the marks of the
timeline, which do not tell when a drain ended.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from itertools import count

from vacnet.api.answers import SpaceState
from vacnet.api.history import EventState
from vacnet.api.space import FactoryState
from vacnet.api.timeline import DRAIN, UPDATE, Mark
from vacnet.console.dashboard.data import EVENTS_KEPT

_SINCE = re.compile(r"^draining since .*?\d: ")
"""How the note of an ordered drain begins; a line has its own time."""


class OtherHosts:
    """Collects what happens to the other hosts."""

    def __init__(self) -> None:
        self.events: list[EventState] = []
        """Oldest first. The list is replaced when it changes."""
        self._first: SpaceState | None = None
        self._has_marks = False
        self._last_live: dict[str, FactoryState] = {}
        self._serials = count(-1, -1)

    def see(self, space: SpaceState) -> None:
        """Add what has changed since each host was last seen live."""
        self._first = self._first or space
        for new in space.factories:
            if new.itself or not new.is_live or not new.version:
                continue
            old = self._last_live.get(new.name, new)
            self._last_live[new.name] = new
            if new.version != old.version:
                self._add(space.time, "factory.updated", new.name, version=new.version)
            if new.flags == old.flags or new.is_draining == old.is_draining:
                continue
            if new.is_draining:
                self._add(space.time, "factory.draining", new.name, why=_reason(new))
            else:
                self._add(space.time, "factory.undrained", new.name)

    def recall(self, marks: Sequence[Mark]) -> None:
        """Add what happened before the first view. Only once: later timelines merge their marks anew."""
        first = self._first
        if first is None or self._has_marks:
            return
        self._has_marks = True
        reasons = {host.name: _reason(host) for host in first.factories if host.is_draining}
        for mark in sorted(marks, key=lambda mark: -mark.time):
            for name in mark.names:
                if name == first.factory or mark.time > first.time:
                    continue
                if mark.kind == UPDATE:
                    self._add(mark.time, "factory.updated", name, version=mark.version)
                elif mark.kind == DRAIN and name in reasons:
                    self._add(mark.time, "factory.draining", name, why=reasons.pop(name))
                elif mark.kind == DRAIN:
                    self._add(mark.time, "factory.drained-earlier", name)

    def _add(self, time: float, name: str, factory: str, **more: str) -> None:
        fields: dict[str, object] = {"factory": factory, **more}
        event = EventState(
            serial=next(self._serials),
            time=time,
            name=name,
            fields=fields,
            warning=name == "factory.draining",
        )
        self.events = sorted([*self.events, event], key=lambda event: event.time)[-EVENTS_KEPT:]


def _reason(host: FactoryState) -> str:
    return _SINCE.sub("", host.note)
