"""A Celery application whose jobs need no folder: they record their start and end in the broker."""

import os
import sys

from celery import Celery
from redis import Redis

URL = os.environ["BROKER_URL"]
app = Celery(broker=URL)
app.conf.worker_disable_prefetch = True


@app.task(name="work")
def work(name):
    broker = Redis.from_url(URL)
    broker.hset("version", name, os.environ["VERSION"])
    broker.hset("machine", name, os.environ["VACNET_MACHINE_NAME"])
    broker.rpush("start", name)
    while not broker.blpop([f"go:{name}"], 1):
        pass
    broker.rpush("end", name)


if __name__ == "__main__":
    for job in sys.argv[1:]:
        work.delay(job)
