"""A real factory for the toy cloud, kept in reserve, gets only the jobs that do not fit at home."""

import time

import pytest
from docker import APIClient

from tests.integration.queues import celery_image
from tests.integration.queues.both_sides import BothSides
from tests.integration.queues.brokers import PASSWORD
from tools.engine import import_tiny_image

pytestmark = [
    pytest.mark.slow,
    pytest.mark.timeout(900),
    *map(pytest.mark.engine, ("redis", "docker", "curl")),
]

DELAY_SECONDS = 20
WORKER = r"""
trap "leaving=yes woken=yes" TERM
hear() {
    until read -r line; do [ -n "$woken" ] || exit 1; woken=; done
    line=${line%?}
}
ask() { printf "%s\r\n" "$*" && hear; }
has_value() { [ "${line#?}" != -1 ] && hear; }
ask auth "$PASSWORD"
while [ -z "$leaving" ]; do
    ask brpoplpush bull:shop:wait bull:shop:active 1 && has_value || continue
    job=$line
    ask rpush start "$job"
    [ -z "${VACNET_MACHINE_NAME##factory1*}" ] || ask rpush rented "$job"
    ask brpoplpush "go:$job" gone 0 && has_value
    ask rpush end "$job"
    ask lrem bull:shop:active 1 "$job"
done
"""
"""Speaks to Redis on its input and output, with BullMQ's lists. Forty of these cost no processor time."""


def start(site, own, rented):
    sides = BothSides(site, celery_image.start_empty_engine(site))
    with APIClient(sides.engine) as api:
        image = import_tiny_image(api)
    sides.variables.write_text(f"PASSWORD={PASSWORD}\nBROKER_URL={sides.redis.url}\nWORKER='{WORKER}'\n")
    connect = f"exec nc {celery_image.HOST_ADDRESS} {sides.redis.port}"
    target = f"""
        root_image = "docker://{image}"
        command = ["sh", "-c", '{connect} -e sh -c "$$WORKER"']
        queue = {{ kind = "bullmq", url = "${{BROKER_URL}}", name = "shop" }}
        memory_per_processor = "64 MiB"
        idle_seconds = 10
        fizzle_seconds = 5
    """
    sides.start(target, own, rented, f"[factory]\noverflow_after_seconds = {DELAY_SECONDS}")
    return sides


def submit(sides, count):
    jobs = [f"job{number:02d}" for number in range(count)]
    sides.redis.run("lpush", "bull:shop:wait", *jobs)
    return jobs


def run(sides, jobs):
    """Let all jobs run at once for longer than the delay, then end them; return those of the cloud."""
    sides.site.wait(lambda: len(sides.jobs("start")) >= len(jobs), "all jobs run")
    time.sleep(2 * DELAY_SECONDS)  # for a server that must not come
    sides.finish(*jobs)
    sides.wait_until_idle()
    assert sides.jobs("start") == sides.jobs("end") == jobs
    return sides.jobs("rented")


@pytest.mark.parametrize(("own", "rented", "count"), [(16, 8, 1), (32, 200, 24), (32, 200, 32)])
def test_jobs_that_fit_at_home_never_go_to_the_cloud(site, own, rented, count):
    sides = start(site, own, rented)
    assert run(sides, submit(sides, count)) == sides.cloud.created == []


def test_of_40_long_jobs_on_32_own_processors_8_go_to_the_cloud_after_the_delay(site, record_property):
    sides = start(site, 32, 200)
    submitted_at = time.monotonic()
    sides.cloud.may_boot.clear()
    jobs = submit(sides, 40)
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
