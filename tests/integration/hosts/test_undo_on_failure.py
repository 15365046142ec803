"""One command from a CI runner undoes a bad version of real workers, on three full and busy hosts."""

import json
import subprocess
import time
from pathlib import Path
from typing import NamedTuple

import pytest

from tests.engines.workers import WORKERS
from tests.integration.hosts.runner import Runner
from tests.integration.hosts.site import SECONDS, SUBNET, booted_site
from tools.waiting import until
from vacnet.exits import Exit

pytestmark = [
    pytest.mark.slow,
    pytest.mark.engine("sshd"),
    pytest.mark.engine("redis"),
    pytest.mark.engine("workers"),
    pytest.mark.timeout(1800),
]

COUNT = 12
APPLICATION = Path(__file__).with_name("shop_tasks.py")
BROKER = f"{SUBNET}.254"
COMMANDS = {
    "rq": "rq worker -c shop_tasks jobs",
    "celery": "celery -A shop_tasks worker --concurrency 1 -Q jobs -E",
}
TARGET = """
[targets.shop]
target_share = 1
command = "{workers}/bin/{command}"
working_directory = "/etc/vacnet/files/shop"
environment = {{ VERSION = "{version}" }}
environment_file = "shop.env"
queue = {{ kind = "{kind}", url = "${{BROKER_URL}}", name = "jobs" }}
"""
PUSH = "vacnet config push --from . --via root@wn01 --yes --json"


class End(NamedTuple):
    job: int
    version: str
    worker: str
    start: float
    end: float


class Shop:
    """A site with a flow of jobs. The broker's address is a secret outside the checkout."""

    def __init__(self, site, kind):
        self._site, self._kind, self.runner = site, kind, Runner(site)
        self._socket = site.directory / "redis.sock"
        site.on_switch(f"ip address add {BROKER}/24 dev br0")
        site.on_switch("ip link set lo up")
        server = f"redis-server --bind {BROKER} --protected-mode no --loglevel warning --dir {site.directory}"
        site.start_on_switch(*server.split(), "--unixsocket", str(self._socket))
        until(self._socket.exists, SECONDS, "Redis listens")
        variable = f"BROKER_URL=redis://{BROKER}"
        site.hosts[0].write("/etc/vacnet/conf.d/shop.env", f"{variable}\n", 0o600)
        site.start_on_switch("env", variable, f"{WORKERS}/bin/python", str(APPLICATION), kind)
        site.start_factories()
        self.runner.write(f"files/shop/{APPLICATION.name}", APPLICATION.read_text())

    def push(self, version, words=""):
        values = {"workers": WORKERS, "command": COMMANDS[self._kind], "kind": self._kind}
        self.runner.write("conf.d/shop.toml", TARGET.format(version=version, **values))
        return self.runner.run(f"{PUSH} {words}")

    def settings(self):
        return [host.path("/etc/vacnet/conf.d/shop.toml").read_text() for host in self._site.hosts]

    def redis(self, *words):
        command = ("redis-cli", "-s", self._socket, *words)
        return subprocess.run(command, capture_output=True, text=True, check=True).stdout.strip()

    def ends(self):
        return [End(*json.loads(line)) for line in self.redis("lrange", "ends", "0", "-1").splitlines()]

    def wait_for_full_strength(self):
        since = time.time()

        def is_full():
            recent = (one for one in self.ends() if one.start > since and one.version == "good")
            return len({one.worker for one in recent}) >= COUNT

        until(is_full, 3 * SECONDS, "all workers run the good version")


def fewest_working(ends, since, before):
    """A good worker works from the start of its first job to the end of its last, as jobs always wait."""
    spans = {}
    for one in (one for one in ends if one.version == "good"):
        spans[one.worker] = spans.get(one.worker, (one.start,))[0], one.end
    moments = [since, *(end for _, end in spans.values() if since < end < before)]
    return min(sum(start <= moment < end for start, end in spans.values()) for moment in moments)


@pytest.mark.parametrize("kind", COMMANDS)
@pytest.mark.fuzz(but=["celery"])
def test_a_version_that_crashes_hangs_or_fails_its_jobs_is_undone(kind):
    with booted_site(4) as site:
        shop = Shop(site, kind)
        assert (first := shop.push("good")).returncode == 0, first.stderr
        shop.wait_for_full_strength()
        good = shop.settings()
        for version in ("crashes", "hangs", "fails"):
            began = time.time()
            done = shop.push(version, "--undo-on-failure --timeout 400")
            ended = time.time()
            print(done.stderr)
            assert (done.returncode, json.loads(done.stdout)["rolled_back_to"]) == (Exit.FAILED, 1)
            assert shop.settings() == good
            shop.wait_for_full_strength()
            fewest = fewest_working(shop.ends(), began, ended)
            print(f"{kind}, {version}: undone in {ended - began:.0f} s; at least {fewest} of {COUNT} worked")
            assert fewest >= COUNT * 3 / 4
        shop.redis("set", "enough", "1")
        until(lambda: shop.redis("get", "submitted"), SECONDS, "the flow has ended")
        jobs = list(range(int(shop.redis("get", "submitted"))))
        until(lambda: len(shop.ends()) >= len(jobs), 2 * SECONDS, "all jobs have ended")
        assert sorted(one.job for one in shop.ends()) == jobs
        print(f"{kind}: {sum(one.version == 'fails' for one in shop.ends())} of {len(jobs)} jobs failed")


def test_the_rollback_passes_over_a_broken_push_that_nobody_waited_for():
    with booted_site(4) as site:
        shop = Shop(site, "rq")
        assert shop.push("good").returncode == 0
        shop.wait_for_full_strength()
        assert shop.push("crashes").returncode == 0
        done = shop.push("crashes too", "--undo-on-failure --timeout 400")
        print(done.stderr)
        assert (done.returncode, json.loads(done.stdout)["rolled_back_to"]) == (Exit.FAILED, 1)
        shop.wait_for_full_strength()
