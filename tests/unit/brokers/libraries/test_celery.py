"""Celery's tasks and its workers' reports, from keys and events that the real Celery has written."""

import asyncio
import json
from base64 import b64decode, b64encode
from datetime import datetime, timedelta, timezone

import pytest

from tests.unit.brokers.libraries.filled import (
    HOST,
    HOUR,
    MACHINE,
    Machines,
    Recorded,
    about,
    layout_on,
    other_queues,
    program,
    programs,
    queue_on,
    reports_on,
)
from tools.waiting import eventually
from vacnet.agent.workers.news import Results, Unacked
from vacnet.brokers import connections
from vacnet.brokers.libraries import celery
from vacnet.brokers.libraries.celery import PARTS

RECORDED = Recorded("celery")
HEARTBEATS = "/0.celeryev/worker.heartbeat"
SEP = "\x06\x16"
_, LATER_TAG, _, RUNNING_TAG = RECORDED.words_of("unacked_index")
HELD_SECONDS = 13
"""For so long the running task has been held."""
(TASK,) = RECORDED.words_of("other")
IN_AN_HOUR_IN_THE_WEST = datetime.fromtimestamp(
    RECORDED.time + HOUR, timezone(timedelta(hours=-5))
).isoformat()
BINDING = "_kombu.binding.celery"
WORKERS = "_kombu.binding.celery.pidbox"


def held(exchange, key, tag=RUNNING_TAG, **headers):
    """Return the command that gives a held task another route."""
    return "HSET", "unacked", tag, json.dumps([{"headers": headers}, exchange, key])


def bound(key, name="mail", sep=SEP):
    return "SADD", "_kombu.binding.shop", sep.join((key, "", name))


def event(channel=HEARTBEATS, content_type="application/json", **changes):
    """Return the command that publishes the last recorded heartbeat, with changes."""
    envelope = json.loads([text for where, text in RECORDED.published if where == HEARTBEATS][-1])
    body = json.loads(b64decode(envelope["body"])) | changes
    envelope = {"content-type": content_type, "headers": {"hostname": body["hostname"]}}
    return "PUBLISH", channel, json.dumps(envelope | {"body": b64encode(json.dumps(body).encode()).decode()})


def succeeded(**changes):
    return event("/0.celeryev/task.succeeded", type="task-succeeded", **changes)


@pytest.fixture
async def filled(redis, clock):
    await RECORDED.fill(redis, clock)
    return redis


@pytest.fixture
async def reports(filled):
    """They are subscribed to already."""
    async with reports_on(filled, "celery") as source:
        await programs(source)
        yield source


@pytest.fixture
async def results(filled):
    async with reports_on(filled, "celery") as source:
        source.wants_all_results = True
        await programs(source)
        yield source


# --- tasks ------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("keys", "waiting"),
    [
        pytest.param({}, 2, id="queued tasks"),
        pytest.param({"name": "second"}, 2, id="with a priority or a delay"),
        pytest.param({"name": "second", "sep": "/"}, 1, id="not with another sep"),
    ],
)
async def test_all_queued_tasks_wait(filled, queue, keys, waiting):
    assert await queue(filled.url, "celery", **keys).waiting() == waiting


async def test_a_prefix_has_no_colon(redis, queue, clock):
    await RECORDED.fill(redis, clock, prefix="shop-")
    assert await queue(redis.url, "celery", prefix="shop-").waiting() == 2


@pytest.mark.parametrize(
    ("changes", "seconds", "running", "for_later"),
    [
        pytest.param([], 0, 1, 1, id="one is for later"),
        pytest.param([], HOUR, 2, 0, id="it has become due"),
        pytest.param(
            [held("", "celery", LATER_TAG, eta="1970-01-01T00:00:00")], 0, 2, 0, id="without a zone"
        ),
        pytest.param([held("", "celery", LATER_TAG, eta=IN_AN_HOUR_IN_THE_WEST)], 0, 1, 1, id="with a zone"),
        pytest.param([("ZREM", "unacked_index", LATER_TAG)], 0, 1, 0, id="nobody would recover it"),
    ],
)
async def test_held_tasks_run_once_they_are_due(filled, clock, changes, seconds, running, for_later):
    await filled.run_all(*changes)
    clock.advance(seconds)
    async with layout_on(filled, "celery") as layout:
        jobs = await layout.count({}, clock.time())
    assert jobs.running == running
    assert jobs.for_later == for_later


@pytest.mark.parametrize(
    ("changes", "running"),
    [
        pytest.param([], 0, id="of another queue"),
        pytest.param([held("", "mail")], 1, id="sent to the queue itself"),
        pytest.param([held(None, "mail")], 1, id="without an exchange"),
        pytest.param([held("shop", "a"), bound("a")], 1, id="through an exchange"),
        pytest.param([held("shop", "a"), bound("a", sep=":")], 1, id="with the other usual sep"),
        pytest.param([held("shop", "a"), bound("b")], 0, id="with another key"),
        pytest.param([held("shop", "a"), bound("a", name="print")], 0, id="bound to another queue"),
        pytest.param([held("shop", "a.b"), bound("a.*")], 1, id="a pattern with a star"),
        pytest.param([held("shop", "a.b"), bound("#")], 1, id="a pattern with a hash"),
        pytest.param([held("shop", "a"), bound("a"), bound("#")], 1, id="two bindings count once"),
    ],
)
async def test_a_held_task_belongs_to_the_queue_that_its_route_leads_to(filled, queue, changes, running):
    await filled.run_all(*changes)
    assert (await queue(filled.url, "celery", name="mail").count()).running == running


@pytest.mark.parametrize(
    ("was_unused", "ready", "running"),
    [
        pytest.param(True, 0, 0, id="unused"),
        pytest.param(True, 1, 1, id="a task has come"),
        pytest.param(False, 0, 1, id="in use"),
    ],
)
async def test_held_tasks_are_read_seldom_only_for_an_unused_queue(filled, clock, was_unused, ready, running):
    async with layout_on(filled, "celery", name="mail") as layout:
        await layout.count({}, clock.time())
        await filled.run(*held("", "mail", "new"))
        await filled.run("ZADD", "unacked_index", 1, "new")
        layout.was_unused = was_unused
        assert (await layout.count({"mail": ready}, clock.time())).running == running


@pytest.mark.parametrize(
    ("read_max", "unacked"),
    [(2, Unacked(2, is_partial=True)), (3, None)],
    ids=["as many as are read", "fewer"],
)
async def test_held_tasks_that_are_too_many_to_read_are_a_partial_count(
    filled, clock, monkeypatch, read_max, unacked
):
    monkeypatch.setattr(celery, "READ_MAX", read_max)
    async with layout_on(filled, "celery") as layout:
        assert (await layout.count({}, clock.time())).unacked == unacked


async def test_only_lists_of_tasks_are_other_queues(filled):
    await filled.run_all(("RPUSH", "visitors", "a"), ("RPUSH", "events", '{"headers": {}}'))
    assert await other_queues(filled, "celery") == {"second": None, "other": None}


async def test_the_same_queue_under_a_prefix_is_found_by_its_binding(filled):
    await filled.run_all(
        ("RPUSH", "a:mail", TASK), ("SADD", "a:_kombu.binding.mail", 1), ("RPUSH", "email", TASK)
    )
    found = await other_queues(filled, "celery", name="mail, celery, second, other")
    assert found == {"mail": "a:", "email": None}


# --- heartbeats -------------------------------------------------------------------------------------


@pytest.mark.parametrize(("field", "value"), [("machine", MACHINE), ("running", 1), ("done", 2)])
async def test_the_report_of_a_busy_worker(filled, reports, field, value):
    await filled.run("PUBLISH", *RECORDED.published[-1])
    assert getattr(await program(reports), field) == value


async def test_a_worker_never_has_done_fewer_than_no_tasks(filled, reports):
    await filled.run(*event(active=2, processed=1))
    assert (await program(reports)).done == 0


@pytest.mark.parametrize(
    ("message", "count"),
    [
        pytest.param(event(hostname=f"{HOST}@shop"), 1, id="the host comes first"),
        pytest.param(event(hostname="celery@worker2"), 0, id="another host"),
        pytest.param(event(content_type="application/x-python-serialize"), 0, id="pickled"),
        pytest.param(("PUBLISH", HEARTBEATS, "nonsense"), 0, id="nonsense"),
    ],
)
async def test_only_the_heartbeats_of_this_hosts_machines_count(filled, reports, message, count):
    await filled.run(*message)
    assert len(await programs(reports)) == count


async def test_a_heartbeat_from_a_clock_that_is_behind_was_sent_since_the_last_read(filled, reports):
    await filled.run(*event(timestamp=1))
    await programs(reports, machines := Machines())
    assert machines.asked == [(HOST, RECORDED.pid, RECORDED.time)]


async def test_the_worker_of_a_machine_that_is_no_longer_wanted_is_forgotten(filled, reports):
    await filled.run(*event())
    await program(reports)
    assert await programs(reports, Machines("another")) == []


async def test_beyond_the_limit_only_known_workers_are_heard(filled, reports, monkeypatch):
    monkeypatch.setattr(celery, "PROGRAMS_MAX", 1)
    await filled.run_all(event(), event(hostname=f"second@{HOST}"), event(active=3))
    assert (await program(reports)).running == 3


@pytest.mark.parametrize(
    ("interval", "seconds", "is_silent"),
    [
        pytest.param(2, 8, False, id="three beats are missed, but only briefly"),
        pytest.param(2, 12, True, id="for longer"),
        pytest.param(10, 25, False, id="two rare beats"),
        pytest.param(10, 35, True, id="three rare beats"),
    ],
)
async def test_a_worker_is_silent_after_missed_heartbeats(
    filled, reports, clock, interval, seconds, is_silent
):
    await filled.run(*event(freq=interval))
    await program(reports)
    clock.advance(seconds)
    assert (await program(reports)).is_silent is is_silent


@pytest.mark.parametrize(
    ("changes", "name", "seconds"),
    [
        pytest.param([], "celery", about(HELD_SECONDS), id="a task that is due"),
        pytest.param([], "mail", 0, id="of another queue"),
        pytest.param([("ZREM", "unacked_index", RUNNING_TAG)], "celery", 0, id="only one for later"),
        pytest.param([held("shop", "a"), bound("a")], "mail", about(HELD_SECONDS), id="through an exchange"),
        pytest.param([held("shop", "a"), bound("*")], "mail", about(HELD_SECONDS), id="through a pattern"),
        pytest.param([held(None, "mail")], "mail", about(HELD_SECONDS), id="without an exchange"),
    ],
)
async def test_a_message_counts_as_held_from_when_it_could_have_started(filled, changes, name, seconds):
    await filled.run_all(*changes)
    async with reports_on(filled, "celery") as reports:
        await programs(reports)
        assert reports.reading.held_seconds([name]) == seconds


async def test_messages_that_are_too_many_to_read_may_be_of_any_queue(filled, monkeypatch):
    monkeypatch.setattr(celery, "READ_MAX", 2)
    await filled.run("ZADD", "unacked_index", RECORDED.time - 100, LATER_TAG)
    async with reports_on(filled, "celery") as reports:
        await programs(reports)
        assert reports.reading.held_seconds(["mail"]) == about(HELD_SECONDS)


async def test_messages_that_are_too_large_to_read_may_be_of_any_queue(filled, monkeypatch):
    await filled.run("ZADD", "unacked_index", RECORDED.time - 100, LATER_TAG)
    monkeypatch.setattr(connections, "BYTES_MAX", len(TASK))
    async with reports_on(filled, "celery") as reports:
        await programs(reports)
        assert reports.reading.held_seconds(["mail"]) == 100


@pytest.mark.parametrize(("seconds", "is_held"), [(5, True), (15, False)])
async def test_held_messages_are_read_only_now_and_then(filled, reports, clock, seconds, is_held):
    await filled.run("DEL", "unacked_index")
    clock.advance(seconds)
    await programs(reports)
    assert (reports.reading.held_seconds(["celery"]) > 0) is is_held


# --- the results of tasks ---------------------------------------------------------------------------

ALL_EVENTS = [("PUBLISH", *message) for message in RECORDED.published]


async def test_results_are_counted_and_taken_once(filled, results):
    await filled.run_all(*ALL_EVENTS)
    await programs(results)
    assert results.take_results(MACHINE) == Results(succeeded=1, failed=1)
    assert results.take_results(MACHINE) is None


@pytest.mark.parametrize(("wants_all", "heard"), [(False, [1, 0, 0, 1]), (True, [1, 1, 1, 1])])
async def test_outside_rollouts_too_many_results_are_only_sampled(
    filled, reports, clock, monkeypatch, wants_all, heard
):
    monkeypatch.setattr(celery, "BURST_SECONDS", 0)
    monkeypatch.setattr(celery, "EVENT_BYTES_PER_SECOND", len(succeeded()[-1]) / 3)
    reports.wants_all_results = wants_all
    found = []
    for _ in heard:
        clock.advance(2)
        await filled.run_all(event(), succeeded())
        await programs(reports)
        found.append((reports.take_results(MACHINE) or Results()).succeeded)
    assert found == heard


@pytest.mark.parametrize(
    ("messages", "expected"),
    [
        pytest.param([succeeded(), succeeded(clock=99)], Results(2, 0), id="each alone, as with gevent"),
        pytest.param(
            [event("/0.celeryev/task.retried", type="task-retried")], Results(0, 1, retried=1), id="a retry"
        ),
        pytest.param([succeeded(hostname=f"unheard@{HOST}")], None, id="from a worker without heartbeats"),
        pytest.param([succeeded(content_type="application/x-python-serialize")], None, id="pickled"),
        pytest.param([("PUBLISH", "/0.celeryev/task.multi", "nonsense")], None, id="nonsense"),
    ],
)
async def test_which_events_are_results(filled, results, messages, expected):
    await filled.run_all(event(), *messages)
    await programs(results)
    assert results.take_results(MACHINE) == expected


async def test_results_add_up_until_they_are_taken(filled, results):
    for _ in range(2):
        await filled.run_all(event(), succeeded())
        await programs(results)
    assert results.take_results(MACHINE) == Results(2, 0)


@pytest.mark.parametrize(("seconds", "attempts"), [(30, 1), (61, 2)])
async def test_refused_results_hide_no_heartbeat_and_are_asked_for_seldom(filled, clock, seconds, attempts):
    await filled.run("ACL", "SETUSER", "default", "resetchannels", "&*/worker.*")
    async with reports_on(filled, "celery") as reports:
        reports.wants_all_results = True
        await programs(reports)
        clock.advance(seconds)
        await programs(reports)
    assert sum("task.multi" in request for request in filled.requests) == attempts


# --- `config check` ---------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("used", "keys"),
    [
        pytest.param(SEP, {}, id="the usual one"),
        pytest.param("/", {"sep": "/"}, id="the one that is set"),
        pytest.param(None, {"sep": "/"}, id="no queue yet"),
    ],
)
async def test_the_right_sep_hides_nothing(redis, used, keys):
    await redis.run_all(*([("SADD", BINDING, f"celery{used}{used}celery")] if used else []))
    assert await PARTS.why_uncounted(*queue_on(redis, "celery", **keys)) is None


@pytest.mark.parametrize(("used", "keys"), [("/", {}), (SEP, {"sep": "/"})], ids=["missing", "needless"])
async def test_another_sep_is_reported(redis, used, keys):
    await redis.run("SADD", BINDING, f"celery{used}{used}celery")
    problem = await PARTS.why_uncounted(*queue_on(redis, "celery", **keys))
    assert problem.code == "queue.other-sep"
    assert ('"/"' in problem.remedy) is (used == "/")


async def test_without_workers_the_check_does_not_wait_for_heartbeats(redis):
    assert await PARTS.why_unheard(*queue_on(redis, "celery")) is None
    assert sum(request.startswith("PING ") for request in redis.requests) == 1


@pytest.mark.parametrize(
    ("message", "code"),
    [
        pytest.param(event(), None, id="JSON"),
        pytest.param(("PUBLISH", HEARTBEATS, "nonsense"), None, id="not from Celery"),
        pytest.param(
            event(content_type="application/x-python-serialize"), "queue.pickled-events", id="pickle"
        ),
    ],
)
async def test_the_check_waits_for_a_heartbeat_and_looks_at_its_format(redis, monkeypatch, message, code):
    monkeypatch.setattr(celery, "FETCH_SECONDS", 0.001)
    await redis.run("SADD", WORKERS, 1)
    check = asyncio.create_task(PARTS.why_unheard(*queue_on(redis, "celery")))
    await eventually(
        lambda: sum(one.startswith("PING ") for one in redis.requests) > 1, "it listens", poll_seconds=0.001
    )
    await redis.run(*message)
    problem = await check
    assert (problem and problem.code) == code


async def test_forbidden_heartbeats_are_reported(redis):
    await redis.run("ACL", "SETUSER", "default", "resetchannels")
    assert (await PARTS.why_unheard(*queue_on(redis, "celery"))).code == "queue.no-subscribe"
