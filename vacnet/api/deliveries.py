"""What a factory tells `vacnet delivery run` on its host."""

from __future__ import annotations

from vacnet.api.answers import Response
from vacnet.problems import Problem

HAS_FAILED = Problem(
    "delivery.failed",
    "the rollout of the last push has failed",
    "roll back, push a fix, or repeat the push with --wait",
)


class Deliveries(Response, frozen=True, kw_only=True):
    """`GET` and `POST /v1/deliveries`. Neither needs a body, or changes any settings.

    For a minute after a `POST`, the factory tells the others that its host delivers pushes.
    """

    push: str
    """The id of this host's last push. Empty if there was none."""
    behind: tuple[str, ...] = ()
    """The live factories to which it was addressed, and which have an earlier one. Empty if there is an
    `obstacle`."""
    obstacle: Problem | None = None
    """Why that push must not be delivered now."""
    removed: tuple[str, ...] = ()
    """The live factories that were removed, and have had no push since. They are never `behind`."""
    deliverers: tuple[str, ...] = ()
    """The live factories whose hosts deliver their last push."""
