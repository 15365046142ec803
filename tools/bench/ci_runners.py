"""How long jobs of a real Gitea wait for a runner that boots slowly, without and with spare machines.

Needs root. Everything runs in a network name space that has only loopback.
"""

from __future__ import annotations

import random
import statistics
import sys
import time
from collections import Counter
from collections.abc import Iterator
from functools import partial

from tests.integration.ci_runner.example import Example, codes, private_site, with_spares
from tests.integration.ci_runner.gitea_server import Gitea
from tests.integration.examples.site import Site
from tools.bench.figure import Figure
from tools.bench.programs import why_missing

BOOT_SECONDS = 20
SINGLE_JOBS, BURST = 7, 6
SPARES = (0, 2)


def measure(_seconds: float) -> Iterator[Figure]:
    """Run single jobs and then several at once, for each number of spare machines."""
    if problem := why_missing("gitea") or why_missing("bwrap"):
        sys.stderr.write(f"ci-runners is left out: {problem}\n")
        return
    for spares in SPARES:
        yield from _figures(spares)


def _figures(spares: int) -> Iterator[Figure]:
    with private_site() as site:
        gitea = Gitea(site)
        example = Example(site, gitea, with_spares(spares), boot_seconds=BOOT_SECONDS)
        site.start(example.settings, factories=2)
        single = [_waits(site, gitea, spares, 1)[0] for _ in range(SINGLE_JOBS)]
        burst = _waits(site, gitea, spares, BURST)
        machines, ends = len(site.machines()), dict(Counter(codes(site)))
    name = f"CI runners, {spares} spare"
    how = f"median of {SINGLE_JOBS}: {min(single):.1f} to {max(single):.1f}"
    yield Figure(f"{name}: wait of one job", statistics.median(single), "s", None, how)
    how = "each: " + ", ".join(f"{seconds:.1f}" for seconds in burst)
    yield Figure(f"{name}: longest wait of {BURST} jobs at once", max(burst), "s", None, how)
    yield Figure(f"{name}: machines", machines, "", None, f"for {SINGLE_JOBS + BURST} jobs; codes: {ends}")


def _waits(site: Site, gitea: Gitea, spares: int, jobs: int) -> list[float]:
    """Submit jobs to a site at rest, and return after how long each was taken."""
    site.wait(lambda: gitea.ready_runners() >= spares, "the spare machines are ready")
    time.sleep(random.uniform(0, 5))  # jobs come at any moment between two questions of a factory
    done = gitea.count("success")
    since, waits = gitea.submit("sleep 5", jobs), []
    for left in reversed(range(jobs)):
        site.wait(partial(_has_at_most, gitea, left), "a job is taken")
        waits.append(time.monotonic() - since)
    site.wait(lambda: gitea.count("success") == done + jobs, "the jobs are done")
    return waits


def _has_at_most(gitea: Gitea, queued: int) -> bool:
    return gitea.count("queued") <= queued
