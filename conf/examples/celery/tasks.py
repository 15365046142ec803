# ruff: noqa: INP001, S603
"""A sample application. To submit a task, call `tasks.run.delay("sleep 5")`."""

import subprocess

from celery import Celery

app = Celery("tasks", broker="redis://redis.example.org")


@app.task
def run(command: str) -> None:
    """Run a shell command."""
    subprocess.run(["/bin/sh", "-c", command], check=True)
