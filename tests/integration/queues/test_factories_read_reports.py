"""Real factories read the reports of the workers that they have started."""

import pytest

from tests.integration.queues.applications import Application
from tests.integration.queues.brokers import Redis
from tests.integration.queues.shop import Shop

pytestmark = [pytest.mark.engine("redis"), pytest.mark.engine("workers"), pytest.mark.slow]


@pytest.mark.parametrize("sandbox", ["none", pytest.param("bwrap", marks=pytest.mark.engine("bwrap"))])
@pytest.mark.parametrize("kind", ["celery", "rq"])
@pytest.mark.fuzz(but=["celery-none", "rq-bwrap"])
def test_the_jobs_shown_are_those_of_the_own_workers_also_after_all_factories_were_killed(
    site, kind, sandbox
):
    app = Application(site, kind, Redis(site).url, CELERY_WORKER_DISABLE_PREFETCH="1")
    app.submit(3600)
    app.start_worker()
    site.wait(app.started, "a worker that vacnet did not start is busy")
    shop = Shop(site, app, f'sandbox = "{sandbox}"\nmin_machines_running = 3')
    shop.start(processors=1)

    def shows(running, done):
        workers = shop.workers()
        if [one.jobs_done is None for one in workers] != [False] * 3:
            return False
        return (sum(one.jobs_running for one in workers), sum(one.jobs_done for one in workers)) == (
            running,
            done,
        )

    site.wait(lambda: shows(0, 0), "all workers report")
    long = app.submit(3600)
    shop.wait_for_ends(*(app.submit() for _ in range(5)))
    site.wait(lambda: shows(1, 5), "the jobs are shown")
    for factory in site.factories:
        factory.kill()
    app.finish(long)
    for factory in site.factories:
        factory.start()
    site.wait(lambda: all(factory.space() for factory in site.factories), "the factories answer")
    site.wait(lambda: shows(0, 6), "the adopted workers report")
