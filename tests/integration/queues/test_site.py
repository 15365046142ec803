"""Unchanged workers on three real factories: each job ends exactly once, and no machine is left."""

import re
import time

import pytest

from tests.integration.faults.truth import processes_of
from tests.integration.queues import celery_image
from tests.integration.queues.applications import KINDS, Application
from tests.integration.queues.brokers import RabbitMq, Redis
from tests.integration.queues.shop import FACTORIES, Shop
from vacnet.api.answers import DrainOrder

pytestmark = [pytest.mark.slow, pytest.mark.engine("redis"), pytest.mark.engine("bwrap")]

PROCESSORS = 2
PLACES = FACTORIES * PROCESSORS
IDLE_SECONDS = 8
HOUR = 3600
PREFETCH = 4
"""The tasks that a worker of Celery fetches ahead by default."""
WORKERS, RABBITMQ, DOCKER = map(pytest.mark.engine, ("workers", "rabbitmq", "docker"))
AS_COMMANDS = [
    *(pytest.param((*kind.values, Redis, False), id=kind.values[0], marks=kind.marks) for kind in KINDS),
    pytest.param(("celery", RabbitMq, False), id="celery-rabbitmq", marks=[WORKERS, RABBITMQ]),
]
AS_IMAGES = [
    pytest.param(("celery", Redis, True), id="celery-image", marks=[WORKERS, DOCKER]),
    pytest.param(("celery", RabbitMq, True), id="celery-rabbitmq-image", marks=[WORKERS, RABBITMQ, DOCKER]),
]


@pytest.fixture
def shop(site, request):
    """Also has `broker`, and the folder `rival`: a file in it is a job of another target."""
    kind, broker_type, is_image = request.param
    engine = f'[runtimes.docker]\nsocket = "{celery_image.start_engine(site)}"' if is_image else ""
    broker = broker_type(site, host=celery_image.HOST_ADDRESS if is_image else "127.0.0.1")
    app = Application(site, kind, broker.url)
    made = Shop(site, app, f"idle_seconds = {IDLE_SECONDS}", celery_image.IMAGE if is_image else "")
    made.broker, made.rival = broker, site.directory / "rival"
    made.rival.mkdir()
    made.rival.chmod(0o777)
    rival = f"""
        [targets.rival]
        target_share = 1
        command = "rm {made.rival}/job"
        mounts = ["{made.rival}"]
        work_command = "/bin/sh -c 'ls {made.rival} | wc -l'"
        idle_seconds = 0
        exit_codes = {{ "0" = 200 }}
    """
    made.start(PROCESSORS, rival + engine)
    return made


def factory_with_a_worker(shop):
    name = next(one.factory for one in shop.workers() if not one.leave_reason)
    return next(one for one in shop.site.factories if one.name == name)


def fill_the_site(shop):
    """Return jobs that keep all places busy for a minute, unless they are told to finish."""
    jobs = [shop.app.submit(3) for _ in range(20 * PLACES)]
    shop.site.wait(lambda: len(shop.workers()) == PLACES, "the site is full")
    return jobs


def finish(shop, jobs):
    for job in jobs:
        shop.app.finish(job)
    shop.wait_for_ends(*jobs)
    return jobs


def burst(shop):
    return finish(shop, fill_the_site(shop))


def trickle(shop):
    jobs = []
    for _ in range(8):
        jobs.append(shop.app.submit(0.2))
        time.sleep(2)  # the pace of the jobs
    shop.wait_for_ends(*jobs)
    return jobs


def delayed_job(shop):
    shop.wait_until_idle()
    job = shop.app.submit(delay=1.5 * IDLE_SECONDS)
    shop.wait_for_ends(job)
    return [job]


def long_job(shop):
    job = shop.app.submit(4 * IDLE_SECONDS)
    shop.wait_for_ends(job)
    return [job]


def drain(shop):
    jobs = fill_the_site(shop)
    factory = factory_with_a_worker(shop)
    factory.client().drain(DrainOrder(reason="a test"))
    shop.site.wait(lambda: not factory.client().machines().machines, "the drained host is empty")
    assert not set(jobs) <= set(shop.app.ended())
    factory.client().undrain()
    return finish(shop, jobs)


def rival_target(shop):
    jobs = fill_the_site(shop)
    (shop.rival / "job").touch()
    shop.site.wait(lambda: not (shop.rival / "job").exists(), "the other target's job runs")
    assert not set(jobs) <= set(shop.app.ended())
    return finish(shop, jobs)


def killed_factory(shop):
    jobs = fill_the_site(shop)
    factory = factory_with_a_worker(shop)
    factory.kill()
    finish(shop, jobs)
    factory.start()
    shop.site.wait(lambda: factory.live() == FACTORIES, "the factory is back")
    return jobs


def assert_that_nothing_is_left(shop):
    shop.wait_until_idle()
    shop.site.wait(lambda: not any(map(processes_of, shop.site.factories)), "no process is left")


@pytest.mark.timeout(1200)
@pytest.mark.parametrize("shop", AS_COMMANDS + AS_IMAGES, indirect=True)
@pytest.mark.fuzz(but=["rq", "celery-rabbitmq-image"])
def test_each_job_ends_exactly_once_and_no_machine_is_left(shop, record_property):
    assert shop.machines() == []
    parts = (burst, trickle, delayed_job, long_job, drain, rival_target, killed_factory)
    jobs = sorted(job for part in parts for job in part(shop))
    assert_that_nothing_is_left(shop)
    record_property("told", f"{shop.app.kind}: {len(jobs)} jobs on {len(shop.machines())} machines")
    assert sorted(shop.app.started()) == jobs
    assert sorted(shop.app.ended()) == jobs
    assert [one.message for one in shop.machines() if one.outcome == "error"] == []


class AlwaysOn:
    """A worker for each place, kept as by systemd: one that exits is cleared away and replaced."""

    def __init__(self, site, kind, broker):
        self.app = Application(site, kind, broker.url)
        # Each has a host name of its own, without which only one of Celery's gets tasks from RabbitMQ.
        named = 'hostname "$(cat /proc/sys/kernel/random/uuid)" && exec "$@"'
        self.app.command[:0] = [
            "unshare",
            "--uts",
            "--pid",
            "--fork",
            "--kill-child",
            "sh",
            "-c",
            named,
            "sh",
        ]
        self._workers = []

    def replace_workers(self):
        living = [one for one in self._workers if one.poll() is None]
        self._workers = living + [self.app.start_worker() for _ in range(PLACES - len(living))]


def fetched_ahead(site, redis):
    """Wait until Celery's workers hold all the tasks that they can, and return these."""
    site.wait(
        lambda: int(redis.run("hlen", "unacked")) == PREFETCH * PLACES, "the workers have fetched ahead"
    )
    return set(re.findall(r"'(job\d+)'", redis.run("hvals", "unacked")))


@pytest.mark.parametrize("shop", AS_COMMANDS, indirect=True)
@pytest.mark.fuzz(but=["celery", "rq"])
def test_an_outage_of_the_broker_harms_no_more_jobs_than_with_workers_that_are_always_on(
    shop, record_property
):
    """By default, Celery on Redis strands the tasks that it has fetched ahead, and RQ's workers exit.

    Now and then a worker of Celery handles the lost connection only when Redis is back, and so can return its
    tasks. That is chance on both sides. So both must hold equally many, and all other tasks must end.
    """
    site, brokers = shop.site, (shop.broker, type(shop.broker)(shop.site))
    always_on = AlwaysOn(site, shop.app.kind, brokers[1])
    apps = ours, plain = shop.app, always_on.app
    jobs = [ours.submit(HOUR, name=plain.submit(HOUR)) for _ in range(10 * PLACES)]
    always_on.replace_workers()
    site.wait(lambda: all(len(app.started()) == PLACES for app in apps), "all places are busy")
    strands = ours.kind == "celery" and isinstance(shop.broker, Redis)
    held = [fetched_ahead(site, broker) if strands else set() for broker in brokers]
    for broker in brokers:
        broker.stop()
    time.sleep(6 * IDLE_SECONDS)  # well beyond the 30 s after which a busy worker of RQ notices the outage
    assert [one.leave_reason for one in shop.machines() if one.leave_reason] == []
    for broker, app in zip(brokers, apps, strict=True):
        broker.start()
        for job in jobs:
            app.finish(job)

    def have_caught_up():
        always_on.replace_workers()
        ended = [set(app.ended()) for app in apps]
        if strands:
            return all(done | fetched == set(jobs) for done, fetched in zip(ended, held, strict=True))
        return all(jobs[-1] in done for done in ended) and len(ended[0]) >= len(ended[1])

    site.wait(have_caught_up, "as many jobs have ended")
    done = [len(set(app.ended())) for app in apps]
    twice = [len(app.ended()) - len(set(app.ended())) for app in apps]
    record_property(
        "told", f"{ours.kind}: of {len(jobs)} jobs {done} ended, {twice} twice (vacnet, always on)"
    )
    assert twice[0] <= twice[1]
