"""The lines about other hosts in the list of events."""

from msgspec.structs import replace

from tests import wording
from tests.support.answer_builders import NOW, make_factory
from tests.support.past import event
from tests.unit.console.dashboard.sources import FakeSource
from vacnet.api.timeline import DRAIN, UPDATE, mark_of
from vacnet.console.dashboard import story
from vacnet.console.dashboard.other_hosts import OtherHosts

DRAINS = {"flags": ("draining",), "note": "draining since 20:31: kernel update (root)"}


def _space(seconds, version="1", **both):
    hosts = tuple(make_factory(name, itself=name == "aa", version=version, **both) for name in ("aa", "bb"))
    return replace(FakeSource().space(), factory="aa", time=NOW + seconds, factories=hosts)


def _told(events):
    return [(one.time - NOW, story.subject(one), one.name) for one in events]


def test_what_happens_to_another_host_is_told_once_and_in_order_with_the_events_of_this_one():
    others = OtherHosts()
    views = [
        _space(0),
        _space(1, **DRAINS),
        _space(2, state="departed"),
        _space(4, "2", **DRAINS),
        _space(5, "2"),
    ]
    for view in views:
        others.see(view)
    own = [event(1, -2, "factory.stopped", machines=3), event(2, -3, "factory.started", version="2")]
    events = story.with_others(own, others.events, views[-1])
    assert _told(events) == [
        (1, "bb", "factory.draining"),
        (2, "aa", "factory.stopped"),
        (3, "aa", "factory.started"),
        (4, "bb", "factory.updated"),
        (5, "bb", "factory.undrained"),
    ]
    wording.check([story.sentence(one) for one in events])
    assert story.with_others([], others.events, views[0]) == []


def test_the_time_before_the_first_view_is_told_by_the_marks():
    others = OtherHosts()
    others.see(_space(0, **DRAINS))
    marks = [mark_of(NOW + at, DRAIN, ("aa", "bb")) for at in (-9, -1, 1)]
    for _ in range(2):
        others.recall([*marks, mark_of(NOW - 5, UPDATE, ("aa", "bb"), "1")])
    assert _told(others.events) == [
        (-9, "bb", "factory.drained-earlier"),
        (-5, "bb", "factory.updated"),
        (-1, "bb", "factory.draining"),
    ]
