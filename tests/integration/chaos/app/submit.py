"""`submit.py SEED BROKER_URL FOLDER` submits jobs until FOLDER has a file `closed`.

It runs beside the hosts. No job is submitted again after an error, so none is in its queue twice.
"""

import sys
import time
from contextlib import suppress
from itertools import count
from pathlib import Path
from random import Random
from threading import Thread

import jobs
from celery import Celery
from kombu.exceptions import OperationalError
from redis import Redis, RedisError
from rq import Queue

SEED, URL, FOLDER = sys.argv[1], sys.argv[2], Path(sys.argv[3])
RATES = {"celery": (0.1, 0.65), "rq": (0.08, 0.36), "capped": (0.04, 0.14), "pilot": (0.01, 0.3)}
"""Jobs a second, in quiet and in busy times. If all are busy, they need more processors than the site has."""
GAP_SECONDS_MAX = 60

jobs.RECORDS = FOLDER / "records"
celery = Celery(broker=URL)
redis = Redis.from_url(URL, socket_timeout=None)


def arrivals(queue):
    """Yield the seconds before each job, and those that it takes."""
    rng = Random(f"{SEED} {queue}")
    while True:
        rate, left = rng.choice(RATES[queue]), rng.uniform(40, 120)
        while left > 0:
            gap = min(rng.expovariate(rate), GAP_SECONDS_MAX)
            left -= gap
            yield gap, rng.randint(45, 75) if rng.random() < 0.05 else rng.randint(2, 16)


def submit(queue, number, seconds):
    if queue == "celery":
        celery.send_task("work", (queue, number, seconds), retry=False)
    elif queue == "pilot":
        (FOLDER / "waiting" / f"{number:06}-{seconds}").touch()
    else:
        Queue(queue, connection=redis).enqueue(jobs.work, queue, number, seconds)


def feed(queue):
    for number, (gap, seconds) in zip(count(1), arrivals(queue)):
        time.sleep(gap)  # jobs come at the times that the seed gives
        if (FOLDER / "closed").exists():
            return
        with suppress(OperationalError, RedisError):  # a job that Redis has refused is not expected to run
            submit(queue, number, seconds)
            jobs.record("sent", queue, number, seconds, 0)


for name in RATES:
    Thread(target=feed, args=(name,)).start()
