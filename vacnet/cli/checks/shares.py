"""Finds targets whose `target_share` was forgotten."""

from __future__ import annotations

from collections.abc import Iterator

from vacnet.cli.checks.places import at_target
from vacnet.config.file_problems import FileProblem
from vacnet.config.site import Settings
from vacnet.problems import Problem

NO_SHARE = Problem(
    "target.no-share",
    "target_share is not set, so no workers will start, and any running workers will be asked to exit",
    "add `target_share = 1`, or `target_share = 0` if you want to turn the target off",
)


def check_shares(settings: Settings) -> Iterator[FileProblem]:
    """Warn only of targets with a count or a minimum: as in Vac, a pilot's target is turned off this way."""
    for target in settings.targets:
        if (target.has_count or target.min_machines_running) and "target_share" not in target.places:
            yield at_target(target, "", NO_SHARE)
