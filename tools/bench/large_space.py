"""One real factory in a space of 5,000: joining, processor, memory, traffic, and news to all.

The factory is a real `vacnet run`; all others come from one thread (`crowd`). No host here could run them.
A second such space encrypts. It joins after the first, and both are then measured at the same time.
"""

from __future__ import annotations

import tempfile
import threading
import time
from collections.abc import Iterator
from pathlib import Path

from tools.bench.crowd import Crowd
from tools.bench.figure import Figure, cpu_seconds, encrypted, pss_mib, quantile
from tools.space import Space, settings
from tools.waiting import until
from vacnet.api.answers import HoldOrder

FACTORIES = 5_000
TARGETS = [f"target{number}" for number in range(20)]
JOIN_SECONDS_MAX = 300.0
CPU_PER_CENT_MAX = 3.0
KB_PER_SECOND_MAX = 30.0
TOLD_MS_MAX = 1000.0
REST_SECONDS = 60.0
"""A heartbeat: before it has passed the news of joining is still on its way."""

_TARGET = """
[targets.{name}]
target_share = 1
machine_model = "process"
user_data = "/nowhere/user_data"
"""


class _Measured:
    """A factory that has come to know its crowd."""

    def __init__(self, space: Space, *, encrypts: bool) -> None:
        member = self.member = space.member(1)
        key, address = settings.read_key(member.config), ("127.0.0.1", member.port)
        self._crowd = Crowd(space.name, key, FACTORIES - 1, TARGETS, address, encrypts=encrypts)
        settings.write_peers(member.config, {f"127.1.0.1:{self._crowd.port}": "the first"})
        threading.Thread(target=self._crowd.run, daemon=True).start()
        began = time.monotonic()
        member.start()
        until(lambda: member.live() >= FACTORIES, JOIN_SECONDS_MAX, f"{FACTORIES} factories are live")
        self.join_seconds, self.join_cpu_seconds = time.monotonic() - began, cpu_seconds(member.pid)

    def totals(self) -> tuple[float, float]:
        """Return its CPU time in hundredths of a second, and its traffic in kB."""
        return 100 * cpu_seconds(self.member.pid), self._crowd.bytes / 1000

    def hold_ms(self) -> float:
        """Hold a target, and return how long it took until 99 % knew."""
        told_at = self._crowd.told_at
        told_at.clear()
        began = time.monotonic()
        self.member.client().hold(TARGETS[0], HoldOrder(held=True, space=True, reason="measured"))
        until(lambda: len(told_at) >= 0.99 * (FACTORIES - 1), 60, "nearly all know of the hold")
        return quantile([1000 * (at - began) for at in list(told_at.values())], 0.99)


def measure(seconds: float) -> Iterator[Figure]:
    """Measure for so many seconds once both know all."""
    fragment = "".join(_TARGET.format(name=name) for name in TARGETS)
    with (
        tempfile.TemporaryDirectory(prefix="vn") as directory,
        Space.make(Path(directory) / "plain", 1, fragment=fragment) as plain,
        Space.make(Path(directory) / "secret", 1, fragment=fragment, encrypts=True) as secret,
    ):
        both = _Measured(plain, encrypts=False), _Measured(secret, encrypts=True)
        yield from _pair("from start until all are known", "s", [one.join_seconds for one in both])
        yield from _pair("CPU to get there", "s", [one.join_cpu_seconds for one in both])
        time.sleep(REST_SECONDS)
        before, began = [one.totals() for one in both], time.monotonic()
        time.sleep(max(seconds, REST_SECONDS))
        after, passed = [one.totals() for one in both], time.monotonic() - began
        cpu, traffic = (
            [(end[part] - start[part]) / passed for start, end in zip(before, after, strict=True)]
            for part in (0, 1)
        )
        yield from _pair("CPU", "% of a core", cpu, CPU_PER_CENT_MAX)
        yield from _pair("sent and received", "kB/s", traffic, KB_PER_SECOND_MAX)
        yield from _pair("memory (PSS)", "MiB", [pss_mib(one.member.pid) for one in both])
        yield from _pair("a hold known to 99 %", "ms", [one.hold_ms() for one in both], TOLD_MS_MAX)


def _pair(name: str, unit: str, values: list[float], limit: float | None = None) -> tuple[Figure, Figure]:
    how = f"a real factory among {FACTORIES}, {len(TARGETS)} targets each"
    plain = Figure(f"large space: {name}", values[0], unit, limit, how)
    return plain, encrypted(plain, values[1])
