"""Whether a factory is alive. Commands need these names too, so this module imports nothing of gossip."""

from __future__ import annotations

import enum


class Liveness(enum.StrEnum):
    """Whether a factory is alive, judged by how long it has been silent."""

    LIVE = "live"
    SILENT = "silent"
    DEPARTED = "departed"
    FORGOTTEN = "forgotten"
    """Never shown."""
    UNKNOWN = "unknown"
    """A configured peer that was never heard from. It is not in the table."""
