"""A real factory and the commands, with a `queue`."""

import json
import subprocess
import tarfile

import pytest

from tests.integration.queues.applications import Application
from tests.integration.queues.brokers import PASSWORD, Redis
from tools.space.space import COMMAND
from vacnet.api.rules import Rule

pytestmark = pytest.mark.engine("redis")
TARGET = '[targets.shop]\ntarget_share = 1\nmachine_model = "process"\n'


def vacnet(factory, *words):
    done = subprocess.run(
        [*COMMAND[:-2], *words, "--config", factory.config],
        capture_output=True,
        encoding="utf-8",
        check=False,
    )
    return done.stdout + done.stderr


def waiting(factory):
    return factory.space().targets[0].waiting


@pytest.mark.slow
def test_health_reports_jobs_at_the_second_address_and_why_names_the_queue(site):
    first, second = Redis(site), Redis(site)
    second.run("lpush", "mail", "one")
    site.start(f"""{TARGET}command = "/bin/sleep 600"
        work_seconds = 2
        queue = {{ kind = "list", url = "{first.url};{second.url}", name = "mail" }}""")
    (factory,) = site.factories
    site.wait(lambda: "address 2" in vacnet(factory, "health"), "health warns")
    assert '"mail"' in vacnet(factory, "why", "shop")


@pytest.mark.slow
@pytest.mark.engine("workers")
def test_a_new_task_starts_a_machine_without_waiting_for_the_next_question(site):
    app = Application(site, "celery", Redis(site).url)
    site.start(f"""{TARGET}command = "/bin/sleep 600"
        work_seconds = 3600
        environment = {{ BROKER_URL = "{app.url}" }}
        queue = {{ kind = "celery", url = "${{BROKER_URL}}" }}""")
    site.wait(lambda: waiting(site.factories[0]) == 0, "the queue is asked")
    assert not site.machines()
    app.submit()
    site.wait(site.machines, "a machine starts")


@pytest.mark.slow
@pytest.mark.parametrize("is_in_file", [True, False])
def test_a_wrong_password_is_named_and_shown_nowhere(site, is_in_file):
    redis, file = Redis(site), site.directory / "shop.env"
    file.write_text(f"BROKER_URL={redis.url}" if is_in_file else "")
    redis.run("lpush", "jobs", "one")
    site.start(f"""{TARGET}command = "/bin/sleep 600"
        environment_file = "{file}"
        queue = {{ kind = "list", url = "{"${BROKER_URL}" if is_in_file else redis.url}", name = "jobs" }}
        [runtimes]
        docker.socket = "unix://{site.directory}/none"
        libvirt.uri = "qemu+unix:///system?socket={site.directory}/none"
        """)
    (factory,) = site.factories
    site.wait(site.machines, "a machine starts")
    redis.change_password("another")
    site.wait(lambda: "queues.bad" in factory.log.read_text(), "the factory warns")
    problems = json.loads(vacnet(factory, "config", "check", "--json"))["problems"]
    assert ("targets.shop.queue", "queue.wrong-password") in [(one["key"], one["code"]) for one in problems]
    vacnet(factory, "support", site.directory / "support.tgz")
    with tarfile.open(site.directory / "support.tgz") as archive:
        shown = {one.name: archive.extractfile(one).read() for one in archive}
    shown |= {line: vacnet(factory, *line.split()).encode() for line in ("config show", "health --space")}
    shown |= {path: path.read_bytes() for path in (factory.log, *factory.state.rglob("*")) if path.is_file()}
    if not is_in_file:
        assert b"redis://***@" in shown["config show"]
    assert [where for where, content in shown.items() if PASSWORD.encode() in content] == []


@pytest.mark.slow
def test_why_shows_the_last_lines_of_a_worker_that_crashes_at_its_start(site):
    redis = Redis(site)
    redis.run("lpush", "jobs", "one")
    site.start(f"""{TARGET}command = "/usr/bin/python3 -c 'import shop'"
        queue = {{ kind = "list", url = "{redis.url}", name = "jobs" }}""")
    (factory,) = site.factories
    site.wait(lambda: "ModuleNotFoundError" in vacnet(factory, "why", "shop"), "why shows the error")


@pytest.mark.slow
def test_why_does_not_call_a_queue_served_that_rejects_the_password(site):
    redis = Redis(site)
    redis.run("lpush", "jobs", "one", "two")
    site.start(f"""{TARGET}command = "/bin/sleep 600"
        queue = {{ kind = "list", url = "{redis.url.replace(PASSWORD, "wrong")}", name = "jobs" }}""")
    (factory,) = site.factories
    site.wait(site.machines, "one worker starts without a count")
    site.wait(lambda: factory.space().targets[0].here_rule.startswith("queue."), "the queue decides")
    assert factory.space().targets[0].here_rule == Rule.QUEUE_UNANSWERED
    assert f"({Rule.QUEUE_UNANSWERED})" in vacnet(factory, "why", "shop")
