"""The ledger of what each target has had on this host, kept as one text. Older releases ignore it."""

from __future__ import annotations

import sqlite3

import msgspec

from vacnet.decide.share_factors import Balance
from vacnet.decide.use_ledger import UseLedger
from vacnet.record.state import Clocks, save_text, text

KEY = "use"


class _Saved(msgspec.Struct):
    clocks: Clocks
    balances: dict[str, Balance]
    half_life_seconds: float


def save_use(connection: sqlite3.Connection, ledger: UseLedger, clocks: Clocks) -> None:
    """Save the ledger in place of the previous one; `clocks` have its time."""
    saved = _Saved(clocks, dict(ledger.balances), ledger.half_life_seconds)
    save_text(connection, KEY, msgspec.json.encode(saved).decode())


def use(connection: sqlite3.Connection, clocks: Clocks) -> UseLedger | None:
    """Return the ledger with its time on this boot's clock; None if there is none that can be read."""
    try:
        saved = msgspec.json.decode(text(connection, KEY), type=_Saved)
    except msgspec.DecodeError:
        return None
    then = saved.clocks
    at = then.boot if then.boot_id == clocks.boot_id else clocks.boot - max(0.0, clocks.wall - then.wall)
    return UseLedger(at, saved.balances, saved.half_life_seconds)
