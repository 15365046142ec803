import json
import os

import record
from celery import Celery

app = Celery(broker=record.URL)
if record.PREFIX:
    app.conf.broker_transport_options = {"global_keyprefix": record.PREFIX}
app.conf.update(json.loads(os.environ.get("APP_SETTINGS", "{}")))
work = app.task(record.work, name="work")


@app.task(name="retried", bind=True)
def retried(self):
    self.retry(countdown=0, max_retries=2)


def submit(name, seconds, queue, delay, priority):
    work.apply_async((name, seconds), queue=queue, countdown=delay or None, priority=priority)


if __name__ == "__main__":
    record.take_orders(submit)
