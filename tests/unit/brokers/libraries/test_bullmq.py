"""BullMQ's jobs and their ages, from keys that the real BullMQ has written."""

import pytest

from tests.unit.brokers.libraries.filled import HOUR, QUEUED_SECONDS, Recorded, about, other_queues

RECORDED = Recorded("bullmq")
PAUSED = ("HSET", "bull:default:meta", "paused", 1)
OTHER_JOB = "bull:other:1"


@pytest.fixture(autouse=True)
async def _filled(redis, clock):
    await RECORDED.fill(redis, clock)


@pytest.mark.parametrize(
    ("name", "changes", "seconds", "waiting"),
    [
        pytest.param("default", [], 0, 2, id="queued jobs"),
        pytest.param("second", [], 0, 1, id="a job with a priority"),
        pytest.param("default", [], HOUR, 3, id="and a delayed job that is due"),
        pytest.param("default, other", [PAUSED], HOUR, 1, id="not those of a paused queue"),
    ],
)
async def test_jobs_wait_if_a_worker_could_start_them(redis, queue, clock, name, changes, seconds, waiting):
    await redis.run_all(*changes)
    clock.advance(seconds)
    assert await queue(redis.url, "bullmq", name=name).waiting() == waiting


async def test_active_jobs_run(redis, queue):
    assert (await queue(redis.url, "bullmq", name="default").count()).running == 1


@pytest.mark.parametrize(
    ("name", "changes", "seconds", "age"),
    [
        pytest.param("default", [], 0, about(QUEUED_SECONDS), id="the first queued job"),
        pytest.param("second", [], 0, about(QUEUED_SECONDS), id="a job with a priority"),
        pytest.param(
            "second",
            [("DEL", "bull:second:prioritized")],
            HOUR + 9,
            about(QUEUED_SECONDS + 9),
            id="a due job",
        ),
        pytest.param(
            "other",
            [("HSET", OTHER_JOB, "opts", '{"delay": 6000}')],
            0,
            about(QUEUED_SECONDS - 6),
            id="after a delay",
        ),
        pytest.param("other", [("HSET", OTHER_JOB, "processedOn", 1)], 0, None, id="a retry"),
        pytest.param(
            "default, other",
            [PAUSED, ("HSET", "bull:default:4", "timestamp", 1000)],
            0,
            about(QUEUED_SECONDS),
            id="not an older job of a paused queue",
        ),
    ],
)
async def test_a_job_waits_from_when_it_could_have_started(redis, queue, clock, name, changes, seconds, age):
    await redis.run_all(*changes)
    clock.advance(seconds)
    assert (await queue(redis.url, "bullmq", name=name).count()).oldest_seconds == age


async def test_other_queues_are_found(redis):
    assert await other_queues(redis, "bullmq", name="default") == {"other": None}
