"""Memory and CPU of factories that have nothing to do, with three targets, on loopback.

Memory is that of a real `vacnet run` whose sixty peers are real agents in one other process (`swarm`). CPU
is that of twenty, beside as many Serf agents. The targets never have work, so each is tried once and then
waits for the end of its back-off. Twenty more run at the same time, and encrypt.
"""

from __future__ import annotations

import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager
from http.client import HTTPConnection
from itertools import chain
from pathlib import Path
from statistics import fmean

import msgspec

from tools.bench.figure import Figure, cpu_seconds, encrypted, pss_mib
from tools.bench.gossip_real import write_idle
from tools.bench.serf import Agents
from tools.bench.swarm import Swarm
from tools.space import Member, Space
from tools.space.settings import read_key
from tools.waiting import until

PEERS = 60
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
        yield from _memory(Path(directory), settings, seconds)
        yield from _cpu_and_traffic(Path(directory), settings, seconds)


def _memory(directory: Path, settings: str, seconds: float) -> Iterator[Figure]:
    """Measure one after the other, because PSS divides shared pages among all factories that run."""

    def pss(*, encrypts: bool) -> float:
        with _factory_of_many(directory, settings, encrypts=encrypts) as member:
            time.sleep(1.5 * seconds)
            return pss_mib(member.pid)

    how = f"{PEERS} peers, {len(TARGETS)} targets, after {1.5 * seconds:.0f} s"
    yield (plain := Figure("factory at rest: PSS", pss(encrypts=False), "MiB", None, how))
    yield encrypted(plain, pss(encrypts=True))


def _cpu_and_traffic(directory: Path, settings: str, seconds: float) -> Iterator[Figure]:
    with (
        Space.make(directory / "plain", FACTORIES, fragment=settings) as plain,
        Space.make(directory / "secret", FACTORIES, fragment=settings, encrypts=True) as secret,
    ):
        spaces = (plain, secret)
        # By turns, because a space that is younger has not come to rest as far, and sends more.
        for member in chain(*zip(plain.members, secret.members, strict=True)):
            member.start()
        for space in spaces:
            space.wait_whole()
        with Agents(FACTORIES, "lan") as agents:
            time.sleep(seconds / 2)
            sides = (*([member.pid for member in space.members] for space in spaces), agents.pids)
            sent = [_sent(space) for space in spaces]
            before = [cpu_seconds(*pids) for pids in sides]
            time.sleep(seconds)
            own, own_encrypted, serf = (
                100 * (cpu_seconds(*pids) - spent) / seconds / FACTORIES
                for pids, spent in zip(sides, before, strict=True)
            )
            rate, rate_encrypted = map(_bytes_per_second, spaces, sent)
    how = f"{FACTORIES} of them, {len(TARGETS)} targets, {seconds:.0f} s"
    cpu = Figure("factory at rest: CPU", own, "% of a core", None, f"{how}, beside as many Serf agents", serf)
    traffic = Figure("factory at rest: sent", rate, "B/s", None, how)
    yield from (cpu, encrypted(cpu, own_encrypted), traffic, encrypted(traffic, rate_encrypted))


def _sent(space: Space) -> list[tuple[float, float]]:
    """Return how many bytes each factory has sent, and when it said so."""
    return [(bytes_sent(member), time.monotonic()) for member in space.members]


def bytes_sent(member: Member) -> float:
    with closing(HTTPConnection("127.0.0.1", member.port)) as connection:
        connection.request("GET", "/metrics")
        lines = connection.getresponse().read().decode().splitlines()
    return next(float(line.split()[-1]) for line in lines if line.startswith("vacnet_gossip_sent_bytes"))


def _bytes_per_second(space: Space, before: list[tuple[float, float]]) -> float:
    pairs = zip(before, _sent(space), strict=True)
    return fmean((sent - earlier) / (at - then) for (earlier, then), (sent, at) in pairs)


@contextmanager
def _factory_of_many(directory: Path, settings: str, *, encrypts: bool) -> Iterator[Member]:
    """Run a factory that sees all its peers."""
    with Space.make(directory / "space", 1, fragment=settings, encrypts=encrypts) as space:
        space.start()
        member = space.member(1)
        swarm = subprocess.Popen([sys.executable, "-m", "tools.bench.swarm"], stdin=subprocess.PIPE)
        try:
            _configure(swarm, member, space.name, encrypts=encrypts)
            until(lambda: member.live() > PEERS, 120, f"{PEERS} peers are live")
            yield member
        finally:
            swarm.kill()
            swarm.wait()


def _configure(swarm: subprocess.Popen[bytes], member: Member, space: str, *, encrypts: bool) -> None:
    if swarm.stdin is None:
        raise RuntimeError("the swarm has no input")
    seeds = [("127.0.0.1", member.port)]
    settings = Swarm(space, read_key(member.config).hex(), PEERS, seeds, list(TARGETS), encrypts)
    swarm.stdin.write(msgspec.json.encode(settings) + b"\n")
    swarm.stdin.flush()
