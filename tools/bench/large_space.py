"""One real factory in a space of 5,000: joining, processor, memory, traffic, and news to all.

The factory is a real `vacnet run`; all others come from one thread (`crowd`). No host here could run them.
"""

from __future__ import annotations

import tempfile
import threading
import time
from collections.abc import Iterator
from pathlib import Path

from tools.bench.crowd import Crowd
from tools.bench.figure import Figure, cpu_seconds, pss_mib, quantile
from tools.space import Space, settings
from tools.space.space import until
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


def measure(seconds: float) -> Iterator[Figure]:
    """Measure for so many seconds once it knows all."""
    fragment = "".join(_TARGET.format(name=name) for name in TARGETS)
    with (
        tempfile.TemporaryDirectory(prefix="vn") as directory,
        Space.make(Path(directory) / "space", 1, fragment=fragment) as space,
    ):
        member = space.member(1)
        crowd = Crowd(
            space.name, settings.read_key(member.config), FACTORIES - 1, TARGETS, ("127.0.0.1", member.port)
        )
        settings.write_peers(member.config, {f"127.1.0.1:{crowd.port}": "the first"})
        threading.Thread(target=crowd.run, daemon=True).start()
        began = time.monotonic()
        member.start()
        until(lambda: member.live() >= FACTORIES, JOIN_SECONDS_MAX, f"{FACTORIES} factories are live")
        how = f"a real factory among {FACTORIES}, {len(TARGETS)} targets each"
        yield Figure("large space: from start until all are known", time.monotonic() - began, "s", None, how)
        yield Figure("large space: CPU to get there", cpu_seconds(member.pid), "s", None, how)
        time.sleep(REST_SECONDS)
        before, sent, began = cpu_seconds(member.pid), crowd.bytes, time.monotonic()
        time.sleep(max(seconds, REST_SECONDS))
        passed = time.monotonic() - began
        cpu = 100 * (cpu_seconds(member.pid) - before) / passed
        yield Figure("large space: CPU", cpu, "% of a core", CPU_PER_CENT_MAX, how)
        traffic = (crowd.bytes - sent) / passed / 1000
        yield Figure("large space: sent and received", traffic, "kB/s", KB_PER_SECOND_MAX, how)
        yield Figure("large space: memory (PSS)", pss_mib(member.pid), "MiB", None, how)
        crowd.told_at.clear()
        began = time.monotonic()
        member.client().hold(TARGETS[0], HoldOrder(held=True, space=True, reason="measured"))
        until(lambda: len(crowd.told_at) >= 0.99 * (FACTORIES - 1), 60, "nearly all know of the hold")
        told = [1000 * (at - began) for at in crowd.told_at.values()]
        yield Figure("large space: a hold known to 99 %", quantile(told, 0.99), "ms", TOLD_MS_MAX, how)
