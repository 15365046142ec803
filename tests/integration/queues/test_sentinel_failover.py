"""Failovers that real Sentinels carry out, with unchanged Celery workers."""

import signal
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.engines.queues import VALKEY
from tests.integration.queues.applications import Application
from tests.integration.queues.brokers import PASSWORD, Redis
from tests.integration.queues.sentinels import KEYS, Group, Sentinel, celery_settings, role, url_of
from tests.integration.queues.shop import FACTORIES, Shop
from tests.integration.queues.test_report_results import rolling_out
from tests.integration.queues.test_shared_connection import tracked_connections
from tools.waiting import eventually
from vacnet.agent.workers.news import Results
from vacnet.brokers.counts import Count

pytestmark = [pytest.mark.slow, pytest.mark.engine("redis")]
WORKERS, BWRAP = pytest.mark.engine("workers"), pytest.mark.engine("bwrap")
FAULTS = [
    Group.kill_master,
    Group.freeze_master,
    pytest.param(Group.cut_off_master, marks=pytest.mark.engine("docker")),  # for its iptables
]
RESUME_SECONDS = 10
"""As in docs/workers/queues.md."""
FLAGS = ("--without-mingle", "--disable-prefetch")
HOUR = 3600
MANY = 1000
AS_BEFORE_KOMBU_5_4 = """
from kombu.transport.redis import SentinelChannel
SentinelChannel._get_pool = SentinelChannel._sentinel_managed_pool
"""
SLOWLY = {"poll_seconds": 0.1, "in_thread": True}


def celery(site, group, database=0):
    """Return an application that keeps trying to submit a job until there is a master."""
    settings = celery_settings({"socket_timeout": 5}, task_publish_retry_policy={"max_retries": 1000})
    app = Application(site, "celery", url_of(*group.sentinels, end=f"/{database}"), APP_SETTINGS=settings)
    app.command += FLAGS
    return app


@pytest.mark.parametrize(
    "program", ["redis-server", pytest.param(VALKEY, id="valkey", marks=pytest.mark.engine("valkey"))]
)
async def test_an_old_master_that_comes_back_is_counted_only_once_it_is_promoted_again(site, asker, program):
    group = Group(site, program)
    queue = asker("list", url_of(*group.sentinels), name="jobs", **KEYS)
    assert await queue.count() == Count(0)
    group.freeze_master()
    await eventually(group.is_promoted, "the replica is promoted", 60, **SLOWLY)
    await queue.changed()
    group.replica.run("lpush", "jobs", "one")
    group.master.process.send_signal(signal.SIGCONT)
    while "connected" not in role(group.master):
        assert (await queue.count()).waiting == 1
    site.wait(lambda: group.sentinels[0].run("sentinel", "failover", "main") == "OK", "a failover begins")
    await eventually(lambda: "slave" in role(group.replica), "the roles are as at first", 60, **SLOWLY)
    await eventually(lambda: tracked_connections(group.master), "the first master is used", **SLOWLY)
    group.master.run("lpush", "jobs", "two")
    assert (await queue.count()).waiting == 2


@WORKERS
async def test_the_reports_of_a_worker_are_read_at_the_new_master(site, reporter):
    group = Group(site)
    app = celery(site, group, database=2)
    host = reporter(app, **KEYS)
    machine, _ = await rolling_out(host, "-E")
    app.submit()
    await host.until(machine, results=Results(1, 0))
    group.kill_master()
    job = app.submit(HOUR)
    await host.until(machine, running=1)
    app.finish(job)
    await host.until(machine, running=0, results=Results(2, 0))


@WORKERS
@pytest.mark.parametrize("has_both", [False, True])
async def test_a_result_on_the_channel_of_an_old_celery_counts_once(site, reporter, has_both):
    url = url_of(Sentinel(site, Redis(site)))
    app = Application(site, "celery", url, APP_SETTINGS=celery_settings({"sentinel_fanout_compat": has_both}))
    if not has_both:
        with (app.directory / "celery_app.py").open("a") as file:
            file.write(AS_BEFORE_KOMBU_5_4)
    host = reporter(app, **KEYS)
    machine, _ = await rolling_out(host, "-E")
    app.submit()
    await host.until(machine, results=Results(1, 0))


@WORKERS
async def test_celery_reaches_the_same_master_with_tls(site, asker):
    master = Redis(site)
    sentinel = Sentinel(site, master)
    sentinel.point_to(master.tls_port)
    sentinel.run("sentinel", "set", "main", "down-after-milliseconds", str(1000 * HOUR))
    url = f"sentinel://:{PASSWORD}@127.0.0.1:{sentinel.port}/1?ssl_ca_certs={master.certificate}"
    Application(site, "celery", url, APP_SETTINGS=celery_settings()).submit()
    assert await asker("celery", url, **KEYS).count() == Count(1, 0)


def start_shop(site, group):
    """Its target also counts the queue `probe`, which no worker serves."""
    shop = Shop(site, celery(site, group), "idle_seconds = 8", name="celery, probe", **KEYS)
    shop.start(processors=1)
    return shop


def seconds_until_counted(shop, group):
    """Wait for the promotion, and return how long it then takes until all factories have a new count."""
    shop.site.wait(group.is_promoted, "the replica is promoted")
    group.replica.run("lpush", "probe", *["job"] * MANY)

    def is_counted():
        spaces = (one.space() for one in shop.site.factories)
        return all(space and (space.targets[0].waiting or 0) >= MANY for space in spaces)

    seconds = shop.site.wait(is_counted, "the new master is counted")
    group.replica.run("del", "probe")
    return seconds


@WORKERS
@BWRAP
@pytest.mark.parametrize("fault", FAULTS)
def test_counting_resumes_soon_after_a_promotion_without_any_worker(site, fault, record_property):
    group = Group(site)
    shop = start_shop(site, group)
    assert shop.machines() == []
    fault(group)
    seconds = seconds_until_counted(shop, group)
    record_property("told", f"{fault.__name__}: counted {seconds:.1f} s after the promotion")
    assert seconds < RESUME_SECONDS
    shop.wait_for_ends(shop.app.submit())
    shop.wait_until_idle()


def flow(apps, is_over):
    """Submit two jobs a second to each application, and return their names."""
    jobs = []
    while not is_over.wait(0.5):
        jobs.append(f"flow{len(jobs)}")
        for app in apps:
            app.submit(1, name=jobs[-1])
    return jobs


@WORKERS
@BWRAP
@pytest.mark.timeout(600)
def test_a_killed_master_costs_no_more_jobs_than_with_workers_that_are_always_on(site, record_property):
    group = Group(site)
    shop, is_over = start_shop(site, group), threading.Event()
    apps = ours, plain = shop.app, celery(site, group, database=1)
    for number in range(FACTORIES):
        plain.start_worker("--hostname", f"always{number}")

    def wait_for_more_ends():
        before = [len(app.ended()) for app in apps]
        site.wait(
            lambda: all(len(a.ended()) >= n + 30 for a, n in zip(apps, before, strict=True)), "jobs end"
        )

    with ThreadPoolExecutor() as threads:
        submitted = threads.submit(flow, apps, is_over)
        try:
            wait_for_more_ends()
            # A job that is taken in the very moment of the kill is lost by chance, whoever runs the worker.
            started = len(ours.started())
            site.wait(lambda: len(ours.started()) > started, "a job has just been taken")
            group.kill_master()
            killed_at = time.monotonic()
            seconds = seconds_until_counted(shop, group)
            outage = time.monotonic() - killed_at - seconds
            wait_for_more_ends()
        finally:
            is_over.set()
    jobs = set(submitted.result())
    site.wait(lambda: group.replica.run("-n", "1", "llen", "celery") == "0", "the other queue is empty")
    shop.wait_until_idle()
    lost = [len(jobs - set(app.ended())) for app in apps]
    twice = [len(app.ended()) - len(set(app.ended())) for app in apps]
    record_property(
        "told",
        f"promoted after {outage:.1f} s, counted {seconds:.1f} s later; "
        f"of {len(jobs)} jobs {lost} were lost and {twice} ran twice (vacnet, always on)",
    )
    assert seconds < RESUME_SECONDS
    assert lost[0] <= lost[1]
