"""A real factory for the toy cloud, kept in reserve, gets only the Celery jobs that do not fit at home."""

import time

import pytest

from tests.integration.queues import celery_image
from tests.integration.queues.both_sides import BothSides, submit

pytestmark = [
    pytest.mark.slow,
    pytest.mark.timeout(900),
    *map(pytest.mark.engine, ("redis", "workers", "docker", "curl")),
]

DELAY_SECONDS = 20
TARGET = f"""
root_image = "docker://{celery_image.IMAGE}"
command = "celery -A celery_in_cloud worker --concurrency 1 --without-mingle --without-gossip"
environment = {{ VERSION = "1" }}
queue = {{ kind = "celery", url = "${{BROKER_URL}}", name = "celery" }}
memory_per_processor = "256 MiB"
idle_seconds = 10
fizzle_seconds = 60  # all workers start on the same few cores
"""


def start(site, own, rented):
    sides = BothSides(site, celery_image.start_engine(site))
    sides.variables.write_text(f"BROKER_URL={sides.redis.url}\n")
    sides.start(TARGET, own, rented, f"[factory]\noverflow_after_seconds = {DELAY_SECONDS}")
    return sides


def add_jobs(sides, count):
    jobs = [f"job{number:02d}" for number in range(count)]
    submit(sides.redis, *jobs)
    return jobs


def run(sides, jobs):
    """Let all jobs run at once for longer than the delay, then end them; return those of the cloud."""
    sides.site.wait(lambda: len(sides.jobs("start")) >= len(jobs), "all jobs run")
    time.sleep(2 * DELAY_SECONDS)  # for a server that must not come
    sides.finish(*jobs)
    sides.wait_until_idle()
    assert sides.jobs("start") == sides.jobs("end") == jobs
    machines = sides.redis.run("hmget", "machine", *jobs).split()
    return [name for name in machines if name.startswith(sides.rented.name.partition(".")[0])]


@pytest.mark.parametrize(("own", "rented", "count"), [(16, 8, 1), (32, 200, 24), (32, 200, 32)])
@pytest.mark.fuzz(but=["16-8-1"])
def test_jobs_that_fit_at_home_never_go_to_the_cloud(site, own, rented, count):
    sides = start(site, own, rented)
    assert run(sides, add_jobs(sides, count)) == sides.cloud.created == []


def test_of_40_long_jobs_on_32_own_processors_8_go_to_the_cloud_after_the_delay(site, record_property):
    sides = start(site, 32, 200)
    submitted_at = time.monotonic()
    sides.cloud.may_boot.clear()
    jobs = add_jobs(sides, 40)
    site.wait(lambda: sides.cloud.created, "a server is ordered")
    time.sleep(2 * DELAY_SECONDS)  # the servers' boot, during which no further one may be ordered
    sides.cloud.may_boot.set()
    rented = run(sides, jobs)
    waits = [asked.at - submitted_at for asked in sides.cloud.asked if asked.what == "POST /compute/servers"]
    assert (len(rented), len(waits)) == (8, 8)
    assert min(waits) >= DELAY_SECONDS
    record_property(
        "told", f"servers were ordered {min(waits):.0f} to {max(waits):.0f} s after the jobs came"
    )
