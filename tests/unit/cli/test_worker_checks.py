"""What `vacnet config check` says about a program that runs as it is, and about its queue."""

import json
import socket
import struct

import pytest

from tests import wording
from tests.unit.cli.test_settings_checks import PROCESS, check

__all__ = ["check"]
GOOD_FLAGS = "--disable-prefetch --without-mingle --concurrency ${VACNET_PROCESSORS}"


@pytest.fixture
def problems(check, tmp_path):
    """Return a function that checks a target, whose variable BROKER_URL leads to a port that refuses."""
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        (tmp_path / "etc/shop.env").touch(0o600)
        (tmp_path / "etc/shop.env").write_text(
            f"BROKER_URL=redis://:hunter2@127.0.0.1:{closed.getsockname()[1]}"
        )

        def run(lines):
            target = "[targets.shop]\ntarget_share = 1\nenvironment_file = 'shop.env'"
            found = check(f"{PROCESS}{target}\n{lines}\n")
            assert "hunter2" not in json.dumps(found)
            return found

        yield run


def expect(found, *codes):
    assert [one["code"] for one in found] == list(codes)
    wording.check([f"{one['key']}: {one['message']}" for one in found])


def queue(kind, more=""):
    return f"queue = {{ kind = '{kind}', url = '${{BROKER_URL}}'{more} }}\n"


def test_a_program_that_can_run_gives_no_warning(problems):
    assert problems("command = 'sleep ${VACNET_PROCESSORS}'\nworking_directory = '/usr'") == []


MISTAKES = {
    "program.not-found": "command = 'celry worker'",
    "program.missing": "command = '/srv/${BROKER_URL}'",
    "program.no-directory": "command = 'true'\nworking_directory = '/no/such'",
    "variable.not-set": "command = 'true ${BROKER}'",
}


@pytest.mark.parametrize("code", MISTAKES)
def test_a_program_that_cannot_start_is_reported(problems, code):
    expect(problems(MISTAKES[code]), code)


@pytest.mark.parametrize("address", ["${BROKER_URL}", "redis://:hunter2@broker"])
def test_a_secret_that_ps_would_show_is_reported(problems, address):
    expect(problems(f"command = 'true -b {address}'"), "program.secret-argument")


def test_a_file_that_all_can_read_is_reported_only_if_it_has_a_secret(check, short_path):
    file = short_path / "shop.env"
    file.write_text("BROKER_URL=redis://broker")
    file.chmod(0o644)
    short_path.chmod(0o755)
    lines = f"{PROCESS}[targets.shop]\ncommand = 'true'\nenvironment_file = '{file}'"
    assert check(lines) == []
    file.write_text("BROKER_URL=redis://:hunter2@broker")
    assert [one["code"] for one in check(lines)] == ["secret.open"]


def test_variables_that_apptainer_cannot_set_are_reported(problems):
    found = problems(
        "machine_model = 'apptainer'\nroot_image = 'docker://shop:1'\nenvironment = ['HOME=/a', 'a.b=c']"
    )
    expect([one for one in found if one["code"] == "apptainer.cannot-set"], "apptainer.cannot-set")


@pytest.mark.parametrize(("line", "warnings"), [("", 1), ("process_user = 'nobody'", 0)])
def test_an_images_user_is_reported_for_apptainer_until_the_target_names_one(
    problems, tmp_path, line, warnings
):
    config = b'{"User": "shop"}'
    header = struct.pack("<32x10s46xqq", b"SIF_MAGIC", 1, 104)
    descriptor = struct.pack("<17xqQ40x128s384x", 104 + 585, len(config), b"oci-config.json")
    (tmp_path / "shop.sif").write_bytes(header + descriptor + config)
    found = problems(f"machine_model = 'apptainer'\nroot_image = '{tmp_path}/shop.sif'\n{line}")
    assert [one["code"] for one in found].count("apptainer.no-user") == warnings


@pytest.mark.medium
@pytest.mark.parametrize("seconds", [0, 120])
def test_the_effect_of_a_queue_that_does_not_answer_depends_on_whether_workers_stay(problems, seconds):
    expect(problems(f"command = 'true'\nidle_seconds = {seconds}\n{queue('rq')}"), "queue.unreachable")


@pytest.mark.medium
@pytest.mark.parametrize(
    ("kind", "more", "line", "is_reported"),
    [
        ("celery", "", "", True),
        ("dramatiq", "", "", True),
        ("celery", ", management_url = 'http://127.0.0.1:1'", "", False),
        ("celery", "", "spare_machines = 1", False),
        ("celery", "", "min_machines_running = 1", False),
        ("rabbitmq", ", name = 'jobs'", "", False),
    ],
)
def test_workers_that_would_return_delayed_jobs_to_rabbitmq_are_reported(
    problems, tmp_path, kind, more, line, is_reported
):
    file = tmp_path / "etc/shop.env"
    file.write_text(file.read_text().replace("redis:", "amqp:"))
    found = problems(f"command = 'true'\n{line}\n{queue(kind, more)}")
    others = {"queue.unreachable", "worker.repeats-jobs"}
    expect([one for one in found if one["code"] not in others], *["queue.no-management"] * is_reported)


def test_a_worker_whose_stop_would_lose_its_job_is_reported_without_a_queue(problems):
    found = problems("command = 'env sidekiq -t 600'\ngrace_seconds = 60\nmin_machines_running = 1")
    expect(found, "worker.grace-too-short")


def advice(problems, command, kind, more=""):
    found = problems(f"command = {json.dumps(command)}\n{queue(kind, more)}")
    return [one for one in found if one["key"] == "targets.shop.command"]


ADVICE = {
    "plain celery": ("env celery -A shop worker", "celery", "queue.celery-flags"),
    "celery in a shell": (
        "sh -c 'celery worker --disable-prefetch --without-mingle'",
        "celery",
        "queue.celery-flags",
    ),
    "other queues": (f"env celery -A shop worker -Q mail,celery {GOOD_FLAGS}", "celery", "queue.other-names"),
    "plain rq": ("env rq worker default", "rq", "queue.rq-scheduler"),
}


@pytest.mark.medium
@pytest.mark.parametrize("case", ADVICE)
def test_a_workers_missing_or_wrong_flags_are_named(problems, case):
    command, kind, code = ADVICE[case]
    expect(advice(problems, command, kind), code)


@pytest.mark.medium
@pytest.mark.parametrize(
    ("command", "kind"),
    [
        (f"env celery -A worker worker {GOOD_FLAGS} --queues=b,a", "celery"),
        (f"env celery worker {GOOD_FLAGS} -Q ${{QUEUES:-a}}", "celery"),
        ("env rq worker --with-scheduler a b", "rq"),
        ("env /srv/celery/worker.sh", "celery"),
    ],
)
def test_a_worker_with_the_right_flags_or_behind_a_script_gets_no_advice(problems, command, kind):
    assert advice(problems, command, kind, ", name = ['a', 'b']") == []


UNSEEN = {
    "--without-heartbeat": "queue.no-heartbeat",
    "-n worker1": "queue.hidden-host-name",
    "--hostname=mail@shop.example.org": "queue.hidden-host-name",
    "-P solo": "queue.solo-pool",
}


@pytest.mark.medium
@pytest.mark.parametrize("flag", UNSEEN)
def test_a_flag_that_hides_what_celery_does_is_named(problems, tmp_path, flag):
    command = f"env celery -A shop worker {GOOD_FLAGS} {flag}"
    expect(advice(problems, command, "celery"), UNSEEN[flag])
    file = tmp_path / "etc/shop.env"
    file.write_text(file.read_text().replace("redis:", "amqp:"))
    assert UNSEEN[flag] not in [one["code"] for one in advice(problems, command, "celery")]


@pytest.mark.medium
@pytest.mark.parametrize("name", ["worker1@%h", "%n", "mail@", "${VACNET_MACHINE_NAME}"])
def test_a_name_that_shows_the_machine_gets_no_advice(problems, name):
    assert advice(problems, f"env celery -A shop worker {GOOD_FLAGS} -n {name}", "celery") == []


@pytest.mark.medium
def test_a_variable_that_hides_the_host_name_of_sidekiq_is_named(problems):
    found = problems(f"command = 'true'\nenvironment = {{ DYNO = 'worker.1' }}\n{queue('sidekiq')}")
    expect([one for one in found if one["code"] != "queue.unreachable"], "queue.hidden-host-name")
