"""Writes the events of a factory to its log and its record, and keeps its warnings."""

from __future__ import annotations

from collections import Counter

from vacnet import __version__
from vacnet.agent.events import Notify
from vacnet.config.site import Settings
from vacnet.factory.health.warnings import Warnings
from vacnet.factory.logs import log_event, log_failure
from vacnet.factory.systemd import notify_systemd
from vacnet.gossip.constants import SENDER_WARNING_SECONDS
from vacnet.problems import Problem
from vacnet.quantities import plural
from vacnet.record.store import Record
from vacnet.view.notices import OTHER_VERSION

TRACEBACKS_MAX = 10
"""How many datagrams that crashed the agent are logged with a traceback. All of them are counted."""
OTHER_VERSION_SHOWN_SECONDS = 2 * SENDER_WARNING_SECONDS
"""Longer than the agent takes to repeat this warning, so that it stays visible while it is true."""


class EventLog:
    """The events and warnings of one factory."""

    def __init__(self, record: Record) -> None:
        self._record = record
        self._tracebacks = 0
        self.counts: Counter[str] = Counter()
        """By the name of the event."""
        self.warnings = Warnings(self.notify)

    def notify(self, event: Notify) -> None:
        """Write an event to the log and to the record. If the disk is full, the log still gets it."""
        self.counts[event.name] += 1
        log_event(event.name, event.fields, warning=event.warning)
        self._record.add_event(event.name, event.fields, warning=event.warning)
        if event.name == OTHER_VERSION:
            problem = Problem(event.name, str(event.fields["why"]))
            self.warnings.show_for(OTHER_VERSION_SHOWN_SECONDS, problem)

    def started(self, settings: Settings, machines: int, targets: int) -> None:
        """Tell the log and systemd that the factory is ready."""
        fields = {
            "factory": settings.factory.name,
            "space": settings.space.name,
            "version": __version__,
            "listen": ", ".join(settings.space.listen),
            "control": settings.control.socket,
            "state_directory": settings.state_directory,
            "machines": machines,
            "targets": targets,
        }
        self.notify(Notify("factory.started", fields))
        notify_systemd(READY=1, STATUS=f"{plural(machines, 'machine')} adopted")

    def datagram_broke_agent(self, error: Exception) -> None:
        self._tracebacks += 1
        if self._tracebacks <= TRACEBACKS_MAX:
            log_failure("datagram.broke", error)
