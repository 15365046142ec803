"""A host that was away during a push is named when it is back, until the next push reaches it."""

import json

import pytest

from tests.integration.hosts.site import SECONDS, booted_site
from tools.waiting import until

pytestmark = [pytest.mark.slow, pytest.mark.engine("sshd"), pytest.mark.timeout(600)]
PUSH = ("vacnet", "config", "push", "--yes")
SCRIPT = "/etc/vacnet/files/app/run"


def drifting(host):
    findings = json.loads(host.run("vacnet", "health", "--space", "--json").stdout)["findings"]
    return [(one["code"], one["factories"]) for one in findings if one["name"] == "drift"]


def test_a_host_that_missed_a_push_is_named_on_all_hosts_and_no_other():
    with booted_site(3) as site:
        first, second, away = site.hosts
        first.write("/etc/vacnet/peers.toml", f"peers = {json.dumps([second.name, away.name])}\n")
        site.start_factories()
        away.power_off()
        first.write("/etc/vacnet/conf.d/new.toml", "[defaults]\nbackoff_seconds = 77\n")
        assert first.run(*PUSH).returncode != 0
        away.boot()
        away.start_factory()
        expected = [("drift.missed-push", [away.name])]
        # If it is back before the others have announced the push, it gives that a minute to arrive.
        until(lambda: drifting(first) == drifting(away) == expected, 3 * SECONDS, "it is named")
        assert first.run(*PUSH).returncode == 0
        until(lambda: not drifting(first), SECONDS, "the warning has ended")
        assert "drift.bad" not in "".join(one.shell("vacnet events") for one in (first, second))


def test_an_edit_its_push_and_a_new_key_raise_no_warning():
    target = '[targets.app]\nmachine_model = "process"\ntarget_share = 0\nuser_data = "run"\n'
    with booted_site(3) as site:
        first, *others = site.hosts
        first.write("/etc/vacnet/peers.toml", f"peers = {json.dumps([one.name for one in others])}\n")
        for host in site.hosts:
            host.write("/etc/vacnet/conf.d/app.toml", target)
            host.write(SCRIPT, "#!/bin/sh\necho version 1\n")
        site.start_factories()
        assert first.run(*PUSH).returncode == 0
        assert first.run("vacnet", "key", "rotate").returncode == 0
        first.write(SCRIPT, "#!/bin/sh\necho version 2\n")
        assert first.run(*PUSH).returncode == 0
        others[0].write(SCRIPT, "#!/bin/sh\necho edited by hand\n")
        until(lambda: drifting(first), 3 * SECONDS, "the edit by hand is named")
        assert drifting(first) == [("drift.files", [others[0].name])]
        assert [host.shell("vacnet events").count("drift.bad") for host in site.hosts] == [0, 1, 0]
