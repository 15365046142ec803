"""The examples of long-running workers, with each library's own command on a real factory."""

from __future__ import annotations

import subprocess
import time

import pytest

from tests.integration.examples.jobs import Job, Jobs
from tests.integration.examples.queues import BullMq, Celery, Dramatiq, Rq, Sidekiq
from tests.integration.examples.site import Site
from tools.space.space import COMMAND
from vacnet.api.answers import DrainOrder
from vacnet.exits import Exit

pytestmark = [pytest.mark.slow, pytest.mark.engine("redis")]
needs_workers = pytest.mark.engine("workers")

SHORT_STAY = "idle_seconds = 4\n"
PATIENCE_OF_LIBRARY = {Sidekiq: 25}
"""Seconds after which a leaving worker cuts its job off by default. Dramatiq's 600 are too long to try."""


@pytest.fixture(
    params=[
        *(pytest.param(one, marks=needs_workers) for one in (Rq, Celery, Dramatiq)),
        pytest.param(Sidekiq, marks=pytest.mark.engine("sidekiq")),
        pytest.param(BullMq, marks=pytest.mark.engine("bullmq")),
    ]
)
def queue(request, site):
    return request.param(site)


@pytest.fixture
def jobs(site):
    return Jobs(site)


def _submit(queue, jobs: Jobs, count: int) -> list[Job]:
    made = [jobs.new() for _ in range(count)]
    for job in made:
        queue.submit(job.command)
    return made


def _runs(made: list[Job]) -> list[tuple[int, int]]:
    return sorted((len(job.starts), len(job.ends)) for job in made)


def _wait_until_idle(site: Site) -> None:
    site.wait(lambda: all(one.outcome for one in site.machines()), "no worker is left")


def test_each_job_gets_a_worker_and_runs_once_and_then_all_workers_leave(site, queue, jobs):
    site.start(queue.settings + SHORT_STAY, processors=2)
    made = _submit(queue, jobs, 2)
    site.wait(lambda: all(job.starts for job in made), "both jobs run at once")
    jobs.let_end()
    _wait_until_idle(site)
    assert _runs(made) == [(1, 1)] * 2
    assert set(site.codes()) == {"200"}


def test_a_drained_worker_finishes_its_job_and_leaves_the_next_in_the_queue(site, queue, jobs):
    made = _submit(queue, jobs, 2)
    site.start(queue.settings, processors=1)
    site.wait(lambda: any(job.starts for job in made), "a job runs")
    factory = site.factories[0].client()
    factory.drain(DrainOrder(reason="a test"))
    site.wait(lambda: site.machines()[0].leave_reason, "the worker is asked to leave")
    job_ends_at = time.time() + PATIENCE_OF_LIBRARY.get(type(queue), 0) + 5
    site.wait(lambda: site.codes() or time.time() > job_ends_at, "the job has taken its time")
    jobs.let_end()
    _wait_until_idle(site)
    assert (_runs(made), site.codes()) == ([(0, 0), (1, 1)], ["200"])
    factory.undrain()
    site.wait(lambda: all(job.ends for job in made), "the other job ends")
    assert _runs(made) == [(1, 1)] * 2


def _vacnet(*words: object) -> subprocess.CompletedProcess[str]:
    return subprocess.run([*COMMAND[:-2], *map(str, words)], capture_output=True, text=True, check=False)


def test_config_check_has_no_warning_about_the_example(site, queue):
    etc = site.directory / "etc"
    assert _vacnet("config", "init", "--config", etc, "--space", "a.example").returncode == Exit.OK
    target = etc / "conf.d/example.toml"
    target.write_text(f'{queue.settings}process_user = "nobody"\n')
    target.chmod(0o600)
    done = _vacnet("config", "check", "--config", etc)
    assert (done.returncode, f"{target.name}:" in done.stdout + done.stderr) == (Exit.OK, False), done


@needs_workers
@pytest.mark.parametrize("settings", ["vacnet.toml", "burst.toml"])
def test_a_delayed_job_of_rq_runs_although_no_worker_was_there(site, jobs, settings):
    queue = Rq(site, settings, delay=3)
    site.start(queue.settings, processors=1)
    (job,) = _submit(queue, jobs, 1)
    jobs.let_end()
    site.wait(lambda: job.ends, "the job ends")
    assert _runs([job]) == [(1, 1)]


@needs_workers
def test_celery_tasks_share_one_machine_that_is_no_larger_than_they_need(site, jobs):
    queue = Celery(site)
    made = _submit(queue, jobs, 3)
    site.start(queue.settings.replace("max_processors = 1", "max_processors = 4"), processors=8)
    site.wait(lambda: all(job.starts for job in made), "all jobs run")
    assert [one.processors for one in site.machines()] == [3]
