"""From when machines leave for the probe of a target without a count."""

import math

import pytest
from msgspec.structs import replace

from tests.unit.agent.room.full_host import HOUR, MINUTE, NOW, OPEN, Host, batch, pilots, probing, workers
from vacnet.agent.room.next_probe import ProbeDelay
from vacnet.agent.room.standing import more_machines
from vacnet.gossip.rows import BackoffWindow

LONG_EMPTY = probing(5000)


def full(giver=None, taker=None, *, window=LONG_EMPTY, life=10, machines=8, **settings):
    """Return a full host of eight processors. Workers start up in 30 s, and a probe lives for `life`."""
    host = Host(8, **settings)
    host.add(giver or workers("video"), machines)
    host.add(taker or pilots("grid"), window=window)
    host.hear("grid", nowork_life_seconds=life)
    return host


def wait_of(host):
    return host.review_probes() - host.now


@pytest.mark.parametrize(
    ("scene", "seconds"),
    [
        pytest.param({}, 16 * 40 / 8, id="its life and a start-up are a sixteenth"),
        pytest.param({"life": 90}, 16 * 120 / 8, id="a longer life"),
        pytest.param({"life": 90, "elsewhere": 8}, 16 * 120 / 16, id="a larger space"),
        pytest.param({"life": 90, "weight": 3.0}, 16 * 120 / 8, id="faster hosts"),
        pytest.param({"elsewhere": 800}, MINUTE, id="at least a minute"),
        pytest.param({"taker": pilots("grid", size=4)}, 16 * 40 / 2, id="a large probe"),
        pytest.param({"giver": workers("video", size=4), "machines": 2}, 16 * 40 / 2, id="a large worker"),
        pytest.param({"life": HOUR, "window": probing(1)}, MINUTE, id="one probe in vain"),
        pytest.param({"life": HOUR, "window": probing(4)}, 8 * MINUTE, id="four probes in vain"),
        pytest.param({"life": 5 * HOUR}, 4 * HOUR, id="at most four hours"),
        pytest.param({"window": BackoffWindow(1, "here", NOW, HOUR, 1)}, HOUR, id="a longer back-off"),
        pytest.param({"giver": pilots("video")}, math.inf, id="nobody can be asked"),
    ],
)
def test_how_long_a_probe_waits(scene, seconds):
    assert wait_of(full(**scene)) == pytest.approx(seconds)


@pytest.mark.parametrize(
    ("scene", "delay"),
    [
        ({}, ProbeDelay.COST),
        ({"elsewhere": 800}, ProbeDelay.LEAST_WAIT),
        ({"window": BackoffWindow(1, "here", NOW, HOUR, 1)}, ProbeDelay.BACK_OFF),
    ],
)
def test_the_longest_delay_is_given_as_the_reason(scene, delay):
    host = full(**scene)
    host.review_probes()
    assert host["grid"].next_probe.delay is delay


def test_the_cost_is_in_the_resource_that_the_probe_lacks():
    host = full(workers("video", gpus=1), pilots("grid", gpus=1), machines=2, gpus=2)
    assert wait_of(host) == 16 * 40 / 2


def test_of_several_resources_that_the_probe_lacks_the_scarcest_counts():
    host = full(workers("video", gpus=1), pilots("grid", gpus=1), machines=2, gpus=2)
    host.add(pilots("other"), 6)
    assert wait_of(host) == 16 * 40 / 2


def test_the_slowest_target_that_could_be_asked_counts():
    host = full(machines=7)
    host.add(workers("model", fizzle_seconds=290), 1)
    assert wait_of(host) == 16 * 300 / 8


@pytest.mark.parametrize(("proved_at", "start_seconds"), [(NOW - HOUR + 50, 50), (None, 600)])
def test_a_pilot_that_leaves_is_taken_to_start_up_by_its_proof(proved_at, start_seconds):
    host = full(pilots("video", size=8, yield_seconds=60), machines=0)
    host.start("video", proved_at=proved_at)
    assert wait_of(host) == 16 * (10 + start_seconds)


def test_the_quickest_proof_counts_because_pilots_may_wait_for_their_jobs():
    host = full(pilots("video", size=4, yield_seconds=60), machines=0)
    host.start("video", proved_at=NOW - HOUR + 50)
    host.start("video", proved_at=NOW)
    assert wait_of(host) == 16 * 60 / 2


@pytest.mark.parametrize(
    ("other", "window", "targets"),
    [
        pytest.param(pilots("other"), probing(1), 2, id="another without work"),
        pytest.param(pilots("other"), OPEN, 1, id="one with work"),
        pytest.param(pilots("other", 0), probing(1), 1, id="one without a share"),
        pytest.param(batch("other"), probing(1), 1, id="one with a count"),
    ],
)
def test_targets_without_work_share_the_sixteenth(other, window, targets):
    host = full()
    host.add(other, window=window)
    host.review_probes()
    assert host["grid"].next_probe.due_at == NOW + targets * 80


def probe(host, *, room_seconds):
    """Let another host await the room for a probe for so long, and let that probe find no work."""
    host.hear("grid", processors_awaited=host["grid"].definition.min_processors)
    host.review_probes()
    host.wait(room_seconds)
    host.hear("grid", tickets=1)
    host.review_probes()
    host.hear("grid", nowork_life_seconds=10)


@pytest.mark.parametrize(("size", "idle_processors"), [(1, 0), (5, 2)])
def test_processors_that_idled_for_the_last_probe_count_at_once(size, idle_processors):
    host = full(taker=pilots("grid", size=size), window=probing(1))
    probe(host, room_seconds=1000)
    assert wait_of(host) == MINUTE + 16 * 1000 * idle_processors / 8


def test_a_probe_that_found_free_room_does_not_make_the_next_seem_cheap():
    host = full(taker=pilots("grid", size=5), window=probing(1))
    probe(host, room_seconds=1000)
    probe(host, room_seconds=0)
    assert wait_of(host) == MINUTE + 4000


def test_idle_processors_are_forgiven_once_the_target_has_found_work():
    host = full(taker=pilots("grid", size=5), window=probing(1))
    probe(host, room_seconds=1000)
    host["grid"].local.window = OPEN
    host.review_probes()
    host["grid"].local.window = probing(1)
    assert wait_of(host) == MINUTE


@pytest.mark.parametrize(("seconds", "machines"), [(79, 0), (80, 1)])
def test_a_probe_counts_as_a_waiting_job_once_it_is_due(seconds, machines):
    host = full()
    host.review_probes()
    host.wait(seconds)
    host.review_probes()
    assert more_machines(host["grid"]) == machines


def test_a_probe_that_is_due_stays_so_when_its_cost_rises():
    host = full()
    host.review_probes()
    host.wait(80)
    host.review_probes()
    host.hear("grid", nowork_life_seconds=HOUR)
    assert wait_of(host) == math.inf


@pytest.mark.parametrize(
    "scene",
    [
        pytest.param({"taker": batch("grid")}, id="counted jobs"),
        pytest.param({"window": replace(probing(1), length_seconds=0.0)}, id="woken"),
        pytest.param({"window": OPEN}, id="open"),
    ],
)
def test_a_target_with_a_sign_of_work_does_not_wait_for_the_cost(scene):
    host = full(**scene)
    host.review_probes()
    assert not host["grid"].next_probe.is_wanted
