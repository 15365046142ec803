"""What an agent does with an exception in its own code.

In the daemon, a bug in one target's decision pauses only that target. Everywhere else the exception is
raised, so that no test or simulation passes over it.
"""

from __future__ import annotations

from collections.abc import Callable

PAUSE_SECONDS = 60.0

ReportBug = Callable[[str, Exception, str], None]
"""Takes the name of the event, the exception, and the target."""


def raise_bug(_event: str, error: Exception, _target: str) -> None:
    raise error
