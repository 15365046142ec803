"""What a rollout waits for, and why it has stopped although its new workers keep running."""

from __future__ import annotations

from collections.abc import Mapping

MORE_JOBS = "more-jobs"
WAITS: Mapping[str, str] = {
    "no-report": "a new worker to report to the broker",
    "no-jobs": "a new worker to take a job",
    "health": "a new worker to pass its health check",
    "failed-jobs": "more results, because new workers have failed jobs",
    "first-jobs": "the first jobs of the new workers to end",
    MORE_JOBS: "enough jobs to compare both versions",
}
FAULTS: Mapping[str, str] = {
    "no-report": "never report to the broker",
    "no-jobs": "take no jobs",
    "health": "fail their health check",
    "failed-jobs": "fail more jobs than the old ones",
}
