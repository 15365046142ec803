"""The record of the last `vacnet config push` that a settings directory got.

`vacnet config push` sends this module to hosts with other releases, so it imports only the standard library
and msgspec. Later releases may add fields with defaults, but must keep these.
"""

from __future__ import annotations

import json
from pathlib import Path
from typing import Annotated

import msgspec

PUSH_DIRECTORY = ".push"
CURRENT = f"{PUSH_DIRECTORY}/current"
RECORD = "push.json"
HISTORY = f"{PUSH_DIRECTORY}/history.json"
CONTENTS = f"{PUSH_DIRECTORY}/contents"
RECORD_BYTES_MAX = 1 << 20

UnixTime = Annotated[float, msgspec.Meta(ge=0, lt=2**35)]


class Push(msgspec.Struct, frozen=True, kw_only=True):
    """One push. Any user may read it."""

    generation: Annotated[int, msgspec.Meta(ge=1, lt=2**32)]
    """Counts the pushes of a site, from 1. An undo counts too; pushing the same contents again does not."""
    id: str
    """16 random hexadecimal digits, which tell two pushes of one generation apart."""
    time: UnixTime
    """When it was made."""
    author: str
    """`user@host`."""
    is_undo: bool = False
    own_files: tuple[str, ...] = ()
    """Files that options name, or once named, as credentials of a host."""
    own_folders: tuple[str, ...] = ()
    """The folders of targets that are, or once were, this host's own."""
    switched_at: UnixTime = 0.0
    """When this host got it."""
    is_for_all: bool = False
    hosts: tuple[str, ...] = ()
    """The other hosts to which it was addressed. If that was all, only those that were not reached."""


def read_push(config: Path) -> Push | None:
    """Return the last push; None if there was none, or its record cannot be read."""
    try:
        with (config / CURRENT / RECORD).open("rb") as file:
            return msgspec.convert(json.loads(file.read(RECORD_BYTES_MAX)), Push)
    except (OSError, ValueError, RecursionError, msgspec.MsgspecError):
        return None
