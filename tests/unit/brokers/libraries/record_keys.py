"""Lets a real library fill a real Redis, and writes what is then in it to `keys/KIND.json`.

As root, with the engines of the tests installed:

    unshare --uts python -m tests.unit.brokers.libraries.record_keys KIND...
    RECORD_REPLIES=1 pytest tests/unit/brokers/libraries

Each library's application is brought into the same state. Its one worker, on the host `HOST`, serves the
usual queue, has ended one job, and runs another. Then:

| queue | waiting | due in an hour |
| --- | --- | --- |
| the usual one | 2 | 1 |
| `second` | 1, with a priority | 1 |
| `other` | 1 | |
"""

import json
import os
import socket
import sys
import time

import redis

from tests.engines.loopback import only_loopback
from tests.integration.examples.site import Site
from tests.integration.queues.applications import Application
from tests.integration.queues.brokers import Redis
from tests.unit.brokers.libraries.filled import FOLDER, HOST, HOUR

SETTLE_SECONDS = 11
"""Sidekiq reports its jobs and counters every 5 or 10 seconds."""
NO_PREFETCH = {"APP_SETTINGS": '{"task_acks_late": true}', "dramatiq_queue_prefetch": "1"}
FLAGS = {"celery": ("-E", "--prefetch-multiplier=1", "--without-mingle", "--without-gossip")}
FAILS_A_JOB = {"celery", "rq"}
"""Their reports tell of failures, so one more job has failed."""


def record(site, kind):
    server = Redis(site)
    client = redis.Redis.from_url(server.url)
    site.cleanup.enter_context(client)
    listener = site.cleanup.enter_context(client.pubsub())
    listener.psubscribe("*")
    app = Application(site, kind, server.url, **NO_PREFETCH)
    worker = app.start_worker(*FLAGS.get(kind, ()))
    app.submit(delay=HOUR)
    if kind in FAILS_A_JOB:
        app.submit(name="bad")
    for seconds in (0, HOUR):
        job = app.submit(seconds)
        site.wait(lambda job=job: job in app.started(), "the job starts")
    time.sleep(2)  # Celery's last request for a task ends
    for job in (
        {},
        {},
        {"queue": "second", "priority": 3},
        {"queue": "second", "delay": HOUR},
        {"queue": "other"},
    ):
        app.submit(**job)
    time.sleep(SETTLE_SECONDS)  # the recording needs a report from each worker, and they come by the clock
    messages = iter(lambda: listener.get_message(timeout=0.1), None)
    return {
        "time": round(time.time()),
        "pid": worker.pid,
        "commands": [command for key in sorted(client.keys()) if (command := _command_for(client, key))],
        "published": [[one["channel"], one["data"]] for one in messages if one["type"] == "pmessage"],
    }


def _command_for(client, key):
    """Return the command that makes this key again. vacnet reads no streams."""
    match client.type(key):
        case b"string":
            return ["SET", key, client.get(key)]
        case b"list":
            return ["RPUSH", key, *client.lrange(key, 0, -1)]
        case b"set":
            return ["SADD", key, *sorted(client.smembers(key))]
        case b"hash":
            return ["HSET", key, *(part for pair in client.hgetall(key).items() for part in pair)]
        case b"zset":
            pairs = client.zrange(key, 0, -1, withscores=True)
            return ["ZADD", key, *(part for member, score in pairs for part in (repr(score), member))]
    return None


def main(kinds):
    if os.readlink("/proc/self/ns/uts") == os.readlink(f"/proc/{os.getppid()}/ns/uts"):  # noqa: PTH115
        sys.exit("run this with `unshare --uts`, because it changes the host name")
    socket.sethostname(HOST)
    for kind in kinds:
        with only_loopback(), Site() as site:
            text = json.dumps(record(site, kind), indent=1, default=lambda data: data.decode("latin-1"))
        (FOLDER / f"{kind}.json").write_text(f"{text}\n")


if __name__ == "__main__":
    main(sys.argv[1:])
