"""A Celery application that knows nothing of vacnet. Its version is the name of its folder.

Run as a program, it keeps as many jobs unfinished as the key `flow` says, and exits when that is 0.
"""

import json
import os
import socket
import time
import uuid
from pathlib import Path

from celery import Celery
from redis import Redis

JOB_SECONDS = 2.0
WORKER = {"worker": uuid.uuid4().hex, "host": socket.gethostname(), "version": Path(__file__).parent.name}
app = Celery(broker=os.environ["BROKER_URL"])
redis = Redis.from_url(os.environ["BROKER_URL"])


@app.task(name="work")
def work(number):
    job = WORKER | {"number": number, "start": time.time()}
    redis.rpush("started", number)
    time.sleep(JOB_SECONDS)  # this is the job: it must last long enough for a signal to arrive during it
    redis.rpush("ended", json.dumps(job | {"end": time.time()}))


def submit_steadily():
    submitted = 0
    while flow := int(redis.get("flow")):
        while submitted - redis.llen("ended") < flow:
            work.delay(submitted)
            submitted += 1
        time.sleep(0.1)  # sets the pace of the flow, and leaves the processors to the workers
    print(submitted)


if __name__ == "__main__":
    submit_steadily()
