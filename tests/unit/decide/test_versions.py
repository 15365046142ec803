"""The order of a target's versions, and which host has missed a push."""

import pytest

from vacnet.decide.versions import edited, has_missed, marks_of, pushed
from vacnet.gossip.rows import SharedSettings


def test_an_edit_is_newer_than_the_hosts_push_and_older_than_the_next():
    assert pushed(3, 3).number < edited(3).number < pushed(4, 4).number


def test_a_push_that_leaves_a_target_as_it_was_keeps_its_version_and_includes_earlier_edits():
    assert pushed(3, 5).number == pushed(3, 3).number
    assert pushed(3, 5).includes > edited(4).number


@pytest.mark.parametrize(
    ("own", "is_for_all", "named", "missed"),
    [
        pytest.param(4, True, [], True, id="a later push for all"),
        pytest.param(5, True, ["here"], False, id="the same push"),
        pytest.param(6, True, ["here"], False, id="an earlier push"),
        pytest.param(4, False, ["other"], False, id="a push for another host"),
        pytest.param(4, False, ["other", "HERE"], True, id="a push that names it"),
        pytest.param(0, True, [], False, id="it has never had a push"),
        pytest.param(0, True, ["here"], True, id="it has never had one, but is named"),
    ],
)
def test_whether_a_host_has_missed_push_5(own, is_for_all, named, missed):
    other = SharedSettings(5, b"id", is_for_all=is_for_all, awaited=marks_of(named))
    assert has_missed("here", own, other) is missed
