"""The table and the diagram of `docs/development/life-cycle.md`."""

from __future__ import annotations

from collections.abc import Iterable

from tools.pages.markdown import table, with_blocks
from vacnet.machines.lifecycle import TABLE, State


def life_cycle_page() -> str:
    """Return `docs/development/life-cycle.md`."""
    arrows = [("[*]" if row.state is State.ABSENT else row.state, row.next, row.event) for row in TABLE]
    rows = [
        (str(row.state), str(row.event), str(row.next), ", ".join(f"`{step}`" for step in row.steps))
        for row in TABLE
    ]
    return with_blocks(
        "docs/development/life-cycle.md",
        _diagram([*arrows, (State.ENDED, "[*]", "")]),
        table("state | event | next | steps, in order", rows),
    )


def _diagram(arrows: Iterable[tuple[str, str, str]]) -> str:
    """Return a diagram of states for Mermaid; arrows are given as from, to and why."""
    lines = [f"    {_node(state)} --> {_node(then)}: {why}".rstrip(": ") for state, then, why in arrows]
    return "\n".join(["```mermaid", "stateDiagram-v2", *lines, "```"])


def _node(state: str) -> str:
    """Return the name of a state without `-`, which Mermaid reads as part of an arrow."""
    return str(state).replace("-", "_")
