"""Memory and CPU of factories that have nothing to do, with three targets, on loopback.

Memory is that of a real `vacnet run` whose sixty peers are real agents in one other process (`swarm`). CPU
is that of twenty, beside as many Serf agents. The targets never have work, so each is tried once and then
waits for the end of its back-off.
"""

from __future__ import annotations

import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import msgspec

from tools.bench.figure import Figure, cpu_seconds, pss_mib
from tools.bench.gossip_real import write_idle
from tools.bench.serf import Agents
from tools.bench.swarm import Swarm
from tools.space import Member, Space
from tools.space.settings import read_key
from tools.space.space import until

PEERS = 60
PSS_MIB_MAX = 35.0
FACTORIES = 20
TARGETS = ("one", "two", "three")

_SETTINGS = """
[targets.{name}]
target_share = 1
machine_model = "process"
user_data = "{program}"
memory_per_processor = "64 MiB"
"""


def measure(seconds: float) -> Iterator[Figure]:
    """Measure each for so many seconds, after half as many of coming to rest."""
    with tempfile.TemporaryDirectory(prefix="vn") as directory:
        Path(directory).chmod(0o711)
        program = write_idle(Path(directory))
        settings = "".join(_SETTINGS.format(name=name, program=program) for name in TARGETS)
        with _factory_of_many(Path(directory), settings) as member:
            time.sleep(1.5 * seconds)
            how = f"{PEERS} peers, {len(TARGETS)} targets, after {1.5 * seconds:.0f} s"
            yield Figure("factory at rest: PSS", pss_mib(member.pid), "MiB", PSS_MIB_MAX, how)
        with Space.make(Path(directory) / "twenty", FACTORIES, fragment=settings) as space:
            space.start()
            with Agents(FACTORIES, "lan") as agents:
                time.sleep(seconds / 2)
                sides = ([member.pid for member in space.members], agents.pids)
                before = [cpu_seconds(*pids) for pids in sides]
                time.sleep(seconds)
                own, serf = (
                    100 * (cpu_seconds(*pids) - spent) / seconds / FACTORIES
                    for pids, spent in zip(sides, before, strict=True)
                )
        how = f"{FACTORIES} of them, {len(TARGETS)} targets, {seconds:.0f} s, beside as many Serf agents"
        yield Figure("factory at rest: CPU", own, "% of a core", None, how, serf)


@contextmanager
def _factory_of_many(directory: Path, settings: str) -> Iterator[Member]:
    """Run a factory that sees all its peers."""
    with Space.make(directory / "space", 1, fragment=settings) as space:
        space.start()
        member = space.member(1)
        swarm = subprocess.Popen([sys.executable, "-m", "tools.bench.swarm"], stdin=subprocess.PIPE)
        try:
            _configure(swarm, member, space.name)
            until(lambda: member.live() > PEERS, 120, f"{PEERS} peers are live")
            yield member
        finally:
            swarm.kill()
            swarm.wait()


def _configure(swarm: subprocess.Popen[bytes], member: Member, space: str) -> None:
    if swarm.stdin is None:
        raise RuntimeError("the swarm has no input")
    settings = Swarm(space, read_key(member.config).hex(), PEERS, [("127.0.0.1", member.port)], list(TARGETS))
    swarm.stdin.write(msgspec.json.encode(settings) + b"\n")
    swarm.stdin.flush()
