"""A good and a crashing version of twelve RQ workers, deployed by vacnet, Docker Swarm and Nomad.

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
from tools.bench.rollout_shop import CRASHING, GOOD, OLD, fewest_working

BEFORE = "b1162906"
"""Release 0.36.0, the last one that judged a new worker only by its age."""
SYSTEMS = {
    "vacnet": (systems.vacnet, "sshd"),
    "swarm": (systems.swarm, "docker"),
    "nomad": (systems.nomad, "nomad"),
    "before": (partial(systems.vacnet, BEFORE), "sshd"),
}
"""Each with the program that it needs besides Redis and RQ."""
GOALS = {GOOD: {"swarm": 1.0, "nomad": 1.5}, CRASHING: {"before": 1.0}}
"""The highest ratio of vacnet's time to that of another system."""
CASES = [f"{system}:{version}" for version in GOALS for system in SYSTEMS]
LEFT_OUT = f"before:{GOOD}"
"""It takes longer than all the others together."""
ROUNDS = {f"vacnet:{CRASHING}": 3, f"before:{CRASHING}": 3}
"""These depend on how soon the job of one old worker ends."""
SETTLE_SECONDS = 35.0
"""After the default `fizzle_seconds`, vacnet knows that the old workers are sound."""

_processors = threading.Lock()
"""Cases run side by side, because they mostly sleep. But none is set up while a short one is timed."""


class _Run(NamedTuple):
    seconds: float
    fewest_working: int
    lost_or_repeated: int
    never_begun: int


def measure(_seconds: float) -> Iterator[Figure]:
    """Run the cases of the good version, and then those of the crashing one.

    Raises:
        ValueError: `CASES` names one that does not exist.
    """
    wanted = os.environ.get("CASES", "").split() or [one for one in CASES if one != LEFT_OUT]
    if unknown := [one for one in wanted if one not in CASES]:
        raise ValueError(f"no such case: {' '.join(unknown)}; CASES takes any of {' '.join(CASES)}")
    for version in GOALS:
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
        with _processors if version == CRASHING and name != "nomad" else nullcontext():
            began = time.time()
            done = deploy(version)
            ended = time.time()
        systems.expect(done, fails=version == CRASHING)
        lost, never_begun, log = shop.drain(), shop.never_begun(), shop.log()
    starts = (one.wall for one in log if one.event == "start" and one.version == OLD)
    if version == GOOD and max(starts) > ended:
        raise OSError(f"the old version still took jobs after the command of {name} had returned")
    return _Run(ended - began, fewest_working(log, began, ended), lost, never_begun)


def _figures(version: str, runs: Mapping[str, Sequence[_Run]]) -> Iterator[Figure]:
    seconds = {name: median(one.seconds for one in rounds) for name, rounds in runs.items()}
    what = "deployed after" if version == GOOD else "fails after"
    for name, rounds in runs.items():
        case, times = f"{name}, {version} version", ", ".join(f"{one.seconds:.1f}" for one in rounds)
        yield Figure(f"{case}: {what}", seconds[name], "s", None, f"median of {times}" if rounds[1:] else "")
        yield Figure(f"{case}: fewest working", min(one.fewest_working for one in rounds), "workers")
        lost = sum(one.lost_or_repeated for one in rounds)
        how = f"{sum(one.never_begun for one in rounds)} never begun" if lost else ""
        yield Figure(f"{case}: lost or repeated", lost, "jobs", 0 if name == "vacnet" else None, how)
    for other, limit in GOALS[version].items():
        if {"vacnet", other} <= seconds.keys():
            name = f"vacnet, {version} version, compared with {other}"
            yield Figure(name, seconds["vacnet"], "s", limit, "", seconds[other])
