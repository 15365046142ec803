"""Sidekiq's jobs, their ages and its workers' reports, from keys that the real Sidekiq has written."""

import json

import pytest

from tests.unit.brokers.libraries.filled import (
    HOUR,
    MACHINE,
    QUEUED_SECONDS,
    Recorded,
    about,
    layout_on,
    other_queues,
    program,
    programs,
    reports_on,
)
from vacnet.agent.workers.news import QueueCounters
from vacnet.brokers.libraries import sidekiq

RECORDED = Recorded("sidekiq")
(PROCESS,) = RECORDED.words_of("processes")


@pytest.fixture
async def filled(redis, clock):
    await RECORDED.fill(redis, clock)
    return redis


@pytest.fixture
async def reports(filled):
    async with reports_on(filled, "sidekiq") as source:
        yield source


@pytest.mark.parametrize(
    ("name", "seconds", "waiting"),
    [
        pytest.param("default", 0, 2, id="queued jobs"),
        pytest.param("default", HOUR, 3, id="and its own due job"),
        pytest.param("default, second", HOUR, 5, id="two queues"),
        pytest.param("other", HOUR, 1, id="not the due jobs of others"),
    ],
)
async def test_jobs_wait_once_they_are_due(filled, queue, clock, name, seconds, waiting):
    clock.advance(seconds)
    assert await queue(filled.url, "sidekiq", name=name).waiting() == waiting


async def test_due_jobs_that_are_too_many_to_read_need_one_worker(filled, queue, clock, monkeypatch):
    monkeypatch.setattr(sidekiq, "READ_MAX", 1)
    clock.advance(HOUR)
    assert await queue(filled.url, "sidekiq", name="unused").waiting() == 1


@pytest.mark.parametrize(("seconds", "waiting"), [(0, 2), (HOUR, 3)], ids=["none is due", "two are due"])
async def test_due_jobs_that_are_too_large_to_read_need_one_worker(filled, clock, seconds, waiting):
    clock.advance(seconds)
    async with layout_on(filled, "sidekiq") as layout:
        layout.reads_jobs = False
        assert (await layout.count({"queue:default": 2}, clock.time())).waiting == waiting


@pytest.mark.parametrize(("name", "running"), [("default", 1), ("second", 0)])
async def test_the_jobs_that_processes_report_run(filled, queue, name, running):
    assert (await queue(filled.url, "sidekiq", name=name).count()).running == running


async def test_a_namespace_is_a_prefix(redis, queue, clock):
    await RECORDED.fill(redis, clock, prefix="shop:")
    assert await queue(redis.url, "sidekiq", prefix="shop").waiting() == 2
    async with reports_on(redis, "sidekiq", prefix="shop") as reports:
        assert (await program(reports)).running == 1


@pytest.mark.parametrize(
    ("name", "counters"),
    [
        pytest.param("default, second, other", QueueCounters(done=1, failed=0), id="all queues"),
        pytest.param("default, second, other, unused", QueueCounters(done=1, failed=0), id="and one more"),
        pytest.param("default, second", None, id="not all"),
    ],
)
async def test_the_counters_belong_only_to_a_target_with_all_queues(filled, queue, name, counters):
    assert (await queue(filled.url, "sidekiq", name=name).count()).counters == counters


async def test_the_age_is_that_of_the_first_queued_job(filled, queue):
    assert (await queue(filled.url, "sidekiq").count()).oldest_seconds == about(QUEUED_SECONDS)


async def test_a_time_in_milliseconds_is_understood(filled, queue, clock):
    await filled.run("RPUSH", "queue:default", json.dumps({"enqueued_at": (clock.time() - 100) * 1000}))
    assert (await queue(filled.url, "sidekiq").count()).oldest_seconds == 100


async def test_other_queues_are_found(filled):
    assert await other_queues(filled, "sidekiq") == {"second": None, "other": None}


# --- reports ----------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("field", "value"), [("machine", MACHINE), ("running", 1), ("done", None), ("is_paused", False)]
)
async def test_the_report_of_a_busy_process(reports, field, value):
    assert getattr(await program(reports), field) == value


async def test_a_quiet_process_is_paused(filled, reports):
    await filled.run("HSET", PROCESS, "quiet", "true")
    assert (await program(reports)).is_paused


@pytest.mark.parametrize(
    ("beats", "seconds", "is_silent"),
    [
        pytest.param(False, 25, False, id="a beat is late"),
        pytest.param(False, 35, True, id="its beats have ceased"),
        pytest.param(True, 35, False, id="it beats, by a clock that is wrong"),
    ],
)
async def test_a_process_is_silent_if_its_beat_stays_the_same(
    filled, reports, clock, beats, seconds, is_silent
):
    await program(reports)
    await filled.run_all(*[("HSET", PROCESS, "beat", 1)] * beats)
    clock.advance(seconds)
    assert (await program(reports)).is_silent is is_silent


@pytest.mark.parametrize("key", ["processes", PROCESS], ids=["signed off", "expired"])
async def test_a_process_that_has_gone_is_left_out(filled, reports, key):
    await program(reports)
    await filled.run("DEL", key)
    assert await programs(reports) == []
