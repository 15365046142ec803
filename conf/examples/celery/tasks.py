# ruff: noqa: INP001, S603
"""An application to try the example with: `tasks.run.delay("sleep 5")`."""

import subprocess

from celery import Celery

app = Celery("tasks", broker="redis://redis.example.org")


@app.task
def run(command: str) -> None:
    """Run a line of shell."""
    subprocess.run(["/bin/sh", "-c", command], check=True)
