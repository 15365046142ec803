"""The pages that set up and run a site work as written, from two hosts that have only Debian."""

import json
from dataclasses import replace

import pytest

from tests.integration.pages.blocks import Block, blocks_of
from tests.integration.pages.debian_hosts import DebianHosts
from tools.space.space import CHECKOUT

pytestmark = [pytest.mark.slow, pytest.mark.engine("nspawn"), pytest.mark.timeout(1200)]

DOCS = CHECKOUT / "docs"


@pytest.fixture
def hosts(home):
    with DebianHosts(home) as made:
        made.boot()
        # The hosts see the load of all other tests.
        made.do(Block("factory.overload_per_processor = 1000\n", "/run/vacnet/override.toml", host="every"))
        yield made


def follow(hosts, page):
    return "".join(hosts.do(block) for block in blocks_of(DOCS / page))


def machines(host):
    return [one["id"] for one in json.loads(host.shell("vacnet machines --json"))["machines"]]


def test_the_first_jobs_run_on_both_hosts_and_a_later_one_outlives_an_upgrade(hosts):
    follow(hosts, "first-job.md")
    jobs = 2 * int(hosts.first.shell("nproc"))
    hosts.first.wait_for("redis-cli -u $RQ_REDIS_URL zcard rq:finished:default", f"(?m)^{jobs}$")
    hosts.first.shell("vacnet space --until idle --timeout 120")

    hosts.first.shell(
        "systemctl stop vacnet; /opt/workers/bin/rq enqueue --timeout 999 os.system 'sleep 999'"
    )
    hosts.second.wait_for("vacnet machines", r"vac02-\d+[^\n]*running")
    process = "systemctl show --property MainPID vacnet"
    running, factory = machines(hosts.second), hosts.second.shell(process)
    follow(hosts, "upgrade.md")
    assert hosts.second.shell(process) != factory
    assert set(running) & set(machines(hosts.second))


def test_a_site_is_set_up_and_maintained_as_the_guide_says(hosts):
    for page in ("guide.md", "troubleshooting.md", "accounting.md"):
        follow(hosts, page)
    assert "hello" in hosts.first.shell("cat machines.csv")

    def keys():
        listed = json.loads(hosts.first.shell("vacnet key list --json"))["keys"]
        return {key["id"] for key in listed if key["role"] == "member"}

    (old,) = keys()
    for block in blocks_of(DOCS / "maintenance.md"):
        hosts.do(replace(block, text=block.text.replace("OLD", old).replace("NEW", "".join(keys() - {old}))))
    assert old not in keys()
    hosts.first.wait_for("vacnet factories", "vac02 +stopped")
    assert not (hosts.second.root / "etc/vacnet").exists()
