"""No worker of Celery is taken for idle while RabbitMQ shows a job that any of them may hold."""

import pytest
from msgspec.structs import replace

from tests.unit.agent.long_running.builders import NEW, cases
from tests.unit.agent.long_running.site import Site
from vacnet.agent.long_running.load import HELD_SECONDS, STATISTICS_SECONDS
from vacnet.config.queue import QUEUE

CELERY = ("celery", "-A", "shop", "worker")


def site_of(kind="celery", command=("/start.sh",), url="amqp://broker", **options):
    queue = QUEUE({"kind": kind, "url": url, "name": "jobs", "management_url": "http://broker"})
    site = Site(replace(NEW, work_command="", queue=queue, command=command, **options))
    site.add(3)
    return site


def asked_within(site, seconds, running):
    """Return how many workers are asked to leave while the queue keeps showing so many held jobs."""
    asked = 0
    for _ in range(int(seconds / 5)):
        site.answer(0, running)
        asked += len(site.ask())
        site.wait(5)
    return asked


@pytest.mark.parametrize(
    ("kind", "command", "all_stay"),
    **cases(
        by_its_kind=("celery", ("/start.sh",), True),
        by_its_command=("rabbitmq", CELERY, True),
        another_library=("dramatiq", ("/start.sh",), False),
    ),
)
def test_all_workers_of_celery_stay_and_none_gives_way_while_a_job_is_held(kind, command, all_stay):
    site = site_of(kind, command)
    site.answer(0, 1)
    assert (site.target.demand.idle == 0) is all_stay
    assert (asked_within(site, 300, running=1) == 0) is all_stay


def test_without_heartbeats_they_leave_although_a_job_is_held():
    assert asked_within(site_of(url="amqp://broker?heartbeat=0"), 300, running=1) > 0


def test_they_leave_once_no_job_is_held():
    site = site_of()
    asked_within(site, 300, running=1)
    assert asked_within(site, 120, running=0) == 3


def test_they_stay_until_the_statistics_can_show_the_jobs_that_have_just_been_taken():
    site = site_of(idle_seconds=8)
    site.answer(3, 0)
    assert asked_within(site, STATISTICS_SECONDS, running=0) == 0
    assert asked_within(site, 60, running=0) == 3


def test_a_job_that_is_held_for_ever_keeps_them_only_for_the_brokers_timeout():
    site = site_of()
    assert asked_within(site, HELD_SECONDS, running=1) == 0
    assert asked_within(site, 60, running=1) > 0


def test_that_time_begins_again_when_jobs_wait():
    site = site_of()
    assert asked_within(site, HELD_SECONDS - 60, running=1) == 0
    site.answer(1, 1)
    assert asked_within(site, 300, running=1) == 0
