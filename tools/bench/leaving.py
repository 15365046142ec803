"""Asks the workers of each queue library to leave, and counts the jobs that are lost or run twice.

Needs root. `python -m tools.bench.leaving WORD` runs only the trials with that word in their name.
"""

from __future__ import annotations

import math
import sys
from collections.abc import Iterator

from tests.integration.queues.departures import Trial, run
from tools.bench.figure import Figure, quantile
from tools.bench.programs import why_missing
from tools.bench.table import BENCHES

TRIALS = {
    "RQ as a process": Trial(requests=1000, workers=5),
    "RQ in Docker": Trial(requests=1000, workers=5, engine="docker"),
    "RQ with an empty queue": Trial(requests=1000, workers=8, jobs_per_second=0.5),
    "Celery on Redis": Trial(requests=100, kind="celery"),
    "Celery on RabbitMQ": Trial(requests=100, kind="celery", is_on_rabbitmq=True),
    "Dramatiq on Redis": Trial(requests=100, kind="dramatiq"),
    "Dramatiq on RabbitMQ": Trial(requests=100, kind="dramatiq", is_on_rabbitmq=True),
    "Sidekiq": Trial(requests=100, kind="sidekiq"),
    "BullMQ": Trial(requests=100, kind="bullmq"),
}


def measure(_seconds: float, word: str = "") -> Iterator[Figure]:
    """Run each trial. Under a backlog, the goal is that no job is lost."""
    if problem := "; ".join(filter(None, map(why_missing, BENCHES["leaving"]))):
        yield Figure("leaving", math.nan, "", None, f"not measured: {problem}")
        return
    for name, trial in TRIALS.items():
        if word in name:
            result = run(trial)
            how = f"of {result.jobs} jobs, in {trial.requests} requests"
            yield Figure(f"{name}: lost", result.lost, "", None if trial.jobs_per_second else 0, how)
            yield Figure(f"{name}: run twice", result.repeated, "", None, how)
            yield Figure(f"{name}: workers that stayed", result.stayed, "", 0)
            yield Figure(f"{name}: request to exit", quantile(result.seconds, 0.5), "s", None, "median")


if __name__ == "__main__":
    for figure in measure(0, *sys.argv[1:]):
        print(figure.as_line(), flush=True)
