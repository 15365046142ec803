"""A good version and three bad ones of twelve RQ workers, deployed by vacnet, Docker Swarm and Nomad.

Needs root. Each case has its own network and Redis. `CASES="vacnet:good swarm:good"` runs only those.
"""

from __future__ import annotations

import math
import os
import threading
import time
from collections.abc import Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, nullcontext
from functools import partial
from statistics import median
from typing import NamedTuple

from tools.bench import rollout_systems as systems
from tools.bench.figure import Figure
from tools.bench.programs import why_missing
from tools.bench.rollout_shop import (
    ALL_JOBS_FAIL,
    CRASHING,
    FAILING_AT_ONCE,
    GOOD,
    OLD,
    count_failed,
    fewest_working,
)

SYSTEMS = {
    "vacnet": (systems.vacnet, "sshd"),
    "swarm": (systems.swarm, "docker"),
    "nomad": (systems.nomad, "nomad"),
}
"""Each with the program that it needs besides Redis and RQ."""
VERSIONS = (GOOD, CRASHING, *ALL_JOBS_FAIL)
GOALS = {"swarm": 1.0, "nomad": 1.5}
"""The highest ratio of vacnet's time for the good version to that of another system."""
CASES = [f"{system}:{version}" for version in VERSIONS for system in SYSTEMS]
ROUNDS = {f"vacnet:{CRASHING}": 3}
"""It depends on how soon the job of one old worker ends."""
WATCH_SECONDS = 120.0
"""Failed jobs are counted for so long from the start of the command, however soon it returns."""
SETTLE_SECONDS = 35.0
"""After the default `fizzle_seconds`, vacnet knows that the old workers are sound."""

_processors = threading.Lock()
"""Cases run side by side, because they mostly sleep. But none is set up while one of `_ALONE` is timed."""
_ALONE = {f"vacnet:{CRASHING}", f"swarm:{CRASHING}", *(f"{name}:{FAILING_AT_ONCE}" for name in SYSTEMS)}
"""These are short, or keep the processors busy."""


class _Run(NamedTuple):
    seconds: float
    exit_code: int
    last_line: str
    fewest_working: int
    working_at_end: int
    failed: int
    lost_or_repeated: int
    never_begun: int


def measure(_seconds: float) -> Iterator[Figure]:
    """Run the cases of one version after the other.

    Raises:
        ValueError: `CASES` names one that does not exist.
    """
    wanted = os.environ.get("CASES", "").split() or CASES
    if unknown := [one for one in wanted if one not in CASES]:
        raise ValueError(f"no such case: {' '.join(unknown)}; CASES takes any of {' '.join(CASES)}")
    for version in VERSIONS:
        names = []
        for name, (_, program) in SYSTEMS.items():
            if f"{name}:{version}" not in wanted:
                continue
            if problem := "; ".join(filter(None, map(why_missing, ("redis", "workers", program)))):
                yield Figure(f"{name}, {version} version", math.nan, "", None, f"not measured: {problem}")
            else:
                names.append(name)
        with ThreadPoolExecutor(len(SYSTEMS)) as threads:
            runs = dict(zip(names, threads.map(partial(_rounds, version=version), names), strict=True))
        yield from _figures(version, runs)


def _rounds(name: str, version: str) -> list[_Run]:
    return [_deploy(name, version) for _ in range(ROUNDS.get(f"{name}:{version}", 1))]


def _deploy(name: str, version: str) -> _Run:
    with ExitStack() as stack:
        with _processors:
            shop, deploy = stack.enter_context(SYSTEMS[name][0]())
            shop.wait_until_all_work()
        time.sleep(SETTLE_SECONDS)
        with _processors if f"{name}:{version}" in _ALONE else nullcontext():
            began = time.time()
            done = deploy(version)
            ended = time.time()
            if version in ALL_JOBS_FAIL:
                time.sleep(max(0, began + WATCH_SECONDS - ended))
            else:
                systems.expect(done, fails=version == CRASHING)
            watched = time.time()
            lost, never_begun, log = shop.drain(), shop.never_begun(), shop.log()
    starts = (one.wall for one in log if one.event == "start" and one.version == OLD)
    if version == GOOD and max(starts) > ended:
        raise OSError(f"the old version still took jobs after the command of {name} had returned")
    return _Run(
        seconds=ended - began,
        exit_code=done.returncode,
        last_line=(done.stderr if done.returncode else done.stdout).strip().rpartition("\n")[2],
        fewest_working=fewest_working(log, began, watched),
        working_at_end=fewest_working(log, watched, watched),
        failed=count_failed(log, began + WATCH_SECONDS),
        lost_or_repeated=lost,
        never_begun=never_begun,
    )


def _figures(version: str, runs: Mapping[str, Sequence[_Run]]) -> Iterator[Figure]:
    seconds = {name: median(one.seconds for one in rounds) for name, rounds in runs.items()}
    for name, rounds in runs.items():
        case, times = f"{name}, {version} version", ", ".join(f"{one.seconds:.1f}" for one in rounds)
        what = "fails after" if rounds[0].exit_code else "deployed after"
        yield Figure(f"{case}: {what}", seconds[name], "s", None, f"median of {times}" if rounds[1:] else "")
        yield Figure(f"{case}: fewest working", min(one.fewest_working for one in rounds), "workers")
        if version in ALL_JOBS_FAIL:
            (run,) = rounds
            yield Figure(f"{case}: exit code", run.exit_code, "", None, run.last_line)
            yield Figure(f"{case}: working at the end", run.working_at_end, "workers")
            yield Figure(f"{case}: failed in {WATCH_SECONDS:g} s", run.failed, "jobs")
        lost = sum(one.lost_or_repeated for one in rounds)
        how = f"{sum(one.never_begun for one in rounds)} never begun" if lost else ""
        yield Figure(f"{case}: lost or repeated", lost, "jobs", 0 if name == "vacnet" else None, how)
    for other, limit in GOALS.items():
        if version == GOOD and {"vacnet", other} <= seconds.keys():
            name = f"vacnet, {version} version, compared with {other}"
            yield Figure(name, seconds["vacnet"], "s", limit, "", seconds[other])
