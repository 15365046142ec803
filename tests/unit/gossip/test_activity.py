"""Each end of a machine on another factory is listed once."""

from vacnet.gossip.activity import SAME_SECONDS, RecentActivity
from vacnet.gossip.rows import TargetRow, initial_window


def _row(code, at):
    return TargetRow(target="t", window=initial_window(0.0), message_code=code, message_at=at)


def _codes(*rows):
    activity = RecentActivity()
    for before, after in zip((None, *rows), rows, strict=False):
        activity.row_changed("factory1", before, after, 100.0)
    return [end.code for end in activity.ends["t"]]


def test_an_end_told_again_with_a_rounded_age_stands_once():
    assert _codes(_row(300, 10.0), _row(300, 10.1), _row(300, 10.05), _row(300, 10.19)) == [300]


def test_a_new_end_of_the_same_code_stands_again():
    assert _codes(_row(300, 10.0), _row(300, 10.0 + SAME_SECONDS)) == [300, 300]


def test_another_code_is_another_end_however_soon():
    assert _codes(_row(200, 10.0), _row(500, 10.1)) == [200, 500]


def test_a_factory_that_never_had_an_end_adds_none():
    assert _codes(_row(0, None), _row(200, 10.0)) == [200]
