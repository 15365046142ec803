"""What unchanged workers report, and which machine it is taken to come from."""

import json
import signal

import pytest

from tests import wording
from tests.integration.queues.applications import KINDS, Application, kill
from tests.integration.queues.brokers import Redis
from tests.integration.queues.reporting import NAME, in_host
from tests.integration.queues.test_redis import PROGRAMS, RIGHTS, add_user, tls_url
from vacnet.agent.workers.news import Results, WorkerReport
from vacnet.brokers.libraries import celery, sidekiq
from vacnet.brokers.workers import source, subscription
from vacnet.cli.checks.queues import QueueChecks

pytestmark = [pytest.mark.engine("redis"), pytest.mark.engine("workers"), pytest.mark.slow]
REPORTING = [one for one in KINDS if one.values[0] in {"celery", "rq", "sidekiq"}]
CHANNELS = ("+subscribe", "&*.celeryev/*")
"""As in docs/workers/queues.md."""
HOUR = 3600


@pytest.fixture(autouse=True)
def _short_times(monkeypatch):
    monkeypatch.setattr(celery, "SILENT_SECONDS", 0.0)
    monkeypatch.setattr(celery, "HELD_SECONDS", 0.0)
    monkeypatch.setattr(sidekiq, "BEAT_SECONDS_MAX", 7.0)


async def checked(host):
    """Return the codes of what `config check` says about the queue."""
    problems = [problem for _, problem in await QueueChecks("").check(host.target)]
    if problems:
        wording.check(problems)
    return [problem.code for problem in problems]


def uuids(news):
    return {one.uuid for one in news.reports}


@pytest.mark.parametrize("kind", REPORTING)
async def test_each_machine_reports_its_own_jobs_beside_a_foreign_worker(site, reporter, kind):
    redis = Redis(site)
    app = Application(site, kind, redis.url + "/3", CELERY_WORKER_DISABLE_PREFETCH="1")
    host = reporter(app, url=add_user(redis, "~*", *RIGHTS, *CHANNELS, "+role") + "/3")
    foreign = app.submit(HOUR)
    app.start_worker()
    site.wait(app.started, "the foreign worker is busy")
    first, _ = host.start()
    done, failed = {"celery": (0, None), "rq": (0, 0), "sidekiq": (None, None)}[kind]
    results = Results(0, 0) if kind == "rq" else None
    unheard = 0 if kind == "celery" else None
    idle = WorkerReport(
        uuid=first.spec.uuid, running=0, done=done, failed=failed, results=results, unheard=unheard
    )
    assert await host.until(first) == idle
    long = app.submit(HOUR)
    await host.until(first, running=1, done=done)
    second = host.start_without_sandbox("wn01-04.example.org")
    app.submit()
    app.submit("not a number" if kind != "sidekiq" else 0)
    await host.until(second, running=0, done=done if done is None else 2, failed=1 if kind == "rq" else None)
    app.finish(long)
    await host.until(first, running=0, done=done if done is None else 1)
    assert uuids(await host.read()) == {first.spec.uuid, second.spec.uuid}
    assert foreign not in app.ended()
    assert redis.run("acl", "log") == ""


@pytest.mark.parametrize("kind", ["celery", "rq"])
async def test_a_machine_that_has_ended_reports_once_more_and_its_name_begins_anew(site, reporter, kind):
    redis = Redis(site)
    app = Application(site, kind, redis.url)
    host = reporter(app)
    old, worker = host.start()
    job = app.submit(HOUR)
    await host.until(old, running=1)
    worker.terminate()
    app.finish(job)
    if kind == "rq":  # it may take a minute to exit, and its hash would expire unread
        site.wait(lambda: redis.run("scard", "rq:workers") == "0", "the worker has signed off")
        kill(worker)
    worker.wait()
    host.machines.remove(old)
    new = host.add_machine()
    failed, unheard = (0, None) if kind == "rq" else (None, 1)
    assert (await host.read()).reports == (
        WorkerReport(uuid=old.spec.uuid, running=0, done=1, failed=failed, unheard=unheard),
    )
    assert (await host.read()).reports == ()
    app.start_worker(wrapper=in_host(NAME))
    assert (await host.until(new)).done == 0


async def test_the_hash_of_a_killed_rq_worker_is_not_taken_for_the_next_machine_of_its_name(site, reporter):
    app = Application(site, "rq", Redis(site).url)
    app.submit(HOUR)
    killed = app.start_worker(wrapper=in_host(NAME))
    site.wait(app.started, "the job starts")
    kill(killed)
    host = reporter(app)
    machine, _ = host.start()
    assert (await host.until(machine)).running == 0


@pytest.mark.parametrize("kind", ["celery", "rq"])
async def test_counters_go_on_when_the_program_in_a_machine_is_restarted(site, reporter, kind):
    redis = Redis(site)
    app = Application(site, kind, redis.url)
    host = reporter(app)
    machine, worker = host.start()
    app.submit()
    app.submit()
    await host.until(machine, done=2, running=0)
    kill(worker)
    site.wait(lambda: "blocked_clients:0" in redis.run("info", "clients"), "no job can go to the dead worker")
    app.submit()
    app.start_worker(wrapper=in_host(NAME))
    await host.until(machine, done=3, running=0, is_silent=False)


async def test_a_pool_of_rq_workers_is_added_up_and_can_be_suspended(site, reporter):
    app = Application(site, "rq", Redis(site).url, RQ_KEY_PREFIX="shop")
    program = app.command[0]
    app.command = [program, "worker-pool", "-n", "2"]
    host = reporter(app, prefix="shop")
    machine, _ = host.start()
    jobs = app.submit(HOUR), app.submit(HOUR)
    await host.until(machine, running=2)
    for job in jobs:
        app.finish(job)
    await host.until(machine, running=0, done=2, is_paused=False)
    app.command = [program, "suspend"]
    assert app.start_worker().wait() == 0
    await host.until(machine, is_paused=True)


@pytest.mark.parametrize("kind", [one for one in REPORTING if one.values[0] != "rq"])
async def test_a_frozen_worker_falls_silent_with_its_last_numbers(site, reporter, kind):
    app = Application(site, kind, Redis(site).url)
    host = reporter(app)
    machine, worker = host.start()
    app.submit(HOUR)
    await host.until(machine, running=1, is_silent=False)
    worker.send_signal(signal.SIGSTOP)
    await host.until(machine, running=1, is_silent=True)
    worker.send_signal(signal.SIGCONT)
    await host.until(machine, running=1, is_silent=False)


@pytest.mark.parametrize("kind", ["celery", "rq"])
async def test_an_outage_that_loses_all_data_silences_nobody_and_lowers_no_counter(
    site, reporter, monkeypatch, kind
):
    redis = Redis(site, "--save", "")
    app = Application(site, kind, redis.url)
    host = reporter(app)
    machine, worker = host.start()
    app.submit()
    await host.until(machine, done=1, running=0)
    # If RQ is frozen before it waits, it misses the outage, and sends its next heartbeat minutes later.
    site.wait(lambda: "blocked_clients:1" in redis.run("info", "clients"), "the worker waits for a job")
    worker.send_signal(signal.SIGSTOP)
    redis.stop()
    await host.wait(lambda news: news.reports is None)
    redis.start()
    monkeypatch.setattr(source, "RETURN_SECONDS", 0.0)
    await host.until(machine, is_silent=True)
    monkeypatch.setattr(source, "RETURN_SECONDS", HOUR)
    assert not (await host.until(machine, done=1)).is_silent
    monkeypatch.setattr(source, "RETURN_SECONDS", 0.0)
    worker.send_signal(signal.SIGCONT)
    await host.until(machine, is_silent=False)
    app.submit()
    await host.until(machine, done=2)


async def test_a_worker_of_rq_stays_busy_when_its_hash_is_lost_during_a_job(site, reporter):
    redis = Redis(site)
    app = Application(site, "rq", redis.url)
    host = reporter(app)
    machine, _ = host.start("--job-monitoring-interval", "1")
    job = app.submit(HOUR)
    await host.until(machine, running=1)
    redis.run("flushall")
    site.wait(lambda: redis.run("keys", "rq:worker:*"), "the next heartbeat makes a hash without a state")
    assert (await host.until(machine, is_silent=False)).running == 1
    app.finish(job)
    await host.until(machine, running=0)


@pytest.mark.parametrize("name", ["worker1@%n", f"{NAME}@elsewhere"])
async def test_celery_is_heard_with_a_prefix_over_tls_and_across_new_connections(
    site, reporter, monkeypatch, name
):
    monkeypatch.setattr(subscription, "RECONNECT_SECONDS", 0.0)
    redis = Redis(site)
    app = Application(site, "celery", redis.url + "/2", KEY_PREFIX="{shop}")
    host = reporter(app, url=f"{tls_url(redis)}/2?ssl_ca_certs={redis.certificate}", prefix="{shop}")
    machine, _ = host.start("-n", name, "-E")
    app.submit()
    await host.until(machine, done=1)
    assert await checked(host) == []
    assert redis.run("pubsub", "numsub", "{shop}/2.celeryev/task.multi").endswith("\n1"), "no old one is left"


async def test_celery_is_heard_at_the_address_that_it_has_failed_over_to(site, reporter):
    first, second = Redis(site), Redis(site, "--rename-command", "HELLO", "")  # as before Redis 6
    app = Application(site, "celery", second.url)
    host = reporter(app, url=f"{first.url};{second.url}")
    first.stop()
    machine, _ = host.start()
    await host.until(machine, done=0)
    first.start()
    app.submit()
    await host.until(machine, done=1)


@pytest.mark.parametrize("program", PROGRAMS)
async def test_without_the_right_to_subscribe_nothing_is_known_and_it_is_not_tried_again(
    site, reporter, program
):
    redis = Redis(site, program=program)
    host = reporter(Application(site, "celery", redis.url), url=add_user(redis, "~*", *RIGHTS))
    host.add_machine()
    await host.wait(lambda _: redis.run("acl", "log"))
    assert [(await host.read()).reports for _ in range(3)] == [None] * 3
    assert redis.run("acl", "log").startswith("count\n1\n")
    assert await checked(host) == ["queue.no-subscribe"]
    redis.run("acl", "setuser", "counter", *CHANNELS)
    assert await checked(host) == []


async def test_a_server_without_channels_is_named_by_the_check(site, reporter):
    redis = Redis(site, "--rename-command", "SUBSCRIBE", "")
    assert await checked(reporter(Application(site, "celery", redis.url))) == ["queue.no-channels"]


async def test_pickled_heartbeats_and_nonsense_are_left_alone(site, reporter):
    redis = Redis(site)
    app = Application(site, "celery", redis.url, APP_SETTINGS=json.dumps({"event_serializer": "pickle"}))
    host = reporter(app)
    host.add_machine()
    await host.wait(lambda news: news.reports == ())
    app.start_worker(wrapper=in_host(NAME))
    app.submit()
    site.wait(app.ended, "the worker has gone online")
    assert await checked(host) == ["queue.pickled-events"]
    for nonsense in ("", "[]", '{"content-type": "application/json", "body": "e30="}'):
        redis.run("publish", "/0.celeryev/worker.heartbeat", nonsense)
    assert (await host.read()).reports == ()


async def test_only_due_messages_of_the_target_count_as_held(site, reporter):
    settings = json.dumps({"task_default_rate_limit": "1/h"})
    redis = Redis(site)
    app = Application(site, "celery", redis.url, APP_SETTINGS=settings)
    host, other = reporter(app), reporter(app, name="other")
    other.add_machine("wn01-04.example.org")
    app.submit(delay=HOUR)
    machine, _ = host.start()
    site.wait(lambda: redis.run("hlen", "unacked") == "1", "the worker holds the task")
    await host.until(machine)
    assert (await host.read()).held_seconds == 0
    for _ in range(3):
        app.submit()
    assert (await host.wait(lambda news: news.held_seconds > 1)).held_seconds < HOUR
    assert (await other.wait(lambda news: news.reports == ())).held_seconds == 0


async def test_messages_behind_too_many_delayed_ones_count_as_held(site, reporter, monkeypatch):
    monkeypatch.setattr(celery, "READ_MAX", 2)
    redis = Redis(site)
    settings = json.dumps({"task_default_rate_limit": "1/h"})
    app = Application(site, "celery", redis.url, APP_SETTINGS=settings)
    host = reporter(app)
    for delay in (HOUR, HOUR, 0, 0):
        app.submit(delay=delay)
    host.start()
    site.wait(lambda: app.ended() and redis.run("hlen", "unacked") == "3", "a task awaits the rate limit")
    assert (await host.wait(lambda news: news.reports is not None)).held_seconds > 0


@pytest.mark.parametrize("kind", ["celery", "rq"])
async def test_a_target_without_machines_has_no_connection_and_no_event(site, reporter, kind):
    redis = Redis(site)
    host = reporter(Application(site, kind, redis.url))

    def clients():
        return len(redis.run("client", "list").splitlines())

    before = clients()
    assert (await host.read(), clients()) == (None, before)
    host.add_machine()
    await host.wait(lambda news: news.reports == ())
    assert clients() > before
    host.machines.clear()
    await host.wait(lambda news: news is None and clients() == before)
