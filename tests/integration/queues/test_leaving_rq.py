"""Real RQ loses no job when it is asked to leave. `make bench BENCH=leaving` asks it a thousand times."""

import pytest

from tests.engines.workers import WORKERS
from tests.integration.queues.departures import Trial, run

pytestmark = [pytest.mark.slow, *map(pytest.mark.engine, ("redis", "workers"))]

REQUESTS = 50
"""A signal at any moment loses a job in about one request of fifteen."""


@pytest.mark.parametrize(
    "engine",
    [pytest.param(one, marks=pytest.mark.engine(one)) for one in ("bwrap", "apptainer", "docker", "podman")],
)
def test_no_job_of_a_backlog_is_lost(engine):
    result = run(Trial(requests=REQUESTS, engine=engine))
    assert (result.lost, result.repeated, result.stayed) == (0, 0, 0)


@pytest.mark.engine("bwrap")
@pytest.mark.parametrize(
    "line",
    [
        "worker-pool --num-workers 2",
        "worker --worker-class rq.SimpleWorker",
        "worker default other & trap 'kill $$!' TERM; until wait; do :; done",
    ],
    ids=["pool", "without_forks", "two_queues_behind_a_script"],
)
def test_other_ways_of_running_it_lose_no_job(line):
    result = run(Trial(requests=REQUESTS, command=f"{WORKERS}/bin/rq {line}"))
    assert (result.lost, result.repeated, result.stayed) == (0, 0, 0)
