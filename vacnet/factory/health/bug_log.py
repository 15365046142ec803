"""Logs the bugs that the agent outlives. `faults.py` shows them in `vacnet health`."""

from __future__ import annotations

import structlog

from vacnet.agent.events import ReportBug
from vacnet.factory.host import boot_seconds
from vacnet.factory.logs import log_failure

REPEAT_SECONDS = 600.0


class BugLog:
    """Logs a bug that persists only now and then, because each line has a traceback."""

    def __init__(self) -> None:
        self._logged_at: dict[tuple[str, str, type], float] = {}

    def report(self, effect: ReportBug) -> None:
        now = boot_seconds()
        bug = (effect.name, effect.target, type(effect.error))
        self._logged_at = {one: at for one, at in self._logged_at.items() if now < at + REPEAT_SECONDS}
        if bug not in self._logged_at:
            self._logged_at[bug] = now
            log_failure(effect.name, effect.error, target=effect.target)
        else:
            structlog.get_logger().debug(effect.name, target=effect.target, error=repr(effect.error))
