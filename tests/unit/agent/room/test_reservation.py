"""For how many machines of a large target room may be kept, and whether this host keeps it."""

import pytest

from tests.unit.agent.room.full_host import (
    BACK_OFF,
    GIB,
    HOUR,
    MINUTE,
    NOW,
    OPEN,
    Host,
    batch,
    pilots,
    probing,
    workers,
)
from vacnet.agent.capacity import GaveWay
from vacnet.agent.host_facts import HostFacts
from vacnet.decide.resources import Resource
from vacnet.gossip.rows import RESERVATION


def full(large=None, running=0, small=None, processors=16, **scene):
    """Return a host that machines with one processor have filled. Those of `large` have four."""
    host = Host(processors)
    large = large or pilots("large", size=4)
    host.add(small or pilots("small"), processors - running * large.min_processors)
    host.add(large, running, **scene)
    return host


def allowed(host):
    return host.keep_room().quota(host["large"]).allowed


def kept_after(host, seconds, name="large"):
    """Return the processors that are kept so long after the first look."""
    host.keep_room().review(host[name])
    host.wait(seconds)
    host.keep_room().review(host[name])
    return host[name].reservation.processors


# --- the quota ------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("scene", "machines"),
    [
        pytest.param({}, 2, id="its share"),
        pytest.param({"running": 1}, 1, id="less what it has"),
        pytest.param({"running": 2}, 0, id="it has its share"),
        pytest.param({"large": pilots("large", 0.01, 4)}, 1, id="a part of a machine is rounded up"),
        pytest.param({"large": pilots("large", 0, 4)}, 0, id="no share"),
        pytest.param({"large": pilots("large", 1, 4, max_machines_running=1)}, 1, id="its cap"),
        pytest.param({"large": batch("large", 1, 4), "waiting": 1}, 1, id="its jobs"),
        pytest.param({"window": probing(0)}, 1, id="one probe"),
        pytest.param({"window": BACK_OFF}, 0, id="in back-off"),
    ],
)
def test_for_how_many_machines_room_may_be_kept(scene, machines):
    assert allowed(full(**scene)) == machines


def test_room_that_is_being_taken_back_counts_as_had():
    host = full()
    host.hear("large", processors_awaited=4)
    assert allowed(host) == 1


@pytest.mark.parametrize(
    ("window", "factor", "machines"),
    [
        pytest.param(OPEN, 1.0, 1, id="has work"),
        pytest.param(OPEN, 1.5, 1, id="is behind, and has work"),
        pytest.param(BACK_OFF, 1.0, 2, id="is in back-off"),
        pytest.param(probing(1), 1.0, 1, id="waits for a probe"),
        pytest.param(probing(1), 1.5, 2, id="is behind for lack of work"),
    ],
)
def test_which_third_target_lessens_the_share(window, factor, machines):
    host = full()
    host.add(pilots("third", 2), window=window).share_factor = factor
    assert allowed(host) == machines


@pytest.mark.parametrize(("kind", "machines"), [(batch, 2), (pilots, 1)])
def test_counted_jobs_also_get_what_a_third_target_has_no_work_for(kind, machines):
    host = full(kind("large", size=4))
    host.add(batch("third", 2), waiting=1)
    assert allowed(host) == machines


@pytest.mark.parametrize(
    ("factor", "hours", "machines"),
    [
        pytest.param(1.0, 1, 1, id="even"),
        pytest.param(0.5, 1, 0, id="ahead"),
        pytest.param(0.5, 24, 1, id="ahead, but a day without a machine"),
    ],
)
def test_a_target_that_is_ahead_gets_room_only_for_whole_machines(factor, hours, machines):
    host = full(pilots("large", 0.1, 4))
    host["large"].share_factor = factor
    host.hear("large", proof_at=NOW - hours * HOUR, proof_started_at=NOW - hours * HOUR)
    assert allowed(host) == machines


@pytest.mark.parametrize(
    ("large", "running", "small", "machines"),
    [
        pytest.param(pilots, 1, pilots, 1, id="pilots beside pilots"),
        pytest.param(workers, 1, pilots, 0, id="a further worker"),
        pytest.param(workers, 0, pilots, 2, id="a first worker"),
        pytest.param(pilots, 0, workers, 2, id="a first pilot beside workers"),
        pytest.param(pilots, 1, workers, 0, id="a further pilot that needs the room of workers"),
    ],
)
def test_a_share_of_one_and_a_half_machines_is_rounded_down_where_workers_would_flap(
    large, running, small, machines
):
    assert allowed(full(large("large", 6, 4), running, small("small", 10))) == machines


def test_it_is_rounded_up_if_pilots_free_enough_room_beside_the_workers():
    host = Host(16)
    host.add(pilots("small", 8), 10)
    host.add(workers("mail", 2), 2)
    host.add(pilots("large", 6, 4), 1)
    assert allowed(host) == 1


@pytest.mark.parametrize(("seconds", "machines"), [(1, 0), (0, 2)])
def test_no_room_is_kept_for_a_target_that_rests(seconds, machines):
    host = full()
    host.recount()
    host["large"].starvation.rest_until = NOW + seconds
    assert allowed(host) == machines


@pytest.mark.parametrize(("minimum", "machines"), [(12, 2), (13, 0)])
def test_no_room_is_kept_that_a_minimum_would_have_to_free(minimum, machines):
    assert allowed(full(small=workers("small", min_machines_running=minimum))) == machines


def test_no_room_is_kept_for_workers_that_stay_back():
    host = full(workers("large", size=4), 1, batch("small"))
    assert allowed(host) == 1
    host["large"].gave_way["small"] = GaveWay("small", Resource.PROCESSORS, 1, NOW + MINUTE)
    assert allowed(host) == 0


@pytest.mark.parametrize(
    ("share", "running", "machines"),
    [
        pytest.param(1, 0, 2, id="half the memory"),
        pytest.param(1, 1, 1, id="less what it has"),
        pytest.param(1, 2, 0, id="it has half"),
        pytest.param(1e-9, 0, 1, id="a first machine"),
    ],
)
def test_where_memory_runs_out_room_is_kept_by_the_shares_of_memory(share, running, machines):
    host = Host(64, memory_bytes=32 * GIB)
    host.add(batch("small", memory_bytes_per_processor=4 * GIB), 8 - 2 * running)
    host.add(batch("large", share, memory_bytes_per_processor=8 * GIB), running)
    assert allowed(host) == machines


@pytest.mark.parametrize(
    ("change", "machines"),
    [
        pytest.param({}, 1, id="behind, and lately had work"),
        pytest.param({"factor": 1.0}, 0, id="not behind"),
        pytest.param({"proof_at": NOW - 4 * HOUR}, 0, id="no work for four hours"),
        pytest.param({"proof_at": None}, 0, id="never had work"),
        pytest.param({"elsewhere": 47}, 0, id="more than a sixteenth of the space"),
        pytest.param({"kind": batch}, 0, id="its jobs are counted"),
    ],
)
def test_which_target_keeps_the_room_for_its_probe_through_a_back_off(change, machines):
    scene = {"factor": 2.0, "proof_at": NOW - HOUR, "elsewhere": 48, "kind": pilots, **change}
    host = Host(16, elsewhere=scene["elsewhere"])
    host.add(pilots("small"), 16)
    host.add(scene["kind"]("large", size=4), window=BACK_OFF).share_factor = scene["factor"]
    host.hear("large", proof_at=scene["proof_at"])
    assert allowed(host) == machines


# --- this host ------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("kind", "seconds", "processors"),
    [
        pytest.param(pilots, 59, 0, id="pilots, within a minute"),
        pytest.param(pilots, 90, 4, id="pilots, later"),
        pytest.param(batch, 5, 4, id="counted jobs, at once"),
    ],
)
def test_a_full_host_keeps_room_for_one_machine(kind, seconds, processors):
    assert kept_after(full(kind("large", size=4)), seconds) == processors


@pytest.mark.parametrize(("minutes", "processors"), [(14, 0), (16, 4)])
def test_a_host_that_small_machines_are_still_filling_waits_longer(minutes, processors):
    host = full()
    host.end("small0")
    assert kept_after(host, minutes * MINUTE) == processors


def test_no_room_is_kept_where_a_machine_fits():
    host = full()
    host.end("small0", "small1", "small2", "small3")
    assert kept_after(host, HOUR) == 0


def test_no_room_is_kept_while_another_host_has_some():
    host = full()
    host.hear("large", can_start=1)
    assert kept_after(host, HOUR) == 0


def test_no_room_is_kept_that_comes_free_in_one_piece():
    host = Host(5)
    host.add(pilots("small"), 1)
    host.add(pilots("other", size=4), 1)
    host.add(pilots("large", size=4))
    assert kept_after(host, HOUR) == 0


def test_room_is_given_up_when_the_target_is_held_here():
    host = full()
    kept_after(host, 90)
    host.capacity.host.facts = HostFacts(holds={"large": "repairs"})
    assert kept_after(host, 0) == 0


def test_room_is_given_up_when_the_queue_is_empty():
    host = full(batch("large", size=4))
    kept_after(host, 90)
    host.set_demand("large", waiting=0)
    assert kept_after(host, 0) == 0


def test_kept_room_that_comes_free_bit_by_bit_stays_kept_until_the_start():
    host = full()
    kept_after(host, 90)
    host.end("small0")
    kept_after(host, 0)
    host.end("small1", "small2", "small3")
    assert kept_after(host, 0) == 4


def test_kept_room_that_comes_free_at_once_is_open_to_all_targets():
    host = full()
    kept_after(host, 90)
    host.end("small0", "small1", "small2", "small3")
    assert kept_after(host, 0) == 0


def test_a_host_keeps_room_for_one_target_at_a_time():
    host = full()
    host.add(pilots("second", size=4))
    host.add(pilots("third", size=4))
    assert kept_after(host, 90) == 4
    assert kept_after(host, HOUR, "second") == 0


@pytest.mark.parametrize(
    ("window", "size", "processors"),
    [
        pytest.param(probing(0), 4, 0, id="a probe can use that room next"),
        pytest.param(probing(0), 2, 4, id="that room is too small"),
        pytest.param(OPEN, 4, 4, id="a target with work needs its own"),
    ],
)
def test_the_space_keeps_room_for_one_probe_at_a_time(window, size, processors):
    host = full(window=window)
    host.add(pilots("second", size=size))
    host.hear("second", claim=RESERVATION, claim_at=NOW, processors_claimed=size)
    assert kept_after(host, 90) == processors


def test_a_probe_gets_room_if_none_is_kept_elsewhere():
    assert kept_after(full(window=probing(0)), 90) == 4
