"""Which attempts at jobs count as succeeded or failed, by what unchanged workers report."""

import asyncio
import json
import signal
import subprocess
from base64 import b64decode

import psutil
import pytest
from redis import Redis as Client

from tests.engines.workers import WORKERS
from tests.integration.queues.applications import Application
from tests.integration.queues.brokers import PASSWORD, Redis
from tests.integration.queues.reporting import NAME
from tests.integration.queues.test_redis import RIGHTS, add_user
from tools.waiting import eventually
from vacnet.agent.long_running.phase import Phase
from vacnet.agent.workers.news import Results
from vacnet.brokers.connections import BYTES_MAX
from vacnet.brokers.workers import subscription
from vacnet.factory.reports import reader

pytestmark = [pytest.mark.engine("redis"), pytest.mark.engine("workers"), pytest.mark.slow]
HOUR = 3600
FAILS = "not a number"
TASKS = "/0.celeryev/task.multi"


def run_in(app, program):
    words = [WORKERS / "bin/python", "-c", program]
    subprocess.run(words, cwd=app.directory, env=app.environment, check=True)


def kill_the_job(site, app, worker):
    job = app.submit(HOUR)
    site.wait(lambda: job in app.started(), "the job starts")
    max(psutil.Process(worker.pid).children(), key=psutil.Process.create_time).kill()


def listeners(redis):
    return int(redis.run("pubsub", "numsub", TASKS).split()[-1])


async def rolling_out(host, *flags):
    """Return a machine whose worker starts during a rollout, and that worker."""
    host.rollout.verdicts.is_stopped = True
    machine, worker = host.start(*flags)
    await host.until(machine)
    return machine, worker


async def test_each_attempt_of_rq_counts_also_if_it_is_retried_or_its_process_is_killed(site, reporter):
    app = Application(site, "rq", Redis(site).url)
    host = reporter(app)
    machine, worker = host.start()
    app.submit()
    await host.until(machine, results=Results(1, 0))
    queue = "import os, redis, rq; rq.Queue(connection=redis.from_url(os.environ['BROKER_URL']))"
    run_in(app, f"{queue}.enqueue('record.work', 'bad', {FAILS!r}, retry=rq.Retry(max=2))")
    await host.until(machine, results=Results(1, 3), running=0)
    kill_the_job(site, app, worker)
    await host.until(machine, results=Results(1, 4), running=0)


async def test_a_worker_of_rq_is_heard_if_it_takes_the_name_of_the_last_one_at_once(site, reporter):
    redis = Redis(site)
    app = Application(site, "rq", redis.url)
    app.command.remove("--with-scheduler")
    host = reporter(app)
    old, worker = host.start("--name", NAME)
    await host.until(old)
    worker.terminate()
    worker.wait()
    host.machines.remove(old)
    new, _ = host.start("--name", NAME)
    app.submit()
    site.wait(app.ended, "the new worker has run a job")
    await host.until(new, results=Results(1, 0))


async def test_each_attempt_of_celery_counts_for_its_own_machine(site, reporter):
    redis = Redis(site)
    app = Application(site, "celery", redis.url + "/3")
    host = reporter(app, url=add_user(redis, "~*", *RIGHTS, "+subscribe", "&*.celeryev/*") + "/3")
    app.start_worker("-E", "-Q", "other")
    machine, worker = await rolling_out(host, "-E")
    without_events, _ = host.start("-Q", "second", name="wn01-04.example.org")
    for queue in ("other", "second", "celery"):
        app.submit(queue=queue)
    site.wait(lambda: len(app.ended()) == 3, "each worker has run a task")
    await host.until(machine, results=Results(1, 0))
    assert (await host.until(without_events, done=1)).results is None
    app.submit(FAILS)
    run_in(app, "import celery_app; celery_app.app.send_task('removed'); celery_app.retried.delay()")
    await host.until(machine, results=Results(1, 5, retried=2))
    kill_the_job(site, app, worker)
    await host.until(machine, results=Results(1, 6, retried=2))
    assert redis.run("acl", "log") == ""


async def test_events_are_read_outside_rollouts_too_and_count_once(site, reporter, monkeypatch):
    monkeypatch.setattr(subscription, "RECONNECT_SECONDS", 0.0)
    redis = Redis(site)
    redis.run("config", "set", "repl-diskless-sync-delay", "0")
    replica = Redis(site, "--masterauth", PASSWORD, "--replicaof", "127.0.0.1", str(redis.port))
    site.wait(lambda: "link_status:up" in replica.run("info"), "the replica is in sync")
    app = Application(site, "celery", redis.url, APP_SETTINGS='{"worker_send_task_events": true}')
    host = reporter(app, url=f"{redis.url};{replica.url}")
    machine = host.start_without_sandbox()
    await host.until(machine)
    app.submit()
    await host.until(machine, results=Results(1, 0))
    await host.wait(lambda _: listeners(redis) and listeners(replica))
    replica.process.send_signal(signal.SIGSTOP)  # so that it repeats the event in a later round
    app.submit(FAILS)
    await host.until(machine, results=Results(1, 1))
    replica.process.send_signal(signal.SIGCONT)
    app.submit()
    news = await host.wait(lambda news: news.reports[0].results.succeeded > 1)
    assert news.reports[0].results == Results(2, 1)


async def test_the_start_of_the_first_new_worker_begins_the_reading(site, reporter, monkeypatch):
    monkeypatch.setattr(reader, "until_tick", lambda _: HOUR)
    redis = Redis(site)
    host = reporter(Application(site, "celery", redis.url))
    running = asyncio.create_task(host.reader.run())
    host.rollout.progress.phase = Phase.REPLACING
    host.add_machine()
    host.reader.note_start()
    await eventually(lambda: listeners(redis), poll_seconds=0.1)
    running.cancel()


async def test_without_the_right_to_these_events_the_heartbeats_are_still_read(site, reporter):
    redis = Redis(site)
    app = Application(site, "celery", redis.url)
    host = reporter(app, url=add_user(redis, "~*", *RIGHTS, "+subscribe", "&*.celeryev/worker.*"))
    machine, _ = await rolling_out(host, "-E")
    app.submit()
    assert (await host.until(machine, done=1)).results is None
    assert redis.run("acl", "log").startswith("count\n1\n")


async def test_of_a_flood_of_events_the_first_are_counted_and_then_the_next_ones(site, reporter):
    redis = Redis(site)
    app = Application(site, "celery", redis.url)
    host = reporter(app)
    machine, _ = await rolling_out(host, "-E")
    with Client.from_url(redis.url) as client, client.pubsub(ignore_subscribe_messages=True) as listener:
        listener.subscribe(TASKS)
        app.submit()
        bodies = ((one["data"], b64decode(json.loads(one["data"])["body"])) for one in listener.listen())
        success = next(message for message, body in bodies if b"task-succeeded" in body)
        listener.close()
        await host.until(machine, results=Results(1, 0))
        for nonsense in ("", "[]", success[:-9], success.replace(b"application/json", b"pickle")):
            client.publish(TASKS, nonsense)
        flood = 2 * BYTES_MAX // len(success)
        numbered = """'{"number": ' .. n .. ', ' .. ARGV[1]"""  # equal messages would count once
        script = f"for n = 1, ARGV[2] do redis.call('publish', KEYS[1], {numbered}) end"
        client.eval(script, 1, TASKS, success[1:], flood)
    counted = (await host.wait(lambda news: news.reports[0].results.succeeded > 1)).reports[0].results
    assert flood / 4 < counted.succeeded < flood / 2
    await host.read()
    app.submit(FAILS)
    await host.until(machine, results=Results(counted.succeeded, 1))
