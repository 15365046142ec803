"""The peers file, which people edit by hand."""

import tomllib

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests import wording
from vacnet.config.file_problems import EditError
from vacnet.config.peers_file import Peer, add_peers, read_peers, remove_peer
from vacnet.config.text import PORT_DEFAULT, format_address, parse_address
from vacnet.config.toml import SourceFile

PEERS = """\
# our cluster
peers = [
  "f1.example.org",      # the old one
  "10.0.0.5:9000",
  # "f9.example.org",    gone for repair
  "[2001:db8::1]:9000",  # in the other hall
]
"""


def peers_of(text):
    return [str(peer) for peer in read_peers(SourceFile("p", text.encode()))[0]]


def test_peers_are_read_in_the_order_of_their_lines():
    peers, problems = read_peers(SourceFile("p", PEERS.encode()))
    assert peers[0] == Peer("f1.example.org", "f1.example.org", PORT_DEFAULT)
    assert [str(peer) for peer in peers[1:]] == ["10.0.0.5:9000", "[2001:db8::1]:9000"]
    assert problems == ()


def test_an_invalid_line_is_reported_and_the_others_are_used():
    text = 'peers = [\n  "a",\n  "b:99999",\n  3,\n  "a:8885",\n  "c",\n]\n'
    peers, problems = read_peers(SourceFile("p", text.encode()))
    assert [peer.host for peer in peers] == ["a", "c"]
    assert [(problem.key, problem.place.line) for problem in problems] == [("peers[1]", 3), ("peers[2]", 4)]
    wording.check(problems)
    assert not any(problem.fatal for problem in problems)


def test_a_file_without_a_list_of_peers_is_reported():
    for text, code in (
        ("peers = [", "toml.unclosed-list"),
        ("peers = 3", "peers.not-a-list"),
        ("\npeer = []", "key.unknown"),
    ):
        _, problems = read_peers(SourceFile("p", text.encode()))
        assert problems[0].code == code
        wording.check(problems)


def test_adding_and_removing_keep_comments_order_and_indent():
    added = add_peers(PEERS, ["new.example.org"])
    assert '\n  "new.example.org",\n' in added
    assert [line for line in added.splitlines() if "new" not in line] == PEERS.splitlines()
    removed = remove_peer(PEERS, "10.0.0.5:9000")
    assert removed == PEERS.replace('  "10.0.0.5:9000",\n', "")


def test_a_peer_is_the_same_however_its_port_is_written():
    assert add_peers(PEERS, [f"f1.example.org:{PORT_DEFAULT}"]) == PEERS
    assert "f1.example.org" not in remove_peer(PEERS, f"f1.example.org:{PORT_DEFAULT}")
    assert remove_peer(PEERS, "absent") == PEERS
    doubled = f'peers = [\n  "a",\n  "b",\n  "a:{PORT_DEFAULT}",\n  "a",\n]\n'
    assert remove_peer(doubled, "a") == 'peers = [\n  "b",\n]\n'
    assert [peer.name_as_written for peer in read_peers(SourceFile("p", doubled.encode()))[0]] == ["a", "b"]


@pytest.mark.parametrize(
    ("one", "other"), [("WN01.example", "wn01.Example"), ("[2001:DB8:0::1]", "[2001:db8::1]:8885")]
)
def test_a_peer_is_the_same_however_its_name_is_written(one, other):
    text = add_peers("peers = []\n", [one])
    assert add_peers(text, [other]) == text
    assert read_peers(SourceFile("p", remove_peer(text, other).encode()))[0] == ()


def test_an_invalid_peer_is_not_written():
    with wording.raises(EditError, "peers.invalid-address"):
        add_peers(PEERS, ["a b"])
    with wording.raises(EditError, "peers.not-a-list"):
        add_peers("peers = 3\n", ["a"])


HOSTS = st.sampled_from(["a", "b.example.org", "10.0.0.1", "[::1]:9", "c:70", "d"])
STYLES = [
    "",
    "peers = []\n",
    "# c\npeers = [\n]\n",
    'peers = ["z"]\n',
    'peers = [\n\t"z", # z\n\t# y\n]\n',
    PEERS,
]


@pytest.mark.medium
@given(st.sampled_from(STYLES), st.lists(st.tuples(st.booleans(), HOSTS), max_size=8))
def test_any_sequence_of_edits_gives_the_expected_list(text, edits):
    expected = peers_of(text)
    for is_added, host in edits:
        full = format_address(*(parse_address(host) or ("", 0)))
        text = add_peers(text, [host]) if is_added else remove_peer(text, host)
        expected = [peer for peer in expected if peer != full or is_added]
        expected += [full] if is_added and full not in expected else []
        tomllib.loads(text)
        assert peers_of(text) == expected
