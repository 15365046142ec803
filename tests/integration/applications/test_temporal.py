"""The worker, the count and the target of docs/workers/temporal.md, with a real server of Temporal."""

import json
from dataclasses import replace

import pytest

from tests.engines.applications import TEMPORAL, TEMPORAL_SDK
from tests.integration.pages.blocks import ROOT, Block, blocks_of
from tools.space.space import free_ports

pytestmark = [pytest.mark.slow, *map(pytest.mark.engine, ("temporal", "bwrap"))]

PAGE = list(blocks_of(ROOT / "docs/workers/temporal.md"))
APPLICATION = """
import asyncio
from datetime import timedelta

from temporalio import activity, workflow


@activity.defn
async def charge(url: str) -> None:
    from urllib.request import urlopen

    await asyncio.to_thread(urlopen, url)


@workflow.defn
class Order:
    @workflow.run
    async def run(self, url: str) -> None:
        await workflow.execute_activity(charge, url, start_to_close_timeout=timedelta(hours=1))
"""
PARTITIONS = [f"--dynamic-config-value=matching.numTaskqueue{kind}Partitions=4" for kind in ("Read", "Write")]
"""As on a production server."""


class Temporal:
    def __init__(self, recipe):
        self._recipe = recipe
        (port,) = free_ports(1)
        self._address = f"127.0.0.1:{port}"
        variables = {"HOME": str(recipe.site.directory), "TEMPORAL_VERSION_CHECK_DISABLED": "1"}
        words = f"server start-dev --headless --ip 127.0.0.1 --port {port}".split()
        recipe.site.serve(TEMPORAL, *words, *PARTITIONS, port=port, env=variables)
        (recipe.home / "bin/temporal").symlink_to(TEMPORAL)
        recipe.host.words |= {
            "temporal.example.org:7233": self._address,
            "/opt/orders/venv": str(TEMPORAL_SDK.home),
            "/opt/orders": f"{recipe.home}/orders",
        }
        recipe.host.do(Block(APPLICATION, "/opt/orders/orders.py"))
        recipe.host.do(Block(f"temporal workflow count --address {self._address}", until="Total: 0"))

    def run(self, words):
        return self._recipe.run(f"temporal {words} --address {self._address} -o json")

    def start(self, *names):
        for name in names:
            self.run(f"""workflow start -t orders --type Order -i '"{self._recipe.jobs.url}/{name}"'""")

    def is_shutting_down(self, machine):
        return "SHUTTING_DOWN" in self.run(f"""worker list -q 'HostName="{machine.name}"'""")

    def completed(self):
        found = self.run("""workflow count -q 'ExecutionStatus="Completed"'""")
        return int(json.loads(found).get("count", 0))


def test_each_activity_runs_once_from_zero_workers_through_a_drain_and_back_to_zero(recipe):
    temporal, jobs = Temporal(recipe), recipe.jobs
    recipe.follow(PAGE)
    assert recipe.advice() == []
    assert recipe.machines() == []

    short = [f"short-{number}" for number in range(8)]
    jobs.finish(*short)
    temporal.start("long", *short)
    recipe.wait(lambda: temporal.completed() == len(short), "the short workflows are complete")
    recipe.wait(lambda: recipe.counts() == (0, 1), "only the long activity is counted, as running")

    recipe.run("vacnet drain --reason test")
    recipe.wait(lambda: len(recipe.running()) == 1, "only the busy worker is left")
    (busy,) = recipe.running()
    recipe.wait(lambda: temporal.is_shutting_down(busy), "it has got the signal")
    jobs.finish("long")
    recipe.wait(lambda: not recipe.running(), "the busy worker has exited")

    recipe.run("vacnet undrain")  # the rest of the workflow needs a new worker
    recipe.wait(lambda: temporal.completed() == len(short) + 1, "the long workflow is complete")
    recipe.wait(lambda: not recipe.running() and recipe.counts() == (0, 0), "no worker is left")
    assert sorted(jobs.begun) == ["long", *short]


def test_a_worker_without_the_handler_is_reported_when_the_signal_kills_it(recipe):
    temporal = Temporal(recipe)
    worker, *rest = PAGE
    plain = "".join(line for line in worker.text.splitlines(keepends=True) if "SIGTERM" not in line)
    recipe.follow([replace(worker, text=plain), *rest])
    temporal.start("long")
    recipe.wait(lambda: recipe.jobs.begun, "the activity runs")
    recipe.run("vacnet drain --reason test")
    recipe.host.do(Block("vacnet health --json || true", until="worker.killed-by-signal"))
