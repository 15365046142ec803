"""RQ, Celery, Dask, Buildbot, Slurm and HTCondor side by side on three real factories, by the examples alone.

Needs root. The programs are those of the tests; with `ENGINES=install`, missing ones are installed.
All of them run in a network name space that has only loopback.
"""

from __future__ import annotations

import math
import random
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress

from tests.engines.loopback import only_loopback
from tests.integration.examples.buildbot_server import Buildbot
from tests.integration.examples.htcondor_pool import HTCondor
from tests.integration.examples.jobs import Job, Jobs
from tests.integration.examples.queues import Celery, Dask, Rq
from tests.integration.examples.site import Site
from tests.integration.examples.slurm_server import Slurm
from tools.bench.figure import Figure, quantile
from tools.bench.programs import why_missing
from tools.bench.table import BENCHES

FACTORIES = 3
ROUNDS = 3
BURST = 6
"""Jobs for each system at once: together more than the site's twelve processors."""
JOB_SECONDS = 3
WORK_SECONDS = 5
"""The default, which the examples keep."""
PAUSE_SECONDS = 0.2
"""Asking the factories more often would take the processors from what is measured."""
LONG_RUNNING = ("rq", "celery")
"""Their workers are the library's own, which finish their job when stopped and do not hand it back."""
SHORT_STAY = "idle_seconds = 8\n"
"""Each part waits for a site without workers, which would otherwise take two minutes."""
LAST_SECONDS = 10
"""How long their jobs go on after a stop. After `grace_seconds`, they would be killed."""

Submitters = Mapping[str, Callable[[str], object]]


def measure(_seconds: float) -> Iterator[Figure]:
    """Run single jobs, then many, then stop machines in mid-job."""
    if problem := "; ".join(filter(None, map(why_missing, BENCHES["workers"]))):
        yield Figure("workers", math.nan, "", None, f"not measured: {problem}")
        return
    with only_loopback(), Site() as site:
        queues: dict[str, Rq | Celery | Dask | Buildbot | Slurm | HTCondor] = {
            "rq": Rq(site),
            "celery": Celery(site),
            "dask": Dask(site),
            "buildbot": Buildbot(site),
            "slurm": Slurm(site, FACTORIES),
            "htcondor": HTCondor(site),
        }
        settings = (
            one.settings + (SHORT_STAY if name in LONG_RUNNING else "") for name, one in queues.items()
        )
        site.start("\n".join(settings), FACTORIES)
        submitters = {name: queue.submit for name, queue in queues.items()}
        jobs = Jobs(site)
        for part in (_starts, _running_dry, _stops, _stops_of_long_running):
            yield from part(site, jobs, submitters)


def _starts(site: Site, jobs: Jobs, submitters: Submitters) -> Iterator[Figure]:
    """Submit one job at a time, each to a target that has no machine."""
    seconds: dict[str, list[float]] = {name: [] for name in submitters}
    for _ in range(ROUNDS):
        site.wait(lambda: _is_idle(site), "the site is idle")
        for name, submit in submitters.items():
            time.sleep(random.uniform(0, WORK_SECONDS))  # out of step with the questions
            job, submitted = jobs.new(), time.time()
            job.may_end.set()
            submit(f"{job.command} && sleep 1")
            site.wait(job.starts.__len__, f"a job of {name} starts")
            seconds[name].append(job.starts[0] - submitted)
    for name, taken in seconds.items():
        how = f"median of {ROUNDS}: {min(taken):.1f} to {max(taken):.1f}"
        yield Figure(f"{name}: submitted to started", quantile(taken, 0.5), "s", None, how)


def _running_dry(site: Site, jobs: Jobs, submitters: Submitters) -> Iterator[Figure]:
    """Count the machines that find no work, beside what the queue said when the first of them was made."""
    site.wait(lambda: _is_idle(site), "the site is idle")
    began, made = time.time(), []
    for submit in [*submitters.values()] * BURST:
        made.append(jobs.new())
        submit(f"sleep {JOB_SECONDS} && {made[-1].command}")
    jobs.let_end()
    answers: list[tuple[str, float, int]] = []

    def is_over() -> bool:
        time.sleep(PAUSE_SECONDS)
        targets = site.factories[0].client().space().targets
        answers.extend((one.name, time.time(), one.waiting) for one in targets if one.waiting)
        return all(job.ends for job in made) and _is_idle(site)

    site.wait(is_over, "all jobs are done")
    for name in submitters:
        machines = [one for one in site.machines(name) if one.created >= int(began)]
        if name in LONG_RUNNING:  # they do not say whether they had a job
            yield Figure(f"{name}: machines", len(machines), "", BURST, f"for {BURST} jobs")
            continue
        useless = [one.created for one in machines if one.outcome != "ok"]
        # `created` has whole seconds, so of two answers in that second the larger one counts.
        since = useless[0] if useless else math.inf
        said = [(at, waiting) for target, at, waiting in answers if target == name]
        answer = max((waiting for at, waiting in said if since <= at < since + 1), default=said[-1][1])
        how = f"of {len(machines)} for {BURST} jobs; at most the queue's last answer before them"
        yield Figure(f"{name}: useless machines", len(useless), "", answer, how)


def _stop_in_mid_job(site: Site, jobs: Jobs, submitters: Submitters) -> tuple[dict[str, Job], float]:
    """Give each system a job and stop all machines. Return the jobs, and the time of the stop."""
    running = {name: jobs.new() for name in submitters}
    for name, job in running.items():
        submitters[name](job.command)
    site.wait(lambda: all(job.starts for job in running.values()), "all jobs run")
    stopped = time.time()
    for machine in site.machines():
        if not machine.outcome:
            site.stop(machine)
    return running, stopped


def _stops(site: Site, jobs: Jobs, submitters: Submitters) -> Iterator[Figure]:
    """Stop each system's machine in mid-job, and see whether the job runs again."""
    others = {name: submit for name, submit in submitters.items() if name not in LONG_RUNNING}
    running, stopped = _stop_in_mid_job(site, jobs, others)
    with suppress(TimeoutError):
        site.wait(lambda: all(job.starts[1:] for job in running.values()), "all jobs run again")
    for name, job in running.items():
        again, how = (job.starts[1], "it ran again") if job.starts[1:] else (math.nan, "the job was LOST")
        yield Figure(f"{name}: stopped to started again", again - stopped, "s", None, how)
    jobs.let_end()
    site.wait(lambda: _is_idle(site), "the site is idle")


def _stops_of_long_running(site: Site, jobs: Jobs, submitters: Submitters) -> Iterator[Figure]:
    """Stop long-running workers in mid-job, and see whether the job gets to its end."""
    running, _ = _stop_in_mid_job(site, jobs, {name: submitters[name] for name in LONG_RUNNING})
    time.sleep(LAST_SECONDS)
    jobs.let_end()
    site.wait(lambda: _is_idle(site), "the site is idle")
    for name, job in running.items():
        how = f"the job needed {LAST_SECONDS} s more; starts: {len(job.starts)}, ends: {len(job.ends)}"
        is_whole = len(job.starts) == len(job.ends) == 1
        yield Figure(f"{name}: jobs cut off by a stop", int(not is_whole), "", 0, how)


def _is_idle(site: Site) -> bool:
    time.sleep(PAUSE_SECONDS)
    targets = site.factories[0].client().space().targets
    return all(one.state == "empty" for one in targets) and all(one.outcome for one in site.machines())
