"""Commands, and what the libraries make of them. `integration/queues/test_command_lines.py` asks these."""

from vacnet.config.command_line import find_commands
from vacnet.config.libraries.recognise import find_workers

ONE, TWO = "redis://one", "redis://two"

CELERY = [  # a script, its variables, and fields of the `Worker`
    ("celery worker", {}, {"names": (), "lacks_task_events": True, "is_silent_while_busy": False}),
    ("celery worker -EB", {}, {"lacks_task_events": False}),
    ("celery worker -BEc4", {}, {"lacks_task_events": False, "concurrency": "4"}),
    ("celery worker -lDEBUG", {}, {"lacks_task_events": True}),
    ("celery worker --events", {}, {"lacks_task_events": False}),
    ("celery worker", {"CELERY_WORKER_TASK_EVENTS": "1"}, {"lacks_task_events": False}),
    ("celery worker", {"CELERY_WORKER_TASK_EVENTS": "False"}, {"lacks_task_events": True}),
    ("celery worker -Q one -Q two", {}, {"names": ("two",)}),
    ("celery -q worker -EQone,two", {}, {"names": ("one", "two")}),
    ("celery --workdir . worker --queues='one' --purge", {}, {"names": ("one",)}),
    ('celery worker -P "solo"', {}, {"is_silent_while_busy": True}),
    ("celery worker --pool=solo -P threads", {}, {"is_silent_while_busy": False}),
    ("celery worker", {"CELERY_WORKER_POOL": "solo"}, {"is_silent_while_busy": True}),
    ("celery worker -Pthreads", {"CELERY_WORKER_POOL": "solo"}, {"is_silent_while_busy": False}),
    ("celery worker", {"CELERY_BROKER_URL": ONE}, {"url": ONE}),
    ("celery worker", {"CELERY_BROKER_URL": TWO, "BROKER_URL": ONE}, {"url": ONE}),
    ("celery worker", {"CELERY_BROKER_URL": TWO, "CELERY_BROKER": ONE}, {"url": ONE}),
    ("celery worker", {"SHOP_CELERY_BROKER_URL": TWO, "CELERY_BROKER_URL": ONE}, {"url": ONE}),
    (f"celery -b {ONE} worker", {"BROKER_URL": TWO}, {"url": ONE}),
    (f"celery -b {TWO} worker", {"CELERY_BROKER_READ_URL": ONE}, {"url": ONE}),
]
RQ = [
    ("rq worker", {}, {"names": ()}),
    ("rq worker -sb high -v low", {}, {"names": ("high", "low")}),
    ("rq worker -ds random -d high", {}, {"names": ("high",)}),
    ("rq worker --log-format '%(asctime)s %(message)s' high", {}, {"names": ("high",)}),
    ("rq worker -P . --max-jobs=1 high", {"RQ_REDIS_URL": ONE}, {"names": ("high",), "url": ONE}),
    (f"rq worker -u {TWO} high -su{ONE}", {"RQ_REDIS_URL": TWO}, {"names": ("high",), "url": ONE}),
    ("rq worker -n 3 high", {}, {"names": ("high",), "concurrency": ""}),
    ("rq worker-pool high -bn 3", {}, {"names": ("high",), "concurrency": "3"}),
]
DRAMATIQ = [
    ("dramatiq shop -Q one two -t 2", {}, {"names": ("one", "two")}),
    ("dramatiq shop -Q one -vQ two", {}, {"names": ("two",)}),
    ("dramatiq shop --queue=one", {}, {"names": ("one",)}),
]


def read(script, variables=None, image=""):
    """Return the only worker of a script."""
    ((_, worker),) = find_workers(find_commands(["sh", "-c", script], variables or {}, image))
    return worker
