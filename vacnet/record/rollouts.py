"""How each rollout began on this host, kept as one text for each target. Older releases ignore them."""

from __future__ import annotations

import sqlite3
from contextlib import suppress

import msgspec

from vacnet.decide.rollout import RolloutStart
from vacnet.record.state import save_text

PREFIX = "rollout "


class _Saved(msgspec.Struct):
    boot_id: str
    start: RolloutStart


def save_rollout(
    connection: sqlite3.Connection, target: str, start: RolloutStart | None, boot_id: str
) -> None:
    """Save how a target's rollout began, or with None that it is over."""
    text = msgspec.json.encode(_Saved(boot_id, start)).decode() if start else ""
    save_text(connection, PREFIX + target, text)


def rollouts(connection: sqlite3.Connection, boot_id: str) -> dict[str, RolloutStart]:
    """Return those that can be read, by target. A reboot ends the workers, so it begins the count again."""
    found = {}
    for key, text in connection.execute("SELECT key, value FROM facts WHERE key GLOB ?", (f"{PREFIX}*",)):
        with suppress(msgspec.DecodeError):
            saved = msgspec.json.decode(text, type=_Saved)
            if saved.boot_id == boot_id:
                found[key.removeprefix(PREFIX)] = saved.start
    return found
