"""A workstation is off for three nights while real Celery works, and catches up each morning by itself."""

import json
import threading
import time
from contextlib import contextmanager

import pytest

from tests.integration.deploy.celery_site import MARKS, SECONDS, bare_hosts
from tools.waiting import until

pytestmark = [*MARKS, pytest.mark.timeout(3000)]
PUSH = "vacnet config push --yes --wait"
MORNING_SECONDS = 120
LOOK_SECONDS = 3.0


@contextmanager
def warnings_of(hosts):
    """Yield a list that collects all that is not OK for `health --space` on these hosts."""
    found, is_over = [], threading.Event()

    def watch():
        while not is_over.wait(LOOK_SECONDS):
            for host in hosts:
                findings = json.loads(host.run("vacnet health --space --json 2>/dev/null").stdout)["findings"]
                found.extend(one for one in findings if one["status"] != "OK")

    thread = threading.Thread(target=watch)
    thread.start()
    try:
        yield found
        assert thread.is_alive()
    finally:
        is_over.set()
        thread.join()


def shut_down(host):
    host.run("systemctl poweroff")  # the shutdown may end this command
    until(lambda: host.is_off, SECONDS, f"{host.name} is off")


def push(site, version):
    site.choose_version(version)
    assert "away" in site.admin.shell(PUSH)


def morning(site, desk, version):
    """Switch the workstation on, and return after how many seconds it began a job."""
    returned_at = time.time()
    desk.boot()

    def of_desk(jobs):
        return [job for job in jobs if job.host.startswith(desk.name)]

    site.next_jobs(lambda jobs: len(of_desk(jobs)) >= 10, "the workstation works")
    jobs = of_desk(site.jobs(returned_at))
    assert {job.version for job in jobs} == {version}
    assert desk.run("vacnet health --silent ,").returncode == 0, "nothing but a dead host is wrong"
    return round(min(job.start for job in jobs) - returned_at)


def test_a_workstation_runs_the_right_version_each_morning_and_health_stays_ok(package):
    with bare_hosts(4, package) as site:
        first, second, third, desk = site.hosts.all
        site.set_up(4, processors=2)
        desk.shell("sed -i '/^\\[factory\\]/a may_be_away = true' /etc/vacnet/vacnet.toml")
        second.shell("vacnet peers add 'vac[01-04].example.org'")
        for server in (first, second):
            server.shell("vacnet delivery allow --yes")
        site.start_flow(40)
        site.next_jobs(lambda jobs: len({job.host.partition("-")[0] for job in jobs}) == 4, "all hosts work")
        first.wait_for("vacnet health --space", "")
        seconds = []
        with warnings_of((second, third)) as warnings:
            shut_down(desk)
            push(site, "2")
            assert "away" in third.shell("vacnet factories")
            seconds.append(morning(site, desk, "2"))

            desk.power_off()
            push(site, "3")
            first.shell(f"{PUSH} --undo")
            seconds.append(morning(site, desk, "2"))

            shut_down(desk)
            push(site, "3")
            push(site, "4")
            assert warnings == []
            first.power_off()
            seconds.append(morning(site, desk, "4"))
        print("seconds from switching on to the first job:", *seconds)
        assert max(seconds) <= MORNING_SECONDS
        assert {(one["code"], *one["factories"]) for one in warnings} == {
            ("peers.silent", f"{first.name}.example.org")
        }
        assert "was delivered" in second.shell("journalctl -u vacnet-delivery@root")
        second.shell("vacnet delivery forbid")
        for question in ("is-active", "is-enabled"):
            assert second.run(f"systemctl {question} vacnet-delivery@root").returncode
