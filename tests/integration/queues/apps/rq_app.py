from datetime import timedelta

import record
from redis import Redis
from rq import Queue

connection = Redis.from_url(record.URL)


def submit(name, seconds, queue, delay, priority):
    jobs = Queue(queue, connection=connection, default_timeout=3600)
    if delay:
        jobs.enqueue_in(timedelta(seconds=delay), record.work, name, seconds)
    else:
        jobs.enqueue(record.work, name, seconds, at_front=bool(priority))


record.take_orders(submit)
