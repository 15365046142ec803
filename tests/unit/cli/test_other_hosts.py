"""`--factory` up to the start of ssh, and the relay behind it. `tests/integration/hosts` has a real sshd."""

import json
import os
import shlex
import shutil
import subprocess
import sys

import pytest

from tests import wording
from tests.support.canned_factory import LOG, answering, answers
from tests.unit.cli.conftest import PROGRAM
from vacnet.api.answers import Route
from vacnet.api.client import ClientError
from vacnet.api.screen import Screen
from vacnet.command_errors import UsageError
from vacnet.site.ranges import expand
from vacnet.site.ssh.connection import ssh_command
from vacnet.site.ssh.messages import Wanted
from vacnet.site.ssh.names import host_for

pytestmark = pytest.mark.medium

MACHINE = "vac01-03.example.org"
PICTURE = bytes(range(256)) * 1000
RELAY = shlex.join((sys.executable, "-c", PROGRAM, "relay"))


@pytest.mark.parametrize(
    ("lists", "names"),
    [
        (["wn[08-11]"], "wn08 wn09 wn10 wn11"),
        (["wn[9-10,3].a,db", "db wn3.a"], "wn9.a wn10.a wn3.a db"),
        (["r[1-2]n[01,03]"], "r1n01 r1n03 r2n01 r2n03"),
    ],
)
def test_ranges_are_expanded_with_their_zeros_and_each_name_comes_once(lists, names):
    assert expand(lists) == names.split()


@pytest.mark.parametrize("text", ["wn[3-1]", "wn[1-", "wn[]", "wn[a-c]", ","])
def test_a_list_of_hosts_that_cannot_be_read_is_refused(text):
    with wording.raises(UsageError, "hosts.invalid"):
        expand([text])


@pytest.mark.parametrize("text", ["wn[0-999999999]", "r[1-999]n[1-999]x[1-999]"])
def test_too_many_hosts_are_refused_before_they_are_listed(text):
    with wording.raises(UsageError, "hosts.too-many"):
        expand([text])


@pytest.fixture
def ssh(tmp_path, monkeypatch):
    """Return a function that makes `ssh` a script; `settings` is what it prints for -G."""

    def install(script, settings=""):
        program = tmp_path / "bin/ssh"
        program.parent.mkdir(exist_ok=True)
        program.write_text(f'#!/bin/sh\nif [ "$1" = -G ]; then {settings or ":"}; exit; fi\n{script}\n')
        program.chmod(0o755)
        monkeypatch.setenv("PATH", f"{program.parent}:{os.environ['PATH']}")
        return {"PATH": os.environ["PATH"]}

    return install


@pytest.mark.parametrize(
    ("settings", "host"),
    [
        ("", "localhost"),
        ('[ "$3" = cloud ] && echo hostname other', "cloud"),
        ('[ "$3" = cloud ] && echo proxyjump gate', "cloud"),
        ("echo proxyjump gate", "localhost"),
    ],
)
def test_the_first_name_that_ssh_can_use_is_the_host(ssh, monkeypatch, settings, host):
    def resolve(name, _port):
        if name != "localhost":
            raise OSError
        return [name]

    ssh("", settings)
    monkeypatch.setattr("socket.getaddrinfo", resolve)
    assert host_for(Route(factory="cloud", hosts=("cloud", "localhost"), address="192.0.2.1")) == host
    assert host_for(Route(factory="x", hosts=("x",), address="192.0.2.1")) == "192.0.2.1"


@pytest.mark.parametrize("name", ["-oProxyCommand=x", "a b", "a;b", "$(a)", "root@a", "a\n", "%h"])
def test_a_name_that_could_be_an_option_or_a_command_never_reaches_ssh(name):
    with pytest.raises(ClientError) as caught:
        host_for(Route(factory=name, hosts=(name,), address=name))
    assert caught.value.problem.code == "ssh.no-host"


@pytest.fixture
def here(short_path):
    """Yield the socket of a factory that knows the way to two others, of which only `vac01` is there."""
    there = short_path / "there.sock"
    routes = {
        f"/v1/factories/{name}/route": Route(factory=name, hosts=("far",), socket=str(there), config="/etc/b")
        for name in ("vac01", "vac09")
    }
    screen = {
        f"/v1/machines/{MACHINE}/screen": Screen(factory="vac01", time=0.0, id="17_a_03", live=True),
        "/v1/machines/17_a_03/screen.png": PICTURE,
    }
    with answering(there, answers() | screen), answering(short_path / "control.sock", routes) as socket:
        yield socket


def test_a_log_comes_unchanged_through_a_login_shell_that_prints_something(vacnet, ssh, here):
    path = ssh(f"echo welcome; printf 'no end of line'; exec {RELAY}")
    done = vacnet("logs", MACHINE, "--factory", "vac01", socket=here, **path)
    assert done.returncode == 0
    assert done.stdout.encode() == LOG


def test_the_command_that_logs_names_brings_the_screen_from_the_other_host(vacnet, ssh, here, monkeypatch):
    path = ssh(f"exec {RELAY}")
    monkeypatch.chdir(here.parent)
    note = vacnet("logs", MACHINE, "--factory", "vac01", "--socket", here, **path).stderr
    vacnet(*shlex.split(note.split("`")[1])[1:], **path)
    assert (here.parent / "17_a_03.png").read_bytes() == PICTURE


def test_several_requests_share_one_login(vacnet, ssh, here, tmp_path):
    path = ssh(f"echo login >>{tmp_path}/logins; exec {RELAY}")
    done = vacnet("events", "--factory", "vac01", "--json", socket=here, **path)
    assert len(done.stdout.splitlines()) > 1
    assert (tmp_path / "logins").read_text() == "login\n"


def test_no_order_goes_to_a_factory_with_another_name(vacnet, ssh, here):
    done = vacnet("undrain", "vac09,vac10", "--json", socket=here, **ssh(f"exec {RELAY}"))
    first, _ = json.loads(done.stdout)["hosts"]
    assert done.returncode != 0
    assert first["problem"]["code"] == "relay.no-factory"


@pytest.mark.parametrize(
    ("script", "code"),
    [
        ("echo 'root@far: Permission denied (publickey).' >&2; exit 255", 77),
        ("echo 'ssh: connect to host far port 22: No route to host' >&2; exit 255", 69),
        ("exit 127", 1),
        ("exit 2", 76),
        ("yes", 76),
        ("echo vacnet relay 1; echo '[]'; exec cat >/dev/null", 76),
    ],
    ids=["refused", "down", "no vacnet", "old vacnet", "endless", "nonsense"],
)
def test_without_an_answer_the_message_says_what_to_type(vacnet, ssh, here, script, code):
    done = vacnet("stop", MACHINE, "--reason", "it hangs", "--factory", "vac01", socket=here, **ssh(script))
    assert done.returncode == code
    wording.check(done.stderr)


def test_logins_that_hang_are_given_up(vacnet, ssh, here, monkeypatch):
    monkeypatch.setattr("vacnet.site.ssh.client.LOGIN_SECONDS", 0.1)
    done = vacnet("undrain", "vac01,vac09", "--json", socket=here, **ssh("exec sleep 600"))
    assert [one["problem"]["code"] for one in json.loads(done.stdout)["hosts"]] == ["ssh.timeout"] * 2
    assert done.returncode == 75


@pytest.mark.parametrize(("is_whole_name", "matches"), [(True, False), (False, True)])
def test_a_whole_name_is_not_taken_for_the_first_part_of_another(is_whole_name, matches):
    assert Wanted("vac01", is_whole_name).matches("vac01.cloud") is matches


@pytest.mark.skipif(not shutil.which("ssh"), reason="ssh is not installed")
@pytest.mark.parametrize(
    ("line", "applies"),
    [
        ("RemoteCommand tmux attach", False),
        ("RequestTTY force", False),
        ("PermitLocalCommand yes", False),
        ("LocalForward 8000 localhost:80", False),
        ("RemoteForward 8000 localhost:80", False),
        ("DynamicForward 1080", False),
        ("Tunnel yes", False),
        ("ForwardAgent yes", True),
        ("ForwardX11 yes", False),
        ("ControlMaster auto", False),
        ("ControlPath /nowhere/socket", True),
        ("ProxyJump gate", True),
        ("User deploy", True),
    ],
)
def test_ssh_settings_apply_unless_they_are_for_interactive_logins(tmp_path, line, applies):
    def in_effect(config):
        (tmp_path / "config").write_text(config)
        return subprocess.check_output(ssh_command("localhost", "true", "-G", "-F", f"{tmp_path}/config"))

    assert (in_effect(line) != in_effect("")) is applies
