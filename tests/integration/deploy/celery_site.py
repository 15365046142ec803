"""Debian hosts with systemd, sshd and vacnet's package, under a steady flow of Celery jobs. Needs root.

Redis and the program that submits jobs run beside the hosts, in their network. Each host sees the
application's versions in /srv/shop, and has the packages that vacnet needs, because it reaches no mirror.
"""

from __future__ import annotations

import json
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import NamedTuple

import pytest

from tests.engines.workers import WORKERS
from tests.integration.pages.blocks import Block
from tests.integration.pages.debian_hosts import SWITCH_ADDRESS, DebianHosts
from tools.space.space import CHECKOUT
from tools.waiting import until

MARKS = [pytest.mark.slow, *map(pytest.mark.engine, ("nspawn", "redis", "workers"))]
SECONDS = 600.0
PASSWORD = "made-up-s3cret"  # noqa: S105
BROKER_URL = f"redis://:{PASSWORD}@{SWITCH_ADDRESS}"
PACKAGE = "/srv/shop/vacnet.deb"
CAPTURE = """
import sys
from tests.integration.protocol.capture import Capture
capture = Capture([8885], "")
print(flush=True)
sys.stdin.read()
capture.close()
print(*map(bytes.hex, capture.datagrams))
"""
MISSING_MODULE = "shop_payments"
SITE = """
[factory]
processors = {processors}
overload_per_processor = 1000    # the hosts see the load of all other tests

[runtimes.process]
process_user = "vacpayload"
"""
TARGET = """
[targets.shop]
target_share = 1
command = "{workers}/bin/celery -A shop worker --concurrency 1 --disable-prefetch --without-mingle"
working_directory = "/srv/shop/{version}"
environment_file = "shop.env"
queue = {{ kind = "celery", url = "${{BROKER_URL}}", name = "celery" }}
memory_per_processor = "256 MiB"
disk_gb_per_processor = 1
idle_seconds = 7200    # so that a worker leaves only because of what a test does
"""


class Job(NamedTuple):
    """A job that has ended, as the application recorded it."""

    number: int
    worker: str
    host: str
    version: str
    start: float
    end: float


class CelerySite:
    """The application has the versions `1` to `4` and `broken`. All commands are typed on the first host."""

    def __init__(self, hosts: DebianHosts) -> None:
        self.hosts, self.admin = hosts, hosts.first
        self._socket = hosts.directory / "redis.sock"

    def set_up(self, count: int, processors: int) -> None:
        """Make a space of the first hosts, as the pages do."""
        server = f"redis-server --bind {SWITCH_ADDRESS} --requirepass {PASSWORD} --loglevel warning"
        self._start(*server.split(), "--save", "", "--unixsocket", str(self._socket))
        until(self._socket.exists, SECONDS, "Redis listens")
        self.admin.shell(f"dpkg --install {PACKAGE}; vacnet config init --space vac.example.org")
        self.admin.shell("sed -i '/^processors/d' /etc/vacnet/vacnet.toml")
        self.admin.do(Block(SITE.format(processors=processors), "/etc/vacnet/conf.d/site.toml"))
        self.admin.shell(f"install -D -m 600 <(echo BROKER_URL={BROKER_URL}) /etc/vacnet/files/shop/shop.env")
        self.choose_version("1")
        self.admin.shell("systemctl enable --now vacnet")
        for host in self.hosts.all[1:count]:
            self.admin.shell(f"vacnet peers add {host.name}.example.org")
        self.admin.shell(f"vacnet config push --yes --package {PACKAGE}")

    def choose_version(self, version: str) -> None:
        """Edit the first host's settings."""
        self.admin.do(Block(TARGET.format(workers=WORKERS, version=version), "/etc/vacnet/conf.d/shop.toml"))

    def set_flow(self, jobs: int) -> None:
        """Keep so many jobs waiting or running."""
        self._redis("set", "flow", str(jobs))

    def start_flow(self, jobs: int) -> None:
        self.set_flow(jobs)
        program = str(self.hosts.directory / "shop/1/shop.py")
        self._flow = self._start("env", f"BROKER_URL={BROKER_URL}", f"{WORKERS}/bin/python", program)

    def end_flow(self) -> int:
        """Submit no more jobs, check that each has started and ended exactly once, and return how many."""
        self.set_flow(0)
        submitted = list(range(int(self._flow.communicate()[0])))
        until(lambda: len(self.jobs()) >= len(submitted), 120, "all jobs have ended")
        assert sorted(map(int, self._redis("lrange", "started", "0", "-1"))) == submitted
        assert sorted(job.number for job in self.jobs()) == submitted
        assert self._redis("exists", "celery", "unacked") == ["0"], "no job is left to run again"
        return len(submitted)

    def jobs(self, since: float = 0.0) -> list[Job]:
        """Return the jobs that have ended, of those that started after a time."""
        ended = (Job(**json.loads(line)) for line in self._redis("lrange", "ended", "0", "-1") if line)
        return [job for job in ended if job.start > since]

    def next_jobs(self, are_enough: Callable[[list[Job]], bool], what: str) -> list[Job]:
        """Wait for jobs that start from now on, and return them."""
        now = time.time()

        def have_ended() -> bool:
            time.sleep(1)  # reading all jobs more often would take the processors from the workers
            return are_enough(self.jobs(now))

        until(have_ended, SECONDS, what)
        return self.jobs(now)

    def gossip_during(self, work: Callable[[], object]) -> list[bytes]:
        """Return the datagrams that pass the switch while `work` runs."""
        command = self.hosts.on_switch(sys.executable, "-c", CAPTURE)
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
        with subprocess.Popen(command, cwd=CHECKOUT, text=True, **pipes) as capture:
            assert capture.stdout.readline()
            work()
            return list(map(bytes.fromhex, capture.communicate()[0].split()))

    def _redis(self, *words: str) -> list[str]:
        command = ("redis-cli", "-s", self._socket, "--pass", PASSWORD, "--no-auth-warning", *words)
        return subprocess.check_output(command, text=True).splitlines()

    def _start(self, *words: str) -> subprocess.Popen[bytes]:
        command = self.hosts.on_switch("setpriv", "--pdeathsig", "KILL", *words)
        process = subprocess.Popen(command, cwd=self.hosts.directory, stdout=subprocess.PIPE)
        self.hosts.enter_context(process)
        self.hosts.callback(process.kill)
        return process


@contextmanager
def bare_hosts(count: int, package: Path, *more: str) -> Iterator[CelerySite]:
    """Yield hosts that have booted, and have no vacnet yet. `more` are further Debian packages."""
    directory = Path(tempfile.mkdtemp(prefix="vn-", dir="/var/tmp"))
    shop = directory / "shop"
    for version in ("1", "2", "3", "4", "broken"):
        shutil.copytree(Path(__file__).with_name("app"), shop / version)
    (shop / "broken/shop.py").write_text(f"import {MISSING_MODULE}\n")
    shutil.copy(package, shop / Path(PACKAGE).name)
    subprocess.run(("chmod", "-R", "a+rX", shop), check=True)
    with DebianHosts(directory, count, (f"--bind-ro={shop}:/srv/shop", f"--bind-ro={WORKERS}")) as hosts:
        hosts.callback(shutil.rmtree, directory)  # runs last
        hosts.boot("python3-venv", "bubblewrap", "jq", *more)
        yield CelerySite(hosts)


def workers_of(jobs: list[Job]) -> set[str]:
    return {job.worker for job in jobs}


def working_at(jobs: list[Job], begin: float, end: float) -> list[int]:
    """Return how many workers worked at `begin`, and after each that left before `end`.

    A worker works from the start of its first job to the end of its last.
    """
    first = {job.worker: job.start for job in reversed(jobs)}
    last = {job.worker: job.end for job in jobs}
    moments = [begin, *(at for at in last.values() if begin < at < end)]
    return [sum(first[worker] <= at < last[worker] for worker in first) for at in moments]
