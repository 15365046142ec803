"""What the record says about the past: events, how machines ended, and what they used.

Fields may be added but never renamed.
"""

from __future__ import annotations

import msgspec


class EventState(msgspec.Struct, frozen=True, kw_only=True):
    """A recorded event, of a kind that is also logged."""

    serial: int
    time: float
    name: str
    fields: dict[str, object]
    warning: bool


class TallyState(msgspec.Struct, frozen=True, kw_only=True):
    """A target's machines that ended the same way here within the same hour (UTC)."""

    target: str
    kind: str
    """`VM`, `DC`, `SC` or `PR`; empty: unknown."""
    outcome: str
    """`ok`, `nowork`, `error` or `neutral`."""
    code: int
    hour: float
    """The start of the hour, in Unix seconds."""
    ended: int
    ran: int
    """How many of them ran at all."""
    lived_seconds: float
    """Total for those that ran."""
    last: float
    """When the last of them ended, in Unix seconds."""
    words: str
    """The message of the last one; empty: unknown."""
    factory: str = ""
    """Where they ended; empty: on the factory that answers."""


class AccountedMachine(msgspec.Struct, frozen=True, kw_only=True):
    """A machine that ran and has ended, with the data accounting needs."""

    serial: int
    """Rises with each machine that ends on its factory, whatever the clock does."""
    uuid: str
    name: str
    target: str
    accounting_fqan: str
    processors: int
    memory_bytes: int
    memory_peak_bytes: int
    benchmark_name: str
    benchmark_per_processor: float
    """0: not set."""
    started: float
    """Unix time, like `ended`; if the clock jumped in between, they are not `wall_seconds` apart."""
    ended: float
    wall_seconds: float
    cpu_seconds: float
    outcome: str
    """`ok`, `nowork`, `error` or `neutral`."""
    code: int


class AccountingOwner(msgspec.Struct, frozen=True, kw_only=True):
    """The site, space and factory to which the work is credited."""

    site: str
    space: str
    factory: str
    benchmark_name: str = ""
    benchmark_per_processor: float = 0.0
    """The current value, for machines that ended before `benchmark` was set; 0: not set."""
