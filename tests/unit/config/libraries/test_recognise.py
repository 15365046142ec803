"""What the libraries read from the commands of their workers."""

import shlex

import pytest

from tests.unit.config.libraries.command_lines import CELERY, DRAMATIQ, RQ, read
from vacnet.config.libraries.recognise import (
    explains_no_reports,
    is_silent_while_busy,
    lacks_task_events,
    workers_of,
)
from vacnet.config.model import Target


def target(line, **options):
    return Target(name="shop", command=tuple(shlex.split(line)), **options)


@pytest.mark.parametrize(
    "line",
    [
        "celery -A shop worker --without-heartbeat",
        "./manage.py run_worker --without-heartbeat",
        "celery -A shop worker -n worker1",
        "celery -A shop worker --hostname=worker@shop",
        "celery -A shop worker -n worker@${REGION}",
        "-A shop worker -nworker1",
        "sh -c 'exec celery -A shop worker -n \"worker1\"'",
        "airflow celery worker -H worker1",
        "celery worker -P solo",
        "python -m shop.celery worker -n worker1",
        "celery -A shop worker --heartbeat-interval 60",
    ],
)
def test_flags_that_hide_a_worker(line):
    assert explains_no_reports(target(line))


@pytest.mark.parametrize(
    "line",
    [
        "",
        "celery -A shop worker --without-mingle --without-gossip",
        "celery -A shop worker -n worker1@%h --heartbeat-interval=5 --pool threads",
        "celery -A shop worker -n worker@${VACNET_MACHINE_NAME}",
        "nice -n 5 celery -A shop worker",
        "rq worker --name worker1",
        "rq worker-pool -n 2",
    ],
)
def test_flags_that_do_not(line):
    assert not explains_no_reports(target(line))


@pytest.mark.parametrize(
    ("line", "is_silent"),
    [
        ("./run-celery worker -P solo", True),
        ("python worker.py --pool=solo", True),
        ("./start.sh -Psolo", True),
        ("./run-celery worker -P threads", False),
        ("./start.sh solo", False),
    ],
)
def test_a_wrapper_may_pass_the_pool_solo_on_to_celery(line, is_silent):
    assert is_silent_while_busy(target(line)) is is_silent


@pytest.mark.parametrize(
    ("line", "is_lacking"),
    [
        ("celery -A shop worker", True),
        ("sudo -E celery -A shop worker --exclude-queues slow", True),
        ("celery -A shop worker -E", False),
        ("sh -c 'celery -A shop worker --task-events'", False),
        ("airflow celery worker", False),
        ("rq worker", False),
        ("-A shop worker", True),
        ("procrastinate --app=shop.app worker", False),
    ],
)
def test_whether_celery_lacks_the_flag_for_the_events_of_tasks(line, is_lacking):
    assert lacks_task_events(target(line)) == is_lacking


@pytest.mark.parametrize(("script", "variables", "fields"), [*CELERY, *RQ, *DRAMATIQ])
def test_a_command_is_read_as_its_library_reads_it(script, variables, fields):
    worker = read(script, variables)
    assert {field: getattr(worker, field) for field in fields} == fields


@pytest.mark.parametrize(
    "line",
    [
        "celery -A worker beat",
        "celery -A shop inspect ping -d worker",
        "rq info",
        "sh -c 'echo celery worker'",
    ],
)
def test_a_command_that_only_has_the_words_starts_no_worker(line):
    assert [one for one in workers_of(target(line)) if not one.is_guess] == []


@pytest.mark.parametrize("script", ["gosu celery celery -A shop worker -Q a", "celery worker -A shop -Q a"])
def test_celery_is_found_behind_a_user_of_its_name_and_in_its_old_form(script):
    assert read(script).names == ("a",)


def test_airflows_image_has_no_flag_for_the_events_of_tasks():
    assert not lacks_task_events(target("celery worker", root_image="docker://apache/airflow"))


@pytest.mark.parametrize("flag", ["-q a", "-q=a", "--queue a", "-sqa"])
def test_airflow_has_flags_of_its_own(flag):
    worker = read(f"airflow celery worker {flag}")
    assert worker.names == ("a",)


@pytest.mark.parametrize("flag", ["--traceback", "--no-color", "--force-color", "--skip-checks"])
def test_a_switch_of_django_does_not_swallow_a_queue_of_rq(flag):
    assert read(f"python manage.py rqworker {flag} high low").names == ("high", "low")


def test_sidekiq_adds_up_its_queues():
    assert read("bundle exec sidekiq -vq a,2 --queue=b -C my.yml").names == ("a", "b")
