"""Workers that have given way do not take the room back at once."""

import pytest

from tests.unit.agent.room.full_host import NOW, Host, batch, workers
from vacnet.agent.capacity import GaveWay
from vacnet.agent.host_facts import HostFacts
from vacnet.agent.long_running.phase import Phase, Progress
from vacnet.agent.room.staying_back import stays_back
from vacnet.decide.resources import Resource


def after_giving_way(video=3, taker=None, running=3, *, processors=8, workers_left=None, **settings):
    """Return a host on which a worker of `video` has left for the taker `jobs`, a minute ago."""
    host = Host(processors, **settings)
    giver = host.add(workers("video"), video)
    host.add(taker or batch("jobs"), running)
    left = video if workers_left is None else workers_left
    giver.gave_way["jobs"] = GaveWay("jobs", Resource.PROCESSORS, left, NOW + 840)
    return host


def video_stays_back(host):
    return stays_back(host["video"], host.capacity, host.standings(), host.now)


@pytest.mark.parametrize(("seconds", "stays"), [(839, True), (840, False)])
def test_a_giver_stays_back_for_a_limited_time(seconds, stays):
    host = after_giving_way()
    host.wait(seconds)
    assert video_stays_back(host) is stays


@pytest.mark.parametrize(
    ("video", "jobs", "stays"),
    [
        pytest.param(3, 4, True, id="it lacks one worker"),
        pytest.param(2, 4, False, id="it lacks two, and the taker has its share"),
        pytest.param(2, 3, True, id="it lacks two, but the taker is short too"),
        pytest.param(0, 3, False, id="it has no worker"),
    ],
)
def test_a_giver_comes_back_if_it_is_far_below_its_share(video, jobs, stays):
    assert video_stays_back(after_giving_way(video, running=jobs)) is stays


def test_a_missing_minimum_does_not_stay_back():
    host = after_giving_way()
    host.set_demand("video", for_minimum=1)
    assert not video_stays_back(host)


def test_a_giver_uses_room_that_is_taken_back_for_it():
    host = after_giving_way()
    host["video"].awaited.processors = 1
    assert not video_stays_back(host)


def test_a_worker_that_has_ended_since_is_replaced():
    assert not video_stays_back(after_giving_way(3, workers_left=4))


def test_after_giving_way_twice_only_the_workers_that_were_left_at_last_are_replaced():
    host = after_giving_way(3, workers_left=4)
    host["video"].gave_way["removed"] = GaveWay("removed", Resource.PROCESSORS, 3, NOW + 900)
    assert video_stays_back(host)


def test_a_rollout_does_not_stay_back():
    host = after_giving_way()
    host["video"].rollout.progress = Progress(Phase.REPLACING, since=NOW)
    assert not video_stays_back(host)


def test_nobody_stays_back_for_a_taker_that_is_gone():
    host = after_giving_way()
    del host.targets["jobs"]
    assert not video_stays_back(host)


def test_nobody_stays_back_for_a_taker_without_jobs():
    host = after_giving_way()
    host.set_demand("jobs", waiting=0)
    assert not video_stays_back(host)


def test_nobody_stays_back_for_a_taker_that_is_held_here():
    host = after_giving_way()
    host.capacity.host.facts = HostFacts(holds={"jobs": "repairs"})
    assert not video_stays_back(host)


@pytest.mark.parametrize(
    ("taker", "running", "stays"),
    [
        pytest.param(batch("jobs", size=4), 1, True, id="it lacks processors that workers use"),
        pytest.param(batch("jobs", size=5), 1, False, id="a second machine would never fit"),
    ],
)
def test_a_giver_stays_back_only_if_the_taker_can_use_the_room(taker, running, stays):
    assert video_stays_back(after_giving_way(3, taker, running)) is stays


def test_nobody_stays_back_for_a_taker_that_also_lacks_what_the_giver_does_not_use():
    host = after_giving_way(3, batch("jobs", size=4, gpus=1), 0, gpus=1)
    host.add(batch("train", size=2, gpus=1), 1)
    assert not video_stays_back(host)
