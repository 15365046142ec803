"""How the payload `runner` ends when the forge's runner is in trouble. It runs here without a factory."""

from __future__ import annotations

import os
import re
import socket
import subprocess
import sys

import pytest

from tests.integration.ci_runner.example import Example
from tests.integration.ci_runner.forge_stand_ins import Forgejo
from tests.integration.ci_runner.gitea_server import Gitea
from tests.integration.examples.site import Site

pytestmark = pytest.mark.slow


class Machine:
    """The payload, with the files and variables that a machine gives it."""

    def __init__(self, site: Site, example: Example, *, is_spare: bool = False, **variables: str) -> None:
        self.home = site.directory / "machine"
        self.home.mkdir()
        options = {"program": str(example.program), "patience": "10" if is_spare else "3"}
        text = (example.home / "runner").read_text()
        files = {
            "runner.py": re.sub(r"##user_data_option_(\w+)##", lambda name: options.get(name[1], ""), text),
            "credential": example.output("register"),
            "grace_secs_job": "10",
            **({"spare_machines": "1"} if is_spare else {}),
        }
        for name, content in files.items():
            (self.home / name).write_text(content)
        variables |= dict.fromkeys(("HOME", "JOBFEATURES", "JOBOUTPUTS"), str(self.home))
        variables |= {"PATH": os.defpath, "BEARER_TOKEN_FILE": str(self.home / "credential")}
        with (self.home / "log").open("w") as log:
            self.process = subprocess.Popen(
                [sys.executable, self.home / "runner.py"], env=variables, stdout=log
            )
        site.cleanup.enter_context(self.process)
        site.cleanup.callback(self.process.terminate)

    @property
    def log(self) -> str:
        return (self.home / "log").read_text()

    def message(self) -> str:
        assert self.process.wait(120) == 0
        return (self.home / "shutdown_message").read_text()


@pytest.fixture
def deaf_proxy(site):
    """Return a socket that refuses connections, or takes them in silence once it listens."""
    made = site.cleanup.enter_context(socket.socket())
    made.bind(("127.0.0.1", 0))
    return made


def _through(proxy: socket.socket) -> dict[str, str]:
    return {"http_proxy": f"http://127.0.0.1:{proxy.getsockname()[1]}"}


def test_a_runner_that_is_killed_during_its_job_is_a_fault(site, forge):
    forge.submit("kill -9 $PPID")
    machine = Machine(site, Example(site, forge))
    assert (machine.message()[:3], (machine.home / "job_started").exists()) == ("700", True)


@pytest.mark.parametrize("is_spare", [False, True])
@pytest.mark.fuzz(but=["gitea-False", "forgejo-True", "github-False", "gitlab-True"])
def test_a_runner_that_cannot_connect_is_a_fault_with_its_cause(site, forge, deaf_proxy, is_spare):
    message = Machine(site, Example(site, forge), is_spare=is_spare, **_through(deaf_proxy)).message()
    assert (message[:3], "refused" in message) == ("700", True)


def test_a_runner_that_never_gets_an_answer_is_a_fault(site, forge, deaf_proxy):
    deaf_proxy.listen()
    assert Machine(site, Example(site, forge), **_through(deaf_proxy)).message()[:3] == "700"


@pytest.mark.parametrize("is_spare", [False, True])
def test_a_runner_that_is_connected_but_cannot_ask_for_jobs_is_a_fault(site, is_spare):
    forgejo = site.cleanup.enter_context(Forgejo())
    forgejo.refuses_fetching = True
    message = Machine(site, Example(site, forgejo), is_spare=is_spare).message()
    assert (message[:3], "403" in message) == ("700", True)


def test_a_spare_runner_may_take_longer_to_start_than_the_patience(site, github):
    github.submit("true")
    assert Machine(site, Example(site, github, boot_seconds=12), is_spare=True).message()[:3] == "200"


@pytest.mark.engine("gitea")
@pytest.mark.parametrize(
    ("before_its_first_line", "starts"),
    [
        pytest.param("while time.monotonic() < began + 9: pass", 1, id="busy"),
        pytest.param("Path('starts').read_text() == '+' and stopped.wait()", 2, id="asleep"),
    ],
)
def test_a_silent_gitea_runner_is_started_again_unless_it_is_busy(site, gitea, before_its_first_line, starts):
    example, first = Example(site, gitea), "def gitea_runner():\n"
    lines = ["print(end='+', file=open('starts', 'a'))", "began = time.monotonic()", before_its_first_line]
    slow = first + "".join(f"    {line}\n" for line in lines)
    example.program.write_text(example.program.read_text().replace(first, slow))
    gitea.submit("true")
    machine = Machine(site, example, is_spare=True)
    assert (machine.message()[:3], len((machine.home / "starts").read_text())) == ("200", starts)


def test_a_runner_that_github_finds_too_old_is_a_fault_of_the_host(site, github):
    github.refuses_fetching = True
    example = Example(site, github)
    message = Machine(site, example).message()
    assert (message[:3], str(example.program.parent) in message) == ("500", True)


def test_a_runner_that_gives_up_has_its_error_quoted_and_not_its_farewell(site, forge):
    example = Example(site, forge)
    example.program.write_text("#!/bin/sh\necho unknown flag >&2\necho Exiting runner...\n")
    message = Machine(site, example).message()
    assert (message[:3], message.split()[-1]) == ("700", "flag")


def test_githubs_own_log_is_in_that_of_the_machine(site, github):
    github.submit("true")
    machine = Machine(site, Example(site, github))
    assert (machine.message()[:3], "[RUNNER " in machine.log) == ("200", True)


@pytest.mark.engine("gitea")
def test_a_spare_runner_outlasts_a_short_absence_of_gitea(site, gitea: Gitea):
    machine = Machine(site, Example(site, gitea), is_spare=True)
    site.wait(lambda: "declare successfully" in machine.log, "the runner waits")
    file = machine.home / ".runner"
    registration = file.read_text()
    file.write_text(registration.replace(gitea.url, "http://127.0.0.1:1"))  # in a network of our own
    site.wait(lambda: "fail to invoke Declare" in machine.log, "the runner cannot connect")
    file.write_text(registration)
    gitea.submit("true")
    assert (machine.message()[:3], gitea.count("success")) == ("200", 1)
