"""`vacnet delivery` with real factories and sshd: who catches up, who does not, and what health says."""

import json
import sys

import pytest

from tests import wording
from tests.integration.hosts.site import SECONDS, booted_site
from tests.integration.hosts.test_missed_push import drifting
from tests.integration.hosts.test_push import CONFIG, KILLED_AT, push, set_version, version
from tools.waiting import until
from vacnet.decide.versions import DELIVERY_SECONDS
from vacnet.host.pushes import read_push

pytestmark = [pytest.mark.slow, pytest.mark.engine("sshd"), pytest.mark.timeout(900)]


def list_peers(host, peers):
    host.write(f"{CONFIG}/peers.toml", f"peers = {json.dumps([one.name for one in peers])}\n")


def is_listed(peer, host, as_what="configured"):
    peers = json.loads(host.shell("vacnet peers list --json"))["peers"]
    return any(one[as_what] and one["name"] == peer.name for one in peers)


def start_site(site):
    for host in site.hosts:
        list_peers(host, site.hosts)
        set_version(host, 1)
    site.start_factories()
    assert push(site.hosts[0]) == (0, {})


def start_delivering(host):
    log = host.directory / "delivery.log"
    host.shell(f"setsid vacnet delivery run >>{log} 2>&1 &")
    return log


def switch_off(site, hosts):
    for host in hosts:
        host.stop_factory()
        host.power_off()
    site.wait_whole(len(site.hosts) - len(hosts))


def start_and_push_without(site, away):
    start_site(site)
    switch_off(site, [away])
    set_version(site.hosts[0], 2)
    push(site.hosts[0])


def switch_on(hosts):
    for host in hosts:
        host.boot()
        host.start_factory()


def test_only_an_approved_host_without_an_edit_and_with_a_login_catches_up():
    with booted_site(6) as site:
        first, deliverer, *away = site.hosts
        good, unapproved, edited, locked = away
        start_site(site)
        list_peers(deliverer, (first, good, edited, locked))
        # If it read that edit only once the host is off, the factory would remove the host from the space.
        until(lambda: not is_listed(unapproved, deliverer), SECONDS, "the list is read", poll_seconds=1)
        set_version(edited, 7)
        log = start_delivering(deliverer)
        switch_off(site, away)
        set_version(first, 2)
        assert len(push(first)[1]) == len(away)
        (locked.directory / "etc/ssh/root.pub").write_text("")
        switch_on(away)
        until(lambda: version(good) == 2, DELIVERY_SECONDS, "the push is delivered")
        left_out = ("drift.missed-push", [one.name for one in (unapproved, edited, locked)])
        seconds = DELIVERY_SECONDS + SECONDS
        until(lambda: left_out in drifting(first), seconds, "health names the others", poll_seconds=5)
        assert list(map(version, away)) == [2, 1, 7, 1]
        assert "drift.bad" not in good.shell("vacnet events")
        checked = deliverer.run("vacnet", "delivery", "check")
        assert checked.returncode == 1
        lines = [line for line in checked.stdout.splitlines() if line[:4] in {"wn04", "wn05", "wn06"}]
        assert (len(lines), set(lines) - set(log.read_text().splitlines())) == (3, set())


def test_a_delivery_that_is_killed_at_any_step_leaves_whole_files_and_two_at_once_finish_it():
    with booted_site(3) as site:
        first, second, away = site.hosts
        start_site(site)
        away.set_ssh_option("Port 1")
        set_version(first, 2)
        assert list(push(first)[1]) == ["wn03"]
        (site.directory / "ssh_options").write_text("")
        for steps in range(4):
            killed = second.run(sys.executable, "-c", KILLED_AT, str(steps), "delivery", "run")
            assert (killed.returncode != 0, version(away)) == (True, 1)
        for host in (first, second):
            start_delivering(host)
        until(lambda: version(away) == 2, SECONDS, "the push is delivered")
        assert read_push(away.path(CONFIG)).id == read_push(first.path(CONFIG)).id
        assert push(away, "--undo") == (0, {})
        assert list(map(version, site.hosts)) == [1, 1, 1]


def test_a_host_that_returns_after_its_removal_gets_deliveries_only_after_a_push_by_the_admin():
    with booted_site(3) as site:
        first, deliverer, retired = site.hosts
        start_and_push_without(site, retired)
        first.shell(f"vacnet peers remove {retired.name}")
        # A factory notes removals every two seconds, and this host can be back sooner.
        until(lambda: is_listed(retired, deliverer, "removed"), SECONDS, "the deliverer has noted it")
        start_delivering(deliverer)
        switch_on([retired])
        until(lambda: drifting(retired), DELIVERY_SECONDS + SECONDS, "it has waited in vain", poll_seconds=5)
        assert version(retired) == 1
        wording.check(deliverer.shell("vacnet delivery check"))

        list_peers(first, site.hosts)
        assert push(first) == (0, {})
        until(lambda: not drifting(retired), SECONDS, "it is up to date")
        switch_off(site, [retired])
        set_version(first, 3)
        push(first)
        switch_on([retired])
        until(lambda: version(retired) == 3, DELIVERY_SECONDS, "the push is delivered")


def test_a_deliverer_that_has_missed_an_undo_delivers_nothing():
    with booted_site(3) as site:
        first, deliverer, away = site.hosts
        start_and_push_without(site, away)
        deliverer.set_ssh_option("Port 1")
        push(first, "--undo")
        switch_on([away])
        log = start_delivering(deliverer)
        until(log.read_text, SECONDS, "it says why it does nothing")
        assert (first.name in log.read_text(), version(deliverer), version(away)) == (True, 2, 1)


@pytest.mark.parametrize("how", ["rollback", "copy"])
def test_a_host_that_has_the_right_files_is_up_to_date_without_a_delivery(how):
    with booted_site(3) as site:
        first, _, away = site.hosts
        start_and_push_without(site, away)
        switch_on([away])
        until(lambda: drifting(first), 3 * SECONDS, "it has missed the push")
        if how == "copy":
            set_version(away, 2)
        else:
            away.set_ssh_option("Port 1")
            push(first, "--undo")
        until(lambda: not drifting(first) and not drifting(away), SECONDS, "it is up to date")
        assert read_push(away.path(CONFIG)).generation == 1
