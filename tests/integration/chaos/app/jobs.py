"""The job of Celery and RQ, and the records that all programs of the application write."""

import time
from pathlib import Path

RECORDS = Path("/srv/jobs/records")
HOST_NUMBER = Path("/usr/local/etc/host-number")


def record(event, queue, number, seconds, host):
    with RECORDS.open("a") as records:
        records.write(f"{event} {queue} {number} {seconds} {host}\n")


def work(queue, number, seconds):
    host = HOST_NUMBER.read_text()
    record("began", queue, number, seconds, host)
    time.sleep(seconds)  # the job itself: it must last, so that faults meet running jobs
    record("ended", queue, number, seconds, host)
