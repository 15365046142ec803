"""The commands of testbed.md do what the page says, with a real Celery image and a broken version of it."""

import re
from functools import partial

import pytest
from docker import APIClient

from tests.engines.workers import WORKERS
from tests.integration.pages.blocks import ROOT, blocks_of
from tests.integration.queues import celery_image
from tests.integration.queues.conftest import own_network, site
from tests.integration.testbed.computer import Computer

__all__ = ["own_network", "site"]

pytestmark = [
    pytest.mark.slow,
    pytest.mark.timeout(1800),
    *map(pytest.mark.engine, ("docker", "site-testbed", "redis", "workers")),
]

TASKS = """\
import os
import time

from celery import Celery

app = Celery(broker=os.environ["BROKER_URL"])
app.conf.worker_disable_prefetch = True


@app.task
def order():
    time.sleep(2)  # the job itself, so that the backlog outlasts the rollout
    assert os.environ["VERSION"] == "1.4"
"""
JOBS = "import tasks; [tasks.order.delay() for _ in range(1500)]"
SUBMIT = f"BROKER_URL=redis://localhost {WORKERS}/bin/python -c '{JOBS}'"


def build_images(computer):
    computer.write("tasks.py", TASKS)
    files = celery_image.files(more=[("app/tasks.py", computer.home / "tasks.py")])
    changes = [
        f"ENV PATH={WORKERS}/bin:/bin",
        "WORKDIR /app",
        "CMD celery -A tasks worker -E --concurrency 1",
    ]
    with APIClient(computer.engine, timeout=300) as api:
        for version in ("1.4", "1.5"):
            api.import_image_from_data(files, "shop", version, changes=[*changes, f"ENV VERSION={version}"])


def test_a_celery_image_survives_a_broken_version_and_faults_on_five_nodes(site, monkeypatch):
    computer = Computer(site, monkeypatch)
    build_images(computer)
    site.serve("redis-server", "--bind", "127.0.0.1", "--save", "", port=6379)
    said = {}
    for block in blocks_of(ROOT / "docs/operating" / "testbed.md"):
        if block.file:  # twenty workers would overload two cores
            computer.write(block.file, f"{block.text}max_machines_running = 4\n")
        elif block.until:
            computer.until(block.text, partial(re.search, block.until, flags=re.DOTALL))
        else:
            if "testbed push" in block.text:
                computer.do(SUBMIT)
            if "testbed down" in block.text:
                computer.until("testbed status", lambda status: status.count("sees 6 of 6 live") == 6)
                images = computer.do("testbed exec 6 grep root_image /etc/vacnet/conf.d/shop.toml")
            said[block.section] = computer.do(block.text)
    assert "AssertionError" in said["Deploy a version"]
    assert said["Deploy a version"].endswith("rolled back\n")
    assert "shop:1.4" in images
    assert sorted(computer.do("docker images --format {{.Repository}}:{{.Tag}}").split()) == [
        "shop:1.4",
        "shop:1.5",
    ]
