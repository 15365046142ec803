"""`python -m tools.pages.diagrams` draws the diagrams of states in `docs/pictures/`. It needs Graphviz.

Each picture ends with a digest of its source, so tests can tell without Graphviz whether it is outdated.
"""

from __future__ import annotations

import hashlib
import shutil
import subprocess
import sys
from collections import defaultdict
from collections.abc import Iterable, Sequence
from typing import Final

from tools.pages.markdown import ROOT
from vacnet.decide.backoff import WindowState
from vacnet.machines.lifecycle import TABLE, State

Arrow = tuple[str, str, str]
"""From which state, to which, and why."""

_FONT: Final = 'fontname="DejaVu Sans,Verdana,sans-serif" fontcolor="#1f2328"'
# The picture has a background of its own, so that it is legible on a dark page too.
_STYLE: Final = (
    'graph [bgcolor="white" pad=0.2 nodesep=0.3 ranksep=0.3]',
    f'node [{_FONT} fontsize=12 shape=box style="rounded,filled" fillcolor="#f3f5f7" color="#57606a"]',
    f'edge [{_FONT} fontsize=10 color="#0b5cad" arrowsize=0.7]',
)

_WINDOW_COLUMN: Final = ("never tried", WindowState.PROBING, WindowState.GROWING, WindowState.OPEN)
_WINDOW_ARROWS: Final = (
    ("never tried", WindowState.PROBING, ""),
    (WindowState.PROBING, WindowState.GROWING, "the probe\nfound work"),
    (WindowState.GROWING, WindowState.OPEN, "64 tickets\nare available"),
    *(
        (state, WindowState.BACK_OFF, "no work, or\nmachines fail\non most hosts")
        for state in (WindowState.PROBING, WindowState.GROWING, WindowState.OPEN)
    ),
    (WindowState.BACK_OFF, WindowState.PROBING, "the back-off\nhas ended"),
    (WindowState.BACK_OFF, WindowState.OPEN, "the noworks\nturn out to be\nits first strays"),
)


def graph(column: Sequence[str], arrows: Iterable[Arrow]) -> str:
    """Return a diagram in Graphviz's language.

    The states of `column` stand below each other. Arrows between the same two states become one.
    """
    nodes = [f'"{state}" [group=column]' for state in column]
    reasons = defaultdict(list)
    for state, then, why in arrows:
        reasons[state, then].append(why)
    edges = []
    for (state, then), why in reasons.items():
        # Beside the last state, a loop would cross the arrows that arrive there.
        below = " tailport=s headport=s" if state == then == column[-1] else ""
        edges.append(f'"{state}" -> "{then}" [label={_label(why)}{below}]')
    return "\n".join(["digraph states {", *_STYLE, *nodes, *edges, "}"])


def _label(reasons: Iterable[str]) -> str:
    """Return a label with the reasons below each other. Its table keeps the text off the arrow."""
    lines = "<br/>".join(line for reason in reasons for line in reason.splitlines())
    return f'<<table border="0" cellpadding="2"><tr><td>{lines}</td></tr></table>>'


DIAGRAMS: Final = {
    "docs/pictures/life-cycle.svg": graph(list(State), ((row.state, row.next, row.event) for row in TABLE)),
    "docs/pictures/windows.svg": graph(_WINDOW_COLUMN, _WINDOW_ARROWS),
}
"""Path in the project to its source."""


def stamp(source: str) -> str:
    """Return the last line of the picture that is drawn from a source."""
    digest = hashlib.sha256(source.encode()).hexdigest()[:16]
    return f"<!-- drawn by `python -m tools.pages.diagrams` from source {digest} -->\n"


def main() -> None:
    """Draw every diagram."""
    dot = shutil.which("dot")
    if dot is None:
        sys.exit("Graphviz's program `dot` is missing. On Debian, install the package graphviz.")
    for path, source in DIAGRAMS.items():
        drawn = subprocess.check_output([dot, "-Tsvg"], input=source, encoding="utf-8")
        svg = drawn[drawn.index("<svg") :]  # without the address of the DTD and Graphviz's version
        (ROOT / path).write_text(svg + stamp(source), encoding="utf-8")


if __name__ == "__main__":
    main()
