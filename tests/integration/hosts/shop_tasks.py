"""An application for RQ and Celery whose jobs record their ends. As a program, it keeps the queue filled."""

import json
import os
import sys
import time
import uuid

from celery import Celery
from redis import Redis
from rq import Queue

REDIS_URL = os.environ["BROKER_URL"]
VERSION = os.environ.get("VERSION", "")
WORKER = uuid.uuid4().hex
"""The processes that run the jobs inherit it."""
JOB_SECONDS = 3
WAITING = 24

if VERSION.startswith("crashes"):
    sys.exit("the configuration is invalid")
if VERSION == "hangs":
    time.sleep(3600)  # this version hangs

app = Celery(broker=REDIS_URL)
redis = Redis.from_url(REDIS_URL)


def work(number):
    start = time.time()
    time.sleep(0.2 if VERSION == "fails" else JOB_SECONDS)  # the job itself
    redis.rpush("ends", json.dumps([number, VERSION, WORKER, start, time.time()]))
    if VERSION == "fails":
        raise KeyError(number)


task = app.task(work, name="work")


def keep_filled(kind):
    """Submit jobs until the key `enough` exists, and then store their number as `submitted`."""
    count, queue = 0, Queue("jobs", connection=redis)
    while not redis.exists("enough"):
        if redis.llen(queue.key if kind == "rq" else "jobs") >= WAITING:
            time.sleep(0.1)  # polls: Redis does not announce that the queue has room
            continue
        if kind == "rq":
            queue.enqueue("shop_tasks.work", count)
        else:
            task.apply_async((count,), queue="jobs")
        count += 1
    redis.set("submitted", count)


if __name__ == "__main__":
    keep_filled(sys.argv[1])
