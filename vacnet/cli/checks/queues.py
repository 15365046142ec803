"""Asks each target's queue, and looks for flags that its worker lacks."""

from __future__ import annotations

import re
from collections.abc import Iterator

from vacnet.config.model import Target
from vacnet.config.queue import QueueKind
from vacnet.factory.health.checks import with_effect
from vacnet.fetch.queues.command import JobCounter
from vacnet.fetch.queues.counter import QueueCounter
from vacnet.machines.driver import UnavailableError
from vacnet.problems import Problem

_CELERY_FLAGS = {
    r"--disable-prefetch|--prefetch-multiplier": (
        "fetches tasks ahead that other workers could start",
        "--disable-prefetch (on RabbitMQ: --prefetch-multiplier 1)",
    ),
    r"--without-mingle": ("waits a second for other workers when it starts", "--without-mingle"),
    r" -c|--concurrency|--autoscale|\bsolo\b": (
        "may start a process for each CPU of the host",
        "--concurrency ${VACNET_PROCESSORS}",
    ),
}
"""What a command should have, what Celery does without it, and what to add."""


async def check_queue(target: Target, ca_file: str) -> list[tuple[str, Problem]]:
    """Return the problems of a target that has a count, each with its option."""
    found = [("command", problem) for problem in _check_flags(target)]
    counter = QueueCounter()
    try:
        if target.queue:
            await counter.count(target, target.queue, ca_file)
        else:
            await JobCounter().count(target.work_command)
    except UnavailableError as error:
        effect = "another host asks the queue, or machines look for work"
        found.append(("queue" if target.queue else "work_command", with_effect(error.problem, effect)))
    finally:
        await counter.close()
    return found


def _check_flags(target: Target) -> Iterator[Problem]:
    """Look only at a command that plainly is the library's own: a script or an image may have any flags."""
    kind, line = target.queue.kind if target.queue else None, " ".join(target.command)
    if kind is QueueKind.CELERY and re.search(r"\bcelery\b.* worker\b", line):
        if lacking := [advice for form, advice in _CELERY_FLAGS.items() if not re.search(form, line)]:
            effects, flags = zip(*lacking, strict=True)
            text = f"by default Celery {', and '.join(effects)}"
            yield Problem("queue.celery-flags", text, f"to start tasks sooner, add {', '.join(flags)}")
    elif kind is QueueKind.RQ and re.search(r"\brq ?worker(?!\S)(?!.* (--with-scheduler|-s)\b)", line):
        text = "delayed jobs and retries are counted when they are due, but this worker never starts them"
        yield Problem("queue.rq-scheduler", text, "add --with-scheduler")
