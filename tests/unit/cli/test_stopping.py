"""`vacnet config check` warns if a stop of a worker would lose, abort or repeat its job."""

import pytest

from tests import wording
from tests.builders import make_settings
from tests.unit.cli.test_worker_flags import install
from vacnet.cli.checks.stopping import check_stopping

CELERY = "celery -A shop worker"
RABBITMQ = 'queue = { kind = "rabbitmq", url = "amqp://broker", name = "celery" }'
ALWAYS = "min_machines_running = 1"


async def check(command, *options):
    lines = ("[targets.shop]", "target_share = 1", f'command = "{command}"', *options)
    (target,) = make_settings("\n".join(lines)).targets
    return await check_stopping(target)


@pytest.mark.parametrize(
    ("flags", "options"),
    [
        pytest.param("-t 600", "grace_seconds = 604", id="a grace that is too short"),
        pytest.param("", "grace_seconds = 10", id="the usual timeout"),
        pytest.param("-t 86400", "", id="longer than any shutdown"),
    ],
)
async def test_sidekiq_that_would_be_killed_before_its_timeout_is_reported(flags, options):
    (problem,) = await check(f"bundle exec sidekiq {flags}", options)
    assert problem.code == "worker.grace-too-short"
    wording.check(problem)


async def test_sidekiqs_timeout_is_also_read_from_the_environment_file(tmp_path):
    (file := tmp_path / "shop.env").write_text("SECONDS=600\n")
    (problem,) = await check("sidekiq -t ${SECONDS}", f'environment_file = "{file}"')
    assert problem.code == "worker.grace-too-short"


@pytest.mark.parametrize(
    ("flags", "options"), [("", ""), ("-t 1795", ""), ("-t 600", "grace_seconds = 605"), ("-t soon", "")]
)
async def test_sidekiq_with_enough_grace_is_not_reported(flags, options):
    assert await check(f"sidekiq {flags}", options) == []


@pytest.mark.parametrize(
    ("version", "flags", "repeats"),
    [
        ("5.5.3", "", True),
        ("5.6.0", "", True),
        ("5.6.1", "", False),
        ("5.7.0rc1", "-P gevent", False),
        ("5.7.0", "-P threads", True),
        ("5.7.0", "-P solo", True),
    ],
)
async def test_celery_on_rabbitmq_is_reported_by_its_version_and_pool(tmp_path, version, flags, repeats):
    found = await check(f"{install(tmp_path, version)} -A shop worker {flags}", RABBITMQ)
    assert [one.code for one in found] == ["worker.repeats-jobs"] * repeats
    if repeats:
        wording.check(found[0])


@pytest.mark.parametrize(
    ("command", "options", "repeats"),
    [
        pytest.param(CELERY, RABBITMQ, True, id="an unknown version"),
        pytest.param("airflow celery worker", RABBITMQ, True, id="Airflow"),
        pytest.param("/start.sh", RABBITMQ.replace("rabbitmq", "celery"), True, id="a script"),
        pytest.param(f"{CELERY} -b pyamqp://broker", ALWAYS, True, id="no queue"),
        pytest.param(f"{CELERY} -b amqp://a?heartbeat=0;amqp://b", ALWAYS, True, id="one of two addresses"),
        pytest.param(f"{CELERY} -b amqp://broker?heartbeat=0", RABBITMQ, False, id="its own address"),
        pytest.param(CELERY, RABBITMQ.replace("broker", "broker?heartbeat=0"), False, id="that of queue"),
        pytest.param(f"{CELERY} -b redis://broker", ALWAYS, False, id="Redis"),
        pytest.param("/start.sh", RABBITMQ, False, id="any program"),
        pytest.param(CELERY, f"{RABBITMQ}\nidle_seconds = 0", False, id="it is never asked to exit"),
    ],
)
async def test_celery_is_reported_while_it_may_need_heartbeats(command, options, repeats):
    assert [one.code for one in await check(command, options)] == ["worker.repeats-jobs"] * repeats


@pytest.mark.parametrize(
    ("command", "options"),
    [
        pytest.param("dramatiq shop --worker-shutdown-timeout 3600", ALWAYS, id="seconds for milliseconds"),
        pytest.param("dramatiq shop", RABBITMQ, id="a busy worker looks idle"),
        pytest.param(CELERY, f'{ALWAYS}\nenvironment = {{ REMAP_SIGTERM = "SIGQUIT" }}', id="a cold stop"),
    ],
)
async def test_a_worker_that_aborts_its_jobs_when_it_is_asked_to_exit_is_reported(command, options):
    (problem,) = await check(command, options)
    assert problem.code == "worker.aborts-jobs"
    wording.check(problem)


@pytest.mark.parametrize(
    ("flags", "options"),
    [
        ("", ALWAYS),
        ("--worker-shutdown-timeout=86400000", RABBITMQ),
        ("", RABBITMQ.replace(" }", ', management_url = "http://broker" }')),
    ],
)
async def test_dramatiq_that_waits_for_its_jobs_is_not_reported(flags, options):
    assert await check(f"dramatiq shop {flags}", options) == []
