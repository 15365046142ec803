# ruff: noqa: INP001, S603
"""A sample application. To submit a job, set BROKER_URL and call `tasks.run.send("sleep 5")`."""

import os
import subprocess

import dramatiq
from dramatiq.brokers.redis import RedisBroker

dramatiq.set_broker(RedisBroker(url=os.environ["BROKER_URL"]))


@dramatiq.actor
def run(command: str) -> None:
    """Run a shell command."""
    subprocess.run(["/bin/sh", "-c", command], check=True)
