"""The keys of the dashboard in `docs/dashboard.md`, generated from its table of keys."""

from __future__ import annotations

from tools.pages.markdown import table, with_blocks
from vacnet.console.dashboard.keys import KEYS, KeyBinding


def dashboard_page() -> str:
    """Return `docs/dashboard.md`."""
    return with_blocks("docs/dashboard.md", table("key | what it does | where", map(_row, KEYS)))


def _row(key: KeyBinding) -> tuple[str, str, str]:
    when = {True: "in the past", False: "now", None: ""}[key.past]
    where = (key.pane, when, "with `--write`" if key.orders else "")
    return (
        " ".join(f"`{part}`" for part in key.label.split()),
        key.description,
        ", ".join(filter(None, where)),
    )
