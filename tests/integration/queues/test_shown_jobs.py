"""What three factories show about real workers agrees with the jobs' own records."""

import time
from collections import Counter

import pytest

from tests.integration.queues import celery_image
from tests.integration.queues.applications import KINDS, Application
from tests.integration.queues.brokers import Redis
from tests.integration.queues.shop import FACTORIES, Shop

pytestmark = [pytest.mark.slow, *map(pytest.mark.engine, ("redis", "bwrap")), pytest.mark.timeout(900)]

REPORTING = [one for one in KINDS if one.values[0] in {"celery", "rq", "sidekiq"}]
HOUR = 3600
SHORT_JOBS = 30


def states(factory):
    return Counter(one.worker_state for one in factory.client().space_machines().machines if not one.outcome)


def target(factory):
    (shop,) = factory.space().targets
    return shop


def all_show(shop, what, condition):
    """Wait until the condition holds for every factory that runs."""
    shop.site.wait(lambda: all(condition(one) for one in shop.site.factories if one.running()), what)


def ended_in_last_minute(app):
    return sum(at > time.time() - 60 for _, at in app.times("end"))


def run_short_jobs(shop):
    shop.wait_for_ends(*(shop.app.submit(0.1) for _ in range(SHORT_JOBS)))


@pytest.mark.parametrize("kind", REPORTING)
@pytest.mark.fuzz(but=["celery", "sidekiq"])
def test_states_and_counts_agree_beside_a_foreign_worker_and_after_the_poller_is_killed(site, kind):
    app = Application(site, kind, Redis(site).url, CELERY_WORKER_DISABLE_PREFETCH="1")
    app.submit(HOUR, name="foreign")
    app.start_worker()
    site.wait(app.started, "the foreign worker is busy")
    shop = Shop(site, app, f"min_machines_running = {FACTORIES}\nfizzle_seconds = 60")
    shop.start(1, "[factory]\noverload_per_processor = 100")
    all_show(shop, "three workers are idle", lambda one: states(one) == {"idle": FACTORIES})
    long = app.submit(HOUR)
    all_show(shop, "one worker is busy", lambda one: states(one) == {"busy": 1, "idle": 2})
    all_show(shop, "one job runs", lambda one: target(one).jobs_running == 1)

    run_short_jobs(shop)
    if kind != "sidekiq":  # it counts only for the whole database
        site.wait(lambda: sum(one.jobs_done for one in shop.workers()) == SHORT_JOBS, "all jobs are counted")
    all_show(shop, "the rate is shown", lambda one: shows_rate(one, app))

    name = site.factories[0].client().why("shop").why.queue.asked_by
    poller = next(one for one in site.factories if one.name == name)
    poller.kill()
    app.finish(long)
    shop.wait_for_ends(long)
    if kind != "sidekiq":
        all_show(shop, "the rate is partial", lambda one: target(one).jobs.is_partial)
    all_show(shop, "the others' workers are idle", lambda one: states(one) == {"idle": FACTORIES - 1})
    poller.start()
    site.wait(lambda: poller.live() == FACTORIES, "the factory is back")
    all_show(shop, "all workers are idle", lambda one: states(one) == {"idle": FACTORIES})
    began = time.time()
    site.wait(lambda: time.time() > began + 60, "the restarted factory has counted for a whole minute")
    run_short_jobs(shop)
    all_show(shop, "the rate is shown again", lambda one: shows_rate(one, app))
    assert set(Counter(app.started()).values()) == {1}


@pytest.mark.parametrize("kind", [one for one in REPORTING if one.values[0] != "celery"])
@pytest.mark.fuzz(but=["rq"])
def test_health_warns_while_all_jobs_fail(site, kind):
    def is_warned_of(factory):
        return "jobs" in {one.name for one in factory.space().troubles}

    app = Application(site, kind, Redis(site).url)
    shop = Shop(site, app, "min_machines_running = 1\nmax_machines_running = 1")
    shop.start(1, "[factory]\noverload_per_processor = 100")
    shop.wait_for_ends(app.submit(0.1))
    all_show(shop, "a job is counted", lambda one: (jobs := target(one).jobs) and jobs.done_per_minute)
    for _ in range(SHORT_JOBS):
        app.submit("not a number")
        time.sleep(0.5)  # the pace of the jobs: failures in the same health check as a success do not count
    all_show(shop, "health warns", is_warned_of)
    shop.wait_for_ends(app.submit(0.1))
    all_show(shop, "the warning has ended", lambda one: not is_warned_of(one))


def shows_rate(factory, app):
    jobs = target(factory).jobs
    return jobs and not jobs.is_partial and 0 < ended_in_last_minute(app) == jobs.done_per_minute


@pytest.mark.engine("workers")
@pytest.mark.engine("docker")
def test_the_states_of_workers_in_containers_are_shown(site):
    engine = f'[runtimes.docker]\nsocket = "{celery_image.start_engine(site)}"'
    app = Application(site, "celery", Redis(site, host=celery_image.HOST_ADDRESS).url)
    shop = Shop(site, app, "min_machines_running = 2", celery_image.IMAGE)
    shop.start(1, engine)
    app.submit(HOUR)
    all_show(shop, "one of two workers is busy", lambda one: states(one) == {"busy": 1, "idle": 1})
