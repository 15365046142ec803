"""The example on real factories, with a stand-in for the runner. Of the forges, only Gitea is real."""

from __future__ import annotations

import json
import random
import subprocess
import time
from collections import Counter
from contextlib import suppress
from pathlib import Path

import pytest

from tests.integration.ci_runner.example import Example, codes, with_spares
from tests.integration.ci_runner.gitea_server import ACTIONS, Gitea
from tests.integration.examples.site import Site
from vacnet.api.answers import DrainOrder

pytestmark = [pytest.mark.slow, pytest.mark.engine("gitea"), pytest.mark.engine("bwrap")]

IMPATIENT = {'patience = "30"': 'patience = "3"'}
NO_COUNT = {"work_command =": "# work_command ="}
JOBS, KILLS = 200, 20


def _has_epilogs(site: Site) -> bool:
    return any(any(one.state.glob("epilogs/*")) for one in site.factories)


def _settle(site: Site, forge) -> None:
    """Drain the site, and wait until machines, epilogs and registrations are gone."""
    for factory in site.factories:
        factory.client().drain(DrainOrder(reason="a test", now=True))
    site.wait(lambda: all(one.outcome for one in site.machines()), "all machines end")
    site.wait(lambda: not _has_epilogs(site), "all epilogs ran")
    assert forge.registrations() == 0


def test_each_job_gets_a_machine_and_a_failed_job_is_no_fault_of_it(site, forge):
    forge.submit("true", 2)
    forge.submit("false")
    forge.submit("true", labels="other")
    site.start(Example(site, forge).settings)
    site.wait(lambda: codes(site).count("200") == 3, "three machines end")
    assert [forge.count(status) for status in ("success", "failure", "queued")] == [2, 1, 1]
    assert sum(one.proven for one in site.machines()) == 3
    _settle(site, forge)


def test_a_stopped_machine_tells_the_forge_that_its_job_has_failed(site, forge):
    forge.submit("sleep 600")
    site.start(Example(site, forge).settings, processors=1)
    site.wait(lambda: any(one.proven for one in site.machines()), "a machine has the job")
    _settle(site, forge)
    assert (codes(site), forge.count("failure")) == (["100"], 1)


def test_a_runner_that_gets_no_job_leaves_and_is_removed(site, forge):
    site.start(Example(site, forge, IMPATIENT | NO_COUNT).settings, processors=1)
    site.wait(lambda: codes(site), "a machine ends")
    assert codes(site)[0] == "300"
    _settle(site, forge)


def test_a_spare_machine_outwaits_its_patience_takes_a_job_and_is_replaced(site, gitea):
    site.start(Example(site, gitea, IMPATIENT | with_spares(1)).settings)
    site.wait(lambda: any(time.time() > one.created + 10 for one in site.machines()), "a machine waits")
    (spare,) = site.machines()
    site.factories[0].kill()  # so that no other machine can start for the job
    gitea.submit("true")
    site.wait(lambda: gitea.count("success"), "the job is done")
    site.factories[0].start()
    site.wait(lambda: site.factories[0].live() and gitea.ready_runners(), "another machine waits")
    _settle(site, gitea)
    assert (site.machines()[0].uuid, codes(site)) == (spare.uuid, ["200", "100"])


def test_jobs_still_run_when_too_few_requests_are_left_to_count_them(site, github):
    github.remaining = 900
    github.submit("true", 2)
    site.start(Example(site, github).settings, processors=1)
    site.wait(lambda: github.count("success") == 2, "the jobs are done")
    _settle(site, github)
    assert github.remaining > 880


def test_a_job_may_take_longer_than_the_patience(site, github):
    github.submit("sleep 6")
    site.start(Example(site, github, IMPATIENT).settings, processors=1)
    site.wait(lambda: codes(site), "a machine ends")
    assert (codes(site), github.count("success")) == (["200"], 1)


@pytest.mark.parametrize(
    ("change", "code"),
    [
        ({"/opt/runner/act_runner": "/missing/run.sh"}, "500"),
        ({"prolog_command =": "# prolog_command ="}, "600"),
    ],
)
def test_a_machine_says_why_it_can_take_no_job(site, github, change, code):
    github.submit("true")
    site.start(Example(site, github, change).settings, processors=1)
    site.wait(lambda: codes(site), "a machine ends")
    assert (codes(site)[0], github.count("queued")) == (code, 1)
    _settle(site, github)


def test_a_runner_that_gives_up_is_a_fault(site, github):
    github.submit("true")
    example = Example(site, github)
    example.program.write_text("#!/bin/sh\necho cannot connect\n")  # run.sh exits with 0 even then
    site.start(example.settings, processors=1)
    site.wait(lambda: codes(site), "a machine ends")
    assert codes(site)[0] == "700"


@pytest.mark.parametrize(
    ("lines", "code"),
    [
        (["Checking for jobs... received  job=1", "This runner has processed its build limit"], "200"),
        (["This runner has not received a job in 10 seconds"], "300"),
        (["Checking for jobs... forbidden", "This runner has not received a job in 10 seconds"], "400"),
        (["Missing URL"], "700"),
    ],
)
def test_the_lines_of_gitlabs_runner_say_how_it_ended(site, lines, code):
    program, token = site.directory / "gitlab-runner", site.directory / "token"
    token.write_text("glrt-secret")
    prints = "".join(f"echo '{line}' >&2\n" for line in lines)
    program.write_text(f'#!/bin/sh\n[ "$1 $CI_SERVER_TOKEN" = "run-single glrt-secret" ] || exit\n{prints}')
    program.chmod(0o755)
    here = {"/usr/bin/gitlab-runner": str(program), "/etc/vacnet/gitlab.token": str(token)}
    site.start(site.copy("ci-runner", here, "gitlab.toml"), processors=1)
    site.wait(lambda: codes(site), "a machine ends")
    assert (codes(site)[0], site.machines()[0].proven) == (code, code == "200")


def test_a_credential_is_worth_one_job(site, gitea):
    example = Example(site, gitea)
    gitea.submit("true", 2)
    registration = json.loads(example.output("register")) | {"address": gitea.url, "labels": ["vacnet:host"]}
    (site.directory / ".runner").write_text(json.dumps(registration))
    runs = [subprocess.run([example.program, "daemon"], cwd=site.directory, check=False) for _ in range(2)]
    assert ([run.returncode for run in runs], gitea.count("queued")) == ([0, 1], 1)


def _look_around(site: Site, example: Example) -> str:
    """Return a job that reads the site's folder, and by name what lies in folders that it cannot list."""
    named = [example.token_file, site.directory / "gitea/data/gitea.db"]
    for factory in site.factories:
        named += [factory.log, factory.state / "vacnet.db", factory.config / "conf.d/fragment.toml"]
    assert [path for path in named if not path.exists()] == []
    return " ".join(map(str, [example.look_around, site.directory, *named]))


def _reports(gitea: Gitea, jobs: int) -> list[dict]:
    return [json.loads(gitea.first_line(number)) for number in range(1, jobs + 1)]


def test_the_job_that_looks_around_would_find_a_token(site, gitea):
    example = Example(site, gitea)
    (example.home / "forgotten").write_text(f"token={gitea.token}")
    site.start(example.settings)
    gitea.submit(_look_around(site, example))
    site.wait(lambda: gitea.count("success"), "the job is done")
    assert gitea.token in _reports(gitea, 1)[0]["found"]


@pytest.mark.timeout(1800)
def test_200_jobs_and_20_kills_share_no_credential_and_leave_no_registration(site, gitea, record_property):
    example = Example(site, gitea)
    site.start(example.settings, factories=3, processors=3)
    moments = [("register", "remove", "")[number % 3] for number in range(KILLS)]
    jobs = 0
    while moments:
        site.wait(lambda: gitea.count("queued") < JOBS // KILLS, "jobs are taken")
        gitea.submit(_look_around(site, example), JOBS // KILLS)
        jobs += JOBS // KILLS
        assert jobs <= 2 * JOBS, f"no factory is seen to run {moments[0]}"
        if _kill(site, gitea, moments[0]):
            del moments[0]
    site.wait(lambda: gitea.count("success") + gitea.count("failure") == jobs, "all jobs have ended")
    _settle(site, gitea)
    assert gitea.count("success") == jobs
    reports = _reports(gitea, jobs)
    pages = (gitea.call("GET", f"{ACTIONS}/jobs?limit=50&page={page}") for page in range(1, jobs // 50 + 2))
    assert len({job["runner_id"] for page in pages for job in page["jobs"]}) == jobs
    own = {report["own"] for report in reports}
    assert len(own) == len({report["uuid"] for report in reports}) == jobs
    secrets = {gitea.token, gitea.registration_token(), *own}
    assert [secrets.intersection(report["found"]) for report in reports] == [{one["own"]} for one in reports]
    assert list(example.directory.iterdir()) == []
    example.output("register")  # Gitea numbers its runners
    registered = gitea.call("GET", f"{ACTIONS}/runners")["runners"][0]["id"] - 1
    told = f"{jobs} jobs, {KILLS} kills, {registered} runners registered"
    record_property("told", f"ci-runner: {told}, machines ended with {dict(Counter(codes(site)))}")


def _kill(site: Site, gitea: Gitea, command: str) -> bool:
    """Kill a factory while it runs a command of the example, or any factory now, and start it again.

    Return False if the jobs ran out first: on a busy host, we can miss a whole batch of short commands.
    """
    running = []

    def find() -> bool:
        running.extend(one for one in site.factories if not command or _runs(one.pid, command))
        return bool(running) or not (_has_epilogs(site) or gitea.count("queued"))

    site.wait(find, f"a factory runs {command}")
    if not running:
        return False
    factory = random.choice(running)
    factory.kill()
    factory.start()
    site.wait(lambda: factory.live() == len(site.factories), "the factory is back")
    return True


def _runs(pid: int, command: str) -> bool:
    """Tell whether a child of a process has this as its last argument."""
    with suppress(OSError):  # it has just ended
        children = " ".join(file.read_text() for file in Path(f"/proc/{pid}/task").glob("*/children"))
        lines = (Path(f"/proc/{child}/cmdline").read_text() for child in children.split())
        return any(line.endswith(f"\0{command}\0") for line in lines)
    return False
