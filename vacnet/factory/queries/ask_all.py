"""Asks many factories side by side, for a limited time."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterable
from contextlib import suppress
from typing import TypeVar

from vacnet.api.answers import RefusedError

ASKED_AT_ONCE = 64
"""Their answers fit into the socket's buffer together, so that no gossip is lost because of them."""
LIMIT_SECONDS = 20.0
NO_ANSWER = "remote.no-answer"
TOO_MUCH = "remote.too-much"

_Answer = TypeVar("_Answer")


async def ask_all(
    names: Iterable[str],
    ask: Callable[[str], Awaitable[_Answer]],
    take: Callable[[str, _Answer], bool],
    seconds: float | None = None,
) -> dict[str, str]:
    """Pass each answer to `take`, which returns False if it has no room; return why others are missing."""
    missing = dict.fromkeys(names, NO_ANSWER)
    waiting = iter(list(missing))

    async def ask_in_turn() -> None:
        for name in waiting:
            try:
                answer = await ask(name)
            except RefusedError as error:
                missing[name] = error.problem.code
                continue
            if take(name, answer):
                del missing[name]
            else:
                missing[name] = TOO_MUCH

    with suppress(TimeoutError):
        async with asyncio.timeout(seconds or LIMIT_SECONDS):
            await asyncio.gather(*(ask_in_turn() for _ in range(ASKED_AT_ONCE)))
    return missing
