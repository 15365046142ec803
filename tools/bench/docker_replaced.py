"""How long a processor is idle between two containers while there is work for every free processor.

Three factories with room for one container each. Timed from the engine's event that one died to its event
that the next one of the same factory was started: meanwhile the factory notices, judges and records the end,
decides on the next machine, records, prepares, creates and starts it. Beside it, the library alone creates
and starts containers of the same image.
"""

from __future__ import annotations

import asyncio
import threading
import time
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

from docker import APIClient

from tools.bench.docker_start import Engine, start_directly
from tools.bench.figure import PARTS, Figure, quantile, quantiles
from tools.bench.machines import docker_engine
from tools.engine import import_tiny_image
from tools.space import Space
from tools.waiting import until

MORE_MS_MAX = 50.0
"""Than the engine's own start."""
FACTORIES = 3
GAPS = 60
PAUSE_SECONDS = 1.0
PATIENCE_SECONDS = 600.0

_PAYLOAD = """\
#!/bin/sh
: >"$JOBOUTPUTS/job_started"
sleep 1.5
echo "200 done" >"$JOBOUTPUTS/shutdown_message"
"""
_SETTINGS = """
[runtimes.docker]
socket = "{socket}"

[targets.work]
target_share = 1
machine_model = "docker"
root_image = "{image}"
user_data = "{payload}"
proof = "job_started"
fizzle_seconds = 1
backoff_seconds = 1
memory_per_processor = "64 MiB"
"""


class Gaps:
    """Milliseconds between the containers of each factory, by the engine's events."""

    def __init__(self) -> None:
        """Begin without any."""
        self._died: dict[str, float] = {}
        self._milliseconds = list[float]()

    def follow(self, api: APIClient) -> None:
        """Read events until the connection is closed; for a thread."""
        filters = {"event": ["start", "die"], "label": ["vacnet.factory"]}
        with suppress(Exception):  # the engine ends with the benchmark
            for event in api.events(decode=True, filters=filters):
                factory, now = event["Actor"]["Attributes"]["vacnet.factory"], event["timeNano"] / 1e9
                if event["Action"] == "die":
                    self._died[factory] = now
                elif factory in self._died:
                    self._milliseconds.append(1000 * (now - self._died.pop(factory)))

    def milliseconds(self) -> list[float]:
        """Return all gaps."""
        return list(self._milliseconds)


def measure(_seconds: float) -> Iterator[Figure]:
    """Measure as many replacements as the figures need."""
    with docker_engine("docker-replaced") as (directory, address):
        if address:
            gaps, starts = _gaps_and_starts(directory, Engine(address))
            how = f"{len(gaps)} on {FACTORIES} factories, the engine's die to its next start"
            limits = {part: 1 + MORE_MS_MAX / quantile(starts, PARTS[part]) for part in ("median", "p95")}
            yield from quantiles("container replaced: ", gaps, starts, "ms", how, limits)


def _gaps_and_starts(directory: Path, engine: Engine) -> tuple[list[float], list[float]]:
    """Return the milliseconds between machines, and those of the engine's own starts meanwhile."""
    payload = directory / "payload"
    payload.write_text(_PAYLOAD, encoding="utf-8")
    image = import_tiny_image(engine.api)
    settings = _SETTINGS.format(socket=engine.address, image=image, payload=payload)
    gaps, starts = Gaps(), list[float]()
    events = APIClient(base_url=engine.address, version="auto")
    with Space.make(directory / "space", FACTORIES, name="bench", processors=1, fragment=settings) as space:
        space.start()
        until(lambda: _is_open(space), PATIENCE_SECONDS, "the target is open")  # until then each is claimed
        threading.Thread(target=gaps.follow, args=(events,), daemon=True).start()
        end = time.monotonic() + PATIENCE_SECONDS
        while len(gaps.milliseconds()) < GAPS and time.monotonic() < end:
            time.sleep(PAUSE_SECONDS)
            starts.append(asyncio.run(start_directly(engine, {"Image": image, "Cmd": ["true"]})))
        return gaps.milliseconds(), starts


def _is_open(space: Space) -> bool:
    state = space.member(1).space()
    return state is not None and state.targets[0].state == "open"
