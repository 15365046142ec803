"""What `vacnet config check` says about the logs of Airflow's tasks."""

import pytest

from tests import wording
from tests.unit.cli import test_worker_flags
from tests.unit.cli.test_settings_checks import PROCESS, check
from tests.unit.cli.test_worker_flags import REMOTE, WORKER

__all__ = ["check"]
FOLDER, SKIP = "AIRFLOW__LOGGING__BASE_LOG_FOLDER", "--skip-serve-logs"
IMAGE = {"root_image": "docker://apache/airflow"}


def problems(flags, **options):
    found = test_worker_flags.check(f"airflow celery {WORKER} {flags}", **options)
    return [one for one in found if one.code == "queue.airflow-logs"]


@pytest.mark.parametrize(
    ("flags", "options", "steps"),
    [
        ("", {}, {FOLDER, SKIP}),
        ("", {"environment": {"AIRFLOW__LOGGING__REMOTE_LOGGING": "False"}}, {FOLDER, SKIP}),
        ("", {"environment": {"AIRFLOW_HOME": "/srv/af"}, "mounts": ("/srv/af",)}, {SKIP}),
        (SKIP, {"mounts": ("/srv/logs",)}, {FOLDER}),
        (SKIP, {**IMAGE, "mounts": ("/srv/af:/opt/airflow", "/srv/logs:/opt/airflow/logs:ro")}, {FOLDER}),
        (SKIP, {**IMAGE, "sandbox": "none"}, {FOLDER}),
        (SKIP, {"sandbox": "none"}, {FOLDER}),
    ],
)
def test_the_remedy_has_the_steps_that_are_missing(flags, options, steps):
    (problem,) = problems(flags, **options)
    assert {step for step in (FOLDER, SKIP) if step in problem.remedy} == steps
    wording.check(problem)


@pytest.mark.parametrize(
    ("flags", "options"),
    [
        ("", {"environment": REMOTE}),
        (SKIP, {"environment": {FOLDER: "/srv/af/logs"}, "mounts": ("/srv/af",)}),
        (SKIP, {"environment": {FOLDER: "/srv/logs"}, "sandbox": "none"}),
        (SKIP, {**IMAGE, "mounts": ("/srv/logs:/opt/airflow/logs",)}),
    ],
)
def test_logs_that_outlive_the_worker_are_not_reported(flags, options):
    assert problems(flags, **options) == []


@pytest.mark.parametrize(("mode", "count"), [(0o555, 1), (0o777, 0)])
def test_a_directory_that_the_hosts_process_user_may_not_write_is_reported(check, tmp_path, mode, count):
    (tmp_path / "shared").mkdir()
    (tmp_path / "shared").chmod(mode)
    target = f"""
        [targets.airflow]
        target_share = 1
        command = "env airflow celery {WORKER} {SKIP}"
        environment = {{ {FOLDER} = "/srv/logs" }}
        mounts = ["{tmp_path}/shared:/srv"]
        queue = {{ kind = "celery", url = "unix://{tmp_path}/no-broker", name = "default" }}
    """
    codes = [one["code"] for one in check(PROCESS + target)]
    assert codes.count("queue.airflow-logs-unwritable") == count
