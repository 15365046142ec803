"""What `vacnet config check` says about commands that schedule periodic tasks, or can run only once."""

import pytest

from tests import wording
from tests.builders import make_settings
from tests.unit.cli.test_settings_checks import PROCESS, check
from vacnet.cli.checks.commands import check_commands

__all__ = ["check"]
QUEUE = "queue = { kind = 'celery', url = 'redis://broker' }\n"
MINIMUM = "min_machines_running = 1\n"
BEAT = "celery -A shop worker -B"


def problems(command, lines=QUEUE, share=1):
    target = f'[targets.shop]\ntarget_share = {share}\ncommand = "{command}"\n{lines}'
    return list(check_commands(make_settings(target)))


@pytest.mark.parametrize(
    "command",
    [
        BEAT,
        "/srv/bin/celery -A shop worker --beat -c 2",
        "python -m celery worker -c 1 -EB",
        "sh -c 'cd /srv; exec celery --app=shop beat'",
        "celery -A shop beat -l INFO",
        "huey_consumer.py shop.huey",
        "./manage.py run_huey",
        "rqscheduler --url redis://broker",
        "rq cron jobs.py",
        "taskiq scheduler shop:scheduler",
        "airflow scheduler",
        "periodiq shop",
    ],
)
def test_a_scheduler_without_a_minimum_is_reported(command):
    assert [one.code for one in problems(command)] == ["scheduler.no-minimum"]
    assert problems(command, f"{QUEUE}{MINIMUM}max_machines_running = 1") == []


@pytest.mark.parametrize(
    "command",
    [
        "celery -A shop worker -Q beat --without-heartbeat",
        "celery -A beat worker",
        "python -B -m celery -A shop worker",
        "rq worker --with-scheduler",
        "huey_consumer shop.huey --no-periodic",
        "huey_consumer -n shop.huey",
        "huey_consumer shop.huey -qnw4",
        "taskiq worker shop:broker",
    ],
)
def test_other_commands_are_not_reported(command):
    assert problems(command) == []


@pytest.mark.parametrize("command", [BEAT, "celery -A shop beat"])
def test_a_scheduler_that_may_run_twice_is_reported(command):
    found = [*problems(command, f"{QUEUE}spare_machines = 1"), *problems(command, MINIMUM)]
    assert [one.code for one in found] == ["scheduler.no-minimum", "scheduler.several"]
    wording.check(found)


@pytest.mark.parametrize("command", ["celery -A shop beat -S redbeat.RedBeatScheduler", "airflow scheduler"])
def test_a_scheduler_with_a_lock_may_run_twice(command):
    assert problems(command, MINIMUM) == []


def test_a_target_that_is_turned_off_is_not_reported():
    assert problems(BEAT, share=0) == []


def test_config_check_reports_it(check):
    found = check(f"{PROCESS}[targets.shop]\ntarget_share = 1\ncommand = 'env {BEAT}'\n{MINIMUM}")
    assert "scheduler.several" in [one["code"] for one in found]


def test_a_fixed_name_of_an_rq_worker_is_reported_even_without_a_queue():
    (problem,) = problems("rq worker -sn mailer", MINIMUM)
    assert problem.code == "queue.fixed-name"
    wording.check([problem])


@pytest.mark.parametrize(
    "command",
    ["rq worker --name ${VACNET_MACHINE_NAME}", "sh -c 'rq worker --name `hostname`'", "rq worker-pool -n 2"],
)
def test_a_name_that_differs_for_each_worker_is_not_reported(command):
    assert problems(command, MINIMUM) == []
