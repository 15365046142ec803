"""Deploys to targets of one or two workers that are drawn from seeds, where only the old record can judge.

`python -m tests.simulation.small_rollouts good 1000 1500` deploys good versions with these seeds, and fails
if one is stopped. With `bad`, the version also fails a quarter of the other jobs, and it counts the catches.
"""

import math
import sys
from collections import Counter, defaultdict
from random import Random

import pytest

from tests.simulation.deployed_site import NEW, OLD
from tests.simulation.judged_site import JudgedSite

DEPLOYED_AT = 200
"""When a site is ready."""
WATCH_SECONDS = 150
BAD_PART = 1 / 4
SITES = ((1, 1, 1), (1, 4, 1), (1, 2, 2), (1, 4, 2), (2, 1, 2), (2, 2, 1))
"""Hosts, the processors of each, and workers."""
FEW_JOBS = 4
"""In a minute."""
OUTAGE_FROM_THE_START = {1366}
"""A known limit: an outage begins just as the only worker is replaced, so the version fails all its jobs."""


def draw_bursts(rng):
    """Return their kind, and the bursts. Most begin while the rollout waits for jobs."""
    begins = DEPLOYED_AT + rng.uniform(-30, 90)
    pause, seconds = rng.choice((60, 120, 300)), rng.choice((3, 10))
    kinds = {
        "no burst": [],
        "an outage": [(begins, begins + rng.choice((5, 30, 200)), 1.0)],
        "a burst that fails some jobs": [(begins, begins + rng.choice((10, 30, 60)), rng.choice((0.3, 0.6)))],
        "repeated bursts": [(at, at + seconds, 1.0) for at in range(rng.randrange(pause), 3600, pause)],
    }
    return rng.choice(list(kinds.items()))


def roll_out(seed, *, is_bad=False):
    """Return the traits of a seed's site, how its rollout has ended, and after how many seconds."""
    rng = Random(f"small rollout {seed}")
    hosts, processors, workers = rng.choice(SITES)
    seconds, load = rng.choice((1, 1, 2, 5, 5, 30, 300)), rng.choice((0.1, 0.5, 0.8, 1.5))
    failing = rng.choice((0, 0, 0, 0.02, 0.1, 0.2, 0.4))
    kind, bursts = draw_bursts(rng)
    with pytest.MonkeyPatch.context() as monkeypatch:
        site = JudgedSite(
            monkeypatch,
            hosts,
            processors,
            f"min_machines_running = {workers}\nmax_machines_running = {rng.choice((workers, 2))}\n",
            f"jobs_per_hour = {load * workers * 3600 / seconds}\nwork_seconds = {seconds}",
            seed,
            failing={OLD: failing, NEW: failing + is_bad * BAD_PART * (1 - failing)},
            failure_seconds=rng.choice((None, 0.1)),
            bursts=bursts,
        )
        took = site.roll_out(NEW, 900 + 40 * seconds)
        if site.is_stopped or took == math.inf:
            end = "stopped" if site.is_stopped else "unfinished"
        else:
            end = "warned of" if site.is_warned_of(WATCH_SECONDS) else "done"
    has_few = min(load, 1) * workers * 60 / seconds < FEW_JOBS
    flow = "few jobs" if has_few else f"jobs flow, {failing:.0%} failed before"
    return ["all", flow, kind, *["long jobs"] * (seconds >= 30)], end, took


def main(version, first, last):
    ends, times = defaultdict(Counter), defaultdict(list)
    for seed in range(int(first), int(last)):
        traits, end, took = roll_out(seed, is_bad=version == "bad")
        for trait in traits:
            ends[trait][end] += 1
        times[end].append(took)
        if version == "good" and end != "done":
            print(seed, traits, end, flush=True)
    for trait, counts in sorted(ends.items()):
        print(f"{trait}: {dict(counts)}")
    for end, seconds in times.items():
        print(f"{end}: the median rollout took {sorted(seconds)[len(seconds) // 2]} s")
    return version == "good" and bool(ends["all"]["stopped"] or ends["all"]["unfinished"])


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
