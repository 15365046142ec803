"""A job that outlasts the stop of its worker is not lost, and a long one is no reason for such a stop."""

import json

import pytest

from tests.integration.queues.applications import Application
from tests.integration.queues.brokers import RabbitMq, Redis
from tests.integration.queues.shop import Shop
from vacnet.agent.long_running.load import STATISTICS_SECONDS
from vacnet.config.model import Target

pytestmark = [pytest.mark.slow, pytest.mark.engine("bwrap")]

HOUR = 3600


@pytest.mark.engine("redis")
@pytest.mark.engine("sidekiq")
def test_sidekiq_with_a_long_timeout_puts_its_job_back_before_it_is_killed(site):
    redis = Redis(site)
    app = Application(site, "sidekiq", redis.url)
    app.command += ["-t", str(Target(name="").grace_seconds + 10)]
    shop = Shop(site, app, "max_machines_running = 1")
    site.start(shop.settings)
    job = app.submit(HOUR)
    site.wait(app.started, "the job starts")
    (worker,) = shop.workers()
    site.stop(worker)
    site.wait(lambda: app.started() == [job, job], "the next worker starts the job again")
    app.finish(job)


@pytest.mark.engine("rabbitmq")
@pytest.mark.engine("workers")
def test_no_worker_of_celery_is_asked_to_exit_while_rabbitmq_shows_a_held_task(site):
    rabbit = RabbitMq(site, has_management=True)
    settings = json.dumps({"task_acks_late": True, "worker_prefetch_multiplier": 1})
    app = Application(site, "celery", rabbit.url, APP_SETTINGS=settings)
    shop = Shop(site, app, "idle_seconds = 8", management_url=rabbit.management_url)
    site.start(shop.settings)
    long, short = app.submit(HOUR), app.submit(HOUR)
    site.wait(lambda: len(app.started()) == 2, "both tasks start")
    app.finish(short)
    shop.wait_for_ends(app.submit(2 * STATISTICS_SECONDS))
    assert [one.leave_reason for one in shop.machines() if one.leave_reason] == []
    app.finish(long)
    shop.wait_until_idle()
    assert sorted(app.started()) == sorted(set(app.ended()))
