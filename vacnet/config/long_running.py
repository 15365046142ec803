"""The built-in values of a target with long-running workers. Those for pilots would not suit it."""

from __future__ import annotations

from collections.abc import Container

from msgspec.structs import replace

from vacnet.config.model import Proof, Target

IDLE_SECONDS = 120
FIZZLE_SECONDS = 30
MIN_WALLCLOCK_SECONDS = 600


def with_long_running_defaults(target: Target, written: Container[str]) -> Target:
    """Return the target with these values for the options that are not `written`."""
    is_counted_or_fixed = target.has_count or target.min_machines_running
    if "idle_seconds" not in written and is_counted_or_fixed and target.runs_as_is:
        target = replace(target, idle_seconds=IDLE_SECONDS)
    if not target.is_long_running:
        return target
    defaults = {
        "fizzle_seconds": FIZZLE_SECONDS,
        "min_wallclock_seconds": min(MIN_WALLCLOCK_SECONDS, target.max_wallclock_seconds),
    }
    return replace(
        target,
        proof=Proof.FIZZLE,  # one that has no job is as sound as one that has
        outlives_deadline="max_wallclock_seconds" not in written,
        **{option: value for option, value in defaults.items() if option not in written},
    )
