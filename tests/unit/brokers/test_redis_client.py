"""Counting a queue on Redis, and seeing whether its jobs are taken."""

import pytest

ARRIVES = ("LPUSH", "jobs", "new")
IS_TAKEN = ("RPOP", "jobs")


async def test_the_lists_of_all_names_are_added_up(redis, queue):
    await redis.run_all(("LPUSH", "jobs", "a", "b"), ("LPUSH", "mail", "c"), ("LPUSH", "other", "d"))
    assert await queue(redis.url, name="jobs, mail").waiting() == 3


@pytest.mark.parametrize(
    ("before", "changes", "has_moved"),
    [
        pytest.param("ab", [], False, id="nothing happens"),
        pytest.param("", [ARRIVES], False, id="the first job arrives"),
        pytest.param("ab", [ARRIVES], False, id="another job arrives"),
        pytest.param("ab", [("RPUSH", "jobs", "new")], False, id="a job arrives at the front"),
        pytest.param("ab", [IS_TAKEN], True, id="a job is taken"),
        pytest.param("", [ARRIVES, IS_TAKEN], True, id="a job is taken at once"),
        pytest.param("ab", [ARRIVES, ARRIVES, IS_TAKEN], True, id="more jobs arrive than are taken"),
    ],
)
async def test_a_queue_has_moved_only_if_a_job_was_taken(redis, queue, before, changes, has_moved):
    await redis.run_all(*(("LPUSH", "jobs", job) for job in before))
    jobs = queue(redis.url)
    await jobs.count()
    await redis.run_all(*changes)
    assert await jobs.has_moved() is has_moved


async def test_a_new_job_is_announced(redis, queue):
    jobs = queue(redis.url)
    await jobs.count()
    await redis.run(*ARRIVES)
    await jobs.announced()
