"""Workers' output reaches a real journal and Docker's log drivers, and neither holds up a worker."""

import asyncio
import signal
import socket
import subprocess
from contextlib import ExitStack, closing
from pathlib import Path

import pytest

from tests import wording
from tests.engines.dockerd import Daemon
from tests.engines.journald import Journald
from tests.engines.network_of import network_of
from tests.engines.podman import private_podman
from tests.integration.docker.conftest import put_image
from tests.integration.docker.docker_site import PATIENCE_SECONDS, Site
from tools.space.space import COMMAND, Space
from tools.waiting import until
from vacnet.drivers.docker.api import Api
from vacnet.drivers.docker.logs import ELSEWHERE, ConsoleLogs
from vacnet.drivers.docker.status import Container

pytestmark = pytest.mark.engine("docker")
WITH_JOURNAL = pytest.mark.engine("journald")

WORK = """\
#!/bin/sh
cd "$JOBOUTPUTS"; touch job_started; echo began
until [ -e finish ]; do [ -e say ] && cat say && rm say; sleep 0.05; done
printf 'last words'
echo "200 done" >shutdown_message
"""
SETTINGS = """
[factory]
output_to_journal = {journal}
[runtimes.docker]
socket = "{socket}"
[targets.shop]
target_share = 1
user_data = "{work}"
max_machines_per_factory = 1
memory_per_processor = "64 MiB"
"""


class Host:
    """A factory with one worker, beside a private journal and an engine."""

    def __init__(self, stack, root, kind, *options, journal="true"):
        root.chmod(0o711)
        (root / "docker").mkdir()
        (root / "work").write_text(WORK)
        engine = stack.enter_context(closing(Daemon(root / "docker", options)))
        self.journal, address = Journald(engine.inside([])), engine.address
        self.journal.start()
        stack.callback(self.journal.stop)
        if kind == "docker":
            engine.start()
        elif kind == "podman":
            address = stack.enter_context(private_podman(root, engine.inside([])))
        fragment = SETTINGS.format(journal=journal, socket=address, work=root / "work")
        fragment += f'root_image = "docker://{put_image(address)}"' if kind != "process" else ""
        fragment += f'\nmachine_model = "{"process" if kind == "process" else "docker"}"'
        self.factory = stack.enter_context(Space.make(root / "s", 1, fragment=fragment)).member(1)
        self._command = [word for word in engine.inside(COMMAND) if word != "--net"]
        self.factory.start(self._command)
        until(self.lines, PATIENCE_SECONDS, "the journal has the first line")
        (self.worker,) = self.factory.client().machines().machines
        self.outputs = Path(self.worker.directory, "joboutputs")

    def restart(self):
        self.factory.start(self._command)

    def say(self, lines):
        (self.outputs / "new").write_text("".join(f"{line}\n" for line in lines))
        (self.outputs / "new").rename(self.outputs / "say")
        until(lambda: not (self.outputs / "say").exists(), PATIENCE_SECONDS, "the worker has said it")

    def lines(self, *matches):
        return [entry["MESSAGE"] for entry in self.journal.entries("VACNET_TARGET=shop", *matches)]

    def wait_for(self, lines):
        own = (f"VACNET_MACHINE={self.worker.id}", f"VACNET_NAME={self.worker.name}")
        until(lambda: lines[-1] in self.lines(*own), PATIENCE_SECONDS, "the journal has the last line")
        assert self.lines(*own) == lines

    def warnings(self):
        return [one for one in self.factory.client().space().warnings if "journal" in one]


@pytest.fixture
def stack(root):
    with ExitStack() as made:
        yield made


@WITH_JOURNAL
@pytest.mark.parametrize(
    "kind", ["process", "docker", pytest.param("podman", marks=pytest.mark.engine("podman"))]
)
def test_the_journal_gets_each_line_once_also_from_while_the_factory_was_stopped(stack, root, kind):
    host = Host(stack, root, kind)
    host.factory.stop()
    host.say(["meanwhile", "VACNET_TARGET=other"])
    (host.outputs / "finish").touch()
    host.restart()
    host.wait_for(["began", "meanwhile", "VACNET_TARGET=other", "last words"])


@WITH_JOURNAL
@pytest.mark.slow
def test_a_journal_that_hangs_or_is_away_holds_up_no_worker_and_gets_the_lines_later(stack, root):
    host, many = Host(stack, root, "process"), [f"line {number}".ljust(200, ".") for number in range(5000)]
    host.journal.process.send_signal(signal.SIGSTOP)
    stack.callback(host.journal.process.send_signal, signal.SIGCONT)
    host.say(many)
    until(host.warnings, PATIENCE_SECONDS, "the factory warns")
    wording.check(*host.warnings())
    host.journal.process.send_signal(signal.SIGCONT)
    host.wait_for(["began", *many])
    host.journal.stop()
    host.say(["later"])
    until(host.warnings, PATIENCE_SECONDS, "the factory warns again")
    host.journal.start()
    host.wait_for(["began", *many, "later"])
    until(lambda: not host.warnings(), PATIENCE_SECONDS, "the warning ends")


@WITH_JOURNAL
@pytest.mark.slow
@pytest.mark.parametrize("journal", ["false", "true"])
def test_dockers_journald_driver_gives_the_same_fields_and_no_line_twice(stack, root, journal):
    host = Host(stack, root, "docker", "--log-driver=journald", journal=journal)
    host.say(["next"])
    client = host.factory.client()
    until(lambda: b"next" in client.log_tail(host.worker.id, 9), PATIENCE_SECONDS, "vacnet has it too")
    host.say(["last"])
    host.wait_for(["began", "next", "last"])
    until(lambda: b"last" in client.log_tail(host.worker.id, 9), PATIENCE_SECONDS, "vacnet has that too")
    assert client.log_tail(host.worker.id, 9) == b"began\nnext\nlast\n"


@pytest.fixture
async def syslog_site(make_engine, root):
    """Yield a site whose engine sends output to a port, and a socket for it that does not listen yet."""
    engine = make_engine("--log-driver=syslog", "--log-opt=syslog-address=tcp://127.0.0.1:5514")
    with network_of(engine.pid):
        server = socket.socket()
    site = Site(root, engine.address, put_image(engine.address))
    with server:
        server.bind(("127.0.0.1", 5514))
        server.settimeout(PATIENCE_SECONDS)
        yield site, server
    for driver in site.drivers:
        await driver.close()
    site.api.close()


async def test_the_hosts_log_server_gets_the_output_with_target_and_name(syslog_site):
    site, server = syslog_site
    server.listen()
    spec, driver = site.spec("echo hello"), site.driver()
    await site.run(spec, driver)
    with server.accept()[0] as connection, connection.makefile() as received:
        line = received.readline()
    assert f" t/{spec.name}[" in line
    assert line.endswith("hello\n")
    await driver.remove(spec.id)
    assert site.console(spec) == "hello\n"


async def test_a_log_server_that_does_not_read_blocks_no_worker_and_is_then_avoided(syslog_site, monkeypatch):
    monkeypatch.setattr("vacnet.drivers.docker.monitor.MISSED_SECONDS", 5.0)
    site, server = syslog_site
    server.listen()
    flood = f"yes {'x' * 999} | head -c 30000000"
    first = site.spec(f'cd "$JOBOUTPUTS"; until [ -e go ]; do sleep 0.05; done; {flood}; touch done')
    driver = site.driver()
    await driver.start(first)
    await driver.list_machines()
    await driver.measure([first.id])
    (first.directory / "joboutputs/go").touch()
    await site.ended(driver, first.id)
    assert (first.directory / "joboutputs/done").exists()
    await asyncio.to_thread(until, driver.log_problem, PATIENCE_SECONDS, "it is reported before any start")
    wording.check(driver.log_problem())
    assert (await site.run(site.spec(f"{flood}; exit 6"), driver)).exit_code == 6


async def test_workers_start_while_the_log_server_is_down(syslog_site, monkeypatch):
    monkeypatch.setattr("vacnet.drivers.docker.log_driver.ENDING_SECONDS", 0.0)
    site, _ = syslog_site
    spec, driver = site.spec("echo hello"), site.driver()
    assert (await site.run(spec, driver)).exit_code == 0
    assert driver.log_problem()
    await driver.remove(spec.id)
    assert site.console(spec) == "hello\n"
    assert driver.log_problem() is None


@WITH_JOURNAL
def test_health_warns_while_the_log_server_is_down(stack, root):
    options = ("--log-driver=syslog", "--log-opt=syslog-address=tcp://127.0.0.1:5514")
    client = Host(stack, root, "docker", *options).factory.client()

    def warnings():
        return [one for one in client.health().conditions if one.name == "log-driver"]

    until(warnings, PATIENCE_SECONDS, "the factory warns")
    assert "127.0.0.1:5514" in warnings()[0].words


async def test_the_hosts_log_driver_can_be_turned_off(syslog_site):
    site, server = syslog_site
    server.listen()
    reference = await site.driver(host_log_driver=False).start(site.spec("true"))
    assert site.inspect(reference)["HostConfig"]["LogConfig"]["Type"] == "json-file"


def test_the_copy_of_a_log_that_cannot_be_read_says_where_the_output_is(engine, root):
    run = ["docker", "--host", engine.address, "run", "--detach", "--log-driver=none"]
    made = subprocess.check_output([*run, put_image(engine.address), "true"], text=True).strip()
    (root / "m").mkdir()
    with closing(Api(engine.address, PATIENCE_SECONDS)) as api:
        for _ in range(2):
            ConsoleLogs(root).copy(api, Container(id=made, machine_id="m", status="running"))
    assert (root / "m/console.log").read_bytes() == ELSEWHERE
    wording.check(ELSEWHERE.decode())
