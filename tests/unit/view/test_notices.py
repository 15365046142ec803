"""What an admin is told of others: unknown keys, settings that differ."""

import pytest

from tests import wording
from tests.unit.gossip.net import ring, space
from vacnet.gossip.datagram_checks import WRONG_KEY_REASONS, refusal
from vacnet.gossip.rows import TargetRow, initial_window
from vacnet.view.notices import (
    ELSEWHERE,
    address_notes,
    brief_notes,
    differences,
    stranger_lines,
    stranger_reports,
)


@pytest.mark.parametrize("reason", sorted(WRONG_KEY_REASONS))
def test_every_reason_that_is_told_has_its_words(reason):
    wording.check(refusal(("2001:db8::7", 8885), reason))


def test_a_line_fits_80_columns_and_the_report_says_what_to_do():
    net = space(2)
    net.add("stranger", peers=["f0"], keys=ring(b"w" * 32))
    net.run(30.0)
    gossip, where = net.gossip("f0"), net.address("stranger")
    assert gossip.unknown_key_senders(net.now)
    (line,), (report,) = stranger_lines(gossip, net.now), stranger_reports(gossip, net.now)
    assert "uses none of our keys" in line
    assert line.endswith("; see `vacnet peers list`")
    assert len(line.replace(f"{where[0]}:{where[1]}", "192.168.111.111:65535")) <= 78
    assert "vacnet key add" in report
    assert line.endswith(brief_notes(gossip, net.now)[where])
    assert report.endswith(address_notes(gossip, net.now)[where])


def test_where_a_factory_of_the_own_name_runs_that_is_what_is_said():
    net = space(2)
    gossip = net.gossip("f0")
    gossip._name_conflict.report_rival(("192.0.2.7", 9))
    assert "another factory with our name is running there" in address_notes(gossip, net.now)["192.0.2.7", 9]
    assert not address_notes(gossip, net.now + 61.0)


def rows(**digests):
    return {
        name: TargetRow(target=name, window=initial_window(0.0), digest=digest, share=1.0)
        for name, digest in digests.items()
    }


def test_targets_that_are_defined_or_shared_otherwise_are_named():
    ours, theirs = rows(a=b"1", b=b"1", c=b"1"), rows(a=b"2", b=b"1", c=b"1")
    assert differences(theirs, ours) == "definition of a"
    theirs["b"] = TargetRow(target="b", window=initial_window(0.0), digest=b"1", share=2.0)
    assert differences(theirs, ours) == "definition of a; share of b"


def test_targets_of_one_side_alone_are_named_and_many_counted():
    told = differences(rows(a=b"1", b=b"1", c=b"1", d=b"1", e=b"1"), rows(x=b"1"))
    assert told == "only there: a, b, c and 2 more; only here: x"


def test_a_target_that_is_gone_is_offered_no_more():
    gone = {"a": TargetRow(target="a", window=initial_window(0.0), gone=True)}
    assert differences(gone, rows(a=b"1")) == "only here: a"


def test_where_all_targets_agree_it_is_said_where_to_look():
    assert differences(rows(a=b"1"), rows(a=b"1")) == ELSEWHERE
