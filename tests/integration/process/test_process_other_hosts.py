"""A machine's user and name on hosts that are set up as sites do it."""

import os

import pytest

from tests.integration.process.other_host import WAIT, said_on

pytestmark = [
    pytest.mark.skipif(os.geteuid() != 0, reason="needs root, for a host of its own"),
    pytest.mark.engine("bwrap"),
]
in_both = pytest.mark.parametrize(
    "sandbox", ["bwrap", pytest.param("apptainer", marks=pytest.mark.engine("apptainer"))]
)
TWO_NETWORKS = """
ip link add inner type veth peer name outer
ip address add 10.1.0.7/24 dev inner; ip address add 10.2.0.7/24 dev outer
ip link set inner up; ip link set outer up
"""
ONLY_IPV6 = """
ip link add inner type veth peer name outer
ip address add 172.17.0.1/16 dev inner; ip address add 2001:db8::7/64 dev outer nodad
ip link set inner up; ip link set outer up; ip -6 route add default dev outer
"""
INNER = f"{TWO_NETWORKS}ip route add default dev inner\n"
OUTER = f"{TWO_NETWORKS}ip route add default dev outer\n"
HOME = "getent passwd $(id -u) | cut -d: -f6 | sed 's|.*/scratch$|own|'"
HOMES = "mkdir /run/srv /run/vacnet\n"
"""Two places for homes. The sandbox hides the second as it does /home, where these tests may be."""


@pytest.mark.parametrize(
    ("set_up", "address"),
    [
        pytest.param("", "127.0.1.1", id="no network"),
        pytest.param(INNER, "10.1.0.7", id="default route"),
        pytest.param(f"{OUTER}echo 127.0.1.1 node >>/etc/hosts", "10.2.0.7", id="the host on loopback"),
        pytest.param(f"{OUTER}echo 10.1.0.7 n.test Node >>/etc/hosts", "10.1.0.7", id="the host entered"),
        pytest.param(
            f"{OUTER}echo 10.1.0.8 host-00.example.org >>/etc/hosts", "10.1.0.8", id="itself entered"
        ),
        pytest.param(f"{TWO_NETWORKS}ip address flush dev inner", "10.2.0.7", id="no default route"),
        pytest.param(ONLY_IPV6, "2001:db8::7", id="IPv6"),
        pytest.param(f"{INNER}mv /etc/hosts /run; ln -s ../run/hosts /etc", "10.1.0.7", id="a link"),
    ],
)
def test_the_name_of_a_machine_leads_to_where_others_reach_it(root, set_up, address):
    assert said_on(root, "bwrap", set_up, "hostname -i") == [address]


@in_both
def test_the_sites_own_entries_resolve_beside_the_machines(root, sandbox):
    script = "grep -w broker /etc/hosts; hostname -i"
    said = said_on(root, sandbox, f"{OUTER}echo 10.1.0.9 broker >>/etc/hosts", script)
    assert said == ["10.1.0.9 broker", "10.2.0.7"]


@pytest.mark.parametrize(
    ("modules", "inside", "entries"),
    [
        ("files dns myhostname", "files dns myhostname", "0"),
        ("dns files", "dns files", "1"),
        (
            "resolve [!UNAVAIL=return] files myhostname",
            "files resolve [!UNAVAIL=return] files myhostname",
            "1",
        ),
    ],
)
def test_the_hosts_way_to_look_up_names_changes_only_where_it_must(root, modules, inside, entries):
    set_up = f"sed -i 's/^hosts:.*/hosts: {modules}/' /etc/nsswitch.conf"
    script = "grep ^hosts: /etc/nsswitch.conf | xargs; grep -c host-00 /etc/hosts"
    assert said_on(root, "bwrap", set_up, script) == [f"hosts: {inside}", entries]


def test_a_machine_goes_on_with_the_hosts_file_if_the_host_replaces_it(root):
    script = f"{WAIT}; getent hosts broker | xargs; {HOME}"
    meanwhile = "sed -i '$ a 10.1.0.9 broker' /etc/hosts; sed -i '' /etc/passwd"
    said = said_on(root, "bwrap", "home /srv", script, meanwhile=meanwhile)
    assert said == ["ready", "10.1.0.9 broker", "/srv"]


@pytest.mark.parametrize(
    ("set_up", "mounts", "home"),
    [
        pytest.param("mkdir /run/srv/u; home /run/srv/u", [], "own", id="empty"),
        pytest.param("mkdir -p /run/srv/u/.ssh; home /run/srv/u", [], "/run/srv/u", id="keys"),
        pytest.param("touch /run/srv/.pgpass; home /run/srv", [], "/run/srv", id="a password"),
        pytest.param("mkdir -p /run/vacnet/u/.ssh; home /run/vacnet/u", [], "own", id="hidden"),
        pytest.param(
            "mkdir -p /run/vacnet/u/.ssh; ln -s ../vacnet /run/srv; home /run/srv/vacnet/u",
            [],
            "own",
            id="hidden behind a link",
        ),
        pytest.param(
            "rmdir /run/vacnet; ln -s srv /run/vacnet; mkdir /run/srv/u; home /run/vacnet/u",
            ["/run/vacnet/u"],
            "/run/vacnet/u",
            id="mounted where the hidden folder is a link",
        ),
        pytest.param(
            "mkdir /run/vacnet/u; home /run/vacnet/u", ["/run/vacnet/u"], "/run/vacnet/u", id="mounted"
        ),
        pytest.param(
            "mkdir /run/vacnet/u; home /run/vacnet/u",
            ["/run/vacnet/u:/run/vacnet/u:ro"],
            "own",
            id="read-only",
        ),
        pytest.param(
            "mkdir -p /run/vacnet/u/.ssh; home /run/vacnet/u",
            ["/run/srv:/run/vacnet/u/.ssh:ro"],
            "/run/vacnet/u",
            id="keys mounted",
        ),
    ],
)
def test_the_user_keeps_a_home_that_the_site_has_prepared_for_machines(root, set_up, mounts, home):
    assert said_on(root, "bwrap", HOMES + set_up, HOME, mounts=mounts) == [home]


@pytest.mark.skipif(not os.path.lexists("/dev/fuse"), reason="FUSE stands for a file server")
@pytest.mark.parametrize(
    "owner",
    [
        pytest.param("user_id=0,group_id=0", id="hangs"),
        pytest.param("user_id=9,group_id=9", id="refuses root"),
    ],
)
def test_a_home_that_the_factory_cannot_look_into_is_kept_and_stops_no_machine(root, owner):
    set_up = f"""{HOMES}mkdir -m 700 /run/srv/far; mkdir /run/srv/far/u; home /run/srv/far/u
        exec 9<>/dev/fuse; mount -i -t fuse -o fd=9,rootmode=40000,{owner} far /run/srv/far/u"""
    assert said_on(root, "bwrap", set_up, HOME, file_seconds=2) == ["/run/srv/far/u"]


@pytest.mark.engine("sshd")
def test_ssh_reads_what_included_files_include(root):
    set_up = """mkdir -p /etc/ssh/more /etc/policies; cd /etc
        echo 'Include more/*.conf' >ssh/ssh_config
        printf 'Match final all\\n  Include /etc/policies/ssh\\n' >ssh/more/50-vendor.conf
        echo 'Port 2200' >policies/default; ln -s default policies/ssh"""
    assert said_on(root, "bwrap", set_up, "ssh -G somewhere 2>&1 | grep '^port '") == ["port 2200"]


def test_a_file_that_ssh_includes_and_only_root_may_read_stays_closed(root):
    set_up = """mkdir -p /etc/ssh/ssh_config.d; cd /etc/ssh; echo 'Include ssh_config.d/*' >ssh_config
        echo 'Port 2200' | install -m 600 /dev/stdin ssh_config.d/root.conf"""
    script = "cat /etc/ssh/ssh_config.d/root.conf 2>/dev/null || echo closed"
    assert said_on(root, "bwrap", set_up, script) == ["closed"]
