"""Unchanged Celery workers on three real factories, beside the same workers when they are always on.

Needs root. The programs are those of the tests; with `ENGINES=install`, missing ones are installed.
All of them run in a network name space that has only loopback.
"""

from __future__ import annotations

import math
import random
import time
from collections.abc import Iterator
from contextlib import contextmanager
from statistics import median

from tests.engines.loopback import only_loopback
from tests.integration.examples.site import Site
from tests.integration.queues.applications import Application, kill
from tests.integration.queues.brokers import Redis
from tests.integration.queues.shop import FACTORIES, Shop
from tools.bench.figure import Figure
from tools.bench.programs import why_missing
from tools.bench.table import BENCHES
from tools.waiting import until

PLACES = 12
FLAGS = ("--disable-prefetch", "--without-mingle")
"""Those that `config check` advises. Both sides have them."""
STEADY_JOBS, STEADY_SECONDS, STEADY_GAP_SECONDS = 30, 0.2, 4.0
COLD_ROUNDS = 9
BURST_JOBS, BURST_SECONDS = 2000, 1.0
PATIENCE_SECONDS = 900.0


def measure(_seconds: float) -> Iterator[Figure]:
    """Run a steady flow, single tasks without a worker, and a burst."""
    if problem := "; ".join(filter(None, map(why_missing, BENCHES["long-running"]))):
        yield Figure("long-running", math.nan, "", None, f"not measured: {problem}")
        return
    with only_loopback():
        yield from _steady_flow()
        yield from _from_no_worker()
        yield from _burst()


@contextmanager
def _both(options: str = "") -> Iterator[tuple[Shop, Application]]:
    """Yield an application that vacnet runs, and one that it does not. Each has a broker of its own."""
    with Site() as site:
        ours, plain = (Application(site, "celery", Redis(site).url) for _ in range(2))
        for app in (ours, plain):
            app.command += FLAGS
        shop = Shop(site, ours, options)
        shop.start(PLACES // FACTORIES)
        yield shop, plain


def _wait_for_ends(app: Application, count: int) -> None:
    def have_ended() -> bool:
        time.sleep(0.5)  # reading the log more often would take the processors from what is measured
        return len(app.ended()) >= count

    until(have_ended, PATIENCE_SECONDS, f"{count} tasks end")


def _waits(app: Application, since: dict[str, float]) -> list[float]:
    return [at - since[job] for job, at in app.times("start") if job in since]


def _above(name: str, ours: list[float], plain: list[float], limit: float, beside: str) -> Figure:
    how = f"median {median(ours):.3f} s ({min(ours):.3f} to {max(ours):.3f}); {beside} {median(plain):.3f} s"
    return Figure(name, median(ours) - median(plain), "s", limit, how)


def _steady_flow() -> Iterator[Figure]:
    """Give both the same tasks at random times. vacnet begins without a worker."""
    with _both() as (shop, plain):
        plain.start_worker()
        plain.submit()
        _wait_for_ends(plain, 1)
        submitted: dict[Application, dict[str, float]] = {shop.app: {}, plain: {}}
        for _ in range(STEADY_JOBS):
            time.sleep(random.expovariate(1 / STEADY_GAP_SECONDS))
            for app, times in submitted.items():
                now = time.time()
                times[app.submit(STEADY_SECONDS)] = now
        _wait_for_ends(shop.app, STEADY_JOBS)
        _wait_for_ends(plain, STEADY_JOBS + 1)
        ours, theirs = (_waits(app, times) for app, times in submitted.items())
        yield _above("steady flow: extra wait", ours, theirs, 0.1, "always on")
        yield Figure("steady flow: machines", len(shop.machines()), "", 3, f"for {STEADY_JOBS} tasks")


def _from_no_worker() -> Iterator[Figure]:
    """Compare with a worker that is started by hand at the moment of its task."""
    with _both("idle_seconds = 1") as (shop, plain):
        ours, theirs = {}, {}
        for done in range(1, COLD_ROUNDS + 1):
            now = time.time()
            ours[shop.app.submit()] = now
            _wait_for_ends(shop.app, done)
            shop.wait_until_idle()
            job = plain.submit()
            theirs[job] = time.time()
            worker = plain.start_worker()
            _wait_for_ends(plain, done)
            kill(worker)
            time.sleep(random.uniform(0, 5))  # out of step with the questions to the queue
        waits = _waits(shop.app, ours), _waits(plain, theirs)
        yield _above("from no worker: extra wait", *waits, 0.3, "the worker's own start")


def _burst() -> Iterator[Figure]:
    """Give the burst to one side after the other. vacnet begins without a worker."""
    with _both() as (shop, plain):
        workers = [plain.start_worker() for _ in range(PLACES)]
        waiting = [plain.submit(PATIENCE_SECONDS) for _ in workers]
        until(lambda: len(plain.started()) == PLACES, PATIENCE_SECONDS, "all workers have started")
        for job in waiting:
            plain.finish(job)
        _wait_for_ends(plain, PLACES)
        floor = _burst_seconds(plain)
        for worker in workers:
            kill(worker)
        seconds = _burst_seconds(shop.app)
        how = f"{BURST_JOBS} tasks of {BURST_SECONDS:g} s on {PLACES} places; {len(shop.machines())} machines"
        yield Figure("burst: all done", seconds, "s", 1.1, how, floor)


def _burst_seconds(app: Application) -> float:
    before, began = len(app.ended()), time.time()
    for _ in range(BURST_JOBS):
        app.submit(BURST_SECONDS)
    _wait_for_ends(app, before + BURST_JOBS)
    return app.times("end")[-1][1] - began
