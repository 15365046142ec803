"""The targets of the README and of docs/workers/own-image.md run a real Celery image, as they are written."""

from dataclasses import replace

import pytest
from docker import APIClient

from tests.integration.pages.blocks import ROOT, Block, blocks_of
from tests.integration.pages.site_of_page import PageSite
from tests.integration.queues import celery_image
from tests.integration.queues.both_sides import submit
from tests.integration.queues.brokers import Redis

pytestmark = [pytest.mark.slow, *map(pytest.mark.engine, ("redis", "workers", "docker"))]

PAGE = list(blocks_of(ROOT / "docs/workers/own-image.md"))
VARIABLES = next(block for block in PAGE if block.file.endswith(".env"))
README = [VARIABLES, *blocks_of(ROOT / "README.md")]


@pytest.mark.parametrize("blocks", [PAGE, README], ids=["own-image", "README"])
def test_a_job_runs_in_the_image_of_the_page(site, blocks):
    engine = celery_image.start_engine(site)
    with APIClient(engine) as api:
        changes = ["ENV VERSION=1", "CMD celery -A celery_in_cloud worker --concurrency 1"]
        api.commit(
            api.create_container(celery_image.IMAGE), "registry.example.org/shop", "1.4", changes=changes
        )
    redis = Redis(site, host=celery_image.HOST_ADDRESS)
    host = PageSite(site.directory / "host", address="", docker=engine)
    site.cleanup.callback(host.down)
    host.words["redis://:PASSWORD@redis.example.org"] = redis.url
    host.do(Block("vacnet config init --space vac.example.org && systemctl enable --now vacnet"))

    submit(redis, "job")
    for block in blocks:
        host.do(replace(block, text=block.text.replace("config push", "config push --yes")))
    redis.run("rpush", "go:job", "1")
    site.wait(lambda: redis.run("lrange", "end", "0", "-1").split() == ["job"], "the job ends")
