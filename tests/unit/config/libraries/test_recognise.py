"""Which flags keep a sound worker from being heard."""

import shlex

import pytest

from vacnet.config.libraries.recognise import explains_no_reports, lacks_task_events
from vacnet.config.model import Target


def target(line, **options):
    return Target(name="shop", command=tuple(shlex.split(line)), **options)


@pytest.mark.parametrize(
    "line",
    [
        "celery -A shop worker --without-heartbeat",
        "./manage.py run_worker --without-heartbeat",
        "celery -A shop worker -n worker1",
        "celery -A shop worker --hostname=worker@shop",
        "celery -A shop worker -n worker@${REGION}",
        "-A shop worker -nworker1",
        "sh -c 'exec celery -A shop worker -n \"worker1\"'",
        "airflow celery worker -H worker1",
        "celery worker -P solo",
        "celery -A shop worker --heartbeat-interval 60",
    ],
)
def test_flags_that_hide_a_worker(line):
    assert explains_no_reports(target(line))


@pytest.mark.parametrize(
    "line",
    [
        "",
        "celery -A shop worker --without-mingle --without-gossip",
        "celery -A shop worker -n worker1@%h --heartbeat-interval=5 --pool threads",
        "celery -A shop worker -n worker@${VACNET_MACHINE_NAME}",
        "nice -n 5 celery -A shop worker",
        "rq worker --name worker1",
        "rq worker-pool -n 2",
    ],
)
def test_flags_that_do_not(line):
    assert not explains_no_reports(target(line))


@pytest.mark.parametrize(
    ("line", "is_lacking"),
    [
        ("celery -A shop worker", True),
        ("sudo -E celery -A shop worker --exclude-queues slow", True),
        ("celery -A shop worker -E", False),
        ("sh -c 'celery -A shop worker --task-events'", False),
        ("airflow celery worker", False),
        ("rq worker", False),
    ],
)
def test_whether_celery_lacks_the_flag_for_the_events_of_tasks(line, is_lacking):
    assert lacks_task_events(target(line)) == is_lacking
