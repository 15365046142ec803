"""What `vacnet peers check` and a rotation say of others: who is mute, and who may lack a key."""

from __future__ import annotations

import msgspec
import pytest

from tests import wording
from tests.unit.console import scenes
from tests.unit.console.drawn import drawn
from vacnet.console.peers import LIKELY, Checked, CheckedPeer, Listed, check_view, keys_view, may_lack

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
PEERS = {
    "healthy": (GOOD,),
    "one-silent": (GOOD, MUTE),
    "partitioned": (MUTE, msgspec.structs.replace(MUTE, name="vac02.example.org", address="192.0.2.12:8885")),
    "one-down": (GOOD, REFUSED),
}


@pytest.mark.parametrize("scene", PEERS)
@pytest.mark.parametrize("width", [80, 160])
def test_a_check_looks_as_it_did(scene, width):
    told = drawn(check_view(Checked(space="vac.example.org", peers=PEERS[scene])), width)
    wording.check_named(f"peers-check-{scene}-{width}", told)
    assert (LIKELY[0][0] in told) == any(peer.mute for peer in PEERS[scene])


def test_who_never_spoke_under_a_key_may_lack_it_and_who_did_has_it():
    peers = scenes.PEERS["one-silent"]
    assert may_lack("3f00ab12", peers).startswith("vac05.example.org may lack key 3f00ab12")
    assert may_lack("00000000", peers).startswith(
        "vac02.example.org, vac03.example.org, vac05.example.org may lack"
    )
    assert may_lack("3f00ab12", scenes.PEERS["empty"]) == ""


def test_the_command_for_a_first_key_can_be_pasted_whatever_the_path():
    told = drawn(keys_view(Listed(file="/srv/my keys/space.key", keys=())), 200)
    assert "vacnet key add - --file '/srv/my keys/space.key'`" in told
