"""A working site changes to encrypted gossip with one command, and then shows no names on its network."""

import json

import pytest

from tests.integration.deploy.celery_site import MARKS, PACKAGE, bare_hosts, workers_of
from vacnet.gossip.messages import Type
from vacnet.gossip.security import ENCRYPTED, factory_id, message_type

pytestmark = [*MARKS, pytest.mark.timeout(1800)]
HOSTS, WORKERS = 3, 9
OBSERVE = "vacnet factories --peer vac02.example.org --name vac.example.org --key /root/observe.key"


def some_jobs(site):
    """Wait for 20 seconds of work by all workers: longer than a factory takes to count as silent."""
    site.next_jobs(lambda jobs: len(jobs) >= 10 * WORKERS, "more jobs have ended")


def names_in_gossip(site):
    """Have the hosts send every type of message; return the names that show, and the datagrams."""

    def talk():
        site.hosts.all[2].shell("systemctl restart vacnet")
        for host in site.hosts.all[:HOSTS]:
            host.wait_for("vacnet factories", rf"(vac0\d\S* +live.*){{{HOSTS}}}")
        assert "shop" in site.admin.shell("vacnet machines --factory vac02")
        site.admin.run(OBSERVE)
        some_jobs(site)

    datagrams = site.gossip_during(talk)
    assert set(map(message_type, datagrams)) == {*Type}
    return {
        name for name, shown in telling_bytes().items() if any(shown in one for one in datagrams)
    }, datagrams


def telling_bytes():
    hosts = [f"vac{number:02}.example.org" for number in range(1, HOSTS + 1)]
    ids = {f"id of {name}": factory_id(name) for name in hosts}
    return {name: name.encode() for name in (*hosts, "shop")} | ids


def keys(host):
    listed = json.loads(host.shell("vacnet key list --json"))["keys"]
    return {key["id"]: key["encrypts"] for key in listed if key["role"] == "member"}


def refused_datagrams(host):
    return host.shell("curl --silent 127.0.0.1:8885/metrics | grep -E '^vacnet_gossip_rej.*\"(key|tag)\"'")


def test_three_factories_change_to_encryption_with_no_host_silent_and_no_job_lost(package, record_property):
    with bare_hosts(HOSTS + 1, package) as site:
        *hosts, new_host = site.hosts.all
        site.set_up(HOSTS, WORKERS // HOSTS)
        site.admin.shell("vacnet key new --role observe /root/observe.key")
        site.admin.shell("ssh vac02.example.org vacnet key add - </root/observe.key")
        site.admin.wait_for(OBSERVE, "vac03")
        site.start_flow(2 * WORKERS)
        site.next_jobs(lambda jobs: len(workers_of(jobs)) >= WORKERS, "all workers work")
        assert names_in_gossip(site)[0] == set(telling_bytes())

        refused = list(map(refused_datagrams, hosts))
        rotated = json.loads(site.admin.shell("vacnet key rotate --encrypt --json"))
        some_jobs(site)
        assert list(map(keys, hosts)) == HOSTS * [{rotated["key"]: True}]
        assert list(map(refused_datagrams, hosts)) == refused

        names, datagrams = names_in_gossip(site)
        assert names == set()
        (observe_key,) = rotated["ignored"]
        clear = {(one[4:8].hex(), one[3]) for one in datagrams if one[3] < ENCRYPTED}
        assert clear == {(observe_key, Type.HELLO)}, "only the old observer's greetings, which get no answer"
        assert observe_key in hosts[1].run("vacnet doctor | grep observe").stdout

        site.admin.shell("vacnet key rotate")
        site.admin.shell(f"vacnet peers add {new_host.name}.example.org")
        site.admin.shell(f"vacnet config push --yes --package {PACKAGE}")
        site.next_jobs(lambda jobs: any(job.host.startswith(new_host.name) for job in jobs), "it works")
        ((key, encrypts),) = keys(new_host).items()
        assert (key != rotated["key"], encrypts) == (True, True)

        submitted = site.end_flow()
        for host in site.hosts.all:
            log = host.shell("journalctl --unit vacnet")
            assert ("machine.started" in log, "factory.silent" in log) == (True, False)
    record_property("told", f"{submitted} jobs ended once; no name in {len(datagrams)} datagrams")
