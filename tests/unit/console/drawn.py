"""Views as plain text, for tests."""

from __future__ import annotations

from vacnet.console.table import draw


def drawn(view, width, *, ascii_signs=False):
    """Return the lines of a view without colours."""
    return "".join(f"{line.plain}\n" for line in draw(view, width, ascii_signs=ascii_signs))
