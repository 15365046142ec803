"""Asks each target's queue, and looks for flags that its worker lacks."""

from __future__ import annotations

import re
from collections.abc import Iterator

from vacnet.config.model import Target
from vacnet.config.queue import Queue, QueueKind
from vacnet.factory.health.checks import with_effect
from vacnet.fetch.queues.command import JobCounter
from vacnet.fetch.queues.counter import QueueCounter
from vacnet.machines.driver import UnavailableError
from vacnet.problems import Problem

_CELERY_FLAGS = {
    r"--disable-prefetch|--prefetch-multiplier": (
        "prefetches tasks that other workers could start",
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
        otherwise = (
            "running workers are kept, and at least one worker runs"
            if target.stays
            else "workers are started to look for jobs"
        )
        effect = f"another host polls the queue, or else {otherwise}"
        found.append(("queue" if target.queue else "work_command", with_effect(error.problem, effect)))
    finally:
        await counter.close()
    return found


def _check_flags(target: Target) -> Iterator[Problem]:
    """Look only at a command that plainly is the library's own: a script or an image may have any flags."""
    queue, line = target.queue, " ".join(target.command)
    if queue is None:
        return
    if queue.kind is QueueKind.CELERY and (found := re.search(r"\bcelery\b.*? worker(?!\S)(.*)", line)):
        yield from _check_celery(queue, found[1])
    elif queue.kind is QueueKind.RQ and re.search(r"\brq ?worker(?!\S)(?!.* (--with-scheduler|-s)\b)", line):
        text = "delayed jobs and retries are counted when they are due, but this worker never starts them"
        yield Problem("queue.rq-scheduler", text, "add --with-scheduler")


def _check_celery(queue: Queue, flags: str) -> Iterator[Problem]:
    if lacking := [advice for form, advice in _CELERY_FLAGS.items() if not re.search(form, flags)]:
        effects, additions = zip(*lacking, strict=True)
        text = f"by default Celery {', and '.join(effects)}"
        yield Problem("queue.celery-flags", text, f"to start tasks sooner, add {', '.join(additions)}")
    served = re.search(r" (?:-Q ?|--queues[= ])['\"]?([^\s'\"]+)", flags)
    if served and "$" not in f"{served[1]}{queue.name}" and set(served[1].split(",")) != set(queue.names()):
        text = (
            f"the worker consumes from {served[1]}, but the `queue` setting counts the tasks in "
            f"{','.join(queue.names())}"
        )
        yield Problem("queue.other-names", text, f'set name = "{served[1]}" in `queue`')
