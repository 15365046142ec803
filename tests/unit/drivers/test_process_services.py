"""Ids, name servers and what a host lacks, for machines with their own network or engine."""

import errno
import os
import pwd

import pytest

from tests import wording
from vacnet.config.engines import Model
from vacnet.config.model import Target
from vacnet.config.network import Network
from vacnet.drivers.process import system_calls
from vacnet.drivers.process.sandbox import NOT_INSTALLED, TURNED_OFF
from vacnet.drivers.process.services import host, subordinate_ids
from vacnet.drivers.process.services.namespaces import IDS, inner_map, outer_map
from vacnet.drivers.process.services.planning import reachable_resolvers
from vacnet.drivers.process.services.subordinate_ids import FIRST, first_id
from vacnet.machines.driver import UnavailableError

DAEMON = pwd.getpwnam("daemon")
USER = {"uid": DAEMON.pw_uid, "gid": DAEMON.pw_gid, "groups": []}
OURS = FIRST + DAEMON.pw_uid * IDS
NETWORK = Target(name="t", machine_model=Model.PROCESS, network=Network.PRIVATE)
DOCKER = Target(name="t", machine_model=Model.PROCESS, private_docker=True)


@pytest.fixture
def etc(tmp_path, monkeypatch):
    """An empty /etc, on a host that has all ids."""
    for kind in ("uid", "gid"):
        (tmp_path / f"{kind}_map").write_text("0 0 4294967295\n")
    monkeypatch.setattr(subordinate_ids, "ETC", tmp_path)
    monkeypatch.setattr(subordinate_ids, "OWN_PROCESS", tmp_path)
    return tmp_path


def translate(lines, number):
    ranges = [tuple(map(int, line.split())) for line in lines.splitlines()]
    (found,) = (
        outside + number - inside for inside, outside, count in ranges if 0 <= number - inside < count
    )
    return found


@pytest.mark.parametrize("own", [1, 900, 65534, 65535, 65536, 1_500_000_000])
def test_in_containers_the_machines_user_is_itself_and_all_others_are_subordinate(own):
    inner, outer = inner_map(own, has_more=True), outer_map(own, FIRST)
    others = {0, 1, own - 1, own + 1, IDS - 1} - {own}
    assert translate(outer, translate(inner, own)) == own
    for number in (one for one in others if one < IDS):
        assert translate(outer, translate(inner, number)) == FIRST + number


def test_a_user_gets_its_own_subordinate_ids_if_they_are_enough_and_otherwise_high_ones(etc):
    (etc / "subuid").write_text("# comment\nalice:100000:65536\ndaemon:165536:65536\n")
    (etc / "subgid").write_text("daemon:165536:1000\n")
    assert [first_id(DAEMON.pw_uid, kind) for kind in ("uid", "gid")] == [165536, OURS]


@pytest.mark.parametrize(
    ("file", "kind", "text"),
    [
        ("passwd", "uid", f"alice:x:{OURS + IDS - 1}:100::/home/alice:/bin/sh"),
        ("group", "gid", f"staff:x:{OURS}:"),
        ("subuid", "uid", f"alice:{OURS - 5}:6"),
        ("subgid", "gid", "daemon:100000:65536\nalice:150000:65536"),
    ],
    ids=["user", "group", "range", "own range"],
)
def test_ids_that_somebody_else_has_are_refused(etc, file, kind, text):
    (etc / file).write_text(text)
    with wording.raises(UnavailableError, "private-docker.ids-taken", hide=(etc, OURS, OURS + IDS - 1)):
        first_id(DAEMON.pw_uid, kind)


def test_ids_that_the_factorys_container_lacks_are_refused(etc):
    (etc / "uid_map").write_text("0 100000 65536\n")
    with wording.raises(UnavailableError, "private-docker.ids-missing", hide=(etc, OURS, OURS + IDS - 1)):
        first_id(DAEMON.pw_uid, "uid")


def test_a_user_that_the_host_no_longer_knows_is_named_by_its_number(etc):
    with wording.raises(UnavailableError, "private-docker.user-gone"):
        first_id(1_999_999_999, "uid")


def test_only_name_servers_that_a_machine_cannot_reach_are_replaced():
    kept = "# nameserver 127.0.0.1\n\nnameserver 10.0.2.3\nsearch example.org\noptions edns0\n"
    found = reachable_resolvers(f"nameserver\t127.0.0.53\nnameserver fe80::1%eth0\n{kept}nameserver ::1")
    assert found == f"nameserver 198.19.254.3\nnameserver fd00::3\n{kept}nameserver fd00::3\n"


@pytest.fixture
def bare_host(etc, monkeypatch):
    monkeypatch.setattr(host, "PATH", str(etc))
    monkeypatch.setattr(host, "TUN", etc / "tun")
    return etc


def codes_of(problems, hide):
    wording.check(problems, hide=(hide,))
    return [problem.code.partition(".")[2] for problem in problems]


def test_all_that_a_host_lacks_for_docker_is_said_at_once(bare_host):
    found = list(host.find_problems(DOCKER, None, NOT_INSTALLED))
    expected = ["needs-sandbox", "no-slirp4netns", "no-tun", "not-installed", "needs-root"]
    assert codes_of(found, bare_host) == expected


@pytest.mark.skipif(os.geteuid() == DAEMON.pw_uid, reason="the device would belong to the machines' user")
def test_a_network_needs_a_sandbox_and_a_device_that_the_machines_user_may_open(bare_host):
    (bare_host / "slirp4netns").touch(mode=0o755)
    host.TUN.touch(mode=0o600)
    found = list(host.find_problems(NETWORK, USER, TURNED_OFF))
    assert codes_of(found, bare_host) == ["needs-sandbox", "no-tun"]
    host.TUN.chmod(0o666)
    assert list(host.find_problems(NETWORK, USER, "")) == []


def test_a_kernel_that_is_too_old_or_allows_no_network_namespaces_is_named(bare_host, monkeypatch):
    def old_kernel(*_):
        raise OSError(errno.ENOSYS, "pidfd_getfd: Function not implemented")

    (bare_host / "limit").write_text("0\n")
    monkeypatch.setattr(host, "NETWORKS_MAX", str(bare_host / "limit"))
    monkeypatch.setattr(system_calls, "pidfd_getfd", old_kernel)
    found = list(host.find_problems(NETWORK, USER, ""))
    assert codes_of(found[2:], bare_host) == ["no-namespaces", "no-pidfd-getfd"]
