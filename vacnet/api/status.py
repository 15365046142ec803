"""How bad a finding is, in the terms of monitoring systems."""

from __future__ import annotations

import enum

import msgspec


class Status(enum.IntEnum):
    """The status of a check; its number is the exit code of `vacnet health`."""

    OK = 0
    WARNING = 1
    CRITICAL = 2
    UNKNOWN = 3


class ConditionKind(msgspec.Struct, frozen=True):
    """A condition that a factory can report, and how bad it is by default; `--level` changes that."""

    status: Status
    meaning: str
