"""The application's jobs. Each leaves a row in the database and a file in the shared volume."""

import os
import socket
import subprocess
import time
from pathlib import Path

from celery import Celery

app = Celery("shop", broker=os.environ["BROKER_URL"])


def query(text):
    words = ["psql", "-XAt", os.environ["DATABASE_URL"], "-c", text]
    return subprocess.check_output(words, encoding="utf-8")


@app.task(name="order")
def order(number):
    time.sleep(1)  # the work itself, so that the hand-over meets running jobs
    Path(f"/media/{number}.pdf").touch()
    query(f"INSERT INTO done VALUES ({number:d}, '{socket.gethostname()}', {os.getuid()})")  # noqa: S608
