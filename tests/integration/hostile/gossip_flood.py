"""A factory under a flood of datagrams that are not genuine: how late genuine ones are, and what is lost.

Two factories, each a real `vacnet run` on loopback. The second tells a change fifty times a second
(`teller`); the first is flooded by a process of its own (`flooder`) and writes down when it knew each
(`gossip_trace`). The delay of a change is from when its factory said it to when the other held it, by one
clock; in it is what two cores make of three busy processes.
"""

from __future__ import annotations

import sys
import time
from collections.abc import Iterator
from dataclasses import dataclass

import psutil

from tests.integration.hostile import flooder
from tests.integration.hostile.flooder import Flood, Sent
from tools.bench import gossip_trace
from tools.space import Member, Space
from tools.waiting import until
from vacnet.host.udp_socket import RECEIVE_BUFFER_BYTES

PER_SECOND = 50_000.0
LINUX_BUFFER_BYTES = 212_992
"""net.core.rmem_max of a host where nobody raised it: socket(7)."""
BUFFERS = (RECEIVE_BUFFER_BYTES, LINUX_BUFFER_BYTES)
PATIENCE_SECONDS = 60.0
NARROW = (sys.executable, "-m", "tests.integration.hostile.narrow")
"""Behind it the bytes of the buffer."""
TELLER = (sys.executable, "-m", "tests.integration.hostile.teller")


@dataclass(frozen=True, slots=True)
class Flooded:
    """What came of a flood."""

    sent: Sent
    delays: tuple[float, ...]
    """Of each change that was said meanwhile, in seconds; all of them came."""
    dropped: int
    """By the kernel, genuine ones and others."""
    refused: int
    cpu_per_cent: float
    """Of the factory that was flooded."""


def start(space: Space, buffer_bytes: int) -> None:
    """Start the factory that is to be flooded, with a receive buffer, and the one that tells."""
    first, second = space.members
    first.start((*NARROW, str(buffer_bytes)))
    second.start(TELLER)
    space.wait_whole()


def flood(space: Space, kind: str | None, seconds: float) -> Flooded:
    """Flood the first factory, or only wait if no kind is told; return what came of it once all is repaired.

    Raises:
        TimeoutError: not all that was said came in the end.
    """
    first, second = space.members
    before, spent = first.client().health().counters, _cpu(first)
    since = time.clock_gettime(time.CLOCK_BOOTTIME)
    sent = _send(space, kind, seconds)
    end = time.clock_gettime(time.CLOCK_BOOTTIME)
    spent = _cpu(first) - spent
    said = [line for line in gossip_trace.read_trace(second.directory, "sent") if since <= line.now <= end]
    until(lambda: _newest(first) >= said[-1].version, PATIENCE_SECONDS, "all that was said has come")
    counters = first.client().health().counters
    return Flooded(
        sent=sent,
        delays=tuple(_delays(first, said)),
        dropped=counters["udp_dropped_by_kernel"] - before["udp_dropped_by_kernel"],
        refused=_refused(counters) - _refused(before),
        cpu_per_cent=100 * spent / (end - since),
    )


def _send(space: Space, kind: str | None, seconds: float) -> Sent:
    first, second = space.members
    if kind is None:
        time.sleep(seconds)  # the quiet time that floods are compared with has to be as long as they are
        return Sent(0, seconds)
    data = flooder.datagram(kind, space.name, first, second.name)
    with flooder.flooding(Flood(first.port, data, PER_SECOND, seconds)) as process:
        return flooder.sent(process)


def _delays(hearer: Member, said: list[gossip_trace.Line]) -> Iterator[float]:
    """Yield for each change that was said how long it took until it was known; both in ascending versions."""
    knew = gossip_trace.read_trace(hearer.directory, "received")
    at = 0
    for line in said:
        while knew[at].version < line.version:
            at += 1
        yield knew[at].now - line.now


def _newest(hearer: Member) -> int:
    knew = gossip_trace.read_trace(hearer.directory, "received")
    return knew[-1].version if knew else 0


def _refused(counters: dict[str, int]) -> int:
    return sum(count for name, count in counters.items() if name.startswith("gossip_reject_"))


def _cpu(member: Member) -> float:
    times = psutil.Process(member.pid).cpu_times()
    return float(times.user + times.system)
