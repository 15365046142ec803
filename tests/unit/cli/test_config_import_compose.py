"""`vacnet config import --service` on the JSON that Compose writes. Compose itself is not run here."""

import json
import re
import stat
import time

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests import wording
from vacnet.config.compose.convert import convert
from vacnet.config.compose.draft import Draft
from vacnet.config.compose.project import Project
from vacnet.config.other_readers import find_differences
from vacnet.config.variables import parse_variables
from vacnet.exits import Exit
from vacnet.host.load_config import load_config
from vacnet.machines.environment import read_launch, read_variables

REDIS = {"image": "redis", "networks": {"default": None}}
PUBLISHED = REDIS | {"ports": [{"target": 6379, "published": "16379", "protocol": "tcp"}]}
ANONYMOUS = {"type": "volume", "target": "/app/node_modules"}
OUTSIDE = "redis://:hunter2@redis.example.org"


class Importer:
    def __init__(self, vacnet, home):
        self.vacnet, self.etc, self.file = vacnet, home / "etc", home / "project.json"
        vacnet("config", "init", "--config", self.etc, "--space", "test.example")

    def write(self, worker, redis=REDIS, **top):
        services = {"worker": {"image": "shop:1", "command": None, **worker}, "redis": redis}
        self.file.write_text(json.dumps({"name": "shop", "services": services, **top}))

    def run(self, *flags, service="worker"):
        return self.vacnet("config", "import", self.file, "--to", self.etc, "--service", service, *flags)

    def __call__(self, worker, **more):
        """Import a service, and return its target."""
        self.write(worker, **more)
        self.done = self.run("--json")
        self.notes = json.loads(self.done.stdout)["problems"]
        self.text = (self.etc / "conf.d/worker.toml").read_text()
        loaded = load_config(self.etc)
        assert loaded.settings, loaded.problems
        return loaded.settings.targets[0]

    def keys(self, code):
        return [note["key"].removeprefix("services.worker.") for note in self.notes if note["code"] == code]

    def files(self):
        return {file.name: file.read_bytes() for file in (self.etc / "conf.d").iterdir()}


def codes(keys, service="worker"):
    """Return the codes of the notes on a service."""
    project = Project("shop", {service: {"image": "shop:1", **keys}})
    draft = convert(project, service, name="worker", file="file", opens_engine=lambda _: False)
    return {note.code for note in draft.notes}


@pytest.fixture
def imported(vacnet, tmp_path):
    return Importer(vacnet, tmp_path)


@pytest.mark.parametrize(
    ("keys", "fields"),
    [
        ({"entrypoint": ["/a", "b c"], "command": ["d"]}, {"command_line": ("/a", "b c", "d")}),
        ({"entrypoint": [], "command": ["d"]}, {"entrypoint": ()}),
        ({"user": "1:2", "init": True}, {"container_user": "1:2", "init": True}),
        (
            {"working_dir": "/app", "stop_signal": "SIGINT"},
            {"working_directory": "/app", "stop_signal": "SIGINT"},
        ),
        ({"stop_grace_period": "1m30.5s"}, {"grace_seconds": 91}),
        ({"image": None, "build": {"context": "/a"}}, {"root_image": "docker://shop-worker"}),
        (
            {"cpus": 1.5, "mem_limit": "3221225472"},
            {"min_processors": 2, "memory_bytes_per_processor": 3 << 29},
        ),
        ({"deploy": {"replicas": 3}}, {"min_machines_running": 3, "is_long_running": True}),
        ({"gpus": [{"count": 2}]}, {"gpus": 2}),
        ({"network_mode": "host"}, {"docker_network": "host"}),
        ({"networks": {"default": None}}, {"docker_network": "shop_default"}),
        ({"tmpfs": ["/run:size=1m"]}, {"tmp_binds": ("/run",)}),
        ({"entrypoint": [""], "command": ["d"]}, {"entrypoint": ()}),
        ({"entrypoint": ["/a"], "command": []}, {"command_line": ("/a",)}),
        ({"security_opt": ["no-new-privileges:true"]}, {"allow_new_privileges": False}),
        (
            {"healthcheck": {"test": ["CMD-SHELL", "echo $$$$"], "interval": "5s", "start_period": "2m0s"}},
            {
                "worker_health_command": ("/bin/sh", "-c", "echo $$$$"),
                "worker_health_seconds": 5,
                "fizzle_seconds": 120,
            },
        ),
    ],
)
def test_a_key_is_carried_over(imported, keys, fields):
    target = imported(keys)
    assert {field: getattr(target, field) for field in fields} == fields
    assert (imported.keys("compose.not-carried"), imported.done.returncode) == ([], Exit.OK)


def test_volumes_and_secrets_become_mounts_under_the_engines_names(imported):
    volumes = [
        {
            "type": "bind",
            "source": "/srv/a.py",
            "target": "/a.py",
            "read_only": True,
            "bind": {"selinux": "Z"},
        },
        {"type": "volume", "source": "media", "target": "/media/", "volume": {}},
    ]
    top = {"volumes": {"media": {"name": "theirs"}}, "secrets": {"key": {"file": "/srv/key"}}}
    target = imported({"volumes": volumes, "secrets": [{"source": "key"}]}, **top)
    assert target.mounts == ("/srv/a.py:/a.py:ro,z", "theirs:/media", "/srv/key:/run/secrets/key:ro")
    assert len(imported.keys("compose.this-host-only")) == 2


@pytest.mark.parametrize(
    ("keys", "named", "blocks"),
    [
        ({"restart": "always", "ports": [{"target": 80}], "x-a": 1}, ["restart", "ports", "x-a"], False),
        ({"deploy": {"replicas": 1, "update_config": {"order": "a"}}}, ["deploy.update_config"], False),
        ({"healthcheck": {"test": ["CMD", "true"], "retries": 5}}, ["healthcheck.retries"], False),
        ({"networks": {"default": {"aliases": ["a"]}}}, ["networks.default.aliases"], False),
        ({"environment": {"FROM_SHELL": None}}, ["environment.FROM_SHELL"], False),
        ({"volumes": [ANONYMOUS]}, ["volumes.0"], False),
        ({"volumes": [ANONYMOUS, {"type": "bind", "source": "/srv", "target": "/app"}]}, ["volumes.0"], True),
        ({"privileged": True}, ["privileged"], True),
        ({"of_the_future": {"restart": 1}}, ["of_the_future"], True),
        ({"network_mode": "service:redis"}, ["network_mode"], True),
        (
            {"networks": {"a": None, "default": None}, "depends_on": {"redis": {"a": 1}}},
            ["networks.a", "depends_on"],
            True,
        ),
        ({"environment": {"A:B": "c"}}, ["environment.A:B"], True),
        ({"stop_signal": "SIGKILL"}, ["stop_signal"], True),
        ({"entrypoint": []}, ["entrypoint"], True),
        ({"configs": [{"source": "inline"}]}, ["configs.0"], True),
        ({"volumes": [{"type": "bind", "source": "/a:b", "target": "/b"}]}, ["volumes.0"], True),
        (
            {"volumes": [{"type": "volume", "source": "aa", "target": "/a", "volume": {"subpath": "b"}}]},
            ["volumes.0"],
            True,
        ),
    ],
)
def test_each_other_key_is_named_and_one_that_may_be_essential_holds_the_target(
    imported, keys, named, blocks
):
    target = imported(keys)
    assert imported.keys("compose.not-carried") == named
    assert (target.target_share, imported.done.returncode) == (
        (0, Exit.BAD_SETTINGS) if blocks else (1, Exit.OK)
    )
    assert all(note["remedy"] for note in imported.notes)


def test_the_socket_of_an_engine_is_commented_out(imported):
    socket = "/var/run/docker.sock"
    target = imported({"volumes": [{"type": "bind", "source": socket, "target": socket}]})
    assert (target.mounts, target.target_share) == ((), 0)
    assert f'# "{socket}:{socket}",' in imported.text


def test_secrets_stand_only_in_the_environment_file_and_reach_the_worker(imported):
    command = ["sh", "-c", "run --key=hunter2-key '$$A' amqp://a:hunter2@b"]
    target = imported({"command": command, "environment": {"API_KEY": "hunter2-key"}})
    assert read_launch(target).command == ("sh", "-c", "run --key=hunter2-key '$A' amqp://a:hunter2@b")
    assert "hunter2" not in imported.text + imported.done.stdout + imported.done.stderr
    assert {stat.S_IMODE(file.stat().st_mode) for file in (imported.etc / "conf.d").iterdir()} == {0o600}


@given(st.text(st.sampled_from("a$'\"\\\n\r\t #{}=é\u2018\x1a\ufeff")))
def test_any_value_survives_the_environment_file_without_a_warning(value):
    draft = Draft(Project("shop", {"worker": {}}), "worker", "file")
    draft.set_variable("PASSWORD", value)
    data = draft.variables_text().encode()
    assert (parse_variables(data, {}), list(find_differences(data, ()))) == ({"PASSWORD": value}, [])


def test_text_from_the_project_cannot_add_settings(imported):
    target = imported({"a\nallow_containers = true\n": 1, "command": ['"\nb = "\x7f']})
    assert (target.allow_containers, target.command) == (False, ('"\nb = "\x7f',))


# --- the queue --------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("command", "variable", "kind", "names", "minimum"),
    [
        ("celery -A a worker -Q a,b", "CELERY_BROKER_URL", "celery", ("a", "b"), 0),
        (
            "sh|-c|migrate && exec /bin/celery worker --queues=$$QUEUES; true",
            "BROKER_URL",
            "celery",
            ("mail",),
            0,
        ),
        (f"python -m celery -b {OUTSIDE} worker -Qa", "OTHER", "celery", ("a",), 0),
        ("celery -A a worker", "CELERY_BROKER_URL", "celery", ("celery",), 2),
        ("celery -A a worker -Q a", "CACHE_URL", "celery", ("a",), 2),
        ("/start-worker.sh", "APP_CELERY_BROKER_URL", "celery", ("celery",), 2),
        ("celery worker", "AIRFLOW__CELERY__BROKER_URL", "celery", ("default",), 2),
        ("celery worker -q a", "AIRFLOW__CELERY__BROKER_URL", "celery", ("a",), 0),
        ("sh|-c|celery worker -Q $$IN_IMAGE", "BROKER_URL", "celery", ("celery",), 2),
        ("sh|-c|celery worker -Q a & celery worker -Q b", "BROKER_URL", "celery", ("a",), 2),
        ("sh|-c|rq worker \\\n high >> /log 2>&1\necho ended", "RQ_REDIS_URL", "rq", ("high",), 0),
        (f"rq worker -s high --url {OUTSIDE} --name=a low", "OTHER", "rq", ("high", "low"), 0),
        ("manage.py rqworker high", "REDIS_URL", "rq", ("high",), 2),
        ("dramatiq app -Q a b --threads 2", "REDIS_URL", "dramatiq", ("a", "b"), 2),
        ("bundle exec sidekiq -q a,2 -q b", "REDIS_URL", "sidekiq", ("a", "b"), 2),
    ],
)
def test_a_queue_is_proposed_and_a_guess_keeps_the_workers(imported, command, variable, kind, names, minimum):
    words = command.split("|" if "|" in command else " ")
    target = imported({"command": words, "scale": 2, "environment": {variable: OUTSIDE, "QUEUES": "mail"}})
    queue = target.queue.expanded(read_variables(target))
    assert (queue.kind, queue.url, queue.names(), target.min_machines_running) == (
        kind,
        OUTSIDE,
        names,
        minimum,
    )
    assert "hunter2" not in imported.text


@pytest.mark.parametrize(
    ("command", "variables"),
    [
        ("node worker.js", {"REDIS_URL": OUTSIDE}),
        ("celery worker -Q a", {"BROKER_URL": "sqs://"}),
        ("celery worker -Q a", {"ONE": OUTSIDE, "OTHER": "redis://other"}),
    ],
)
def test_without_a_recognisable_queue_the_number_of_workers_is_fixed(imported, command, variables):
    target = imported({"command": command.split(), "environment": variables})
    assert (target.queue, target.min_machines_running) == (None, 1)


OTHER = "redis://other.example.org"
AIRFLOW_OPTIONS = "AIRFLOW__CELERY_BROKER_TRANSPORT_OPTIONS__"


@pytest.mark.parametrize(
    ("variables", "minimum"),
    [
        pytest.param({"CELERY_BROKER_URL": OUTSIDE, "BROKER_URL": OUTSIDE}, 0, id="they agree"),
        pytest.param({"CELERY_BROKER_READ_URL": OUTSIDE}, 0, id="one for reading"),
        pytest.param({"CELERY_BROKER_URL": OTHER, "BROKER_URL": OUTSIDE}, 1, id="they disagree"),
        pytest.param({"CELERY_BROKER_URL": OTHER, "CELERY_BROKER_READ_URL": OUTSIDE}, 1, id="two brokers"),
        pytest.param({"CELERY_BROKER_URL": OUTSIDE, "SHOP_REDIS_PREFIX": "a"}, 1, id="an unknown prefix"),
    ],
)
def test_the_broker_is_the_one_that_celery_prefers_and_doubt_keeps_the_worker(imported, variables, minimum):
    target = imported({"command": ["celery", "worker", "-Qa"], "environment": variables})
    assert target.queue.expanded(read_variables(target)).url == OUTSIDE
    assert target.min_machines_running == minimum


@pytest.mark.parametrize(
    ("command", "broker", "variable", "key"),
    [
        ("rq worker a", "RQ_REDIS_URL", "RQ_KEY_PREFIX", "prefix"),
        ("celery worker -q a", "AIRFLOW__CELERY__BROKER_URL", f"{AIRFLOW_OPTIONS}GLOBAL_KEYPREFIX", "prefix"),
        ("celery worker -q a", "AIRFLOW__CELERY__BROKER_URL", f"{AIRFLOW_OPTIONS}SEP", "sep"),
    ],
)
def test_a_variable_that_changes_the_keys_is_carried_over(imported, command, broker, variable, key):
    target = imported({"command": command.split(), "environment": {broker: OUTSIDE, variable: "shop"}})
    assert getattr(target.queue.expanded(read_variables(target)), key) == "shop"
    assert target.min_machines_running == 0


def test_a_prefix_that_the_command_sets_makes_the_queue_a_guess(imported):
    command = ["sh", "-c", "RQ_KEY_PREFIX=shop rq worker a"]
    assert imported({"command": command, "environment": {"RQ_REDIS_URL": OUTSIDE}}).min_machines_running == 1


@pytest.mark.parametrize("variables", [{}, {"RQ_REDIS_URL": OUTSIDE}], ids=["without a queue", "with one"])
def test_a_fixed_name_of_an_rq_worker_is_listed(imported, variables):
    imported({"command": ["rq", "worker", "--name", "mailer", "a"], "environment": variables})
    assert imported.keys("queue.fixed-name") == ["command"]


def test_a_service_that_only_shares_the_workers_variables_gets_no_queue(imported):
    imported.write(
        {}, redis=REDIS | {"command": ["triggerer"], "environment": {"CELERY_BROKER_URL": OUTSIDE}}
    )
    assert imported.run(service="redis").returncode == Exit.OK
    assert load_config(imported.etc).settings.targets[0].queue is None


def test_a_broker_in_separate_variables_is_put_together(imported):
    variables = {"REDIS_HOST": "redis.example.org", "REDIS_PASSWORD": "hunter2/"}
    target = imported({"command": ["sidekiq"], "environment": variables})
    (server,) = target.queue.expanded(read_variables(target)).servers()
    assert (server.host, server.password, "hunter2" in imported.text) == (*variables.values(), False)


@pytest.mark.parametrize(
    "command",
    [
        ["celery", "worker", "-Qa", "-Bl", "info"],
        ["sh", "-c", "celery worker -Qa \\\n -B"],
        ["/start-celerybeat.sh"],
    ],
)
def test_a_scheduler_runs_exactly_once_and_waits_for_the_old_one_to_be_stopped(imported, command):
    target = imported({"command": command, "environment": {"CELERY_BROKER_URL": OUTSIDE}})
    assert (target.min_machines_running, target.max_machines_running, target.target_share) == (1, 1, 0)


@pytest.mark.parametrize(
    ("service", "command", "is_scheduler"),
    [
        ("scheduler", "app run", True),
        ("shop_cron", "app run", True),
        ("micron", "app run", False),
        ("scheduled", "app run", False),
        ("with-scheduler", "rq worker -s", False),
        ("cron-worker", "app run", False),
    ],
)
def test_a_service_that_shows_no_worker_is_a_scheduler_by_its_name(service, command, is_scheduler):
    assert ("compose.scheduler" in codes({"command": command.split()}, service)) is is_scheduler


def test_a_service_with_several_copies_is_no_scheduler_by_its_name():
    assert "compose.scheduler" not in codes({"command": ["app", "run"], "scale": 3}, "scheduler")


@pytest.mark.parametrize(("replicas", "is_warned"), [(1, True), (2, False)])
def test_a_service_that_never_had_two_copies_is_warned_of_them(imported, replicas, is_warned):
    imported({"command": ["app", "run"], "scale": replicas})
    assert any("max_machines_running" in note["remedy"] for note in imported.notes) is is_warned


def test_a_service_that_is_turned_off_stays_off(imported):
    assert imported({"deploy": {"replicas": 0}}).target_share == 0


@pytest.mark.parametrize(
    ("address", "share"), [("http://worker:5679", 0), ("worker", 1), ("http://workers", 1)]
)
def test_a_worker_that_another_service_connects_to_is_held(imported, address, share):
    assert imported({}, redis=REDIS | {"environment": {"A": address}}).target_share == share


INSIDE = {
    "command": ["celery", "worker", "-Qa", "-c4"],
    "environment": {"BROKER_URL": "redis://:hunter2@redis/1"},
}


def test_the_factory_counts_at_the_brokers_published_port_and_the_worker_keeps_its_name(imported):
    target = imported(INSIDE | {"cpus": 2}, redis=PUBLISHED)
    variables = read_variables(target)
    assert target.queue.expanded(variables).url == "redis://:hunter2@127.0.0.1:16379/1"
    assert (variables["BROKER_URL"], target.slots_each) == ("redis://:hunter2@redis/1", 4)


def test_a_broker_that_the_host_cannot_reach_leaves_the_workers_running(imported):
    target = imported(INSIDE)
    assert (target.queue, target.min_machines_running, "# queue = " in imported.text) == (None, 1, True)


@pytest.mark.parametrize(("more", "master"), [({"REDIS_MASTER_NAME": "main"}, "main"), ({}, None)])
def test_a_queue_behind_sentinel_is_enabled_if_the_masters_name_is_known(imported, more, master):
    target = imported(INSIDE | {"environment": {"BROKER_URL": "sentinel://a;sentinel://b", **more}})
    assert (target.queue and target.queue.master_name, "master_name = " in imported.text) == (master, True)


def test_jobs_per_processor_is_commented_out_and_enabled_together_with_the_queue(imported):
    assert imported(INSIDE).jobs_per_processor == 0
    enabled = re.sub(r"(?m)^# (?=\w+ = )", "", imported.text)
    (imported.etc / "conf.d/worker.toml").write_text(enabled)
    (target,) = load_config(imported.etc).settings.targets
    assert (target.queue.names(), target.jobs_per_processor) == (("a",), 4)


# --- what is said -----------------------------------------------------------------------------------

NO_EVENTS, SLOW_START = "compose.no-task-events", "queue.celery-flags"


@pytest.mark.parametrize(
    ("flags", "broker", "expected"),
    [
        ("", "redis://redis", {NO_EVENTS, SLOW_START}),
        ("", OUTSIDE, {NO_EVENTS, SLOW_START}),
        ("", "", {NO_EVENTS}),
        ("", "amqp://rabbit.example.org", {SLOW_START}),
        ("-E", "redis://redis", {SLOW_START}),
        ("-E --without-mingle --disable-prefetch", "redis://redis", set()),
    ],
)
def test_the_flags_that_celery_lacks_are_listed_and_not_added(imported, flags, broker, expected):
    command = f"celery -A shop worker -Q a -c 2 {flags}".split()
    target = imported({"command": command, "environment": {"CELERY_BROKER_URL": broker}})
    assert {note["code"] for note in imported.notes if note["key"].endswith(".command")} == expected
    assert (list(target.command), target.target_share) == (command, 1)


@pytest.mark.parametrize(
    ("image", "other", "expected"),
    [
        ("shop:1", {"image": "shop:1", "build": {"context": "/a"}}, ["image"]),
        ("shop-redis:latest", {"build": {"context": "/a"}}, ["image"]),
        ("shop:1", {"image": "shop:2", "build": {"context": "/a"}}, []),
        ("shop:1", {"image": "shop:1"}, []),
    ],
)
def test_an_image_that_another_service_builds_is_listed_as_only_on_this_host(
    imported, image, other, expected
):
    imported({"image": image}, redis=other)
    assert imported.keys("compose.this-host-only") == expected


def test_the_output_and_the_file_list_what_differs(imported, tmp_path):
    media = {"type": "volume", "source": "media", "target": "/media"}
    more = {"privileged": True, "restart": "always", "build": {"context": "/a"}, "volumes": [media]}
    command = ["celery", "-A", "shop", "worker", "-Qa", "-c4"]
    imported.write(INSIDE | more | {"command": command, "networks": {"default": None}})
    done = imported.run()
    wording.check(
        (done.stderr + done.stdout + imported.files()["worker.toml"].decode()).replace(str(tmp_path), "")
    )


@pytest.mark.parametrize(
    "taken", ["conf.d/worker.toml", "conf.d/worker.env", "conf.d/a.toml", "files/worker/worker.env"]
)
def test_nothing_is_overwritten_or_merged(imported, taken):
    (imported.etc / taken).parent.mkdir(exist_ok=True)
    (imported.etc / taken).write_text("[targets.worker]\nroot_image = 'a'\n" * taken.endswith("a.toml"))
    imported.write(INSIDE)
    before = imported.files()
    assert (imported.run().returncode, imported.files()) == (Exit.FAILED, before)
    assert (imported.run("--force").returncode, imported.files()) == (Exit.WRONG_USE, before)
    assert imported.run("--name", "other").returncode == Exit.OK


def test_a_target_that_the_sites_defaults_contradict_is_not_written(imported):
    (imported.etc / "conf.d/a.toml").write_text("[defaults]\nmax_machines_running = 1\n")
    imported.write({"scale": 2})
    assert (imported.run().returncode, list(imported.files())) == (Exit.BAD_SETTINGS, ["a.toml"])


@pytest.mark.parametrize(
    ("text", "service", "exit_code"),
    [
        ("services:", "worker", Exit.BAD_SETTINGS),
        ("[" * 100_000, "worker", Exit.BAD_SETTINGS),
        ('{"name": "a", "services": {"worker": {"command": "hunter2 b"}}}', "worker", Exit.BAD_SETTINGS),
        ('{"name": "a", "services": {"worker": {}, "web": {}}}', "celery", Exit.NO_INPUT),
        ('{"name": "a", "services": {"worker": {}, "web": {}}}', "", Exit.WRONG_USE),
    ],
    ids=["yaml", "deep", "short-form", "unknown", "none"],
)
def test_bad_input_gets_an_error_and_nothing_is_written(imported, tmp_path, text, service, exit_code):
    imported.file.write_text(text)
    done = imported.run(service=service)
    assert (done.returncode, imported.files(), "hunter2" in done.stderr) == (exit_code, {}, False)
    if "[" not in text:  # Python's versions word that differently
        wording.check(done.stderr.replace(str(tmp_path), ""))


def test_a_missing_compose_is_named_with_the_way_around_it(vacnet, tmp_path):
    (tmp_path / "compose.yaml").touch()
    done = vacnet("config", "import", tmp_path / "compose.yaml", "--service", "a", PATH=str(tmp_path))
    assert done.returncode == Exit.FAILED
    wording.check(done.stderr)


@pytest.mark.parametrize(
    ("variables", "key"),
    [
        pytest.param({"A": "é" * 60_000}, "environment.A", id="too long"),
        pytest.param({f"A{number}": "x" * 90_000 for number in range(6)}, "environment", id="too many"),
    ],
)
def test_variables_that_no_worker_could_get_hold_the_target(imported, variables, key):
    assert imported({"environment": variables}).target_share == 0
    assert imported.keys("compose.not-carried") == [key]
    wording.check([note["text"] for note in imported.notes if note["code"] == "compose.not-carried"])


@pytest.mark.medium
@pytest.mark.parametrize(
    "keys",
    [
        pytest.param({"command": ["a" * 90_000]}, id="a long word"),
        pytest.param({"command": ["sh", "-c", "celery " * 14_000]}, id="a repeated program"),
        pytest.param({"volumes": [ANONYMOUS | {"target": f"/{at}"} for at in range(3000)]}, id="volumes"),
    ],
)
def test_a_huge_service_takes_little_time(keys):
    began = time.process_time()
    codes(keys)
    assert time.process_time() - began < 2


@pytest.mark.parametrize("service", ["", "other", "worker2"])
def test_the_names_of_services_cannot_control_the_terminal(imported, service):
    imported.file.write_text(json.dumps({"name": "a", "services": {"worker\x1b": {}}}))
    assert "worker\\x1b" in imported.run(service=service).stderr


@pytest.mark.parametrize(
    ("command", "is_advised"),
    [
        ("sidekiq", True),
        ("sidekiq -t 600", False),
        ("dramatiq app", True),
        ("dramatiq app --worker-shutdown-timeout 86400000", False),
    ],
)
def test_a_worker_without_a_shutdown_timeout_is_advised_one(imported, command, is_advised):
    imported({"command": command.split(), "environment": {"REDIS_URL": OUTSIDE}})
    notes = [one for one in imported.notes if one["key"] == "services.worker.command"]
    assert len(notes) == is_advised
    if is_advised:
        wording.check(f"{notes[0]['text']}; {notes[0]['remedy']}")
