"""What happens when the reports of workers cannot be read."""

import pytest

from tests.unit.brokers.libraries.filled import Machines, reports_on

ALLOW = ("ACL", "SETUSER", "default", "+srandmember")
FORBID = ("ACL", "SETUSER", "default", "-srandmember")


@pytest.fixture
async def reports(redis):
    async with reports_on(redis, "rq") as source:
        await source.read(Machines())
        yield source


async def test_a_failure_leaves_a_problem_and_no_reading(redis, reports):
    redis.stop()
    await reports.read(Machines())
    assert reports.reading is None
    assert reports.problem is not None


async def test_after_an_outage_the_next_read_tries_again(redis, reports):
    redis.stop()
    await reports.read(Machines())
    await redis.start()
    await reports.read(Machines())
    assert reports.reading is not None


@pytest.mark.parametrize(("seconds", "is_read"), [(55, False), (65, True)])
async def test_after_a_refusal_the_next_attempt_is_a_minute_later(redis, reports, clock, seconds, is_read):
    await redis.run(*FORBID)
    await reports.read(Machines())
    assert reports.problem.code == "queue.forbidden"
    await redis.run(*ALLOW)
    clock.advance(seconds)
    await reports.read(Machines())
    assert (reports.reading is not None) is is_read


@pytest.mark.parametrize(("seconds", "is_excused"), [(40, True), (50, False)])
async def test_workers_get_time_to_report_after_an_outage(redis, reports, clock, seconds, is_excused):
    assert not reports.is_just_back
    redis.stop()
    await reports.read(Machines())
    clock.advance(seconds)
    assert reports.is_just_back is is_excused
