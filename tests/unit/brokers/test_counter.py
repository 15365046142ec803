"""A target's `queue`: its variables, and when the factory is told to poll."""

import pytest
from msgspec.structs import replace

from tests import codes
from tests.unit.brokers.polling import settle
from vacnet.brokers.counter import REREAD_SECONDS, QueueVariables
from vacnet.brokers.counts import JOBS_MAX
from vacnet.config.model import Target
from vacnet.config.queue import QUEUE
from vacnet.machines.driver import UnavailableError

WITH_VARIABLE = QUEUE({"kind": "list", "url": "redis://127.0.0.1:1", "name": "${NAME}"})


@pytest.fixture
def file(tmp_path):
    path = tmp_path / "shop.env"
    path.write_text("NAME=old")
    return path


@pytest.fixture
def target(file):
    return Target(name="shop", environment_file=file.name, files_directory=str(file.parent), revision=b"1")


@pytest.mark.parametrize(
    ("revisions", "seconds", "name"),
    [
        pytest.param([b"1"], 0, "old", id="the same revision"),
        pytest.param([b"1"], REREAD_SECONDS, "new", id="a minute later"),
        pytest.param([b"1", b"2"], 0, "new", id="another revision"),
        pytest.param([b""], 0, "new", id="no revision"),
    ],
)
async def test_the_file_is_read_again_only_if_it_may_have_changed(
    target, file, clock, revisions, seconds, name
):
    targets = [replace(target, revision=one) for one in revisions]
    variables = QueueVariables()
    await variables.expanded(targets[0], WITH_VARIABLE)
    file.write_text("NAME=new")
    clock.advance(seconds)
    assert (await variables.expanded(targets[-1], WITH_VARIABLE)).name == (name,)


async def test_a_variable_may_come_from_the_settings():
    target = Target(name="shop", environment={"NAME": "mail"})
    assert (await QueueVariables().expanded(target, WITH_VARIABLE)).name == ("mail",)


async def test_a_broken_file_matters_only_to_a_queue_with_variables(target, file):
    file.write_text("NAME='open")
    plain = replace(WITH_VARIABLE, name=("jobs",))
    assert await QueueVariables().expanded(target, plain) == plain
    with codes.raises(UnavailableError, "variable.open-quote"):
        await QueueVariables().expanded(target, WITH_VARIABLE)


async def test_the_file_is_read_again_after_a_failure(redis, queue, target, file):
    await redis.run_all(("SET", "old", "text"), ("LPUSH", "new", "a"))
    jobs = queue(redis.url, name="${NAME}")
    jobs.target = replace(target, queue=jobs.target.queue)
    await jobs.failure()
    file.write_text("NAME=new")
    assert await jobs.waiting() == 1


@pytest.mark.parametrize(
    ("reply", "waiting"), [(b":-5", 0), (b":99999999999", JOBS_MAX)], ids=["low", "high"]
)
async def test_a_count_is_kept_within_what_a_row_can_hold(redis, queue, reply, waiting):
    await redis.run("LPUSH", "jobs", *"abcdefg")
    redis.rewrites = {b":7\r\n": reply + b"\r\n"}
    assert await queue(redis.url).waiting() == waiting


async def test_an_empty_queue_is_announced_once_between_polls(redis, queue):
    jobs = queue(redis.url, name="jobs, mail")
    await jobs.count()
    await settle()
    assert jobs.announcements == 0
    await redis.run_all(("LPUSH", "jobs", "a"), ("LPUSH", "mail", "b"))
    await jobs.announced()
    await settle()
    assert jobs.announcements == 1


async def test_a_job_is_not_announced_while_others_are_known_to_wait(redis, queue):
    await redis.run("LPUSH", "jobs", "a")
    jobs = queue(redis.url)
    await jobs.count()
    await redis.run("LPUSH", "jobs", "b")
    await jobs.count()
    await settle()
    assert jobs.announcements == 0
