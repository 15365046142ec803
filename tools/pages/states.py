"""The table of `docs/development/life-cycle.md`."""

from __future__ import annotations

from tools.pages.markdown import table, with_blocks
from vacnet.machines.lifecycle import TABLE


def life_cycle_page() -> str:
    """Return `docs/development/life-cycle.md`."""
    rows = [
        (str(row.state), str(row.event), str(row.next), ", ".join(f"`{step}`" for step in row.steps))
        for row in TABLE
    ]
    return with_blocks(
        "docs/development/life-cycle.md", table("state | event | next | steps, in order", rows)
    )
