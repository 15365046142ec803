"""The advice of `vacnet config check` fits the worker's program, version and broker."""

import re
import shlex

import pytest

from tests import wording
from vacnet.cli.checks.worker_flags import check_flags
from vacnet.config.engines import Model
from vacnet.config.model import Target
from vacnet.config.queue import QUEUE
from vacnet.machines.environment import read_launch

WORKER = "worker -c 1 --without-mingle"
ACKS_LATE = {"--prefetch-multiplier", "task_acks_late"}
REMOTE = {"AIRFLOW__LOGGING__REMOTE_LOGGING": "True"}


def check(command, scheme="redis", name="default", kind="celery", prefix="", **options):
    queue = QUEUE({"kind": kind, "url": f"{scheme}://broker", "name": name, "prefix": prefix})
    model = Model.DOCKER if "root_image" in options else Model.PROCESS
    target = Target(name="shop", command=tuple(shlex.split(command)), machine_model=model, **options)
    return list(check_flags(target, queue, read_launch(target)))


def advised(problems):
    """Return the flags, variables and settings that the user is told to add."""
    (problem,) = problems
    wording.check(problem)
    return set(re.findall(r"--[\w-]+|CELERY_\w+|task_\w+", problem.remedy))


def install(directory, version):
    """Return the program of a virtual environment that has only Celery's metadata."""
    (directory / f"lib/python3.11/site-packages/celery-{version}.dist-info").mkdir(parents=True)
    (directory / "pyvenv.cfg").touch()
    return directory / "bin/celery"


@pytest.mark.parametrize(
    ("version", "scheme", "expected"),
    [
        ("5.5.3", "redis", ACKS_LATE),
        ("5.6.0", "redis", {"--disable-prefetch"}),
        ("5.10.0", "redis", {"--disable-prefetch"}),
        ("5.6.0", "amqp", ACKS_LATE),
    ],
)
def test_the_advice_on_prefetching_fits_version_and_broker(tmp_path, version, scheme, expected):
    assert advised(check(f"{install(tmp_path, version)} -A shop {WORKER}", scheme)) == expected


def test_an_image_gets_advice_that_no_version_rejects_whatever_the_host_has(tmp_path):
    found = check(f"{install(tmp_path, '5.6.0')} -A shop {WORKER}", root_image="docker://shop")
    assert advised(found) == {"CELERY_WORKER_DISABLE_PREFETCH", *ACKS_LATE}


@pytest.mark.parametrize(("mount", "is_known"), [("{}", True), ("/srv/other:{}", False)])
def test_the_hosts_version_counts_unless_a_mount_hides_it(tmp_path, mount, is_known):
    (problem,) = check(f"{install(tmp_path, '5.6.0')} -A shop {WORKER}", mounts=(mount.format(tmp_path),))
    assert ("--disable-prefetch" in problem.remedy) == is_known


def test_a_variable_counts_as_its_flag():
    assert check(f"env celery {WORKER}", environment={"CELERY_WORKER_DISABLE_PREFETCH": "1"}) == []


def test_disable_prefetch_does_not_count_on_rabbitmq():
    assert advised(check(f"env celery {WORKER} --disable-prefetch", "amqp")) == ACKS_LATE


@pytest.mark.parametrize("program", ["{old}", "airflow celery"])
def test_a_flag_that_keeps_the_worker_from_starting_is_reported(tmp_path, program):
    problem, *_ = check(f"{program.format(old=install(tmp_path, '5.2.7'))} {WORKER} --disable-prefetch")
    assert problem.code == "queue.rejected-flag"
    wording.check(problem)


@pytest.mark.parametrize(
    ("command", "options"),
    [
        ("/opt/bin/airflow celery worker", {"jobs_per_processor": 2}),
        ("celery worker", {"root_image": "docker://apache/airflow"}),
        ("celery worker", {"root_image": "docker://shop", "environment": {"AIRFLOW__CORE__EXECUTOR": "x"}}),
    ],
)
def test_airflow_is_advised_only_flags_that_it_has(command, options):
    flags, logs = check(command, **options)
    assert advised([flags]) == {"--concurrency", "--without-mingle"}
    assert logs.code == "queue.airflow-logs"


@pytest.mark.parametrize(
    ("flags", "name", "problems"),
    [("", "celery", 1), ("", "from-its-file", 0), ("-q gpu", "default", 1), ("-q celery", "celery", 0)],
)
def test_airflows_queue_is_compared_with_the_name(flags, name, problems):
    found = check(f"airflow celery {WORKER} {flags}", name=name, environment=REMOTE)
    assert [one.code for one in found] == ["queue.other-names"] * problems


def test_the_variable_for_airflows_default_queue_is_compared_with_the_name():
    variables = REMOTE | {"AIRFLOW__OPERATORS__DEFAULT_QUEUE": "etl"}
    (problem,) = check(f"airflow celery {WORKER}", name="default", environment=variables)
    wording.check(problem)
    for name in ("etl", "${AIRFLOW__OPERATORS__DEFAULT_QUEUE}"):
        assert check(f"airflow celery {WORKER}", name=name, environment=variables) == []


@pytest.mark.parametrize(
    ("command", "options"),
    [
        ("python manage.py celery worker", {}),
        ("celery worker", {"root_image": "docker://shop"}),
        ("flask rq worker", {"kind": "rq"}),
    ],
)
def test_a_subcommand_of_an_unknown_program_gets_no_advice(command, options):
    assert check(command, **options) == []


@pytest.mark.parametrize(
    ("flags", "name", "codes"),
    [("-Q one -Q two", "two", []), ("-Q one -Q two", "one", ["queue.other-names"]), ("-Q $$Q", "one", [])],
)
def test_the_last_list_of_queues_is_compared_with_the_name(flags, name, codes):
    found = check(f"celery -A shop {WORKER} --disable-prefetch {flags}", name=name)
    assert [one.code for one in found] == codes


@pytest.mark.parametrize(("flags", "codes"), [("-bs", []), ("-b", ["queue.rq-scheduler"])])
def test_rqs_scheduler_is_found_among_joined_flags(flags, codes):
    assert [one.code for one in check(f"rq worker {flags}", kind="rq")] == codes


@pytest.mark.parametrize(
    ("script", "codes"),
    [
        pytest.param("rq worker -s a & rq worker a", [], id="the same queue"),
        pytest.param("rq worker -s default & rq worker", [], id="the usual queue"),
        pytest.param("rq worker -s a & rq worker b", ["queue.rq-scheduler"], id="another queue"),
    ],
)
def test_rqs_scheduler_serves_only_the_queues_of_its_worker(script, codes):
    assert [one.code for one in check(f"sh -c '{script}'", kind="rq")] == codes


def test_a_prefix_that_only_the_worker_has_is_reported():
    (problem,) = check("./start.sh", kind="rq", environment={"RQ_KEY_PREFIX": "shop"})
    assert problem.code == "queue.other-prefix"
    wording.check(problem)


@pytest.mark.parametrize(("value", "prefix"), [("rq", ""), ("shop", "shop"), ("shop", "${RQ_KEY_PREFIX}")])
def test_the_same_prefix_is_not_reported(value, prefix):
    assert check("./start.sh", kind="rq", prefix=prefix, environment={"RQ_KEY_PREFIX": value}) == []
