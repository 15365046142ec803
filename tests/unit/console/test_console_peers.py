"""The table of `vacnet peers check`, and the warning that peers may lack a key."""

import msgspec
import pytest

from tests import wording
from tests.support import scenes
from tests.support.answer_builders import drawn
from vacnet.console.peers import (
    LIKELY_CAUSES,
    CheckedPeer,
    KeyList,
    PeerCheck,
    check_view,
    keys_view,
    missing_key_warning,
)

GOOD = CheckedPeer(
    name="vac02.example.org",
    answers=True,
    address="192.0.2.12:8885",
    factory="vac02.example.org",
    round_trip_seconds=0.00042,
    words="",
)
MUTE = CheckedPeer(
    name="vac04.example.org",
    answers=False,
    address="192.0.2.14:8885",
    factory="",
    round_trip_seconds=None,
    words=(
        "no answer; this host's factory last heard from the peer 0.4s ago, so the peer is running. It may "
        "lack the key that this check uses, or a firewall may allow only datagrams sent from the factory's "
        "port"
    ),
    mute=True,
)
REFUSED = msgspec.structs.replace(
    MUTE, name="vac05.example.org", words="nothing is listening there", mute=False
)
PEERS = {"healthy": (GOOD,), "one-silent": (GOOD, MUTE), "one-down": (GOOD, REFUSED)}


@pytest.mark.parametrize(("scene", "width"), [*((scene, 80) for scene in PEERS), ("one-silent", 160)])
def test_recorded_check(scene, width):
    text = drawn(check_view(PeerCheck(space="vac.example.org", peers=PEERS[scene])), width)
    wording.check_named(f"peers-check-{scene}-{width}", text)
    assert (LIKELY_CAUSES[0][0] in text) == any(peer.mute for peer in PEERS[scene])


def test_peers_that_have_not_used_a_key_may_lack_it():
    peers = scenes.PEERS["one-silent"]
    wording.check([missing_key_warning(key, peers) for key in ("3f00ab12", "00000000")])
    assert missing_key_warning("3f00ab12", scenes.PEERS["empty"]) is None


def test_the_command_for_a_first_key_can_be_pasted_whatever_the_path():
    text = drawn(keys_view(KeyList(file="/srv/my keys/space.key", keys=())), 200)
    assert "vacnet key add - --file '/srv/my keys/space.key'`" in text
