"""vacnet, Docker Swarm and Nomad, each with a command that deploys a version of the shop and waits."""

from __future__ import annotations

import json
import shlex
import tempfile
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from subprocess import DEVNULL, CompletedProcess, run

from tests.engines.dockerd import Daemon
from tests.engines.loopback import only_loopback
from tests.engines.nomad import find_nomad
from tests.integration.hosts.site import booted_site
from tools.bench.nomad import running_nomad
from tools.bench.rollout_shop import (
    ALL_JOBS_FAIL,
    OLD,
    PATIENCE_SECONDS,
    VISIBLE,
    WORKER_COUNT,
    Shop,
    running_shop,
)
from tools.engine import pack
from tools.waiting import until

DEPLOY_SECONDS_MAX = 900.0
LOOPBACK = "127.0.0.1"
IMAGE = f"{LOOPBACK}:1/shop:1"
"""Swarm tries to pull it before each start, which fails at once."""

Deploy = Callable[[str], CompletedProcess[str]]
"""Runs the system's command for a version."""

_TARGET = """\
[targets.shop]
target_share = 1
command = "{command}"
memory_per_processor = "256 MiB"
queue = {{ kind = "rq", url = "{url}", name = "default" }}
"""
_JOB = """\
job "shop" {{
  update {{
    max_parallel = 3
    healthy_deadline = "1m"
    progress_deadline = "2m"
  }}
  group "shop" {{
    count = {count}
    task "rq" {{
      driver = "raw_exec"
      kill_signal = "SIGTERM"
      kill_timeout = "30s"
      logs {{ disabled = true }}
      resources {{
        cpu = 10
        memory = 256
      }}
      config {{
        command = "{program}"
        args = {arguments}
      }}
    }}
  }}
}}
"""


def _run(words: Sequence[str]) -> CompletedProcess[str]:
    return run(
        words, stdin=DEVNULL, capture_output=True, encoding="utf-8", timeout=DEPLOY_SECONDS_MAX, check=False
    )


def expect(done: CompletedProcess[str], *, fails: bool = False) -> None:
    """Check how a command has ended.

    Raises:
        OSError: not as expected; the text has its last words.
    """
    if bool(done.returncode) != fails:
        words = f"{done.stdout[-1000:]}{done.stderr[-1000:]}"
        raise OSError(f"`{shlex.join(done.args)}` exited with {done.returncode}: {words}")


@contextmanager
def vacnet() -> Iterator[tuple[Shop, Deploy]]:
    """Run three hosts with sshd and four processors each."""
    with booted_site(3) as site:
        admin = site.hosts[0]
        admin.write("/etc/vacnet/peers.toml", f"peers = {[host.name for host in site.hosts]}\n")
        site.start_factories()
        with running_shop(lambda words: admin.command(*words), admin.address) as shop:

            def push(version: str, *flags: str) -> CompletedProcess[str]:
                target = _TARGET.format(command=shlex.join(shop.command(version)), url=shop.url)
                admin.write("/etc/vacnet/conf.d/shop.toml", target)
                return _run(admin.command("vacnet", "config", "push", "--yes", *flags))

            def deploy(version: str) -> CompletedProcess[str]:
                return push(version, "--undo-on-failure" if version in ALL_JOBS_FAIL else "--wait")

            expect(push(OLD))
            yield shop, deploy


@contextmanager
def swarm() -> Iterator[tuple[Shop, Deploy]]:
    """Run one node with the defaults. The image is empty: containers mount the programs of the host."""
    with tempfile.TemporaryDirectory(prefix="vn") as name:
        daemon, image = Daemon(Path(name), ("--bridge=none", "--iptables=false")), Path(name, "image.tar")
        image.write_bytes(pack(["tmp"], {one: f"usr/{one}" for one in ("bin", "lib", "lib64")}, []))

        def docker(line: str, *words: str) -> CompletedProcess[str]:
            return _run(["docker", "--host", daemon.address, *line.split(), *words])

        try:
            daemon.start()
            expect(docker(f"swarm init --advertise-addr {LOOPBACK}"))
            expect(docker(f"import {image} {IMAGE}"))
            with running_shop(daemon.inside, LOOPBACK) as shop:
                mounts = (f"--mount=type=bind,ro,src={one},dst={one}" for one in ("/usr", VISIBLE))
                create = f"service create -d --no-resolve-image --network host --replicas {WORKER_COUNT}"
                expect(docker(create, "--name=shop", *mounts, IMAGE, *shop.command(OLD)))
                update = "service update --quiet --no-resolve-image shop --args"
                yield shop, lambda version: docker(update, shlex.join(shop.command(version)))
        finally:
            daemon.close()


@contextmanager
def nomad() -> Iterator[tuple[Shop, Deploy]]:
    """Run one agent that replaces three workers at once, and gives up after two minutes instead of ten."""
    program = str(find_nomad())
    with (
        only_loopback(),
        tempfile.TemporaryDirectory(prefix="vn") as name,
        running_nomad(program, Path(name, "agent")) as agent,
        running_shop(list, LOOPBACK) as shop,
    ):
        file, address = Path(name, "shop.hcl"), f"-address={agent.address}"

        def deploy(version: str) -> CompletedProcess[str]:
            worker, *arguments = shop.command(version)
            job = _JOB.format(count=WORKER_COUNT, program=worker, arguments=json.dumps(arguments))
            file.write_text(job, encoding="utf-8")
            return _run([program, "job", "run", address, str(file)])

        try:
            expect(deploy(OLD))
            yield shop, deploy
        finally:
            _run([program, "job", "stop", address, "-detach", "shop"])  # workers can outlive the agent
            until(agent.is_idle, PATIENCE_SECONDS, "Nomad's workers have ended")
