"""A factory of the last release and one of today's serve the same Celery queue."""

import json
import shutil
import subprocess
import time
from pathlib import Path

import pytest

from tests.engines.workers import WORKERS
from tests.integration.queues.brokers import Redis
from tests.releases import RELEASES, start_from
from tools.space.space import Space
from tools.waiting import until

pytestmark = [pytest.mark.slow, *map(pytest.mark.engine, ("redis", "workers")), pytest.mark.timeout(1200)]

APP = Path(__file__).parents[1] / "deploy" / "app"
SECONDS = 600
PROCESSORS = 2
TARGET = """
[targets.shop]
target_share = 1
command = "{workers}/bin/celery -A shop worker --concurrency 1 --disable-prefetch --without-mingle"
working_directory = "{directory}"
mounts = ["{directory}"]
environment = {{ BROKER_URL = "{url}" }}
queue = {{ kind = "celery", url = "${{BROKER_URL}}", name = "celery" }}
"""


def version(site, redis, name):
    directory = shutil.copytree(APP, site.directory / name)
    return TARGET.format(workers=WORKERS, directory=directory, url=redis.url)


def ended(redis):
    return [json.loads(line) for line in redis.run("lrange", "ended", "0", "-1").splitlines()]


def wait_for_workers(redis, name):
    def have_all_worked():
        time.sleep(1)  # leaves the processors to the workers
        return len({job["worker"] for job in ended(redis) if job["version"] == name}) >= 2 * PROCESSORS

    until(have_all_worked, SECONDS, f"both hosts are full of workers of version {name}")


def test_each_job_is_done_once_during_a_burst_and_a_rollout(site, record_property):
    redis, name = Redis(site), f"x{time.time_ns() // 1000}"
    space = Space.make(
        site.directory / "s", 2, name=name, processors=PROCESSORS, fragment=version(site, redis, "1")
    )
    site.factories = site.cleanup.enter_context(space).members
    start_from(RELEASES[-1].commit, space.member(1), site.directory)
    space.start()
    assert RELEASES[-1].version in {one.version for one in space.member(2).space().factories}
    redis.run("set", "flow", "40")
    command = [WORKERS / "bin/python", "-B", APP / "shop.py"]
    flow = site.cleanup.enter_context(
        subprocess.Popen(command, env={"BROKER_URL": redis.url}, stdout=subprocess.PIPE)
    )
    site.cleanup.callback(flow.kill)
    wait_for_workers(redis, "1")
    space.settings("fragment", version(site, redis, "2"))
    wait_for_workers(redis, "2")
    redis.run("set", "flow", "0")
    submitted = list(range(int(flow.communicate()[0])))
    site.wait(lambda: len(ended(redis)) >= len(submitted), "all jobs have ended")
    record_property("jobs", len(submitted))
    assert sorted(map(int, redis.run("lrange", "started", "0", "-1").split())) == submitted
    assert sorted(job["number"] for job in ended(redis)) == submitted
    assert len(site.machines()) == 4 * PROCESSORS, "each worker was replaced once"
