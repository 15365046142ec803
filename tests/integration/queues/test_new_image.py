"""Celery workers in containers are replaced by those of a new image while jobs flow, and no job is lost."""

import subprocess

import pytest
from docker import APIClient

from tests.integration.queues import celery_image
from tests.integration.queues.applications import Application
from tests.integration.queues.brokers import Redis
from tests.integration.queues.shop import FACTORIES, Shop
from tools.space import settings
from tools.space.space import COMMAND
from tools.waiting import until

pytestmark = [pytest.mark.slow, *map(pytest.mark.engine, ("redis", "workers", "docker"))]

PROCESSORS = 2
WORKERS = FACTORIES * PROCESSORS
NEXT_TAG = "shop:1.5"
SECONDS = 900


class BusyShop(Shop):
    """Its hosts are full of workers, and jobs always wait."""

    def __init__(self, site, api):
        app = Application(site, "celery", Redis(site, host=celery_image.HOST_ADDRESS).url)
        super().__init__(site, app, "idle_seconds = 3600", celery_image.IMAGE)
        self.api, self.jobs, self.fewest = api, [], WORKERS

    def work_until(self, condition, what):
        def has_happened():
            while len(self.jobs) < len(self.app.ended()) + 3 * WORKERS:
                self.jobs.append(self.app.submit(2))
            self.fewest = min(self.fewest, sum(not one.leave_reason for one in self.workers()))
            return condition()

        until(has_happened, SECONDS, what)

    def build(self, change):
        """Give the next tag to the first image with one more line in its Dockerfile, and return its id."""
        container = self.api.create_container(celery_image.IMAGE)
        image = self.api.commit(container, *NEXT_TAG.split(":"), changes=[change])["Id"]
        self.api.remove_container(container)
        return image

    def images(self):
        return [one["ImageID"] for one in self.api.containers()]

    def restart(self):
        """Return the exit code of `target restart --wait`."""
        words = (
            *COMMAND[:3],
            "target",
            "restart",
            "shop",
            "--wait",
            "--config",
            self.site.factories[0].config,
        )
        command = self.site.cleanup.enter_context(subprocess.Popen(words))
        self.site.cleanup.callback(command.kill)
        self.work_until(lambda: command.poll() is not None, "the restart ends")
        return command.returncode


@pytest.mark.timeout(4 * SECONDS)
def test_a_new_tag_a_broken_image_and_its_fix_lose_no_job(site, record_property):
    address = celery_image.start_engine(site)
    engine = f'[runtimes.docker]\nsocket = "{address}"\npull_policy = "never"'
    shop = BusyShop(site, site.cleanup.enter_context(APIClient(address)))
    shop.start(PROCESSORS, engine)
    shop.work_until(lambda: sum(one.proven for one in shop.workers()) == WORKERS, "all workers work")

    second = shop.build("ENV VERSION=2")
    for factory in site.factories:
        settings.add(factory, "fragment", shop.settings.replace(celery_image.IMAGE, NEXT_TAG) + engine)
    shop.work_until(lambda: shop.images() == [second] * WORKERS, "the new tag runs everywhere")
    shop.work_until(lambda: all(one.proven for one in shop.workers()), "its workers have passed")

    shop.build("CMD celery -A no_such_module worker")
    shop.fewest = WORKERS
    assert shop.restart() == 1
    jobs_then = len(shop.jobs)
    shop.work_until(lambda: len(shop.jobs) > jobs_then + 30 * WORKERS, "the old workers carry on")
    left = shop.images().count(second)
    assert min(left, shop.fewest) >= 0.75 * WORKERS

    fixed = shop.build("ENV VERSION=3")
    assert shop.restart() == 0
    assert set(shop.images()) == {fixed}

    shop.wait_for_ends(*shop.jobs)
    assert sorted(shop.app.started()) == sorted(shop.app.ended()) == sorted(shop.jobs)
    record_property("told", f"{len(shop.jobs)} jobs; {left} of {WORKERS} workers outlasted the broken image")
