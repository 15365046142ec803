"""Waits for a condition, in tests and tools. The variable `TEST_PATIENCE=3` triples every deadline."""

from __future__ import annotations

import asyncio
import os
import time
from collections.abc import Callable

PATIENCE = float(os.environ.get("TEST_PATIENCE") or 1)


def until(condition: Callable[[], object], seconds: float, what: str, *, poll_seconds: float = 0.05) -> float:
    """Wait for a condition; return how many seconds that took.

    Raises:
        TimeoutError: it did not hold within `seconds`; the text says what was waited for.
    """
    start = time.monotonic()
    while not condition():
        if time.monotonic() - start > seconds * PATIENCE:
            raise _in_vain(seconds, what)
        time.sleep(poll_seconds)
    return time.monotonic() - start


async def eventually(
    condition: Callable[[], object],
    what: str = "the condition held",
    seconds: float = 10.0,
    *,
    poll_seconds: float = 0.001,
    in_thread: bool = False,
) -> None:
    """Wait as `until` does, while the event loop runs. Use `in_thread` for a condition that blocks."""
    try:
        async with asyncio.timeout(seconds * PATIENCE):
            while not (await asyncio.to_thread(condition) if in_thread else condition()):  # noqa: ASYNC110 (no event)
                await asyncio.sleep(poll_seconds)
    except TimeoutError as error:
        raise _in_vain(seconds, what) from error


def _in_vain(seconds: float, what: str) -> TimeoutError:
    return TimeoutError(f"waited {seconds * PATIENCE:g} s in vain until {what}")
