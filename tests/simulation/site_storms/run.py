"""Runs plans, and says how to repeat those that fail."""

from __future__ import annotations

import time
import traceback

from msgspec.structs import replace

from tests.simulation.checkers import BrokenPromiseError
from tests.simulation.site_storms.competition import check_competition
from tests.simulation.site_storms.plan import draw
from tests.simulation.site_storms.recovery import check_recovery
from tests.simulation.site_storms.storm import Storm

COMMAND = "python -m tests.simulation.site_storms"


def failure_of(plan, trace=None):
    """Run a storm; return what went wrong, or an empty text. The kind of failure ends at the first colon."""
    try:
        storm = Storm(plan, trace)
        storm.rage()
        check_recovery(storm)
        if plan.has_rivals:
            check_competition(storm)
    except BrokenPromiseError as error:
        failure = str(error)
    except Exception as error:  # noqa: BLE001 (it is reported with its seed)
        failure = f"{type(error).__name__}: {traceback.format_exc(-8)}"
    else:
        return ""
    return f"{failure}\n    repeat it with: {COMMAND} {plan.seed}"


def narrowed(plan):
    """Return a plan without the faults that its kind of failure does not need."""
    kind, size = failure_of(plan).partition(":")[0], len(plan.faults)
    while kind and size:
        for first in reversed(range(0, len(plan.faults), size)):
            fewer = replace(plan, faults=plan.faults[:first] + plan.faults[first + size :])
            if failure_of(fewer).partition(":")[0] == kind:
                plan = fewer
        size //= 2
    return plan


def run_seeds(seed, step, deadline):
    """Run every `step`th seed until a monotonic time; print failures, and return which storms passed."""
    passed = []
    while time.monotonic() < deadline:
        if failure := failure_of(draw(seed)):
            print(failure, flush=True)
        passed.append(not failure)
        seed += step
    return passed
