"""A real factory keeps a project of 1,000 servers full, on the toy cloud and a faster clock.

Servers take a minute to build and live four hours; the first ones less, so that they do not end together. The
cloud takes 20 requests a second. The factory has its built-in limits. `python -m tools.bench.project COMMIT`
measures the factory of another commit.
"""

from __future__ import annotations

import multiprocessing
import random
import statistics
import sys
import tempfile
import time
import urllib.request
from collections.abc import Iterator
from concurrent.futures import ProcessPoolExecutor
from pathlib import Path

from tests.support.toy_cloud import ToyCloud, toy_cloud
from tools.bench import fast_clock
from tools.bench.baseline import checkout
from tools.bench.figure import Figure
from tools.space import Space
from tools.space.space import CHECKOUT, free_ports

SERVERS, SPEED = 1000, 10
BUILD_SECONDS, DELETE_SECONDS, LIFE_SECONDS = 60, 5, 4 * 3600
FILL_SECONDS, MEASURE_SECONDS = 1800, 3600
IDLE_PERCENT_MAX = 2.0
PADDING = "x" * 1200
"""Makes a server's description as long as a real Nova's: 2.2 kB."""

_SETTINGS = """
[metadata]
listen = "127.0.0.1:{port}"
url = "http://127.0.0.1:{port}"

[runtimes.openstack]
cloud = "toy"
clouds_file = "{clouds_file}"
network = "vm-net"

[targets.work]
target_share = 1
machine_model = "vm"
root_image = "image:blank"
user_data = "{user_data}"
fizzle_seconds = 30
gain = 16
"""
_FACTORY = """
import sys
from tools.bench.fast_clock import speed_up
speed_up({speed}, {origin})
sys.path.insert(0, {tree!r})
from vacnet.cli import main
main()
"""
_DIRECT = urllib.request.build_opener(urllib.request.ProxyHandler({}))


class BusyCloud(ToyCloud):
    """A cloud whose servers are built, work and end by themselves."""

    def __init__(self) -> None:
        super().__init__()
        self.quota = {"cores": SERVERS, "instances": -1, "ram": -1}
        self.requests_per_second, self.retry_after = 20, ""
        self.new_status, self.deletes = "BUILD", False
        self.building_most = 0
        self._began = time.monotonic()
        self._due: dict[str, tuple[str, float]] = {}
        """For each server, its last state and when that ends."""
        self._random = random.Random(1)

    def advance(self) -> int:
        """Let all happen that is due, and return how many servers work."""
        with self.lock:
            states = {
                key: "DELETING" if one["OS-EXT-STS:task_state"] == "deleting" else one["status"]
                for key, one in self.servers.items()
            }
        for key, state in states.items():
            if key not in self._due or self._due[key][0] != state:
                self._due[key] = state, time.monotonic() + self._seconds_of(state)
                self.servers[key]["padding"] = PADDING
            elif time.monotonic() >= self._due[key][1]:
                self._end(key, state)
        self.building_most = max(self.building_most, list(states.values()).count("BUILD"))
        return list(states.values()).count("ACTIVE")

    def _seconds_of(self, state: str) -> float:
        if state == "ACTIVE" and (left := self._began + FILL_SECONDS - time.monotonic()) > 0:
            return left + self._random.uniform(0, LIFE_SECONDS)
        return {"BUILD": BUILD_SECONDS, "DELETING": DELETE_SECONDS}.get(state, LIFE_SECONDS)

    def _end(self, key: str, state: str) -> None:
        if state == "DELETING":
            self.vanish(key)
        elif state == "BUILD":
            self.set_status(key, "ACTIVE")
        else:
            url = f"{self.servers[key]['metadata']['joboutputs']}/shutdown_message"
            _DIRECT.open(urllib.request.Request(url, b"200 done", method="PUT"), timeout=60).close()  # noqa: S310
            self.set_status(key, "SHUTOFF")


def measure(_seconds: float, tree: Path = CHECKOUT) -> Iterator[Figure]:
    """Measure the factory of a checkout, in another process because of the clock."""
    with ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as pool:
        yield from pool.submit(_run, tree).result()


def _run(tree: Path) -> list[Figure]:
    origin = time.monotonic()
    fast_clock.speed_up(SPEED, origin)
    with tempfile.TemporaryDirectory(prefix="vn") as name, toy_cloud(home := Path(name), BusyCloud) as cloud:
        (home / "user_data").write_text("#!/bin/sh\n", encoding="utf-8")
        values = {"port": free_ports(1)[0], "clouds_file": cloud.clouds_file, "user_data": home / "user_data"}
        (factory,) = Space.make(home / "s", 1, fragment=_SETTINGS.format(**values)).members
        program = _FACTORY.format(speed=SPEED, origin=origin, tree=str(tree))
        factory.start((sys.executable, "-c", program, "run", "--config"))
        try:
            filling = _watch(cloud, FILL_SECONDS)
            requests, sent, made = len(cloud.asked), cloud.bytes_sent, len(cloud.created)
            working = _watch(cloud, MEASURE_SECONDS)
        finally:
            factory.kill()  # its servers end with the cloud
    minutes = MEASURE_SECONDS / 60
    how = f"{SERVERS} servers, {len(cloud.created) - made} replaced in {minutes:.0f} minutes, clock x{SPEED}"
    idle = [100 - 100 * count / SERVERS for count in working]
    return [
        Figure("project: quota not at work after filling", 100 - 100 * filling[-1] / SERVERS, "%"),
        Figure("project: quota not at work, mean", statistics.mean(idle), "%", IDLE_PERCENT_MAX, how),
        Figure("project: quota not at work, most", max(idle), "%", IDLE_PERCENT_MAX, how),
        Figure("project: requests", (len(cloud.asked) - requests) / minutes, "a minute", how=how),
        Figure("project: answers", (cloud.bytes_sent - sent) / minutes / 1000, "kB a minute", how=how),
        Figure("project: servers in BUILD, most", cloud.building_most, "servers"),
        Figure("project: answers of 429", cloud.refused_for_rate, "requests", 0),
    ]


def _watch(cloud: BusyCloud, seconds: float) -> list[int]:
    """Let time pass in the cloud, and return how many servers worked in each second."""
    working, until = [], time.monotonic() + seconds
    while time.monotonic() < until:
        working.append(cloud.advance())
        time.sleep(1 / SPEED)  # a second on the fast clock
    return working


if __name__ == "__main__":
    with checkout(sys.argv[1]) as other:
        for figure in measure(0, other):
            sys.stdout.write(f"{figure.name}: {figure.value:.1f} {figure.unit}  {figure.how}\n")
