"""The pushes, revisions and encrypting keys that release 0.32 stored are in force after an upgrade."""

import json

import pytest

from tests.integration.hosts.site import SECONDS, booted_site
from tools.waiting import until

pytestmark = [pytest.mark.slow, pytest.mark.engine("sshd")]

FILE = "/etc/vacnet/conf.d/app.toml"
APP = """
[targets.app]
target_share = 1
command = "/bin/sleep {}"
process_user = "nobody"
sandbox = "none"
work_command = "/bin/echo 0"
spare_machines = 1
fizzle_seconds = 2
"""


def workers(site):
    """Return whether each running worker is outdated, by its UUID."""
    machines = [one for host in site.hosts for one in host.json("machines")["machines"]]
    return {one["uuid"]: one["outdated"] for one in machines if one["state"] == "running"}


def states(host):
    return [one["state"] for one in host.json("space")["factories"]]


def test_an_upgrade_keeps_the_key_and_the_worker_and_can_undo_the_old_push():
    with booted_site(2) as site:
        first, second = site.hosts
        for host in site.hosts:
            host.install("951e21c9")
        first.write("/etc/vacnet/peers.toml", f"peers = {json.dumps([second.name])}\n")
        site.start_factories()
        first.shell("vacnet drain --reason test")  # or it would start a worker while the other is upgraded
        for version in (9001, 9002):
            first.write(FILE, APP.format(version))
            first.shell("vacnet config push --yes --wait")
        first.shell("vacnet key rotate --encrypt")
        until(lambda: list(workers(site).values()) == [False], SECONDS, "only the new worker runs")
        before = workers(site)

        for host in site.hosts:
            host.stop_factory()
            host.install(None)
            host.start_factory()
            until(lambda: states(first) == ["live", "live"], SECONDS, "the factories have met again")
        first.shell("vacnet config push --yes --wait")
        assert workers(site) == before

        first.shell("vacnet config push --yes --undo --wait")
        assert second.path(FILE).read_text() == APP.format(9001)
        until(lambda: not workers(site).keys() & before, SECONDS, "the old release's worker is replaced")
