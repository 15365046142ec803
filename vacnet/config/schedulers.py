"""Recognises commands that schedule periodic tasks.

`rq worker --with-scheduler` is none of them: its jobs are counted when they are due, which starts a worker.
"""

import re

_SCHEDULERS = (
    r"celery( (-A|--app|-b|--broker|--workdir|--config) \S+| -\S+)*(?<!-A)(?<!--app) beat",
    r"rqscheduler|rq cron|rqcron|taskiq scheduler|airflow scheduler|periodiq",
)
_WORKERS = {
    r"celery( .*)? worker( .*)? (-[ED]*B\S*|--beat)": "remove -B (--beat) and run `celery beat`",
    r"(huey_consumer(\.py)?|run_huey)(?!.* (-n|--no-periodic)(?![\w-]))": (
        "add --no-periodic and, if you have periodic tasks, run one consumer without it"
    ),
}
"""Workers with a scheduler inside, and how to take it out."""


def is_scheduler(line: str) -> bool:
    return any(_runs(pattern, line) for pattern in (*_SCHEDULERS, *_WORKERS))


def how_to_separate(line: str) -> str:
    """Return how to take the scheduler out of a worker; empty if this is no worker with a scheduler."""
    return next((advice for pattern, advice in _WORKERS.items() if _runs(pattern, line)), "")


def _runs(pattern: str, line: str) -> bool:
    return bool(re.search(rf"(?:^|[\s/;&])(?:{pattern})(?![^\s;&])", line))
