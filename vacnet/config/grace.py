"""The built-in `grace_seconds` of a target whose worker has a shutdown timeout of its own."""

from __future__ import annotations

from collections.abc import Container

from msgspec.structs import replace

from vacnet.config.libraries.library import SHUTDOWN_SECONDS
from vacnet.config.libraries.recognise import workers_of
from vacnet.config.model import Target


def with_grace_for_worker(target: Target, written: Container[str]) -> Target:
    """Return the target with the grace period that its worker needs, unless that option is `written`."""
    if "grace_seconds" in written:
        return target
    needed = max((worker.grace_needed for worker in workers_of(target)), default=0)
    return replace(target, grace_seconds=max(target.grace_seconds, min(needed, SHUTDOWN_SECONDS)))
