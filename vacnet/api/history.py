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
    """`VM`, `DC`, `SC` or `PR`. Empty if unknown."""
    outcome: str
    """`ok`, `nowork`, `error` or `neutral`."""
    code: int
    hour: float
    """The start of the hour, in Unix seconds."""
    ended: int
    ran: int
    """How many of these machines started running."""
    lived_seconds: float
    """The total run time of these machines."""
    last: float
    """When the last of these machines ended, in Unix seconds."""
    words: str
    """The message of the last machine. Empty if unknown."""
    factory: str = ""
    """The factory on which they ended. Empty for the responding factory."""


class AccountedMachine(msgspec.Struct, frozen=True, kw_only=True):
    """A machine that ran and has ended, with the data accounting needs."""

    serial: int
    """Increases with each machine that ends on its factory, even if the clock is set back."""
    uuid: str
    name: str
    target: str
    accounting_fqan: str
    processors: int
    memory_bytes: int
    memory_peak_bytes: int
    benchmark_name: str
    benchmark_per_processor: float
    """0 if `benchmark` is not set."""
    started: float
    """Unix time, like `ended`. If the clock jumped in between, the difference is not `wall_seconds`."""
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
    """The current value, which is used for machines that ended before `benchmark` was set. 0 if it is not
    set."""
