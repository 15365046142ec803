"""Reads what an engine says about the `HEALTHCHECK` of a container's image, which it runs by itself.

Podman runs it only on hosts with systemd, and Apptainer never does.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

import msgspec

from vacnet.api.space import WorkerHealth
from vacnet.machines.driver import CHECK_OUTPUT_BYTES, CheckResult, ImageCheck


class _Run(msgspec.Struct, rename="pascal"):
    exit_code: int
    """Negative if it was killed for taking too long, or could not be started. The output then says so."""
    output: str = ""


class _Health(msgspec.Struct, rename="pascal"):
    status: WorkerHealth
    log: list[_Run] | None = None


def parse_image_check(state: Mapping[str, Any]) -> ImageCheck | None:
    """Parse `State` of an inspection; None if the container has no check. Podman 3 has its own key."""
    try:
        health = msgspec.convert(state.get("Health") or state.get("Healthcheck"), _Health)
    except msgspec.ValidationError:
        return None
    runs = (
        CheckResult(one.exit_code, one.output[-CHECK_OUTPUT_BYTES:]) for one in reversed(health.log or ())
    )
    return ImageCheck(health.status, next(runs, None))
