"""Which hosts get a site's secrets, and in which directory. `tests/integration/hosts` has a real sshd."""

import io
import os
import signal
import subprocess
import sys
import tarfile
import threading
import tomllib
from contextlib import ExitStack

import pytest
from msgspec.structs import replace

from tests import wording
from tests.support.canned_factory import answering
from tools.waiting import until
from vacnet.api.answers import Peers, PeerState, Route
from vacnet.api.client import ClientError
from vacnet.cli.app import FactoryOptions
from vacnet.cli.hosts.site import confirm, find_site, ssh_lines
from vacnet.cli.key import new_key_line
from vacnet.command_errors import CommandError, UsageError
from vacnet.host.load_config import load_config
from vacnet.site.releases import is_older
from vacnet.site.setup import install, new_settings
from vacnet.site.setup.package import read_package
from vacnet.site.setup.root_steps import _STEPS, Facts
from vacnet.site.ssh.login import LOGINS_MAX, log_in
from vacnet.site.ssh.names import host_for
from vacnet.site.ssh.side_by_side import side_by_side

pytestmark = pytest.mark.medium

SAYS_WHERE = "import sys; print(sys.argv[1], flush=True)"
ADDRESSES = {
    "wn01.test": "192.0.2.1",
    "wn02.test": "192.0.2.2",
    "wn02": "192.0.2.2",
    "wn03.test": "192.0.2.3",
    "wn03.other": "192.0.2.33",
    "wn03": "192.0.2.3",
    "wn02.evil": "192.0.2.66",
}


class Hosts(ExitStack):
    """Directories for factories, a resolver, and an `ssh` that runs its command here."""

    def __init__(self, directory):
        super().__init__()
        self.directory, self.key = directory, new_key_line()
        self.own = self.settings("wn01.test")
        with (self.own / "vacnet.toml").open("a") as file:  # this machine may have one of the addresses
            file.write('space.listen = "192.0.2.1"\n')
        self.ssh()

    def settings(self, name, space="test", key=None):
        config = self.directory / name
        config.mkdir(mode=0o755)
        (config / "vacnet.toml").write_text(f'space.name = "{space}"\nfactory.name = "{name}"\n')
        (config / "space.key").write_text(key or self.key)
        return config

    def ssh(self, settings=":", before=":"):
        program = self.directory / "ssh"
        program.write_text(
            f'#!/bin/sh\nif [ "$1" = -G ]; then {settings}; exit; fi\nwhile [ "$1" != -- ]; do shift; done\n'
            f'echo "$2" >>{self.directory}/logins; {before}; exec sh -c "$3"\n'
        )
        program.chmod(0o755)

    def know_keys(self, names, settings):
        (self.directory / "known").write_text(names.replace(",", "\n"))
        (self.directory / "ssh-keygen").write_text('#!/bin/sh\ngrep -xF "$2" "$4"\n')
        (self.directory / "ssh-keygen").chmod(0o755)
        self.ssh(f"echo userknownhostsfile {self.directory}/known; {settings}")

    def logins(self):
        path = self.directory / "logins"
        return path.read_text().split() if path.exists() else []

    def find(self, *members, peers=(), names=()):
        """`members` are a factory's name, its address, its line in the peer list, and its directory."""
        self.close()
        (self.own / "peers.toml").write_text(f"peers = {list(peers)}\n")
        states = tuple(
            PeerState(
                name=listed or name,
                configured=bool(listed),
                address=f"{address}:8885",
                state="live",
                heard_seconds=0,
                note="",
                factory=name,
            )
            for name, address, listed, _ in members
        )
        routes = {
            f"/v1/factories/{name}/route": Route(factory=name, hosts=(name,), config=str(config))
            for name, _, _, config in members
        }
        socket = self.directory / "control.sock"
        socket.unlink(missing_ok=True)
        self.enter_context(
            answering(socket, routes | {"/v1/peers": Peers(factory="wn01.test", time=0, peers=states)})
        )
        return find_site(names, FactoryOptions(socket=socket, config=self.own))


@pytest.fixture
def hosts(short_path, monkeypatch):
    def resolve(name, _port):
        if name not in ADDRESSES and name not in ADDRESSES.values():
            raise OSError
        return [(0, 0, 0, "", (ADDRESSES.get(name, name), 0))]

    monkeypatch.setattr("socket.getaddrinfo", resolve)
    monkeypatch.setenv("PATH", f"{short_path}:{os.environ['PATH']}")
    with Hosts(short_path) as made:
        yield made


def served(site):
    """Return the directory in which the program ran on the only other host."""
    (host,) = site.others
    with log_in(site, host, SAYS_WHERE) as login:
        return login.line().decode().strip()


def test_a_host_is_judged_by_its_last_settings_file_as_its_factory_would(hosts):
    config = hosts.settings("wn02.test", space="overridden")
    (config / "conf.d").mkdir()
    (config / "conf.d/space.toml").write_text('space.name = "test"\n')
    assert served(hosts.find(("wn02.test", "192.0.2.2", "wn02.test", config), peers=["wn02.test"])) == str(
        config
    )


def test_a_listed_host_is_served_in_its_own_directory_at_the_listed_name_whatever_its_address(hosts):
    config = hosts.settings("wn02.test")
    site = hosts.find(("wn02.test", "192.0.2.66", "wn02.test", config), peers=["wn01.test", "wn02.test"])
    assert served(site) == str(config)
    assert hosts.logins() == ["wn02.test"]


def test_this_host_is_still_served_after_an_upgrade_has_removed_the_commands_python(hosts, monkeypatch):
    site = hosts.find()
    monkeypatch.setenv("PATH", f"{sys.prefix}/bin:{os.environ['PATH']}")
    monkeypatch.setattr("sys.executable", str(hosts.directory / "removed/python"))
    with log_in(site, site.own, SAYS_WHERE) as login:
        assert login.line().decode().strip() == str(hosts.own)


def test_a_member_that_only_gossip_names_gets_nothing(hosts):
    site = hosts.find(("wn02.test", "192.0.2.2", "", hosts.settings("wn02.test")))
    with wording.raises(ClientError, "host.unconfirmed"):
        served(confirm(site))
    assert hosts.logins() == []


@pytest.mark.parametrize(
    ("listed", "names", "ssh"),
    [("", ["wn02"], "wn02"), ("wn02.test", [], "wn02.test"), ("192.0.2.2", [], "192.0.2.2")],
)
def test_a_member_cannot_take_the_place_of_a_host_by_its_name(hosts, listed, names, ssh):
    hosts.ssh('[ "$3" = wn02.evil ] && echo port 2222')
    site = hosts.find(("wn02.evil", "192.0.2.66", listed, ""), peers=filter(None, [listed]), names=names)
    assert [one.ssh for one in site.others] == [ssh]


class Terminal(io.StringIO):
    def isatty(self):
        return True


@pytest.mark.parametrize(("answer", "is_trusted"), [("y\n", True), ("\n", False), ("", False)])
def test_an_answer_is_remembered_for_the_host_and_not_for_the_factory(hosts, monkeypatch, answer, is_trusted):
    monkeypatch.setattr("sys.stdin", Terminal(answer))
    assert confirm(hosts.find(("cloud", "192.0.2.2", "", ""))).others[0].is_trusted is is_trusted
    assert hosts.find(("cloud", "192.0.2.2", "", "")).others[0].is_trusted is is_trusted
    assert not hosts.find(("cloud", "192.0.2.66", "", "")).others[0].is_trusted


def test_the_second_factory_of_a_listed_host_needs_no_confirmation(hosts):
    members = ("wn02.test", "192.0.2.2", "wn02.test", ""), ("cloud", "192.0.2.2", "", "")
    site = hosts.find(*members, peers=["wn02.test"])
    assert [(one.ssh, one.is_trusted) for one in site.others] == [("wn02.test", True)] * 2


@pytest.mark.parametrize("fault", ["open", "open above", "foreign", "other factory"])
def test_a_directory_that_a_member_could_have_made_or_that_is_not_its_own_is_not_used(hosts, fault):
    config = hosts.settings("wn03.test" if fault == "other factory" else "wn02.test")
    if fault == "foreign" and os.geteuid():
        pytest.skip("only root can give a directory away")
    if fault == "foreign":
        os.chown(config, 12345, 12345)
    elif fault != "other factory":
        (config if fault == "open" else config.parent).chmod(0o777)
    with pytest.raises(ClientError) as caught:
        served(hosts.find(("wn02.test", "192.0.2.2", "wn02.test", config), peers=["wn02.test"]))
    assert caught.value.problem.code in {"host.no-factory", "host.no-settings"}


@pytest.mark.parametrize(
    "other", [{"space": "theirs"}, {"key": f"member {'0f1e' * 16}"}], ids=["name", "key"]
)
def test_a_host_of_another_space_is_refused(hosts, other):
    config = hosts.settings("wn02.test", **other)
    with pytest.raises(ClientError) as caught:
        served(hosts.find(("wn02.test", "192.0.2.2", "wn02.test", config), peers=["wn02.test"]))
    assert caught.value.problem.code == "host.other-space"


def test_a_name_with_two_meanings_is_refused(hosts):
    with wording.raises(UsageError, "hosts.ambiguous"):
        hosts.find(("wn03.test", "192.0.2.3", "", ""), ("wn03.other", "192.0.2.33", "", ""), names=["wn03"])


@pytest.mark.parametrize(
    ("factory", "settings", "known", "name"),
    [
        ("wn02.test", ":", "", "wn02.test"),
        ("wn02.test", '[ "$3" = wn02 ] && echo port 2222', "", "wn02"),
        ("wn02.test", ":", "wn02", "wn02"),
        ("wn02.test", ":", "192.0.2.2", "192.0.2.2"),
        ("wn02.test", '[ "$3" = wn02 ] && echo user admin', "wn02.test", "wn02.test"),
        ("wn03.other", '[ "$3" = wn03 ] && echo user admin', "wn03,wn03.other", "wn03.other"),
    ],
)
def test_ssh_gets_the_name_that_it_has_a_key_or_settings_for(hosts, factory, settings, known, name):
    hosts.know_keys(known, settings)
    assert host_for(Route(factory=factory, hosts=(factory,), address=ADDRESSES[factory])) == name


@pytest.mark.parametrize("typed", [[], ["wn02"]])
@pytest.mark.parametrize(
    ("settings", "ssh"),
    [
        ("echo port 22", "wn02"),
        ("echo hostname 192.0.2.2", "wn02"),
        ("echo hostname wn02.test; echo hostkeyalias wn02; echo proxyjump gate", "wn02"),
        ("echo hostname wn02.evil", "wn02.test"),
        ("echo hostname unknown", "wn02.test"),
        ("echo proxyjump gate", "wn02.test"),
    ],
)
def test_a_short_name_gets_secrets_only_if_it_leads_to_the_listed_host(hosts, typed, settings, ssh):
    hosts.know_keys("wn02,192.0.2.2,wn02.evil,unknown", f'[ "$3" = wn02 ] && {{ {settings}; }}')
    site = hosts.find(peers=["wn02.test"], names=typed)
    assert [one.ssh for one in site.others] == [ssh]
    assert len(ssh_lines(site)) == (ssh != "wn02.test")


def test_the_short_form_of_a_confirmed_name_must_lead_there_too(hosts):
    hosts.know_keys("wn02.evil", '[ "$3" = wn02 ] && echo hostname wn02.evil')
    (hosts.own / "confirmed-hosts").write_text("wn02.test\n")
    assert hosts.find(("wn02.test", "192.0.2.2", "", "")).others[0].ssh == "wn02.test"


@pytest.mark.parametrize("listed", ["wn02.test", "wn02", "192.0.2.2"])
@pytest.mark.parametrize("is_heard", [True, False])
def test_an_excluded_host_gets_no_login_under_another_name(hosts, listed, is_heard):
    with (hosts.own / "vacnet.toml").open("a") as file:
        file.write('space.exclude = ["WN02.test"]\n')
    members = [("renamed", "192.0.2.2", listed, hosts.settings("renamed"))] * is_heard
    site = hosts.find(*members, peers=[listed, "wn03.test"])
    *shut_out, other = site.others
    for host in shut_out:
        with pytest.raises(ClientError) as caught:
            log_in(site, host, SAYS_WHERE)
        assert caught.value.problem.code == "host.excluded"
    assert len(shut_out) + len(site.shut_out) == 1
    assert hosts.logins() == []
    assert other.excluded_as == ""


def test_a_jump_host_sees_few_logins_at_a_time_and_ctrl_c_ends_them_all(hosts):
    hosts.ssh("echo proxyjump gate", before=f"echo $$ >>{hosts.directory}/numbers; exec sleep 600")
    site = hosts.find(names=["far[1-40]"])
    began = []

    def interrupt():
        until(lambda: len(hosts.logins()) >= LOGINS_MAX, 60, "logins have begun")
        began.extend(hosts.logins())
        signal.pthread_kill(threading.main_thread().ident, signal.SIGINT)

    before = signal.signal(signal.SIGINT, signal.default_int_handler)
    threading.Thread(target=interrupt).start()
    with pytest.raises(KeyboardInterrupt):
        side_by_side(site.others, lambda host: log_in(site, host, ""), "testing")
    signal.signal(signal.SIGINT, before)
    assert len(began) == LOGINS_MAX
    numbers = (hosts.directory / "numbers").read_text().split()
    assert all(subprocess.run(("sh", "-c", f"kill -0 {one}"), check=False).returncode for one in numbers)


def test_ctrl_c_while_a_thread_starts_leaves_no_work_behind(monkeypatch):
    start, threads, worked_on = threading.Thread.start, [], []

    def start_and_interrupt(thread):
        start(thread)
        if thread.name.startswith("ThreadPoolExecutor"):
            threads.append(thread)
            raise KeyboardInterrupt

    monkeypatch.setattr(threading.Thread, "start", start_and_interrupt)
    with pytest.raises(KeyboardInterrupt):
        side_by_side(["wn02", "wn03"], worked_on.append, "testing")
    (thread,) = threads
    thread.join(60)
    assert not thread.is_alive()
    assert worked_on == []


@pytest.mark.parametrize(("file", "is_given"), [("conf.d/a.local.toml", True), ("conf.d/a.toml", False)])
def test_a_new_host_gets_its_port_and_what_it_needs_of_this_hosts_own_settings(hosts, file, is_given):
    (hosts.own / "conf.d").mkdir()
    (hosts.own / file).write_text('runtimes.process.process_user = "work"\nspace.exclude = ["old"]\n')
    site = hosts.find(peers=["wn02.test:9000"])
    facts = Facts(node="localhost", processors=96, installed="")
    text = new_settings.main_file(site, load_config(hosts.own).settings, site.others[0], facts, "wn02.test")
    written = tomllib.loads(text)
    assert written["factory"]["name"] == "wn02.test"
    assert written["factory"]["processors"] == 96
    assert written["space"] == {"name": "test", "listen": "0.0.0.0:9000"} | (
        {"exclude": ["old"]} if is_given else {}
    )
    assert written.get("runtimes") == ({"process": {"process_user": "work"}} if is_given else None)


@pytest.mark.parametrize(
    ("file", "line", "memory"),
    [
        ("conf.d/a.local.toml", 'memory = "200 GiB"', "auto"),
        ("conf.d/a.local.toml", 'memory_per_processor = "1 GiB"', "auto"),
        ("conf.d/a.toml", 'memory_per_processor = "1 GiB"', None),
    ],
)
def test_a_new_host_offers_its_own_memory_unless_the_site_says_otherwise(hosts, file, line, memory):
    (hosts.own / "conf.d").mkdir()
    (hosts.own / file).write_text(f"[factory]\n{line}\n")
    site, facts = hosts.find(peers=["wn02.test"]), Facts(node="wn02.test", processors=2, installed="")
    text = new_settings.main_file(site, load_config(hosts.own).settings, site.others[0], facts, "wn02.test")
    assert tomllib.loads(text)["factory"].get("memory") == memory


@pytest.mark.parametrize("known", ['[factory]\nmemory = "auto"\n', "[factory]\n"], ids=["new", "old"])
def test_a_new_host_gets_no_setting_that_its_release_would_refuse(tmp_path, known):
    script = (
        f'config=$1 unfinished=u known=$2\n{_STEPS}\nvacnet() {{ echo "$known"; }}; write_settings "$3" k p'
    )
    subprocess.run(["sh", "-ec", script, "sh", tmp_path, known, '[factory]\nmemory = "auto"\n'], check=True)
    assert (tmp_path / "vacnet.toml").read_text() == known


def deb(control):
    packed = io.BytesIO()
    with tarfile.open(fileobj=packed, mode="w:xz") as tar:
        member = tarfile.TarInfo("./control")
        member.size = len(control)
        tar.addfile(member, io.BytesIO(control))
    members = (b"2.0\n", packed.getvalue())
    return b"!<arch>\n" + b"".join(b"%48s%-10d`\n%s" % (b"", len(one), one) for one in members)


@pytest.mark.parametrize(
    "data",
    [
        b"",
        b"!<arch>\n",
        deb(b"Package: other\nVersion: 1.0\n"),
        deb(b"Package: vacnet\nVersion: 1.0\n")[:150],
    ],
    ids=["empty", "no members", "other", "cut off"],
)
def test_a_file_that_is_no_package_of_vacnet_is_refused(tmp_path, data):
    (tmp_path / "a.deb").write_bytes(data)
    with wording.raises(CommandError, "package.invalid"):
        read_package(tmp_path / "a.deb")


def test_versions_are_compared_as_numbers_down_to_the_commit(tmp_path):
    (tmp_path / "a.deb").write_bytes(deb(b"Package: vacnet\nVersion: 0.29.0+1000\n"))
    version = read_package(tmp_path / "a.deb").version
    assert [is_older(one, version) for one in ("0.9.0+5000", "0.29.0+999", version, "0.100.0+1")] == [
        True,
        True,
        False,
        False,
    ]


@pytest.mark.parametrize(("file", "is_told"), [("conf.d/a.local.toml", True), ("conf.d/a.toml", False)])
def test_a_new_host_with_gpus_is_named_unless_the_site_makes_it_offer_them(hosts, file, is_told):
    (hosts.own / "conf.d").mkdir()
    (hosts.own / file).write_text("[factory]\ngpus = 1\n")
    site = hosts.find(peers=["wn02.test", "wn03.test"])
    counts = zip(site.others, (2, 0), strict=True)
    facts = {host: Facts(node=host.name, processors=2, gpus=count, installed="") for host, count in counts}
    warnings = install.unused_gpus(site, install.Plan(new=site.others, facts=facts))
    assert list(warnings) == [site.others[0]] * is_told
    wording.check(list(warnings.values()))


def test_the_plan_names_several_logins_without_making_up_a_command(hosts):
    site = hosts.find(peers=["desk.test", "gpu.test"])
    others = tuple(replace(one, ssh=one.name.partition(".")[0]) for one in site.others)
    wording.check(ssh_lines(replace(site, others=others)))
