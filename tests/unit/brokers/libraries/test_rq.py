"""RQ's jobs, their ages and its workers' reports, from keys that the real RQ has written."""

import pytest

from tests.unit.brokers.libraries.filled import (
    HOST,
    HOUR,
    MACHINE,
    QUEUED_SECONDS,
    Machines,
    Recorded,
    about,
    other_queues,
    program,
    programs,
    reports_on,
)

RECORDED = Recorded("rq")
(WORKER,) = RECORDED.words_of("rq:workers")
EMPTY = ("DEL", "rq:queue:default")
UNLISTED = ("DEL", "rq:workers")


@pytest.fixture(autouse=True)
async def _filled(redis, clock):
    await RECORDED.fill(redis, clock)


@pytest.fixture
async def reports(redis):
    async with reports_on(redis, "rq") as source:
        yield source


@pytest.mark.parametrize(
    ("changes", "seconds", "waiting"),
    [
        pytest.param([], 0, 2, id="queued jobs"),
        pytest.param([], HOUR, 3, id="and a scheduled job that is due"),
        pytest.param([EMPTY], HOUR, 1, id="only a scheduled job"),
        pytest.param([("SET", "rq:suspended", 1)], 0, 0, id="suspended"),
    ],
)
async def test_jobs_wait_if_a_worker_could_start_them(redis, queue, clock, changes, seconds, waiting):
    await redis.run_all(*changes)
    clock.advance(seconds)
    assert await queue(redis.url, "rq").waiting() == waiting


async def test_queued_jobs_wait_without_any_other_key(redis, queue):
    assert await queue(redis.url, "rq", name="other, unused").waiting() == 1


@pytest.mark.parametrize(
    ("changes", "running"),
    [
        pytest.param([], 1, id="a started job"),
        pytest.param([EMPTY], 1, id="also if none waits"),
        pytest.param([("RPUSH", "rq:queue:default:intermediate", "id")], 2, id="and one that is only taken"),
    ],
)
async def test_jobs_run_once_they_are_taken(redis, queue, changes, running):
    await redis.run_all(*changes)
    assert (await queue(redis.url, "rq").count()).running == running


async def test_the_age_is_that_of_the_first_queued_job(redis, queue):
    assert (await queue(redis.url, "rq").count()).oldest_seconds == about(QUEUED_SECONDS)


async def test_a_scheduled_job_waits_from_when_it_is_due(redis, queue, clock):
    await redis.run("DEL", "rq:queue:second")
    clock.advance(HOUR + 100)
    count = await queue(redis.url, "rq", name="second").count()
    assert count.oldest_seconds == about(QUEUED_SECONDS + 100)


async def test_a_time_with_a_zone_keeps_it(redis, queue, clock):
    first, _ = RECORDED.words_of("rq:queue:default")
    await redis.run("HSET", b"rq:job:" + first, "enqueued_at", "1970-01-01T02:00:00+01:00")
    assert (await queue(redis.url, "rq").count()).oldest_seconds == clock.time() - HOUR


@pytest.mark.parametrize(
    ("keys", "found"),
    [
        pytest.param({}, {"second": None, "other": None}, id="other names"),
        pytest.param({"prefix": "shop"}, dict.fromkeys(("default", "second", "other"), "rq"), id="prefix"),
    ],
)
async def test_other_queues_are_found(redis, keys, found):
    assert await other_queues(redis, "rq", **keys) == found


# --- reports ----------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("field", "value"),
    [("machine", MACHINE), ("running", 1), ("done", 2), ("failed", 1), ("is_paused", False)],
)
async def test_the_report_of_a_busy_worker(reports, field, value):
    assert getattr(await program(reports), field) == value


async def test_a_worker_is_looked_for_once_by_its_host_its_process_and_its_birth(reports):
    machines = Machines()
    await programs(reports, machines)
    await programs(reports, machines)
    assert machines.asked == [(HOST, RECORDED.pid, pytest.approx(RECORDED.time, abs=60))]


@pytest.mark.parametrize(
    "change",
    [
        pytest.param(("HSET", WORKER, "hostname", "worker2"), id="on another host"),
        pytest.param(("HDEL", WORKER, "pid"), id="does not say where"),
    ],
)
async def test_a_foreign_worker_is_left_out(redis, reports, change):
    await redis.run(*change)
    assert await programs(reports) == []


async def test_all_workers_are_paused_while_rq_is_suspended(redis, reports):
    await redis.run("SET", "rq:suspended", 1)
    assert (await program(reports)).is_paused


@pytest.mark.parametrize(
    ("before", "after", "running"),
    [
        pytest.param("busy", [("HSET", WORKER, "state", "idle")], 0, id="becomes idle"),
        pytest.param("busy", [("HDEL", WORKER, "state"), UNLISTED], 1, id="lost its state while busy"),
        pytest.param("idle", [("HDEL", WORKER, "state"), UNLISTED], 0, id="lost its state while idle"),
    ],
)
async def test_a_worker_keeps_its_state_until_it_writes_another(redis, reports, before, after, running):
    await redis.run("HSET", WORKER, "state", before)
    await program(reports)
    await redis.run_all(*after)
    assert (await program(reports)).running == running


async def test_a_worker_that_has_signed_off_is_reported_once_more(redis, reports):
    await program(reports)
    await redis.run_all(("HSET", WORKER, "death", "2027-01-01T00:00:00Z"), UNLISTED)
    last = await program(reports)
    assert last.signed_off_pid == RECORDED.pid
    assert last.running == 0
    assert await programs(reports) == []


async def test_a_worker_whose_hash_has_expired_is_known_again_when_it_comes_back(redis, reports):
    await program(reports)
    await redis.run_all(("DEL", WORKER), UNLISTED)
    assert await programs(reports) == []
    await redis.run("HSET", WORKER, "state", "busy")
    assert (await program(reports)).machine == MACHINE


async def test_an_expired_worker_is_forgotten_once_another_serves_its_machine(redis, reports):
    await program(reports)
    await redis.run_all(
        ("RENAME", WORKER, "rq:worker:next"), UNLISTED, ("SADD", "rq:workers", "rq:worker:next")
    )
    await program(reports)
    await redis.run("HSET", WORKER, "state", "busy")
    assert (await program(reports)).key == "rq:worker:next"


async def test_a_name_that_the_next_machine_uses_again_is_looked_up_again(redis, reports):
    await programs(reports, Machines("old"))
    await redis.run("HSET", WORKER, "pid", 7)
    machines = Machines("new")
    assert [one.machine for one in await programs(reports, machines)] == ["new"]
    assert [pid for _, pid, _ in machines.asked] == [7]


async def test_who_a_worker_is_is_read_only_once(redis, reports):
    await program(reports)
    await program(reports)
    assert sum("birth" in request for request in redis.requests) == 1
