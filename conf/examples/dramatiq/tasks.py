# ruff: noqa: INP001, S603
"""An application to try the example with: `tasks.run.send("sleep 5")`, with BROKER_URL set."""

import os
import subprocess

import dramatiq
from dramatiq.brokers.redis import RedisBroker

dramatiq.set_broker(RedisBroker(url=os.environ["BROKER_URL"]))


@dramatiq.actor
def run(command: str) -> None:
    """Run a line of shell."""
    subprocess.run(["/bin/sh", "-c", command], check=True)
