"""Counting a queue on Redis, and seeing whether its jobs are taken. `libraries/` has each library's keys."""

import json

import pytest

from tests.unit.brokers.replay import REAL, check_wording
from vacnet.agent.workers.news import Unacked
from vacnet.brokers.counts import Count
from vacnet.brokers.redis_client import RedisClient
from vacnet.brokers.redis_summaries import UNREAD_SECONDS
from vacnet.config.queue import QUEUE

ARRIVES = ("LPUSH", "jobs", "new")
IS_TAKEN = ("RPOP", "jobs")
SHARING = pytest.mark.parametrize("may_share", [False, True], ids=["own connection", "shared connection"])


def forbid(command):
    return "ACL", "SETUSER", "default", f"-{command}"


def held_task(queue):
    """Return the commands with which a worker of Celery takes a task."""
    entry = json.dumps([{"headers": {}}, "", queue])
    return ("HSET", "unacked", "tag", entry), ("ZADD", "unacked_index", 1, "tag")


@SHARING
async def test_the_lists_of_all_names_are_added_up(redis, queue, may_share):
    await redis.run_all(("LPUSH", "jobs", "a", "b"), ("LPUSH", "mail", "c"), ("LPUSH", "other", "d"))
    assert await queue(redis.url, name="jobs, mail", may_share=may_share).waiting() == 3


@pytest.mark.parametrize(
    ("names", "may_share", "commands"),
    [
        pytest.param("a, b", True, ["EXISTS a b"], id="several lists"),
        pytest.param("a", True, ["LLEN a"], id="one list"),
        pytest.param("a, b", False, ["MULTI", "EXEC", "WATCH a b", "LLEN a", "LLEN b"], id="with workers"),
    ],
)
async def test_an_empty_queue_without_workers_costs_one_command(redis, queue, names, may_share, commands):
    jobs = queue(redis.url, name=names, may_share=may_share)
    await jobs.count()
    redis.requests.clear()
    await jobs.count()
    assert redis.requests == ["HELLO 3", *commands]


# --- jobs that are taken ----------------------------------------------------------------------------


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


async def test_one_list_that_shrinks_is_enough(redis, queue):
    await redis.run_all(("LPUSH", "jobs", "a", "b"), ("LPUSH", "mail", "c"))
    jobs = queue(redis.url, name="jobs, mail")
    await jobs.count()
    await redis.run(*IS_TAKEN)
    assert await jobs.has_moved()


async def test_a_queue_has_moved_if_workers_hold_another_number_of_jobs(redis, queue):
    jobs = queue(redis.url, "celery", sep=":")
    await jobs.count()
    await redis.run_all(*held_task("celery"))
    assert await jobs.count() == Count(0, 1, has_moved=True)


async def test_tasks_for_later_need_only_one_worker(redis, queue):
    later = json.dumps([{"headers": {"eta": "2100-01-01T00:00:00"}}, "", "celery"])
    await redis.run_all(
        ("HSET", "unacked", "a", later, "b", later), ("ZADD", "unacked_index", 1, "a", 2, "b")
    )
    assert await queue(redis.url, "celery", sep=":").count() == Count(0, 1, unacked=Unacked(2))


async def test_without_watch_the_servers_reports_show_a_job_that_was_taken_at_once(redis, queue):
    await redis.run(*forbid("watch"))
    jobs = queue(redis.url)
    await jobs.count()
    await redis.run_all(ARRIVES, IS_TAKEN)
    assert await jobs.has_moved()
    assert not await jobs.has_moved()


@SHARING
async def test_a_list_of_the_same_name_in_another_database_does_not_move_a_queue(redis, queue, may_share):
    jobs = queue(redis.url, may_share=may_share)
    await jobs.count()
    await redis.run_all(("SELECT", 1), ARRIVES)
    assert not await jobs.has_moved()


# --- new jobs ---------------------------------------------------------------------------------------


@SHARING
async def test_a_new_job_is_announced(redis, queue, may_share):
    jobs = queue(redis.url, may_share=may_share)
    await jobs.count()
    await redis.run(*ARRIVES)
    await jobs.announced()


async def test_a_new_job_is_announced_only_to_its_own_queue(redis, queue):
    jobs = queue(redis.url, may_share=True)
    mail = queue(redis.url, name="mail", may_share=True)
    await jobs.count()
    await mail.count()
    await redis.run(*ARRIVES)
    await jobs.announced()
    assert mail.announcements == 0


@SHARING
async def test_the_end_of_an_outage_is_announced(redis, queue, quick_retries, may_share):
    jobs = queue(redis.url, may_share=may_share)
    await jobs.count()
    redis.stop()
    await jobs.failure()
    await redis.start()
    await jobs.announced()


# Not replayed, because an announcement then sometimes fails to come.
@pytest.mark.parametrize(
    "is_redis_real", [pytest.param(REAL, marks=pytest.mark.engine("redis"))], indirect=True
)
async def test_a_queue_that_keeps_failing_hears_only_once_that_the_server_answers(
    redis, queue, quick_retries
):
    """Each announcement causes a poll, which would otherwise never back off."""
    await redis.run("SET", "text", "a")
    bad = queue(redis.url, name="text", may_share=True)
    good = queue(redis.url, may_share=True)
    await bad.failure()
    await bad.announced()
    await bad.failure()
    await good.count()
    await redis.run("FLUSHALL")
    await good.announced()
    assert bad.announcements == 1


@pytest.mark.parametrize(("generation", "reports"), [(0, 0), (1, 1)], ids=["before the count", "after it"])
async def test_a_gap_in_the_servers_reports_matters_only_after_the_last_count(redis, generation, reports):
    changes = []
    queue = QUEUE({"kind": "list", "url": redis.url, "name": "jobs"})
    client = RedisClient(queue, queue.servers()[0], "", lambda: changes.append(None))
    await client.count()
    client.note_gap(generation)
    client.note_gap(generation)
    await client.close()
    assert len(changes) == reports


# --- ages -------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("changes", "seconds"),
    [
        pytest.param([], 30, id="it still waits"),
        pytest.param([ARRIVES], 30, id="another arrives"),
        pytest.param([IS_TAKEN, ("LPUSH", "jobs", "a")], None, id="an equal job has replaced it"),
        pytest.param([IS_TAKEN], None, id="none waits"),
    ],
)
async def test_a_job_in_a_plain_list_is_as_old_as_its_first_poll(redis, queue, clock, changes, seconds):
    await redis.run("LPUSH", "jobs", "a")
    jobs = queue(redis.url)
    await jobs.count()
    clock.advance(30)
    await redis.run_all(*changes)
    assert (await jobs.count()).oldest_seconds == seconds


async def test_a_task_keeps_its_age_while_others_are_taken(redis, queue, clock):
    await redis.run("LPUSH", "celery", "a", "b")
    jobs = queue(redis.url, "celery", sep=":")
    await jobs.count()
    clock.advance(30)
    await redis.run("RPOP", "celery")
    assert (await jobs.count()).oldest_seconds == 30


async def test_a_job_that_has_gone_between_two_commands_has_no_age(redis, queue, clock):
    await redis.run("LPUSH", "jobs", "a", "b")
    redis.rewrites = {b"$1\r\na\r\n": b"_\r\n"}
    jobs = queue(redis.url)
    await jobs.count()
    clock.advance(30)
    assert (await jobs.count()).oldest_seconds is None


# --- asking for less --------------------------------------------------------------------------------


@SHARING
async def test_jobs_that_are_too_large_are_only_counted_for_a_while(
    redis, queue, clock, monkeypatch, may_share
):
    def reads():
        return redis.requests.count("LINDEX jobs 0")

    monkeypatch.setattr("vacnet.brokers.connections.BYTES_MAX", 400)
    await redis.run("LPUSH", "jobs", "x" * 400)
    jobs = queue(redis.url, may_share=may_share)
    assert await jobs.waiting() == 1
    await jobs.count()
    assert reads() == 1
    clock.advance(UNREAD_SECONDS)
    await jobs.count()
    assert reads() == 2


async def test_a_guessed_key_that_holds_something_else_is_not_asked_for_again(redis, queue):
    await redis.run_all(("SET", "celery:1", "text"), ("LPUSH", "celery", "a"))
    jobs = queue(redis.url, "celery", may_share=True)
    assert await jobs.waiting() == 1
    redis.requests.clear()
    await jobs.count()
    assert "LLEN celery:1" not in redis.requests


async def test_the_keys_are_guessed_again_after_a_failure_with_another_cause(redis, queue):
    await redis.run("SET", "celery", "text")
    jobs = queue(redis.url, "celery", may_share=True)
    assert await jobs.failure() == "queue.wrong-type"
    await redis.run_all(("DEL", "celery"), ("LPUSH", "celery:1", "a"))
    assert await jobs.waiting() == 1


async def test_counters_that_are_forbidden_are_asked_for_only_once(redis, queue):
    await redis.run(*forbid("mget"))
    jobs = queue(redis.url, "sidekiq")
    await jobs.count()
    assert await jobs.count() == Count(0, 0)
    assert sum(one.startswith("MGET") for one in redis.requests) == 1


@pytest.mark.parametrize(
    ("has_workers", "has_job", "are_read"),
    [
        pytest.param(False, False, False, id="unused"),
        pytest.param(True, False, True, id="it has workers"),
        pytest.param(False, True, True, id="it has a job"),
    ],
)
async def test_the_counters_of_an_unused_queue_are_not_read_again(
    redis, queue, has_workers, has_job, are_read
):
    if has_job:
        await redis.run("LPUSH", "queue:a", "job")
    jobs = queue(redis.url, "sidekiq", name="a, b", may_share=not has_workers)
    await jobs.count()
    redis.requests.clear()
    await jobs.count()
    assert any(one.startswith("MGET") for one in redis.requests) is are_read


@pytest.mark.parametrize("had", ["a worker", "a job", "a held task"])
async def test_a_queue_that_was_in_use_counts_held_tasks_at_once(redis, queue, had):
    before = {"a worker": [], "a job": [("LPUSH", "celery", "a")], "a held task": held_task("celery")}
    await redis.run_all(*before[had])
    jobs = queue(redis.url, "celery", sep=":", may_share=had != "a worker")
    first = await jobs.count()
    jobs.may_share = True
    await redis.run_all(("DEL", "celery", "unacked_index"), *([] if first.running else held_task("celery")))
    assert (await jobs.count()).running != first.running


# --- what `config check` says -----------------------------------------------------------------------


@pytest.fixture
async def cluster(start_redis):
    """Return a Redis Cluster with one shard, which refuses only commands with keys of several slots."""
    redis = await start_redis("--cluster-enabled yes")
    await redis.run("CLUSTER", "ADDSLOTSRANGE", 0, 16383)
    await redis.wait_for(("CLUSTER", "INFO"), b"cluster_state:ok")
    return redis


async def test_the_check_and_the_factory_agree_on_a_cluster(cluster, queue):
    jobs = queue(cluster.url, "celery", sep=":", may_share=True)
    assert await jobs.failure() == "queue.cluster"
    assert [one.code for one in await jobs.findings()] == ["queue.cluster"]


async def test_the_check_names_a_server_that_is_too_full_for_a_subscription(redis, queue):
    """Redis 8.8 sends this error. Redis 7.0 and Valkey 9.1 accept the subscription."""
    refusal = b"-OOM command not allowed when used memory > 'maxmemory'.\r\n"
    redis.rewrites = {b">3\r\n$9\r\nsubscribe\r\n": refusal}
    jobs = queue(redis.url, "celery", sep=":")
    (problem,) = await jobs.findings(idle_seconds=60)
    assert problem.code == "queue.out-of-memory"
    check_wording(problem)
