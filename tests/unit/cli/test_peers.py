"""`vacnet peers`: the file is edited with care, and each silence is explained."""

import json
import socket
import subprocess
import sys
import threading
import tomllib
from collections.abc import Callable
from contextlib import contextmanager

import msgspec
import pytest

from tests import wording
from tests.support import scenes
from tests.support.canned_factory import answering, answers
from tests.unit.cli.conftest import PROGRAM, ROOT
from vacnet.cli.app import LOCAL, RemoteOptions
from vacnet.cli.checks.peers import Prober, check_peers
from vacnet.console.peers import PeerCheck
from vacnet.exits import Exit
from vacnet.gossip import messages
from vacnet.gossip.security import Header, KeyRing, open_body, read_header, seal

PEERS = """\
# our two rooms
peers = [
    "vac02.example.org",   # the old one
    "vac03.example.org:5996",
]
"""


@pytest.fixture
def config(vacnet, tmp_path):
    """Return a directory of settings with two peers."""
    directory = tmp_path / "etc"
    assert vacnet("config", "init", "--config", directory).returncode == 0
    (directory / "peers.toml").write_text(PEERS)
    return directory


def test_a_peer_is_added_and_comments_stay(vacnet, config):
    done = vacnet("peers", "add", "vac04.example.org", "--config", config)
    assert (done.returncode, done.stderr) == (0, "")
    text = (config / "peers.toml").read_text()
    assert "# our two rooms" in text
    assert "# the old one" in text
    assert '"vac04.example.org"' in text


def test_adding_twice_is_adding_once(vacnet, config):
    vacnet("peers", "add", "vac04.example.org", "--config", config)
    done = vacnet("peers", "add", "vac04.example.org", "--config", config, "--json")
    assert (done.returncode, json.loads(done.stdout)["changed"]) == (0, False)
    assert (config / "peers.toml").read_text().count("vac04") == 1


def test_several_hosts_and_ranges_are_added_but_not_the_factory_itself(vacnet, config):
    (config / "conf.d/own.toml").write_text('[factory]\nname = "vac01.example.org"\n')
    hosts = ("vac[01-02,08-10].example.org", "gpu,[2001:db8::1]:5996", "[2001:db8::2]", "GPU")
    done = vacnet("peers", "add", *hosts, "--config", config)
    wording.check(done.stdout)
    listed = tomllib.loads((config / "peers.toml").read_text())["peers"]
    in_range = [f"vac{number:02}.example.org" for number in (8, 9, 10)]
    assert listed[2:] == [*in_range, "gpu", "[2001:db8::1]:5996", "[2001:db8::2]"]


@pytest.mark.parametrize("bad", ["a b", "wn[09-01]", "wn[1-5000]"])
def test_one_bad_host_among_several_adds_none(vacnet, config, bad):
    done = vacnet("peers", "add", "vac04.example.org", bad, "--config", config)
    assert (bool(done.returncode), (config / "peers.toml").read_text()) == (True, PEERS)
    wording.check(done.stderr)


def test_a_peer_is_removed(vacnet, config):
    assert vacnet("peers", "remove", "vac02.example.org", "--config", config).returncode == 0
    assert "vac02" not in (config / "peers.toml").read_text()


def test_removing_what_is_not_there_fails_and_changes_nothing(vacnet, config):
    done = vacnet("peers", "remove", "vac77.example.org", "--config", config)
    assert done.returncode == Exit.NO_INPUT
    wording.check(done.stderr)
    assert (config / "peers.toml").read_text() == PEERS


@pytest.mark.parametrize("peer", ["a b:c", "vac04:99999"])
def test_an_invalid_address_is_refused(vacnet, config, peer):
    done = vacnet("peers", "add", peer, "--config", config)
    assert done.returncode == Exit.WRONG_USE
    wording.check(done.stderr)
    assert (config / "peers.toml").read_text() == PEERS


@pytest.mark.parametrize("peer", ["127.0.0.1:5997", "me.example.org:5997"])
def test_a_factory_cannot_be_its_own_peer(vacnet, config, peer):
    (config / "conf.d").mkdir(exist_ok=True)
    own = '[space]\nlisten = ["127.0.0.1:5997"]\n[factory]\nname = "me.example.org"\n'
    (config / "conf.d/own.toml").write_text(own)
    done = vacnet("peers", "add", peer, "--config", config)
    assert done.returncode == Exit.WRONG_USE
    wording.check(done.stderr)
    assert (config / "peers.toml").read_text() == PEERS


@pytest.mark.parametrize(
    ("name", "code"), [("vac05.a", Exit.NO_INPUT), ("vac05", Exit.WRONG_USE), ("vac05.b", Exit.OK)]
)
def test_a_discovered_peer_is_removed_only_if_it_is_away_and_clearly_meant(
    vacnet, config, short_path, name, code
):
    some = msgspec.structs.replace(scenes.PEERS["one-silent"].peers[0], configured=False)
    states = {"vac05.a": "live", "vac05.b": "silent"}
    peers = [msgspec.structs.replace(some, name=one, factory=one, state=states[one]) for one in states]
    met = msgspec.structs.replace(scenes.PEERS["empty"], peers=tuple(peers))
    with answering(short_path / "s", {"/v1/peers": met, "/v1/factories/vac05.b/remove": met}) as asked:
        done = vacnet("peers", "remove", name, "--config", config, socket=asked)
    assert (done.returncode, (config / "peers.toml").read_text()) == (code, PEERS)
    wording.check(done.stdout + done.stderr)


def test_a_missing_file_is_made_from_the_example(vacnet, config):
    (config / "peers.toml").unlink()
    assert vacnet("peers", "add", "vac04.example.org", "--config", config).returncode == 0
    text = (config / "peers.toml").read_text()
    assert text.startswith("#")
    assert '"vac04.example.org"' in text


def test_mode_and_link_of_the_file_stay(vacnet, config):
    real = config / "managed.toml"
    (config / "peers.toml").rename(real)
    real.chmod(0o640)
    (config / "peers.toml").symlink_to(real)
    vacnet("peers", "add", "vac04.example.org", "--config", config)
    assert (config / "peers.toml").is_symlink()
    assert (real.stat().st_mode & 0o777, "vac04" in real.read_text()) == (0o640, True)


@pytest.mark.medium
def test_many_editors_at_once_lose_nothing(config):
    names = [f"vac{number}.example.org" for number in range(50, 58)]
    running = [
        subprocess.Popen(
            [sys.executable, "-c", PROGRAM, "peers", "add", name, "--config", str(config)],
            env={"PYTHONPATH": str(ROOT)},
            stdout=subprocess.DEVNULL,
        )
        for name in names
    ]
    assert [process.wait(60) for process in running] == [0] * len(names)
    text = (config / "peers.toml").read_text()
    assert [name for name in names if name not in text] == []
    assert sorted(path.name for path in config.iterdir()) == [
        "conf.d",
        "files",
        "peers.toml",
        "space.key",
        "vacnet.toml",
    ]


def test_the_list_without_a_daemon_is_the_file_and_says_so(vacnet, config):
    done = vacnet("peers", "list", "--config", config)
    assert done.returncode == 0
    assert "vac03.example.org:5996" in done.stdout
    wording.check(done.stderr)


def test_the_list_without_a_daemon_has_the_daemons_form_as_json(vacnet, config):
    answer = json.loads(vacnet("peers", "list", "--config", config, "--json").stdout)
    assert answer["schema"] == 1
    assert [peer["name"] for peer in answer["peers"]] == ["vac02.example.org", "vac03.example.org:5996"]


def test_a_file_that_cannot_be_read_as_toml_is_marked_and_reported_to_programs_too(vacnet, config):
    (config / "peers.toml").write_text("# ours\npeers [\n")
    wrong = f"{config}/peers.toml:2: "
    assert f"! {wrong}" in " ".join(vacnet("peers", "list", "--config", config).stdout.split())
    answer = json.loads(vacnet("peers", "list", "--config", config, "--json").stdout)
    assert answer["peers"] == []
    assert answer["warnings"][0].startswith(wrong)


def test_the_list_of_a_daemon_tells_who_is_live(vacnet, daemon):
    lines = vacnet("peers", "list", socket=daemon).stdout.splitlines()
    assert any("vac04.example.org" in line and "silent" in line for line in lines)


def test_settings_with_problems_do_not_hinder_an_edit(vacnet, config):
    (config / "vacnet.toml").write_text("[space\n")
    assert vacnet("peers", "add", "vac04.example.org", "--config", config).returncode == 0
    assert "vac04" in (config / "peers.toml").read_text()


def test_a_file_that_is_no_toml_is_reported_with_its_line_and_stays(vacnet, config):
    (config / "peers.toml").write_text("# ours\npeers [\n")
    done = vacnet("peers", "add", "vac04.example.org", "--config", config)
    assert done.returncode == Exit.BAD_SETTINGS
    assert f"{config}/peers.toml:2: " in done.stderr
    assert (config / "peers.toml").read_text() == "# ours\npeers [\n"


@pytest.mark.medium
@pytest.mark.parametrize("heard", [0.4, 372.0, None])
def test_a_silent_peer_is_reported_with_when_it_was_last_heard(vacnet, short_path, heard):
    (short_path / "space.key").write_text(f"member {bytes(range(32)).hex()}\n")
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as mute:
        mute.bind(("127.0.0.1", 0))
        name = f"127.0.0.1:{mute.getsockname()[1]}"
        peer = msgspec.structs.replace(scenes.PEERS["one-silent"].peers[0], address=name, heard_seconds=heard)
        met = msgspec.structs.replace(
            scenes.PEERS["empty"], peers=(msgspec.structs.replace(peer, configured=False),)
        )
        (short_path / "vacnet.toml").write_text(_settings(short_path))
        with answering(short_path / "control.sock", {**answers(), "/v1/peers": met}) as asked:
            done = vacnet("peers", "check", "--config", short_path / "vacnet.toml", "--json", socket=asked)
    assert done.returncode == 1
    peer = _checked_peer(done)
    assert (peer.problem.code, peer.mute, bool(peer.problem.remedy)) == ("peer.no-answer", True, bool(heard))
    wording.check(peer.problem)


def _checked_peer(done):
    (peer,) = msgspec.json.decode(done.stdout, type=PeerCheck).peers
    assert peer.words == str(peer.problem)
    return peer


@pytest.mark.medium
def test_a_departed_peer_is_checked_only_if_it_is_in_the_file(vacnet, short_path):
    (short_path / "space.key").write_text(f"member {bytes(range(32)).hex()}\n")
    (short_path / "vacnet.toml").write_text(_settings(short_path))
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as mute:
        mute.bind(("127.0.0.1", 0))
        name = f"127.0.0.1:{mute.getsockname()[1]}"
        left = msgspec.structs.replace(
            scenes.PEERS["one-silent"].peers[0], address=name, state="departed", configured=False
        )
        met = msgspec.structs.replace(scenes.PEERS["empty"], peers=(left,))
        with answering(short_path / "control.sock", {**answers(), "/v1/peers": met}) as asked:
            words = ("peers", "check", "--config", short_path / "vacnet.toml")
            wording.check(vacnet(*words, socket=asked).stderr)
            (short_path / "peers.toml").write_text(f'peers = ["{name}"]\n')
            done = vacnet(*words, "--json", socket=asked)
    assert done.returncode == 1
    assert _checked_peer(done).problem.code == "peer.stopped"


def _settings(directory):
    return f"""
state_directory = "{directory}/state"
[space]
name = "vac.example.org"
key_file = "{directory}/space.key"
peers_file = "{directory}/peers.toml"
"""


@pytest.mark.medium
def test_a_closed_port_counts_more_than_a_recent_heartbeat(vacnet, short_path):
    (short_path / "space.key").write_text(f"member {bytes(range(32)).hex()}\n")
    (short_path / "vacnet.toml").write_text(_settings(short_path))
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as deaf:
        deaf.bind(("127.0.0.1", 0))
        deaf.connect(deaf.getsockname())  # it hears itself alone: for all others nothing is listening there
        name = f"127.0.0.1:{deaf.getsockname()[1]}"
        peer = msgspec.structs.replace(
            scenes.PEERS["one-silent"].peers[0], name=name, address=name, heard_seconds=0.4
        )
        listed = msgspec.structs.replace(scenes.PEERS["empty"], peers=(peer,))
        (short_path / "peers.toml").write_text(f'peers = ["{name}"]\n')
        with answering(short_path / "control.sock", {**answers(), "/v1/peers": listed}) as asked:
            done = vacnet("peers", "check", "--config", short_path / "vacnet.toml", "--json", socket=asked)
    assert _checked_peer(done).problem.code == "peer.not-listening"
    wording.check(_checked_peer(done).problem)


KEY = KeyRing([("observe", bytes(range(32)))], "test").keys[0]
Reply = Callable[[messages.Hello, int], messages.Welcome | None]


@contextmanager
def answering_hello(reply, source=None):
    """Answer HELLOs on loopback as `reply` says, of the greeting and its length."""
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as bound:
        bound.bind(("127.0.0.1", 0))
        thread = threading.Thread(target=_answer_hello, args=(bound, reply, source or bound))
        thread.start()
        try:
            yield bound.getsockname()
        finally:
            with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as last:
                last.sendto(b"", bound.getsockname())
            thread.join()


def _answer_hello(bound, reply, source):
    while True:
        data, address = bound.recvfrom(2048)
        if not data:
            return
        header = read_header(data)
        hello = messages.decode(header.type, open_body(data, KEY.secret))
        assert isinstance(hello, messages.Hello)
        if (welcome := reply(hello, len(data))) is not None:
            answer = Header(messages.Type.WELCOME, KEY.id, b"factory!", 1, 1)
            source.sendto(seal(answer, messages.encode(welcome), KEY.secret), address)


def _probe(reply, source=None):
    with answering_hello(reply, source) as address:
        return Prober(KEY, [address]).run()[address]


def test_a_factory_that_answers_is_named_with_its_round_trip():
    probe = _probe(lambda hello, _: messages.Welcome(hello.nonce, name="f1"))
    assert (probe.problem, probe.welcome and probe.welcome.name) == (None, "f1")
    assert probe.round_trip_seconds is not None


@pytest.mark.medium
def test_a_peer_that_answers_from_another_address_is_named_with_that_cause():
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as source:
        source.bind(("127.0.0.77", 0))
        probe = _probe(lambda hello, _: messages.Welcome(hello.nonce, name="f1"), source)
    assert probe.problem.code == "peer.other-source"
    wording.check(probe.problem)


def test_the_first_error_is_reported_and_not_what_follows_from_it():
    prober = Prober(KEY, [("127.255.255.255", 8885)])  # to connect to a broadcast address is refused
    prober._send(full=True)
    (probe,) = prober._probes
    probe.socket.close()
    assert probe.problem.code == "peer.blocked"


@pytest.mark.medium
def test_a_path_that_takes_short_datagrams_only_is_reported():
    probe = _probe(lambda hello, length: messages.Welcome(hello.nonce, name="f1") if length < 1000 else None)
    assert probe.problem.code == "peer.small-mtu"
    wording.check(probe.problem)


@pytest.mark.parametrize("lowest", [2, 0])
def test_without_a_common_version_the_older_side_is_named(lowest):
    most = 3 if lowest else 0
    probe = _probe(
        lambda hello, _: messages.Welcome(hello.nonce, name="f1", version_min=lowest, version_max=most)
    )
    assert probe.problem.code == "peer.other-version"
    wording.check(probe.problem)


@pytest.mark.medium
def test_the_echo_of_another_nonce_is_no_answer():
    assert (
        _probe(lambda hello, _: messages.Welcome(hello.nonce ^ 1, name="f1")).problem.code == "peer.no-answer"
    )


@pytest.mark.parametrize(
    ("first", "second", "found"),
    [
        (("f1", b"a"), ("f1", b"b"), 1),
        (("f1", b"a"), ("f1", b"a"), 0),  # two addresses of one host
        (("f1", b"a"), ("f2", b"b"), 0),
        (("f1", b"a"), ("f1", b""), 0),  # its answer was cut short
    ],
)
def test_two_factories_with_one_name_are_a_conflict(tmp_path, first, second, found):
    def reply(name, instance):
        return lambda hello, _: messages.Welcome(hello.nonce, instance=instance, name=name)

    (tmp_path / "key").write_text(f"observe {bytes(range(32)).hex()}\n")
    with answering_hello(reply(*first)) as one, answering_hello(reply(*second)) as other:
        peers = tuple(f"{host}:{port}" for host, port in (one, other))
        checked = check_peers(RemoteOptions(peer=peers, key=tmp_path / "key", name="test"), LOCAL)
    assert [peer.problem and peer.problem.code for peer in checked.peers] == [
        "name.conflict" if found else None
    ] * 2
