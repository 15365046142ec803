"""The record's data types and errors.

Each field of `MachineRecord` is a column with the same name in the table `machines`. Times named `_wall` are
in Unix seconds. Times named `_boot` are in seconds on CLOCK_BOOTTIME, and only valid during the boot
`boot_id`.
"""

from __future__ import annotations

import sqlite3
from typing import TypeVar

import msgspec

from vacnet.problems import ProblemError

T = TypeVar("T")


def rows_as(kind: type[T], rows: sqlite3.Cursor) -> list[T]:
    """Convert the rows of a query to structs whose fields have the names of its columns."""
    names = [column[0] for column in rows.description]
    return [msgspec.convert(dict(zip(names, row, strict=True)), kind, strict=False) for row in rows]


class RecordError(ProblemError):
    """A request to the record failed."""


class NameMismatchError(RecordError):
    """The state directory belongs to a factory with another name."""


class NotWrittenError(RecordError):
    """Nothing was written, because the disk cannot be written or the record is closed."""


CREATED = "created"
"""The first state of a machine, which is in the record but does not exist on the engine yet."""

ENDED = "ended"
"""The last state of a machine. Only `finish_machine` sets it."""

Column = str | int | float | bytes | bool | None
"""The value of a column."""


class MachineRecord(msgspec.Struct, frozen=True, kw_only=True):
    """A machine. It is recorded before the engine creates it, and forgotten when its directory expires."""

    id: str
    """``<created>_<target>_<NN>``."""
    uuid: str
    name: str
    number: int
    target: str
    model: str
    kind: str
    """`VM`, `DC`, `SC` or `PR`."""
    processors: int
    memory_bytes: int
    disk_bytes: int
    """0 if not limited."""
    accounting_fqan: str
    benchmark_name: str
    benchmark_per_processor: float
    created_wall: float
    created_boot: float
    boot_id: str
    deadline_boot: float
    deadline_wall: float
    ticket_number: int
    """0 to 63; -1 if it has none."""
    window_number: int
    window_opener: str
    spec: bytes
    """What the machine is made from, as JSON. It may contain secrets of the site (user_data options)."""
    reference: str = ""
    """The engine's name for it."""
    state: str = CREATED
    started_wall: float | None = None
    started_boot: float | None = None
    proved_boot: float | None = None
    stop_reason: str = ""
    """Why it is being or was stopped; empty if it was not."""
    ended_wall: float | None = None
    ended_boot: float | None = None
    cpu_seconds: float = 0.0
    memory_peak_bytes: int = 0
    outcome_kind: str = ""
    outcome_blame: str = ""
    message_code: int = 0
    message_text: str = ""
    by_vacnet: bool = False
    """The factory wrote the message, because the machine left no valid one."""
    exit_code: int | None = None

    @property
    def lived_seconds(self) -> float:
        """How long it ran, if possible by CLOCK_BOOTTIME, which cannot be set."""
        if self.started_boot is not None and self.ended_boot is not None:
            return max(0.0, self.ended_boot - self.started_boot)
        return max(0.0, (self.ended_wall or 0.0) - self.started_wall) if self.started_wall else 0.0


class NamedMachine(msgspec.Struct, frozen=True, kw_only=True):
    """The few columns of a machine that are needed to find its log, and to say whose it is."""

    id: str
    name: str
    target: str
    kind: str
    started_wall: float | None
    ended_wall: float | None


class Finish(msgspec.Struct, frozen=True, kw_only=True):
    """How a machine ended: the columns that are written in one transaction with its end."""

    ended_wall: float
    outcome_kind: str
    outcome_blame: str
    message_code: int
    message_text: str
    by_vacnet: bool
    cpu_seconds: float = 0.0
    memory_peak_bytes: int = 0
    exit_code: int | None = None
    started_wall: float | None = None
    """When it started, if it ran. Only used if the factory was killed before it recorded the start."""
    started_boot: float | None = None
    """The same on CLOCK_BOOTTIME of the boot in which it was created."""
    ended_boot: float | None = None
    """When it ended, on the same clock."""
    wall_seconds: float | None = None
    """How long it ran by a clock that cannot be set; None to use the difference of end and start."""
    made: bool = True
    """False if the machine was never made, because an image or user_data was unavailable."""


class LastEnd(msgspec.Struct, frozen=True):
    """The end of one of a target's latest machines."""

    target: str
    outcome_kind: str
    message_code: int
    ended_wall: float


class Count(msgspec.Struct, frozen=True, kw_only=True):
    """How many machines of a target have been started, have ended or were not made since the record began."""

    what: str
    """`started`, `ended` or `not-made`."""
    target: str
    outcome: str
    """`ok`, `nowork`, `error` or `neutral` if `what` is `ended`; otherwise empty."""
    count: int
    last_wall: float
    """When it last happened, in Unix seconds."""
