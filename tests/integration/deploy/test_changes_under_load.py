"""Each change of a working site takes one command and loses no job."""

import json
import re
import time

import pytest

from tests.integration.deploy.celery_site import (
    MARKS,
    MISSING_MODULE,
    PACKAGE,
    bare_hosts,
    workers_of,
    working_at,
)

pytestmark = [*MARKS, pytest.mark.timeout(3600)]
HOSTS, WORKERS = 4, 12
PUSH = "vacnet config push --yes"


def some_jobs(site, count=5 * WORKERS):
    return site.next_jobs(lambda jobs: len(jobs) >= count, f"{count} more jobs have ended")


def versions_of(jobs):
    return {job.version for job in jobs}


def new_version(site):
    site.choose_version("2")
    site.admin.shell(f"{PUSH} --wait")
    assert versions_of(some_jobs(site)) == {"2"}


def broken_version(site):
    site.choose_version("broken")
    done = site.admin.run(f"{PUSH} --wait")
    assert done.returncode == 1, done.stdout
    assert "/srv/shop/broken" in site.hosts.second.shell("cat /etc/vacnet/conf.d/shop.toml")
    for host in site.hosts.all[:HOSTS]:
        health = host.wait_for("vacnet health --space || [ $? = 1 ]", "--undo")
        assert re.search(r"`[^`]*exit code 2`", health), "the outcome, with Celery's exit code"
        assert MISSING_MODULE in host.shell(re.search(r"`(vacnet logs [^`]+)`", health)[1])
        machine, factory = re.search(r"`vacnet logs (\S+) --factory ([^`]+)`", health).groups()
        ended = json.loads(host.shell(f"vacnet machines --ended 50 --factory {factory} --json"))["machines"]
        assert [one["message"][:3] for one in ended if one["id"] == machine] == ["700"]
    assert versions_of(some_jobs(site, 50 * WORKERS)) == {"2"}  # nobody comes for a while


def undo(site):
    site.admin.shell(f"{PUSH} --undo --wait")
    for host in site.hosts.all[:HOSTS]:
        assert "/srv/shop/2" in host.shell("cat /etc/vacnet/conf.d/shop.toml")
    site.admin.wait_for("vacnet health --space", "")
    assert versions_of(some_jobs(site)) == {"2"}


def new_host(site):
    host = site.hosts.all[HOSTS]
    assert host.run("command -v vacnet").returncode
    site.admin.shell(f"vacnet peers add {host.name}.example.org")
    site.admin.shell(f"{PUSH} --package {PACKAGE}")
    assert live_hosts(site.admin) == HOSTS + 1
    site.set_flow(4 * WORKERS)
    site.next_jobs(lambda jobs: any(job.host.startswith(host.name) for job in jobs), "the new host works")


def new_key(site):
    (old,) = member_keys(site.admin)
    site.admin.shell("vacnet key rotate")
    (new,) = member_keys(site.admin)
    assert new != old
    some_jobs(site)
    for host in site.hosts.all[:HOSTS]:
        assert (member_keys(host), live_hosts(host)) == ([new], HOSTS)


def restart(site):
    old = workers_of(site.jobs())
    site.admin.shell("vacnet target restart shop --wait")
    assert not old & workers_of(some_jobs(site))


def member_keys(host):
    keys = json.loads(host.shell("vacnet key list --json"))["keys"]
    return [key["id"] for key in keys if key["role"] == "member"]


def live_hosts(host):
    return sum(one["state"] == "live" for one in json.loads(host.shell("vacnet space --json"))["factories"])


@pytest.mark.parametrize(
    ("processors", "flow"), [pytest.param(6, WORKERS, id="room"), pytest.param(3, 2 * WORKERS, id="full")]
)
@pytest.mark.fuzz(but=["full"])
def test_each_change_takes_one_command_and_loses_no_job(package, processors, flow, record_property):
    with bare_hosts(HOSTS + 1, package) as site:
        site.set_up(HOSTS, processors)
        site.start_flow(flow)
        site.next_jobs(lambda jobs: len(workers_of(jobs)) >= WORKERS, "all workers work")
        assert versions_of(some_jobs(site)) == {"1"}
        times = {}
        for change in (new_version, broken_version, undo, restart, new_key, new_host):
            begin = time.time()
            change(site)
            times[change] = begin, time.time()
        submitted = site.end_flow()
        working = {change: working_at(site.jobs(), *times[change]) for change in times}
    told = (f"{one.__name__} {min(counts)} of {counts[0]}" for one, counts in working.items())
    record_property("told", f"{submitted} jobs ended once; fewest workers at work: {', '.join(told)}")
    before = working[broken_version][0]
    assert min(working[broken_version] + working[undo]) >= 0.75 * before >= 0.75 * WORKERS
