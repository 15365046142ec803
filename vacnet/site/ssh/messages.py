"""What a command and `vacnet relay` on another host send each other through ssh."""

from __future__ import annotations

import msgspec

from vacnet.api.client import CHUNK_BYTES
from vacnet.exits import Exit
from vacnet.problems import Problem

GREETING = b"vacnet relay 1\n"
"""Marks the end of whatever the login shell prints."""
LINE_BYTES_MAX = 4 * CHUNK_BYTES
DOCTOR = "doctor"
"""The one request that is not for the control socket."""


class Wanted(msgspec.Struct, frozen=True):
    """The first line: which factory of this host is meant."""

    factory: str
    """Empty: the usual one."""
    is_whole_name: bool
    """False if it is what the admin typed, and so may lack its domain."""
    socket: str = ""
    config: str = ""
    """With `socket`, what the factory has told the others; empty if it has not."""

    def matches(self, name: str) -> bool:
        return name == self.factory or (not self.is_whole_name and name.startswith(f"{self.factory}."))


class Request(msgspec.Struct, frozen=True):
    """The arguments of `Client.fetch`."""

    path: str
    order: bytes | None
    endless: bool
    timeout_seconds: float


class Reply(msgspec.Struct, frozen=True, omit_defaults=True):
    """A piece of an answer. One without data ends it."""

    data: bytes = b""
    problem: Problem | None = None
    exit_code: int = Exit.FAILED
