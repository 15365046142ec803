"""The main keys of the dashboard in `docs/operating/dashboard.md`, generated from its table of keys."""

from __future__ import annotations

from typing import Final

from tools.pages.markdown import table, with_blocks
from vacnet.console.dashboard.keys import KEYS

MAIN_KEYS: Final = ("1", "2", "3", "4", "Tab", "Enter", "Esc", "w", "!", "/", "[", "]", "q")
"""The dashboard itself lists the others."""


def dashboard_page() -> str:
    """Return `docs/operating/dashboard.md`."""
    descriptions = {key.label: key.description for key in KEYS if not key.past}
    rows = [(f"`{label}`", descriptions[label]) for label in MAIN_KEYS]
    return with_blocks("docs/operating/dashboard.md", table("key | what it does", rows))
