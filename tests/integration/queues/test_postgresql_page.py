"""The queries of postgresql.md, taken from the page, with the real libraries and their workers."""

import re
import time
import tomllib

import pytest

from tests.integration.faults.truth import processes_of
from tests.integration.pages.blocks import ROOT
from tests.integration.queues.applications import ON_POSTGRESQL, Application, kill
from tests.integration.queues.postgresql_server import Postgresql
from tests.integration.queues.shop import FACTORIES, Shop

pytestmark = [pytest.mark.slow, pytest.mark.engine("postgresql"), pytest.mark.engine("postgresql-workers")]
PAGE = ROOT / "docs/workers/postgresql.md"
HOUR = 3600
IDLE_SECONDS = 8


def block(kind):
    page = PAGE.read_text()
    return re.search(rf"^## {kind}.*?```toml\n(.*?)```", page, re.DOTALL | re.MULTILINE | re.IGNORECASE)[1]


@pytest.fixture
def server(site):
    return Postgresql(site)


@pytest.fixture
def queue_of(asker):
    def make(app):
        queue = tomllib.loads(block(app.kind))["targets"]["shop"]["queue"]
        condition = re.search(r"`(AND .*?)`", PAGE.read_text())[1] if app.kind == "procrastinate" else ""
        return asker(queue["kind"], app.url, query=queue["query"] + condition)

    return make


async def counts(queue):
    count = await queue.count()
    return count.waiting, count.running


@pytest.mark.parametrize("kind", ON_POSTGRESQL)
async def test_the_query_counts_what_a_worker_can_start_and_what_it_runs(site, server, queue_of, kind):
    app = Application(site, kind, server.url)
    queue = queue_of(app)
    app.submit(delay=HOUR)
    app.submit(queue="other")
    assert await counts(queue) == (0, 0)
    jobs = [app.submit(HOUR), app.submit(HOUR), app.submit(HOUR, delay=1)]
    await queue.until(waiting=3, running=0)
    app.start_worker()
    await queue.until(waiting=2, running=1)
    for job in jobs:
        app.finish(job)
    await queue.until(waiting=0, running=0)
    assert sorted(app.ended()) == jobs


@pytest.mark.parametrize(
    ("kind", "policy"), [("procrastinate", ""), ("pg-boss", "singleton"), ("pg-boss", "key_strict_fifo")]
)
async def test_jobs_behind_a_lock_do_not_wait(site, server, queue_of, kind, policy):
    app = Application(site, kind, server.url, POLICY=policy)
    queue = queue_of(app)
    for number in range(3):
        app.submit(HOUR, name=f"locked{number}")
    assert await counts(queue) == (1, 0)
    app.start_worker()
    await queue.until(waiting=0, running=1)
    app.submit()
    assert await counts(queue) == (1, 1)


async def test_no_job_waits_in_a_paused_queue_of_pg_boss(site, server, queue_of):
    app = Application(site, "pg-boss", server.url)
    app.submit()
    app.submit(name="pause")
    assert await counts(queue_of(app)) == (0, 0)


@pytest.mark.parametrize(
    ("kind", "time_passes"),
    [
        ("procrastinate", "UPDATE procrastinate_workers SET last_heartbeat = now() - interval '61 s'"),
        ("django", "UPDATE django_tasks_database_dbtaskresult SET started_at = now() - interval '61 min'"),
    ],
    ids=["procrastinate", "django"],
)
async def test_the_job_of_a_killed_worker_does_not_run_for_ever(site, server, queue_of, kind, time_passes):
    app = Application(site, kind, server.url)
    queue, worker = queue_of(app), app.start_worker()
    app.submit(HOUR)
    await queue.until(running=1)
    kill(worker)
    server.sql(time_passes)
    assert await counts(queue) == (0, 0)


def fill_the_site(shop):
    """Return jobs of which each place runs one, until they are told to finish."""
    before, jobs = len(shop.app.started()), [shop.app.submit(HOUR) for _ in range(3 * FACTORIES)]
    shop.site.wait(lambda: len(shop.app.started()) == before + FACTORIES, "all places are busy")
    return jobs


def finish(shop, jobs):
    for job in jobs:
        shop.app.finish(job)
    shop.wait_for_ends(*jobs)
    shop.wait_until_idle()
    return jobs


@pytest.mark.engine("bwrap")
@pytest.mark.timeout(1200)
@pytest.mark.parametrize("kind", ON_POSTGRESQL)
@pytest.mark.fuzz(but=["procrastinate"])
def test_workers_scale_from_zero_and_back_also_across_restarts_of_the_server(site, server, kind):
    app = Application(site, kind, server.url)
    shop = Shop(site, app, f"idle_seconds = {IDLE_SECONDS}")
    shop.settings = re.sub(r"queue = .*", "", shop.settings) + block(kind).replace("DATABASE_", "BROKER_")
    shop.start(processors=1)
    assert shop.machines() == []
    jobs = finish(shop, fill_the_site(shop))

    server.stop()  # at zero workers
    server.start()
    jobs += (held := fill_the_site(shop))

    server.stop()  # while all are busy
    time.sleep(2 * IDLE_SECONDS)  # the length of the outage
    assert [one.leave_reason for one in shop.workers() if one.leave_reason] == []
    server.start()
    finish(shop, held)

    assert sorted(app.ended()) == sorted(jobs)
    site.wait(lambda: not any(map(processes_of, site.factories)), "no process is left")
