"""One unchanged Celery target runs on a Docker host and in a cloud, and loses no job and no secret."""

import base64
import json
from pathlib import Path

import pytest
from docker import APIClient

from tests.integration.queues import celery_image
from tests.integration.queues.both_sides import BothSides, submit
from tests.integration.queues.brokers import PASSWORD
from tests.releases import RELEASES, start_from
from tools.engine import import_tiny_image
from tools.space import settings
from vacnet.decide.rollout import LASTING_SECONDS

pytestmark = [pytest.mark.slow, *map(pytest.mark.engine, ("redis", "workers", "docker", "curl"))]

TARGET = f"""
root_image = "docker://{celery_image.IMAGE}"
command = "sh -c 'celery -A celery_in_cloud worker --concurrency ${{VACNET_PROCESSORS}}; echo cleaned up'"
environment = {{ VERSION = "1" }}
queue = {{ kind = "celery", url = "${{BROKER_URL}}", name = "celery" }}
idle_seconds = 10
fizzle_seconds = 10
"""


def wait_for(sides, what, jobs):
    sides.site.wait(lambda: set(jobs) <= set(sides.jobs(what)), f"{jobs} {what}")


def wait_for_signal(sides, server_id):
    log = sides.cloud.home / server_id / "home" / "log"
    sides.site.wait(lambda: "Warm shutdown" in log.read_text(), "the worker has its signal")


def check_secret_is_nowhere(sides):
    """Look in all that the cloud was sent, in the servers' files, and in the factory's log and state."""
    sent = json.dumps([asked.body for asked in sides.cloud.asked if isinstance(asked.body, dict)]).encode()
    sent += b"".join(base64.b64decode(server["user_data"]) for server in sides.cloud.created)
    assert PASSWORD.encode() not in sent
    folders = (sides.rented.directory, *sides.cloud.home.glob("*-*"))
    files = (file for folder in folders for file in folder.rglob("*") if file.is_file())
    assert [file for file in files if PASSWORD.encode() in file.read_bytes()] == []


@pytest.mark.timeout(900)
def test_a_rollout_a_restart_and_a_drain_lose_no_job_on_either_side(site):
    sides = BothSides(site, celery_image.start_engine(site))
    sides.variables.write_text(f"BROKER_URL={sides.redis.url}\n")
    sides.start(TARGET, own=1, rented=1)
    submit(sides.redis, "a", "b")
    wait_for(sides, "start", "ab")
    (first,) = sides.cloud.servers

    for factory in site.factories:
        shared = factory.config / "conf.d" / "fragment.toml"
        shared.write_text(shared.read_text().replace('VERSION = "1"', 'VERSION = "2"'))
    site.wait(lambda: any(one.leave_reason for one in site.machines()), "the rollout begins")
    sides.rented.kill()
    sides.rented.start()
    site.wait(lambda: sides.rented.live() == 2, "the factory is back")
    sides.finish("a", "b")
    wait_for(sides, "end", "ab")
    site.wait(
        lambda: sum(bool(one.outcome) for one in site.machines()) >= 2,
        "both old workers have left",
        extra_seconds=LASTING_SECONDS,  # without jobs, the second one stays until a new worker is that old
    )
    site.wait(lambda: first not in sides.cloud.servers, "the old server is gone")
    submit(sides.redis, "c", "d")
    wait_for(sides, "start", "cd")
    assert sides.redis.run("hmget", "version", *"abcd").split() == ["1", "1", "2", "2"]

    (second,) = sides.cloud.servers
    sides.vacnet(sides.rented, "drain", "--reason", "a test")
    wait_for_signal(sides, second)
    sides.rented.kill()
    sides.rented.start()
    site.wait(lambda: sides.rented.live() == 2, "the factory is back")
    submit(sides.redis, "e")
    sides.finish(*"cde")
    wait_for(sides, "end", "cde")
    sides.wait_until_idle()

    assert sides.jobs("start") == sides.jobs("end") == list("abcde")
    assert set(site.codes()) == {"200"}
    assert all("cleaned up" in Path(one.directory, "console.log").read_text() for one in site.machines())
    check_secret_is_nowhere(sides)


PAYLOAD = """#!/bin/sh
trap 'echo 200 stopped as asked >$JOBOUTPUTS/shutdown_message; exit' TERM
: >$JOBOUTPUTS/job_started
while :; do sleep 1; done
"""


@pytest.mark.timeout(600)
def test_a_server_of_an_earlier_release_is_served_beside_one_with_tls(site):
    sides = BothSides(site, celery_image.start_empty_engine(site))
    with APIClient(sides.engine) as api:
        image = f'root_image = "docker://{import_tiny_image(api)}"\nmax_machines_running = 1\n'
    (script := site.directory / "payload").write_text(PAYLOAD)
    sides.write_settings(f'{image}machine_model = "docker"\nuser_data = "{script}"', own=1, rented=2)
    site.factories = (sides.rented,)
    settings.write_peers(sides.rented.config, {})
    start_from(RELEASES[3].commit, sides.rented, site.directory)
    site.wait(lambda: list(sides.rented.state.glob("machines/*/joboutputs/job_started")), "the payload runs")

    sides.rented.stop()
    new = f'[targets.new]\ntarget_share = 1\n{image}command = ["sh", "-c", "eval \\"$$CODE\\""]\n'
    settings.add(sides.rented, "new", f"{new}environment = {{ CODE = {json.dumps(PAYLOAD)} }}")
    sides.rented.start()
    site.wait(lambda: list(sides.rented.state.glob("machines/*_new_*/*/job_started")), "the command runs")
    sides.vacnet(sides.rented, "drain", "--reason", "a test", "--now", "--wait")
    assert [one.message for one in site.machines()] == ["200 stopped as asked"] * 2
    assert not sides.cloud.servers
