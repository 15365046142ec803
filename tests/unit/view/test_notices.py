"""Warnings about other factories: wrong keys, name conflicts, and settings that differ."""

import pytest

from tests import wording
from tests.unit.gossip.net import ring, space
from vacnet.gossip.datagram_checks import WRONG_KEY_REASONS, refusal
from vacnet.gossip.rows import TargetRow, initial_window
from vacnet.view.notices import (
    ELSEWHERE,
    differences,
    name_conflict_addresses,
    why_unheard,
    wrong_key_warnings,
)


@pytest.mark.parametrize("reason", sorted(WRONG_KEY_REASONS))
def test_each_refusal_is_explained(reason):
    wording.check(refusal(("2001:db8::7", 8885), reason))


def test_a_line_fits_80_columns_and_the_report_says_what_to_do():
    net = space(2)
    net.add("stranger", peers=["f0"], keys=ring(b"w" * 32))
    net.run(30.0)
    gossip, where = net.gossip("f0"), net.address("stranger")
    assert gossip.unknown_key_senders(net.now)
    brief, full = (wrong_key_warnings(gossip, net.now, brief=brief)[where] for brief in (True, False))
    assert brief.code == full.code == "key.unknown"
    assert len(str(brief).replace(f"{where[0]}:{where[1]}", "192.168.111.111:65535")) <= 78
    assert "vacnet key add" in full.remedy
    assert str(brief).endswith(str(why_unheard(gossip, net.now, brief=True)[where]))
    assert str(full).endswith(str(why_unheard(gossip, net.now)[where]))
    wording.check(brief)


def test_a_conflict_with_our_own_name_is_reported_for_a_minute():
    net = space(2)
    gossip = net.gossip("f0")
    gossip._name_conflict.report_rival(("192.0.2.7", 9))
    assert name_conflict_addresses(gossip, net.now) == {("192.0.2.7", 9)}
    wording.check(why_unheard(gossip, net.now)["192.0.2.7", 9])
    assert not why_unheard(gossip, net.now + 61.0)


def rows(**digests):
    return {
        name: TargetRow(target=name, window=initial_window(0.0), digest=digest, share=1.0)
        for name, digest in digests.items()
    }


def test_targets_that_are_defined_or_shared_otherwise_are_named():
    ours, theirs = rows(a=b"1", b=b"1", c=b"1"), rows(a=b"2", b=b"1", c=b"1")
    wording.check(differences(theirs, ours))
    theirs["b"] = TargetRow(target="b", window=initial_window(0.0), digest=b"1", share=2.0)
    wording.check(differences(theirs, ours))


def test_targets_of_one_side_alone_are_named_and_many_counted():
    text = differences(rows(a=b"1", b=b"1", c=b"1", d=b"1", e=b"1"), rows(x=b"1"))
    wording.check(text)


def test_a_target_that_is_gone_is_offered_no_more():
    gone = {"a": TargetRow(target="a", window=initial_window(0.0), gone=True)}
    assert differences(gone, rows(a=b"1")) == differences({}, rows(a=b"1"))


def test_if_all_targets_agree_the_other_settings_are_named():
    assert differences(rows(a=b"1"), rows(a=b"1")) == ELSEWHERE
