"""The examples whose workers end by themselves, with the real programs on a real factory.

Those for RQ and Celery are the wrappers of 0.27, which have to keep working where a site has installed them.
"""

from __future__ import annotations

import re
import time

import pytest

from tests.integration.examples.jobs import Jobs
from tests.integration.examples.queues import Batch, Dask, OldCelery, OldRq, Rq
from tests.integration.examples.site import Site
from vacnet.api.answers import DrainOrder

pytestmark = [pytest.mark.slow, pytest.mark.engine("workers")]
needs_redis = pytest.mark.engine("redis")


@pytest.fixture(
    params=[pytest.param(OldRq, marks=needs_redis), pytest.param(OldCelery, marks=needs_redis), Dask, Batch]
)
def queue(request, site):
    return request.param(site)


@pytest.fixture
def jobs(site):
    return Jobs(site)


def _state(site: Site) -> str:
    return site.factories[0].client().space().targets[0].state


def _first_code(site: Site) -> str:
    site.wait(lambda: any(one.outcome for one in site.machines()[:1]), "the first machine ends")
    return site.machines()[0].message[:3]


def _without_count(settings: str) -> str:
    return re.sub(r"(?m)^(work_command|queue) = .*", "", settings)


def _submit(queue, jobs: Jobs, count: int, then: str = ""):
    made = [jobs.new() for _ in range(count)]
    for job in made:
        queue.submit(job.command + then)
    return made


def test_one_machine_does_each_job_once_and_says_that_the_queue_is_empty(site, queue, jobs):
    site.start(queue.settings, processors=1)
    site.wait(lambda: _state(site) == "empty", "the queue is known to be empty")
    made = _submit(queue, jobs, 3)
    site.wait(lambda: any(one.proven for one in site.machines()), "the machine shows work")
    jobs.let_end()
    assert _first_code(site) == "290"
    assert [(len(job.starts), len(job.ends)) for job in made] == [(1, 1)] * 3
    site.wait(lambda: _state(site) == "empty", "the queue is empty again")


def test_a_machine_that_finds_no_job_says_so(site, queue):
    site.start(_without_count(queue.settings), processors=1)
    assert _first_code(site) == "300"


def test_a_machine_with_an_earlier_shutdowntime_ends_its_job_and_begins_no_other(site, queue, jobs):
    made = _submit(queue, jobs, 3, "; sleep 1")  # Celery's and Dask's workers look ten times a second
    site.start(queue.settings, processors=1)
    site.wait(lambda: any(job.starts for job in made), "a job runs")
    factory, soon = site.factories[0], time.time() + 200
    factory.client().drain(DrainOrder(reason="a test", by=soon))
    (told,) = factory.state.glob("machines/*/machinefeatures/shutdowntime")
    site.wait(lambda: int(told.read_text()) <= soon, "the machine is told")
    jobs.let_end()
    assert _first_code(site) == "200"
    assert sorted((len(job.starts), len(job.ends)) for job in made) == [(0, 0), (0, 0), (1, 1)]


def test_the_job_of_a_stopped_machine_is_done_by_the_next(site, queue, jobs):
    (job,) = _submit(queue, jobs, 1)
    site.start(queue.settings, processors=1)
    site.wait(lambda: job.starts, "the job runs")
    site.stop(site.machines()[0])
    assert _first_code(site) == "100"
    jobs.let_end()
    site.wait(lambda: job.ends, "the job is done")
    assert (len(job.starts), len(job.ends)) == (2, 1)


@needs_redis
def test_celery_tasks_share_one_machine_that_is_no_larger_than_they_need(site, jobs):
    queue = OldCelery(site)
    made = _submit(queue, jobs, 3)
    site.start(queue.settings.replace("max_processors = 1", "max_processors = 4"), processors=8)
    site.wait(lambda: all(job.starts for job in made), "all jobs run")
    assert [one.processors for one in site.machines()] == [3]


@needs_redis
def test_a_celery_task_that_crashes_its_process_runs_once(site, jobs):
    queue = OldCelery(site)
    (crash,), (after,) = _submit(queue, jobs, 1, "; kill -SEGV $PPID"), _submit(queue, jobs, 1)
    jobs.let_end()
    site.start(queue.settings, processors=1)
    site.wait(lambda: crash.starts[1:] or any(one.outcome for one in site.machines()), "the machine ends")
    assert (len(crash.starts), len(after.ends)) == (1, 1)
    assert _first_code(site) == "290"


@needs_redis
@pytest.mark.parametrize("example", [Rq, OldRq])
def test_rq_in_burst_mode_has_worked_if_it_ran_long_enough(site, jobs, example):
    queue = example(site, "burst.toml")
    (job,) = _submit(queue, jobs, 1)
    site.start(queue.settings, processors=1)
    site.wait(lambda: job.starts and time.time() > job.starts[0] + 11, "fizzle_seconds have passed")
    jobs.let_end()
    assert _first_code(site) == "290"
    assert len(job.ends) == 1


@needs_redis
@pytest.mark.parametrize("example", [Rq, OldRq])
def test_rq_in_burst_mode_has_found_nothing_if_it_ends_at_once(site, example):
    """RQ sometimes takes a minute to exit, so here that is still too short to count as work."""
    settings = example(site, "burst.toml").settings.replace("fizzle_seconds = 10", "fizzle_seconds = 100")
    site.start(_without_count(settings), processors=1)
    assert _first_code(site) == "300"
