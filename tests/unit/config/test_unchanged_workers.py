"""The options for a program that runs as it is: `command`, its variables, `queue` and `idle_seconds`."""

import json

import pytest

from tests import wording
from tests.builders import make_settings
from tests.unit.config import test_pipe
from tests.unit.config.test_settings import SPACE, read
from vacnet.config.engines import Model
from vacnet.config.libraries.kinds import QueueKind
from vacnet.config.model import Proof
from vacnet.config.queue import QUEUE, Sentinels, Service
from vacnet.config.show import effective

COMMAND = "command = 'worker'\n"
IMAGE = "root_image = 'docker://shop:1'\n"
VM = "machine_model = 'vm'\nroot_image = 'https://images.example.org/disk'\n"
COUNT = "queue = { kind = 'celery', url = 'redis://broker' }\n"
MINIMUM = "min_machines_running = 2\n"


def target(lines):
    return make_settings(f"[targets.shop]\n{lines}\n").targets[0]


def refusal(lines):
    """Return the only problem of a target, and check its wording."""
    parsed = read(f"{SPACE}[targets.shop]\n{lines}\n")
    assert parsed.settings is None
    (problem,) = parsed.problems
    assert "hunter2" not in str(problem)
    wording.check(problem, hide=[", ".join(QueueKind)])  # so that a new kind changes no recording
    return problem


# --- the program ------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("written", "words"),
    [
        ("run  -n 'a b' \"c d\" e\\ f ''", ("run", "-n", "a b", "c d", "e f", "")),
        ("run \\\n  -n\n  2", ("run", "-n", "2")),
        ("sh -c 'a && b >log; $(c)'", ("sh", "-c", "a && b >log; $(c)")),
        ("run amqp://a;amqp://b?c=1&d=2 #e", ("run", "amqp://a;amqp://b?c=1&d=2", "#e")),
        (["run", "a && b", 2], ("run", "a && b", "2")),
    ],
)
def test_a_line_is_split_as_a_shell_would_and_a_list_is_kept(written, words):
    assert target(f"command = {json.dumps(written)}").command == words


@pytest.mark.parametrize("rest", ["&& b", "a&&b", "| b", ">log", "2>&1", "a; b", "&", "$(nproc)", "`nproc`"])
def test_a_line_that_needs_a_shell_is_refused(rest):
    (problem,) = read(f"{SPACE}[targets.shop]\n{IMAGE}command = 'run {rest}'").problems
    assert problem.code == "value.invalid"


def test_a_command_runs_on_the_host_unless_there_is_an_image():
    assert target(COMMAND).machine_model is Model.PROCESS
    assert target(COMMAND + IMAGE).machine_model is Model.DOCKER


@pytest.mark.parametrize("written", ["{ A = 'b=c', N = 2, ON = true }", "['A=b=c', 'N=2', 'ON=true']"])
def test_environment_is_a_table_or_a_list(written):
    assert target(f"{COMMAND}environment = {written}").environment == {"A": "b=c", "N": "2", "ON": "true"}


def test_a_signal_and_a_file_may_be_written_as_in_compose():
    shop = target(f"{COMMAND}stop_signal = 'int'\nenvironment_file = './.env'")
    assert shop.stop_signal == "SIGINT"
    assert shop.environment_file == ".env"


BAD_VALUES = {
    "shell": "command = 'cd /srv && run hunter2'",
    "open quote": "command = 'run \"hunter2'",
    "variable first": "command = 'KEY=hunter2 run'",
    "only a name": "environment = ['A', 'KEY=hunter2']",
    "relative directory": "working_directory = 'srv'",
    "signal that kills": "stop_signal = 'SIGKILL'",
    "queue as text": "queue = 'redis://:hunter2@broker'",
    "no kind": "queue = { url = 'redis://:hunter2@broker' }",
    "unknown kind": "queue = { kind = 'abacus', url = 'redis://:hunter2@broker' }",
    "key of another kind": "queue = { kind = 'rq', url = 'redis://broker', token = 'hunter2' }",
    "other broker": "queue = { kind = 'rq', url = 'amqp://:hunter2@broker' }",
    "unsupported broker": "queue = { kind = 'celery', url = 'sqs://key:hunter2@' }",
    "slash in password": "queue = { kind = 'rq', url = 'redis://:12/hunter2@broker' }",
    "no master": "queue = { kind = 'rq', url = 'sentinel://:hunter2@a' }",
    "no sentinel": "queue = { kind = 'rq', url = 'redis://:hunter2@a', master_name = 'main' }",
    "not all sentinels": "queue = { kind = 'rq', url = 'sentinel://a;redis://b', master_name = 'main' }",
    "tls as text": "queue = { kind = 'rq', url = 'sentinel://a', master_name = 'm', sentinel_tls = 'no' }",
    "database by name": "queue = { kind = 'rq', url = 'redis://broker/hunter2' }",
    "blank check": "worker_health_command = ' '",
    "check in two lines": "worker_health_command = ['CMD-SHELL', 'ping', 'hunter2']",
    "no name": "queue = { kind = 'bullmq', url = 'redis://broker' }",
    "management": "queue = { kind = 'celery', url = 'amqp://broker', management_url = 'broker:15672' }",
}


@pytest.mark.parametrize("case", BAD_VALUES)
def test_a_bad_value_is_refused_without_quoting_a_secret(case):
    line = BAD_VALUES[case]
    assert refusal(IMAGE + line).key == f"targets.shop.{line.split()[0]}"


CONTRADICTIONS = {
    "target.not-for-vm": f"{VM}environment_file = 'shop.env'",
    "target.no-user-data": "machine_model = 'process'",
    "target.two-commands": f"{IMAGE}{COMMAND}container_command = '/init'",
    "target.two-counts": f"{COMMAND}{COUNT}work_command = '/bin/count'",
    "target.idle-needs-count": f"{COMMAND}idle_seconds = 60",
    "target.idle-on-vm": f"{VM}{COUNT}idle_seconds = 60",
    "target.idle-and-find-work": f"{COMMAND}{COUNT}find_work_seconds = 60",
    "target.minimum-not-long-running": f"{COMMAND}{MINIMUM}idle_seconds = 0",
    "target.max-below-min": f"{COMMAND}{MINIMUM}max_machines_running = 1",
    "target.check-on-vm": f"{VM}worker_health_command = 'true'",
    "target.check-not-long-running": f"{COMMAND}worker_health_command = 'true'",
}


@pytest.mark.parametrize("code", CONTRADICTIONS)
def test_options_that_contradict_each_other_are_refused(code):
    assert refusal(CONTRADICTIONS[code]).code == code


@pytest.mark.parametrize(
    ("written", "command"),
    [
        ("'ping || exit 1'", ("/bin/sh", "-c", "ping || exit 1")),
        ("['CMD-SHELL', 'A=1 ping']", ("/bin/sh", "-c", "A=1 ping")),
        ("['CMD', 'ping', '-c', 1]", ("ping", "-c", "1")),
        ("['ping', 'a b']", ("ping", "a b")),
        ("['NONE']", ()),
        ("''", ()),
    ],
)
def test_a_health_check_can_be_written_as_in_compose(written, command):
    assert target(f"{COMMAND}{MINIMUM}worker_health_command = {written}").worker_health_command == command


def test_virtual_machines_cannot_have_a_minimum():
    assert refusal(VM + MINIMUM).code == "target.minimum-not-long-running"


def test_the_caps_must_have_room_for_the_minimum():
    large = f"{COMMAND}{MINIMUM}min_processors = 4\nmax_machines_running = 2\n"
    assert target(f"{large}max_processors_running = 8").min_machines_running == 2
    assert refusal(f"{large}max_processors_running = 7").code == "target.max-below-min"


# --- the queue --------------------------------------------------------------------------------------


def test_an_address_gives_its_parts_decoded_and_the_usual_port():
    first, second = QUEUE(
        {"kind": "celery", "url": "amqps://me:a%2Fb;c@[::1]/shop; redis://other;"}
    ).servers()
    assert first.service is Service.AMQP
    assert first.has_tls
    assert first.host == "::1"
    assert first.port == 5671
    assert first.password == "a/b;c"  # noqa: S105
    assert first.database == "shop"
    assert second.port == 6379


def test_sentinels_are_one_server_with_the_login_and_database_of_the_first_address():
    url = "sentinel://me:one@a/2;sentinel://b:5000/3"
    (master,) = QUEUE({"kind": "celery", "url": url, "master_name": "main"}).servers()
    assert (master.user, master.password, master.database) == ("me", "one", "2")
    assert master.sentinels == Sentinels((("a", 26379), ("b", 5000)), "main", "", "", has_tls=False)


def test_the_masters_of_one_address_are_told_apart():
    queues = [QUEUE({"kind": "rq", "url": "sentinel://a", "master_name": name}) for name in ("one", "two")]
    assert len({queue.servers()[0].url for queue in queues}) == 2


def test_names_come_from_variables_lists_and_commas_each_once():
    queue = QUEUE({"kind": "rq", "url": "${URL}", "name": ["high", "${MORE}"]})
    assert queue.expanded({"URL": "redis://broker", "MORE": "low, high,"}).names() == ("high", "low")


def test_an_empty_table_undoes_the_queue_of_defaults():
    assert make_settings(f"[defaults]\n{COUNT}[targets.shop]\n{COMMAND}queue = {{}}").targets[0].queue is None


@pytest.mark.parametrize(
    ("keys", "secrets"),
    [
        (
            {"url": "amqp://a:5672;amqp://me:one;two@b", "management_url": "http://me:x%21@b"},
            {"one;two", "x%21", "x!"},
        ),
        ({"url": "unix:///run/redis?db=1&password=one"}, {"one"}),
        ({"url": "sentinel://:one@a", "master_name": "main", "sentinel_password": "two"}, {"one", "two"}),
        ({"url": "redis://:${PASSWORD}@broker"}, set()),
        ({"kind": "sidekiq", "url": "redis://one@broker"}, {"one"}),
    ],
)
def test_the_secrets_of_a_queue_are_those_written_in_it(keys, secrets):
    assert QUEUE({"kind": "celery", **keys}).secrets() == secrets


# --- built-in values --------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("lines", "seconds"),
    [
        (COMMAND + COUNT, 120),
        (f"{IMAGE}work_command = '/bin/count'", 120),
        (f"{COMMAND}{COUNT}idle_seconds = 0", 0),
        (COMMAND, 0),
        (COMMAND + MINIMUM, 120),
        (f"{IMAGE}{COUNT}user_data = 'run.sh'", 0),
        (f"{IMAGE}{COUNT}container_command = '/init'", 0),
    ],
)
def test_workers_stay_by_default_only_with_a_count_or_minimum_and_a_program_that_runs_as_it_is(
    lines, seconds
):
    assert target(lines).idle_seconds == seconds


def test_workers_that_stay_need_no_proof_and_are_not_killed_by_the_built_in_lifetime():
    shop = target(f"{COMMAND}{COUNT}spare_machines = 1")
    assert shop.proof is Proof.FIZZLE
    assert shop.fizzle_seconds == 30
    assert shop.min_wallclock_seconds == 600
    assert shop.outlives_deadline


def test_written_values_replace_those_for_workers_that_stay():
    shop = target(f"{COMMAND}{COUNT}fizzle_seconds = 90\nmax_wallclock_seconds = 300")
    assert shop.fizzle_seconds == 90
    assert shop.min_wallclock_seconds == 300
    assert not shop.outlives_deadline


# --- pipes and secrets ------------------------------------------------------------------------------

OF_THE_SITE = {
    "command": "worker",
    "environment": ["A=b"],
    "environment_file": "/etc/shop.env",
    "working_directory": "/srv",
    "stop_signal": "SIGINT",
    "idle_seconds": 60,
    "min_machines_running": 1,
}


def options_set(shop):
    return [option for option in (*OF_THE_SITE, "queue") if getattr(shop, option)]


def test_a_pipe_cannot_set_these_options():
    queue = {"kind": "rq", "url": "redis://broker"}
    (shop,) = test_pipe.read({**test_pipe.ENTRY, **OF_THE_SITE, "queue": queue}).targets
    assert options_set(shop) == []


def test_a_pipe_cannot_set_a_minimum():
    (shop,) = test_pipe.read({**test_pipe.ENTRY, "min_machines_running": 1}).targets
    assert shop.min_machines_running == 0


def test_these_options_in_defaults_do_not_reach_a_pipes_target():
    lines = "".join(f"{option} = {json.dumps(value)}\n" for option, value in OF_THE_SITE.items())
    assert options_set(test_pipe.one(test_pipe.settings(f"[defaults]\n{lines}{COUNT}"))) == []


@pytest.mark.parametrize("section", ["", "[targets.vo-a]\n"])
def test_a_pipes_target_with_a_file_of_variables_is_left_out(section):
    parsed = test_pipe.read(test_pipe.ENTRY, site=test_pipe.settings(f"{section}environment_file = 'a.env'"))
    assert parsed.targets == ()
    assert [problem.code for problem in parsed.quarantined] == ["target.file-for-pipe"]
    wording.check(parsed.quarantined)


WITH_SECRET = {
    "environment": "environment = { ANY = 'SECRET' }",
    "command": "command = 'run -b redis://:SECRET@broker'",
    "password": "queue = { kind = 'celery', url = 'amqp://me:SECRET@a;amqp://me:SECRET@b' }",
    "management": "queue = { kind = 'celery', url = 'amqp://a', management_url = 'http://me:SECRET@a' }",
    "query": "queue = { kind = 'rq', url = 'unix:///run/redis?password=a@SECRET' }",
    "sentinel": "queue = { kind = 'rq', url = '${URL}', master_name = 'm', sentinel_password = 'SECRET' }",
    "token": "queue = { kind = 'http', url = 'https://a', token = 'SECRET' }",
}


@pytest.mark.parametrize("case", WITH_SECRET)
def test_a_secret_changes_no_digest_and_is_not_shown(case):
    pipe = f"[pipes.vo]\nvacuum_pipe_url = '{test_pipe.URL}'\n"
    heads = ("[defaults]\n", f"[targets.shop]\n{IMAGE}", pipe, "[targets.vo-a]\n")
    text = "".join(f"{head}{WITH_SECRET[case]}\n" for head in heads)
    one, other = (make_settings(text.replace("SECRET", secret)) for secret in ("hunter2", "other"))
    assert one.targets[0].digest() == other.targets[0].digest()
    assert one.digest() == other.digest()
    assert "hunter2" not in str(list(effective(one, one.targets)))


@pytest.mark.parametrize(
    "line", ["command = 'other'", "environment = { A = '' }", COUNT.replace("broker", "b")]
)
def test_what_is_not_secret_changes_the_digest(line):
    defaults = f"[defaults]\n{COMMAND}{COUNT}[targets.shop]\n"
    assert make_settings(defaults + line).digest() != make_settings(defaults).digest()
