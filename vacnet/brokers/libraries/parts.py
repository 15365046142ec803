"""What the module of a queue library declares, and how it is found."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from importlib import import_module

import msgspec

from vacnet.brokers.redis_ages import Ages
from vacnet.brokers.redis_layout import Layout
from vacnet.brokers.workers.source import Source
from vacnet.config.libraries.kinds import LIBRARIES, QueueKind
from vacnet.config.queue import Queue, Server
from vacnet.problems import Problem

Probe = Callable[[Queue, Server, str], Awaitable[Problem | None]]
"""Asks a server for `config check`. The last argument is the file of trusted certificates."""


class Parts(msgspec.Struct, frozen=True, kw_only=True):
    """What reads a kind of queue on Redis."""

    layout: type[Layout]
    ages: type[Ages] = Ages
    reports: type[Source] | None = None
    """Needed if its `Library` `has_reports`."""
    why_uncounted: Probe | None = None
    """Finds out what hides some of the jobs."""
    why_unheard: Probe | None = None
    """Finds out what hides the reports of workers."""


def parts_of(kind: QueueKind) -> Parts:
    """Return the parts of a kind on Redis. This blocks at first: a site imports only those that it uses."""
    if kind not in LIBRARIES:
        return Parts(layout=Layout)
    parts: Parts = import_module(f"{__package__}.{kind}").PARTS
    return parts
