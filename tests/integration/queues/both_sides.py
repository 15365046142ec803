"""Two real factories with one target in shared settings: one for a Docker host, and one for the toy cloud."""

from __future__ import annotations

import subprocess
import time
from pathlib import Path

from tests.engines.workers import WORKERS
from tests.integration.examples.site import Site
from tests.integration.queues.brokers import Redis
from tests.integration.queues.celery_image import HOST_ADDRESS
from tests.support.toy_servers import cloud_with_servers
from tools.space import settings
from tools.space.space import COMMAND, Space, free_ports


def submit(redis: Redis, *jobs: str) -> None:
    command = [WORKERS / "bin/python", "-B", Path(__file__).with_name("apps") / "celery_in_cloud.py"]
    subprocess.run([*command, *jobs], env={"BROKER_URL": redis.url}, check=True)


class BothSides:
    """Jobs add their name to the lists `start` and `end` in `redis`: a server has no folder of this host."""

    def __init__(self, site: Site, engine: str) -> None:
        self.site, self.engine = site, engine
        self.redis = Redis(site, host=HOST_ADDRESS)
        self.cloud = site.cleanup.enter_context(cloud_with_servers(site.directory, engine))
        self.variables = site.directory / "shop.env"
        self.variables.touch(0o600)

    def start(self, target: str, own: int, rented: int, cloud_lines: str = "") -> None:
        """Start the factories with so many processors, and wait until both know that the queue is empty."""
        self.write_settings(f'environment_file = "{self.variables}"\n{target}', own, rented, cloud_lines)
        self.space.start()
        self.site.wait(self._is_empty_for_all, "the queue is asked")

    def write_settings(self, target: str, own: int, rented: int, cloud_lines: str = "") -> None:
        shared = f"[targets.shop]\ntarget_share = 1\n{target}"
        name = f"x{time.time_ns() // 1000}"
        space = Space.make(self.site.directory / "s", 2, name=name, processors=own, fragment=shared)
        self.space = self.site.cleanup.enter_context(space)
        self.home, self.rented = self.site.factories = space.members
        settings.add(self.home, "own", f'[runtimes.docker]\nsocket = "{self.engine}"\npull_policy = "never"')
        project = f"""
            {cloud_lines}
            [metadata]
            listen = "{HOST_ADDRESS}:{free_ports(1)[0]}"
            [runtimes.openstack]
            cloud = "toy"
            clouds_file = "{self.cloud.clouds_file}"
            processors = {rented}
            network = "vm-net"
            container_image = "image:blank"
        """
        settings.add(self.rented, "own", project)

    def _is_empty_for_all(self) -> bool:
        return all(one.waiting == 0 for factory in self.site.factories for one in factory.space().targets)

    def workers(self, factory) -> list:
        """Return a factory's machines that have not ended."""
        return [one for one in factory.client().machines(ended=0).machines if not one.outcome]

    def jobs(self, what: str) -> list[str]:
        """Return the jobs that have reached their `start` or `end`, once for each time."""
        return sorted(self.redis.run("lrange", what, "0", "-1").split())

    def finish(self, *jobs: str) -> None:
        for job in jobs:
            self.redis.run("rpush", f"go:{job}", "1")

    def wait_until_idle(self) -> None:
        self.site.wait(lambda: not any(map(self.workers, self.site.factories)), "no worker is left")
        self.site.wait(lambda: not self.cloud.servers, "the cloud is empty")

    def vacnet(self, factory, *words: str) -> None:
        subprocess.run([*COMMAND[:3], *words, "--config", factory.config], check=True)
