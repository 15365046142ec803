"""`vacnet config check` and `vacnet doctor` say what a host lacks for a machine's own network."""

import pytest

from tests import wording
from tests.builders import make_settings
from vacnet.api.status import Status
from vacnet.cli.checks import services
from vacnet.cli.checks.services import check_services, diagnose_services
from vacnet.drivers.process.services import host

TARGET = '[targets.{}]\nmachine_model = "process"\nuser_data = "/bin/true"\nnetwork = "{}"\n'
HOST = '[runtimes.process]\nprocess_user = "nobody"\nsandbox = "none"\n'
LACKING = ["private-network.needs-sandbox", "private-network.no-slirp4netns"]


@pytest.fixture
def settings(short_path, monkeypatch):
    monkeypatch.setattr(host, "PATH", str(short_path))
    monkeypatch.setattr(host, "TUN", short_path / "tun")
    host.TUN.touch()
    host.TUN.chmod(0o666)
    targets = TARGET.format("a", "private") + TARGET.format("b", "nat") + TARGET.format("c", "private")
    return make_settings(targets + HOST, state_directory=str(short_path))


def test_config_check_names_the_line_of_each_target_that_needs_it(settings):
    found = [(one.place.line, one.key, one.code) for one in check_services(settings)]
    places = ((4, "targets.a.network"), (12, "targets.c.network"))
    assert found == [(*place, code) for place in places for code in LACKING]


def test_the_doctor_counts_each_lack_once_as_a_fault(settings):
    found = [(one.status, one.problem.code) for one in diagnose_services(settings)]
    assert found == [(Status.CRITICAL, code) for code in LACKING]


@pytest.mark.parametrize(("name", "is_told"), [("Node", True), ("mirror", False), ("elsewhere", False)])
def test_both_warn_of_a_mirror_whose_name_is_on_the_hosts_loopback(short_path, monkeypatch, name, is_told):
    hosts = short_path / "hosts"
    hosts.write_text("127.0.1.1 node.example.org node # not mirror\n\n192.0.2.1 mirror\n")
    monkeypatch.setattr(services, "HOSTS", str(hosts))
    options = f'private_docker = true\nregistry_mirror = "http://{name}:5000"\n'
    settings = make_settings(TARGET.format("a", "nat") + options + HOST, state_directory=str(short_path))
    lines = [one.place.line for one in check_services(settings) if one.key == "targets.a.registry_mirror"]
    warnings = [one.problem for one in diagnose_services(settings) if one.status is Status.WARNING]
    assert (lines, len(warnings)) == (([6], 1) if is_told else ([], 0))
    if is_told:
        wording.check(warnings, hide=(hosts,))
