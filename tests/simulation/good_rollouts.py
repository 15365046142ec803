"""Deploys good versions to unkind sites that are drawn from seeds. No rollout may stop.

`python -m tests.simulation.good_rollouts 500` runs the first 500 seeds.
"""

import math
import sys
from collections import Counter
from random import Random

import pytest

from tests.simulation.deployed_site import NEW, OLD
from tests.simulation.judged_site import JudgedSite

JOB_SECONDS = (1, 5, 5, 30, 300)


def roll_out(seed):
    """Return the hardships of a seed's site, and how its rollout has ended."""
    rng = Random(f"good rollout {seed}")
    hosts, processors, seconds = rng.choice((1, 2, 3)), rng.choice((1, 2, 4)), rng.choice(JOB_SECONDS)
    load, failing = rng.choice((0.3, 0.8, 1.5)), rng.choice((0, 0.2))
    payload = f"jobs_per_hour = {load * hosts * processors * 3600 / seconds}\nwork_seconds = {seconds}"
    boot_seconds = rng.choice((0, 0, 20, 50))
    with pytest.MonkeyPatch.context() as monkeypatch:
        site = JudgedSite(
            monkeypatch,
            hosts,
            processors,
            "min_machines_running = 1\n",
            payload,
            seed,
            failing={OLD: failing, NEW: failing},
            failure_seconds=rng.choice((None, 0.1)),
            shows_results=rng.random() < 0.85,
            check=rng.choice((None, None, "image", "own")),
            boot_seconds={OLD: boot_seconds, NEW: boot_seconds * rng.uniform(0.5, 1.3)},
        )
        if has_outage := rng.random() < 0.4:
            begins = site.clock.now + rng.uniform(0, 60)
            site.outage = begins, begins + rng.choice((5, 30, 200))
        took = site.roll_out(NEW, 600 + 40 * seconds)
        end = (
            f"stopped: {site.fault.name}" if site.is_stopped else "done" if took < math.inf else "unfinished"
        )
    hardships = {"a fifth fail": failing, "outage": has_outage, "long jobs": seconds == max(JOB_SECONDS)}
    return [name for name, has in hardships.items() if has], end


def main(seeds):
    counts = Counter()
    for seed in seeds:
        hardships, end = roll_out(seed)
        counts.update([end, *hardships])
        if end != "done":
            print(seed, hardships, end, flush=True)
    print(dict(counts))
    return counts["done"] != len(seeds)


if __name__ == "__main__":
    sys.exit(main(range(*map(int, sys.argv[1:]))))
