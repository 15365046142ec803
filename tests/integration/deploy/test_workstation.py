"""The page's recipe for a workstation, with real sessions of logind, Celery and the example `batch`."""

import json
import time

import pytest

from tests.integration.deploy.celery_site import MARKS, SECONDS, bare_hosts
from tests.integration.deploy.test_nights import shut_down
from tests.integration.pages.blocks import ROOT, Block, blocks_of
from tools.waiting import until
from vacnet.exits import Exit

pytestmark = [*MARKS, pytest.mark.timeout(2400)]
LEAVING_SECONDS = 30
BATCH = """
install -d -o vacpayload /srv/tasks /srv/tasks/{new,taken,done,failed}
for n in $(seq 2000); do echo 'date +%s >>/srv/tasks/begun; sleep 1' >/srv/tasks/new/$n; done
vacnet config example batch
mv /etc/vacnet/conf.d/batch.toml /etc/vacnet/conf.d/batch.local.toml
"""
LOG_IN = """
useradd owner
systemd-run --unit desktop -p User=owner -p PAMName=login -E XDG_SESSION_CLASS=user sleep infinity
"""
LOCK = """
session=$(loginctl list-sessions --no-legend | awk '$3 == "owner" { print $1 }')
path=$(busctl call org.freedesktop.login1 /org/freedesktop/login1 org.freedesktop.login1.Manager \
    GetSession s "$session" | cut -d'"' -f2)
busctl call org.freedesktop.login1 "$path" org.freedesktop.login1.Session SetLockedHint b true
"""
LARGE = """
[targets.large]
target_share = 1
min_processors = 4
memory_per_processor = "16 MiB"
command = "/bin/sleep 9999"
work_command = "/bin/echo 1"
"""


def last_begun(site, desk):
    """Return when the workstation last began a Celery job, and a command."""
    celery = max((job.start for job in site.jobs() if job.host.startswith(desk.name)), default=0)
    return celery, int(desk.run("tail -n 1 /srv/tasks/begun 2>/dev/null").stdout or 0)


def wait_until_both_work(site, desk):
    now = time.time()
    until(lambda: min(last_begun(site, desk)) > now, SECONDS, "both targets work there", poll_seconds=2)


def allow_as_another_user(server):
    allow = "vacnet delivery allow --yes --user deploy"
    server.shell("useradd --create-home deploy")
    assert server.run(allow).returncode == Exit.FAILED
    server.shell("adduser deploy vacnet; echo 'deploy ALL=(ALL) NOPASSWD: ALL' >/etc/sudoers.d/deploy")
    assert server.run(allow).returncode == Exit.NO_PERMISSION
    server.shell("cp -r ~/.ssh ~deploy; echo 'User root' >~deploy/.ssh/config; chown -R deploy ~deploy")
    server.shell(allow)
    running = server.shell("systemctl list-units --plain --no-legend --state=running 'vacnet-delivery@*'")
    assert [line.split()[0] for line in running.splitlines()] == ["vacnet-delivery@deploy.service"]


def test_a_workstation_works_only_while_its_owner_is_away_and_is_missed_only_by_its_own_jobs(package):
    with bare_hosts(2, package, "libpam-systemd", "sudo") as site:
        server, desk = site.hosts.all
        site.set_up(2, processors=2)
        desk.do(Block("[factory]\nprocessors = 4\n", "/etc/vacnet/conf.d/size.local.toml"))
        for block in blocks_of(ROOT / "docs/operating/workstations.md"):
            site.hosts.do(block)
        allow_as_another_user(server)
        desk.shell(BATCH)
        site.start_flow(40)
        wait_until_both_work(site, desk)

        returned_at = time.time()
        desk.shell(LOG_IN)
        desk.wait_for("vacnet machines --json | jq '.machines | length'", "^0")
        seconds = [round(at - returned_at) for at in last_begun(site, desk)]
        print("seconds from the owner's return to the last job of Celery and of batch:", *seconds)
        assert max(seconds) <= LEAVING_SECONDS
        server.shell("vacnet health --space")
        desk.shell(LOCK)
        wait_until_both_work(site, desk)

        shut_down(desk)
        server.do(Block(LARGE, "/etc/vacnet/conf.d/large.toml"))
        server.shell("vacnet config push --yes --wait")

        def findings():
            return json.loads(server.run("vacnet health --space --json").stdout)["findings"]

        until(findings, SECONDS, "health warns", poll_seconds=5)
        assert [one["name"] for one in findings()] == ["waiting"]
        desk.boot()
        desk.wait_for("vacnet machines --json | jq -r '.machines[].target'", "large")
