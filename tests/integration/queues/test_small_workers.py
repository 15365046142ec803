"""The manual's recipe for many small workers, on the settings that `vacnet config init` writes."""

import os
import re
from collections import Counter
from pathlib import Path

import psutil
import pytest
import tomlkit
from msgspec.structs import replace

from tests.builders import HOST
from tests.integration.pages.blocks import ROOT
from tests.integration.queues.applications import Application
from tests.integration.queues.brokers import Redis
from tests.integration.queues.shop import Shop
from tools.space.settings import write_file
from tools.space.space import Space
from vacnet.config.show import example_settings
from vacnet.drivers.process.status import read_folder

pytestmark = [pytest.mark.slow, *map(pytest.mark.engine, ("redis", "bwrap", "workers"))]

WORKERS = 20
IDLE_SECONDS = 5


@pytest.fixture
def two_cpus():
    allowed = os.sched_getaffinity(0)
    os.sched_setaffinity(0, sorted(allowed)[:2])
    yield os.sched_getaffinity(0)
    os.sched_setaffinity(0, allowed)


def start_as_the_page_says(site, app):
    page = (ROOT / "docs/operating/hosts.md").read_text()
    host, target = re.findall(r"^```toml\n\[.*?\]\n(.*?)^```", page, re.MULTILINE | re.DOTALL)
    shop = Shop(site, app, f"idle_seconds = {IDLE_SECONDS}\n{target}")
    space = Space.make(site.directory / "s", 1, name="small", processors=2, fragment=shop.settings)
    site.factories = site.cleanup.enter_context(space).members
    file = space.members[0].config / "vacnet.toml"
    settings, new = (
        tomlkit.parse(file.read_text()),
        tomlkit.parse(example_settings(replace(HOST, processors=2))),
    )
    settings["factory"] = {"name": space.members[0].name, **new["factory"], **tomlkit.parse(host)}
    write_file(file, tomlkit.dumps(settings))
    space.start()
    return shop


def payloads(shop):
    return [read_folder(Path(one.directory)).number("payload_pid") for one in shop.workers()]


@pytest.mark.timeout(600)
@pytest.mark.parametrize("kind", ["rq", "celery"])
@pytest.mark.fuzz(but=["rq"])
def test_twenty_workers_stay_on_two_cpus(site, two_cpus, kind):
    app = Application(site, kind, Redis(site).url)
    app.command += ["--disable-prefetch"] if kind == "celery" else []  # or one worker takes several jobs
    shop = start_as_the_page_says(site, app)
    site.wait(lambda: len(shop.workers()) == WORKERS, "all workers run")
    jobs = [app.submit(3600) for _ in range(WORKERS)]
    site.wait(lambda: len(app.started()) == WORKERS, "all jobs run at once")
    for job in jobs:
        app.finish(job)
    shop.wait_for_ends(*jobs, app.submit(4 * IDLE_SECONDS))  # meanwhile, the other workers are idle
    assert [(one.outcome, one.leave_reason) for one in shop.machines()] == [("", "")] * WORKERS
    pinned = Counter(tuple(psutil.Process(pid).cpu_affinity()) for pid in payloads(shop))
    assert pinned == {(cpu,): WORKERS // len(two_cpus) for cpu in two_cpus}
