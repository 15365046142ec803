"""Finds out for `config check` whether a factory could hear Celery's workers, and see all their tasks."""

from __future__ import annotations

import asyncio
import json
import re
import time
from contextlib import suppress
from functools import partial
from typing import Any

from msgspec.structs import replace
from redis.exceptions import NoPermissionError, RedisError, ResponseError

from vacnet.agent.queues.asking import TIMEOUT_SECONDS
from vacnet.brokers.redis_connection import Command, RedisConnection, is_busy
from vacnet.brokers.redis_layouts import separators
from vacnet.brokers.redis_sentinel import make_link
from vacnet.brokers.workers.celery import is_not_json, subscribe
from vacnet.brokers.workers.subscription import Subscription
from vacnet.config.queue import Queue, Server
from vacnet.drivers.base import HangSafeReader
from vacnet.problems import Problem, ProblemError

LISTEN_SECONDS = 2.5
"""Workers send a heartbeat every two seconds, unless they are told otherwise."""
FETCH_SECONDS = 0.05
BINDINGS_MAX = 100

_FORBIDDEN = Problem(
    "queue.no-subscribe",
    "the user in url has no permission to receive the heartbeats of Celery's workers",
    "grant that user +subscribe &*.celeryev/*",
)
_REFUSED = Problem(
    "queue.no-channels",
    "the server refuses SUBSCRIBE, which is needed to receive the heartbeats of Celery's workers",
    "check that url points directly to Redis",
)
_NOT_JSON = Problem(
    "queue.pickled-events",
    "Celery's workers send their heartbeats in a format that vacnet does not decode, such as pickle",
    'set event_serializer = "json" in your application',
)


async def why_unheard(queue: Queue, server: Server, ca_file: str) -> Problem | None:
    """Return what is in the way. Failures that the polls have too are left to them."""
    subscription = subscribe(queue, server, ca_file)
    try:
        with suppress(RedisError, ProblemError, OSError):
            async with asyncio.timeout(TIMEOUT_SECONDS):
                return await _listen(subscription, queue, server, ca_file)
    finally:
        subscription.close()
    return None


async def _listen(subscription: Subscription, queue: Queue, server: Server, ca_file: str) -> Problem | None:
    try:
        messages = await subscription.fetch()
    except NoPermissionError:
        return _FORBIDDEN
    except ResponseError as error:
        return None if is_busy(error) else _REFUSED
    end = time.monotonic() + LISTEN_SECONDS * await _has_workers(queue, server, ca_file)
    while not messages and time.monotonic() < end:
        await asyncio.sleep(FETCH_SECONDS)
        messages = await subscription.fetch()
    return _NOT_JSON if any(map(is_not_json, messages)) else None


async def _has_workers(queue: Queue, server: Server, ca_file: str) -> bool:
    """Each worker binds a queue for remote control, and removes that when it exits."""
    return await _run(server, ca_file, ("EXISTS", f"{queue.prefix}_kombu.binding.celery.pidbox")) == [1]


async def why_priorities_hidden(queue: Queue, server: Server, ca_file: str) -> Problem | None:
    """Compare `sep` with the queues' bindings, which by default are a name, `sep` twice, and that name."""
    names = queue.names()
    found = set[str]()
    with suppress(RedisError, ProblemError, OSError):
        async with asyncio.timeout(TIMEOUT_SECONDS):
            asked = (("SRANDMEMBER", f"{queue.prefix}_kombu.binding.{name}", BINDINGS_MAX) for name in names)
            for name, bindings in zip(
                map(re.escape, names), await _run(server, ca_file, *asked), strict=True
            ):
                texts = (one.decode(errors="replace") for one in bindings)
                found |= {
                    fit[1] for text in texts if (fit := re.fullmatch(rf"{name}(.{{1,9}})\1{name}", text))
                }
    if not found or not found.isdisjoint(separators(queue)):
        return None
    text = "tasks with a priority are not counted, because the application uses another sep"
    if found.isdisjoint(separators(replace(queue, sep=""))):
        return Problem("queue.other-sep", text, f"set sep = {json.dumps(min(found))} in `queue`")
    return Problem("queue.other-sep", text, "remove sep from `queue`")


async def _run(server: Server, ca_file: str, *commands: Command) -> list[Any]:
    link = await HangSafeReader().run("the queue's certificates", partial(make_link, server, ca_file))
    redis = RedisConnection(link, int(server.database))
    try:
        return await redis.run(*commands)
    finally:
        redis.abort()
