"""The manual's recipe for reboots works as written, on three hosts with systemd."""

import json
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.integration.deploy.celery_site import MARKS, SECONDS, bare_hosts
from tests.integration.pages.blocks import ROOT, blocks_of
from tools.waiting import until

pytestmark = [*MARKS, pytest.mark.timeout(1800)]
WELL = "vacnet health --space"


@pytest.fixture(scope="module")
def whole_site(package):
    with bare_hosts(3, package) as made:
        made.set_up(3, processors=2)
        yield made


@pytest.fixture
def site(whole_site):
    """All hosts are up and well, whatever the test before has done."""
    for host in whole_site.hosts.all:
        if host.is_off:
            host.boot()
        host.shell("systemctl start vacnet; vacnet undrain")
    for host in whole_site.hosts.all:
        host.wait_for(WELL, "3 of 3")
    return whole_site


def recipe(page, section):
    return [block for block in blocks_of(ROOT / "docs" / page) if block.section == section]


def reboot_all(site, variables="", stays_away=None):
    """Run the recipe, and be the hosts' firmware. Return how it ended, and the hosts that shut down."""
    script, command = recipe("operating/maintenance.md", "Reboot all hosts")
    site.admin.do(script)
    shut_down = []
    with ThreadPoolExecutor(1) as thread:
        running = thread.submit(site.admin.run, f"{variables} {command.text}")

        def has_ended():
            for host in site.hosts.all[1:]:
                if host.is_off and host not in shut_down:
                    shut_down.append(host)
                    if host is not stays_away:
                        host.boot()
            return running.done()

        until(has_ended, SECONDS, "the script has ended")
    return running.result(), shut_down


def drain_reason(host):
    return json.loads(host.shell("curl -s --unix-socket /run/vacnet/control.sock http://x/v1/drain"))[
        "reason"
    ]


def test_all_hosts_reboot_in_turn_and_no_job_is_lost(site, record_property):
    hosts = site.hosts.all

    def all_hosts_work(jobs):
        return {job.host[:5] for job in jobs} == {host.name for host in hosts}

    site.start_flow(12)
    site.next_jobs(all_hosts_work, "all hosts work")
    done, shut_down = reboot_all(site)
    assert shut_down == hosts[1:], done.stdout
    until(lambda: site.admin.is_off, SECONDS, "the script's own host shuts down")
    site.admin.boot()
    site.next_jobs(all_hosts_work, "all hosts work again")
    site.hosts.second.wait_for(WELL, "3 of 3")
    record_property("told", f"{site.end_flow()} jobs ended once while all hosts rebooted")


def test_the_reboots_stop_at_a_host_that_stays_away(site):
    first, second, third = site.hosts.all
    done, shut_down = reboot_all(site, "PATIENCE=20", stays_away=second)
    assert (done.returncode, shut_down) == (1, [second])
    assert second.name in done.stdout.splitlines()[-1]
    assert [drain_reason(host) for host in (first, third)] == ["", ""]


def test_the_reboots_keep_an_earlier_drain(site):
    site.hosts.second.shell("vacnet drain --reason 'new memory'")
    done, shut_down = reboot_all(site)
    assert (done.returncode, shut_down) == (1, [])
    assert drain_reason(site.hosts.second) == "new memory"
