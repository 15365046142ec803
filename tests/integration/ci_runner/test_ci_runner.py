"""The example on real factories, with a stand-in for the runner. Of the forges, only Gitea is real."""

from __future__ import annotations

import json
import os
import random
import shutil
import subprocess
import time
from collections import Counter
from contextlib import suppress
from pathlib import Path

import pytest

from tests.engines.act import ACT
from tests.integration.ci_runner.example import Example, codes, with_spares
from tests.integration.ci_runner.forge_stand_ins import GitLab
from tests.integration.ci_runner.gitea_server import ACTIONS, USER, Gitea
from tests.integration.examples.site import Site
from vacnet.api.answers import DrainOrder

pytestmark = [pytest.mark.slow, pytest.mark.engine("gitea"), pytest.mark.engine("bwrap")]

IMPATIENT = {'patience = "30"': 'patience = "3"'}
NO_COUNT = {"work_command =": "# work_command ="}
JOBS_PER_KILL = 10
JOBS_MAX = 400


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
    site.start(Example(site, forge, {"grace_seconds = 60": "grace_seconds = 16"}).settings, processors=1)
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
    site.wait(lambda: any(time.time() > one.created + 20 for one in site.machines()), "a machine waits")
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
        ({"/opt/runner/gitea-runner": "/missing/run.sh"}, "500"),
        ({"prolog_command =": "# prolog_command ="}, "600"),
    ],
)
def test_a_machine_says_why_it_can_take_no_job(site, github, change, code):
    github.submit("true")
    site.start(Example(site, github, change).settings, processors=1)
    site.wait(lambda: codes(site), "a machine ends")
    assert (codes(site)[0], github.count("queued")) == (code, 1)
    _settle(site, github)


def test_githubs_runner_starts_without_a_sandbox_and_leaves_no_copy(site, github):
    github.submit("true")
    before = set(Path("/var/tmp").glob("vacnet-runner-*"))  # noqa: S108 (where it is copied to)
    site.start(Example(site, github, {'sandbox = "bwrap"': 'sandbox = "none"'}).settings, processors=1)
    site.wait(lambda: codes(site), "a machine ends")
    assert (codes(site), github.count("success")) == (["200"], 1)
    assert set(Path("/var/tmp").glob("vacnet-runner-*")) <= before  # noqa: S108 (the same)


@pytest.mark.parametrize(
    ("is_known", "jobs", "code"), [(True, 1, "200"), (True, 0, "300"), (False, 1, "400")]
)
def test_gitlabs_runners_can_share_one_token(site, is_known, jobs, code):
    gitlab = site.cleanup.enter_context(GitLab())
    gitlab.submit("true", jobs)
    program, token = Example(site, gitlab).program, site.directory / "token"
    token.write_text(gitlab.add_runner("shared", ["vacnet"])["token"] if is_known else "glrt-unknown")
    here = {"/usr/bin/gitlab-runner": str(program), "/etc/vacnet/gitlab.token": str(token)}
    site.start(
        site.copy("ci-runner", {**here, "https://gitlab.example.org": gitlab.url}, "gitlab.toml"),
        processors=1,
    )
    site.wait(lambda: codes(site), "a machine ends")
    assert (codes(site)[0], site.machines()[0].proven) == (code, code == "200")


@pytest.mark.engine("postgresql")
def test_runners_that_start_together_all_get_a_job_from_a_gitea_on_postgresql(site):
    programs, home = max(Path("/usr/lib/postgresql").glob("*/bin")), site.directory / "postgresql"
    home.mkdir()
    shutil.chown(home, USER)
    options = {"user": USER, "cwd": home}
    subprocess.run(
        [programs / "initdb", "--no-sync", "-A", "trust", "-E", "UTF8", home], check=True, **options
    )
    site.serve(programs / "postgres", "-D", home, "-k", home, port=5432, **options)
    gitea = Gitea(site, database=f"DB_TYPE = postgres\nHOST = {home}\nNAME = postgres\nUSER = {USER}")
    changes = {'patience = "30"': 'patience = "600"', "grace_seconds = 60": "grace_seconds = 4"}
    example = Example(site, gitea, changes)
    boot = "time.sleep(BOOT_SECONDS)"  # the stand-in's line, which the next one replaces
    together = "time.sleep(-time.time() % 10)"  # all ask at one moment, so the race is not left to chance
    example.program.write_text(example.program.read_text().replace(boot, together))
    gitea.submit("sleep 600", 8)
    site.start(example.settings, processors=8)
    site.wait(lambda: gitea.count("in_progress") == 8, "all jobs run")
    assert len(site.machines()) == 8


CACHE_STEPS = {
    "save": """
        echo saved-by-first-job >file
        id=$(curl -fsS -d '{"key": "k", "version": "1", "cacheSize": 19}' $api/caches | tr -cd 0-9)
        curl -fsS -X PATCH -H 'Content-Range: bytes 0-18/*' --data-binary @file $api/caches/$id
        curl -fsS -d '{"size": 19}' $api/caches/$id""",
    "restore": """
        curl -fsS $(curl -fsS "$api/cache?keys=k&version=1" | grep -o 'http[^"]*')""",
}


@pytest.mark.engine("act")
@pytest.mark.engine("curl")
def test_a_job_gets_from_the_cache_what_one_on_another_machine_has_saved(site, gitea):
    """The server is that of act, from which the runners' own derive. It serves while a workflow runs."""
    home = site.directory / "cache"
    home.mkdir()
    step = json.dumps(f"echo $ACTIONS_CACHE_URL >{home}/url; exec sleep 600")
    (home / "wait.yml").write_text(
        f"on: push\njobs:\n  wait:\n    runs-on: here\n    steps:\n    - run: {step}"
    )
    words = "-W wait.yml -P here=-self-hosted --cache-server-addr=127.0.0.1 --cache-server-port=8088"
    variables = {"HOME": str(home), "PATH": os.defpath, "ACT_DISABLE_VERSION_CHECK": "1"}
    site.serve(ACT, *words.split(), port=8088, cwd=home, env=variables)
    site.wait(lambda: (home / "url").exists() and (home / "url").read_text(), "act says where its server is")
    secret = site.directory / "cache.secret"
    secret.touch(mode=0o600)
    secret.write_text("shared")
    changes = {
        "# cache_": "cache_",
        "http://cache.example.org:8088": (home / "url").read_text().strip(),
        "/etc/vacnet/cache.secret": str(secret),
    }
    example = Example(site, gitea, changes)
    example.program.write_text(example.program.read_text().replace('ACT = ""', f'ACT = "{ACT}"'))
    site.start(example.settings)
    for steps in CACHE_STEPS.values():
        script = "api=${ACTIONS_CACHE_URL}_apis/artifactcache" + steps
        ended = len(codes(site))
        gitea.submit(json.dumps(script))
        site.wait(lambda ended=ended: len(codes(site)) > ended, "the job's machine ends")
    assert any(line.endswith("| saved-by-first-job") for line in gitea.log(2)), [*gitea.log(1), *gitea.log(2)]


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
    return [json.loads(gitea.log(number)[0]) for number in range(1, jobs + 1)]


def test_the_job_that_looks_around_would_find_a_token(site, gitea):
    example = Example(site, gitea)
    (example.home / "forgotten").write_text(f"token={gitea.token}")
    site.start(example.settings)
    gitea.submit(_look_around(site, example))
    site.wait(lambda: gitea.count("success"), "the job is done")
    assert gitea.token in _reports(gitea, 1)[0]["found"]


@pytest.mark.timeout(1800)
@pytest.mark.parametrize(
    "kills", [pytest.param(3, id="30_jobs"), pytest.param(20, id="200_jobs", marks=pytest.mark.fuzz)]
)
def test_jobs_between_kills_share_no_credential_and_leave_no_registration(
    site, gitea, kills, record_property
):
    example = Example(site, gitea)
    site.start(example.settings, factories=3, processors=3)
    moments = [("register", "remove", "")[number % 3] for number in range(kills)]
    jobs = 0
    while moments:
        site.wait(lambda: gitea.count("queued") < JOBS_PER_KILL, "jobs are taken")
        gitea.submit(_look_around(site, example), JOBS_PER_KILL)
        jobs += JOBS_PER_KILL
        assert jobs <= JOBS_MAX, f"no factory is seen to run {moments[0]}"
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
    told = f"{jobs} jobs, {kills} kills, {registered} runners registered"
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
