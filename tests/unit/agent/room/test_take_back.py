"""The steps by which a host takes room back: wait, let others go first, announce, ask, keep the room."""

import math

import pytest

from tests.unit.agent.room.full_host import HOUR, MINUTE, NOW, OPEN, Host, batch, pilots, probing, workers
from vacnet.agent.capacity import GaveWay
from vacnet.agent.events import AskToLeave, StopMachine
from vacnet.agent.host_facts import HostFacts
from vacnet.decide.resources import Resource
from vacnet.decide.rule_version import DEMAND_VERSION, RESOURCES_VERSION, WORKERS_VERSION
from vacnet.decide.tickets import priority
from vacnet.gossip.rows import TICKETS
from vacnet.gossip.worker_rows import Workers
from vacnet.outcomes import SPARE_NOT_NEEDED

LOOKS_MAX = 200


def look(host):
    """Review all targets once; return the requests, and when the next look is due."""
    take_back = host.take_back()
    requests = [one for target in take_back.in_order() for one in take_back.review(target)]
    return requests, take_back.due


def next_requests(host, seconds=5 * MINUTE):
    """Follow the timers until machines are asked, or for so long. The host's clock stays at that moment."""
    until = host.now + seconds
    for _ in range(LOOKS_MAX):
        requests, due = look(host)
        if requests:
            return requests
        if due > until:
            host.now = until
            return []
        host.now = max(host.now, due)
    pytest.fail("the host looks again and again")


def until_announced(host, taker="mail"):
    for _ in range(LOOKS_MAX):
        _, due = look(host)
        if host[taker].awaited.processors:
            return
        host.now = due
    pytest.fail("no room is awaited")


def full(giver=None, taker=None, running=1, version=RESOURCES_VERSION, **demand):
    """Return a full host of eight processors, of which the taker `mail` is due four."""
    host = Host(8, version=version)
    host.add(giver or workers("video"), 8 - running)
    host.add(taker or workers("mail"), running, **demand)
    return host


def test_missing_minimums_go_first_and_then_the_longest_wait():
    host = Host()
    host.add(workers("served"), 1)
    host.add(workers("late"), waiting=0)
    host.add(workers("early"))
    host.wait(10)
    host.set_demand("late")
    host.add(workers("minimum"), 1, for_minimum=1)
    assert [one.name for one in host.take_back().in_order()] == ["minimum", "early", "late", "served"]


# --- whether and when -----------------------------------------------------------------------------------


def test_workers_are_asked_for_what_a_target_lacks_and_their_room_is_kept():
    host = full()
    requests = next_requests(host)
    assert requests == [AskToLeave(f"video{n}", host.now, "mail", by_signal=True) for n in range(3)]
    assert host["mail"].awaited.processors == 3


@pytest.mark.parametrize(
    "scene",
    [
        pytest.param({"running": 4}, id="has its share"),
        pytest.param({"running": 0, "waiting": 0}, id="no job"),
    ],
)
def test_a_target_that_is_due_nothing_needs_no_further_look(scene):
    assert look(full(**scene))[1] == math.inf


def test_room_is_given_up_when_the_taker_cannot_start_here_for_another_reason():
    host = full()
    next_requests(host)
    host.capacity.host.facts = HostFacts(holds={"mail": "repairs"})
    look(host)
    assert host["mail"].awaited.processors == 0


@pytest.mark.parametrize(
    ("scene", "seconds"),
    [
        pytest.param({}, 0, id="counted jobs"),
        pytest.param({"taker": pilots("mail")}, MINUTE, id="pilots"),
        pytest.param({"version": WORKERS_VERSION}, MINUTE, id="older rules"),
        pytest.param({"running": 0, "window": probing(1)}, MINUTE, id="a probe"),
        pytest.param({"running": 0, "window": probing(2)}, 2 * MINUTE, id="after two probes in vain"),
        pytest.param({"running": 0, "window": probing(4)}, 8 * MINUTE, id="after four"),
        pytest.param({"running": 0, "window": probing(5000)}, 30 * MINUTE, id="at most half an hour"),
    ],
)
def test_how_long_a_target_goes_without_room_first(scene, seconds):
    assert look(full(**scene))[1] == NOW + seconds


def test_the_wait_also_doubles_while_machines_of_an_open_target_find_nothing():
    host = full()
    host.hear("mail", uncontradicted=3)
    assert look(host)[1] == NOW + 4 * MINUTE


def with_spares(taker, **demand):
    host = Host(4)
    host.add(batch("ci", 100, spare_machines=2), 2, waiting=0, spare=2)
    host.start_spare("ci")
    host.start_spare("ci")
    host.add(taker, **demand)
    return host


@pytest.mark.parametrize("taker", [pilots("mail"), batch("mail")], ids=["pilots", "counted jobs"])
def test_the_wait_for_a_probe_does_not_grow_if_only_spare_machines_have_to_go(taker):
    host = with_spares(taker, window=probing(9))
    host.hear("mail", machines_running=1, processors_running=1)
    assert look(host)[1] == NOW + MINUTE


def test_pilots_wait_their_minute_however_often_the_host_looks():
    host = full(taker=pilots("mail"))
    look(host)
    host.wait(MINUTE - 1)
    assert look(host)[1] == NOW + MINUTE


def test_a_look_in_between_does_not_cut_short_the_wait_for_rivals():
    host = with_idle_workers()
    until_announced(host)
    assert look(host)[0] == []


def test_the_wait_ends_early_when_jobs_are_counted():
    host = full(unserved=0)
    look(host)
    host.wait(10)
    host.set_demand("mail")
    assert look(host)[1] == NOW + 10


def test_a_host_listens_for_rivals_between_announcing_and_asking():
    host = full(taker=workers("mail", claim_wait_seconds=3.0))
    until_announced(host)
    announced_at = host.now
    next_requests(host)
    assert host.now == announced_at + 3


def seconds_until_announced(host):
    until_announced(host)
    return host.now - NOW


def test_a_host_whose_machines_leave_sooner_goes_first():
    quick, slow = (full(pilots("video", yield_seconds=seconds)) for seconds in (10, 3600))
    assert seconds_until_announced(quick) < seconds_until_announced(slow)


def test_the_machine_that_leaves_soonest_sets_a_hosts_place():
    mixed = Host(8)
    mixed.add(pilots("quick", yield_seconds=10), 4)
    mixed.add(pilots("slow", yield_seconds=3600), 4)
    mixed.add(workers("mail", 2))
    assert seconds_until_announced(mixed) == seconds_until_announced(full(pilots("video", yield_seconds=10)))


@pytest.mark.parametrize("unused", [{"spare": 1}, {"idle": 1, "surely_idle": 1}], ids=["spare", "idle"])
def test_a_host_that_would_ask_working_machines_lets_hosts_with_unused_ones_go_first(unused):
    host = full()
    host.add(workers("elsewhere"), waiting=0, **unused)
    assert seconds_until_announced(host) == pytest.approx(seconds_until_announced(full()) + 2)


def with_idle_workers(running=1, idle=2, **demand):
    host = Host(4 + running)
    host.add(workers("video", 100, yield_seconds=600), 4, waiting=0, idle=idle, surely_idle=idle)
    host.add(workers("mail", 0.01), running, **demand)
    return host


def test_a_host_with_idle_workers_hardly_waits():
    assert seconds_until_announced(with_idle_workers()) < 0.1


def test_other_targets_wait_while_an_urgent_one_is_about_to_ask():
    host = Host(8)
    host.add(pilots("video", yield_seconds=600), 7)
    host.add(workers("audio"), 1)
    host.add(workers("mail"))
    until_announced(host)
    assert not host["audio"].awaited.has_turn


@pytest.mark.parametrize(
    ("running", "again_at"),
    [
        pytest.param(0, NOW + 5, id="urgent, in step with all others"),
        pytest.param(1, NOW + 12, id="not urgent"),
    ],
)
def test_if_nobody_can_be_asked_a_host_tries_again(running, again_at):
    host = full(pilots("video"), running=running)
    host.wait(2)
    look(host)
    assert look(host)[1] == again_at


@pytest.mark.parametrize(("can_start", "moves"), [(0, True), (1, False)], ids=["no room", "room elsewhere"])
def test_a_minimum_that_keeps_a_starved_target_out_is_offered_to_other_hosts(can_start, moves):
    host = Host(1, elsewhere=1)
    video = host.add(workers("video", min_machines_running=1), 1)
    host.add(workers("mail"))
    host.hear("video", processors_possible=1)
    host.hear("mail", can_start=can_start)
    next_requests(host, 1)
    assert (video.local.self_check.doubted_until > host.now) is moves


# --- other hosts ----------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("row", "leave"),
    [
        pytest.param({"can_start": 1}, 2, id="has room for one"),
        pytest.param({"can_start": 3}, 0, id="has room for all"),
        pytest.param({"can_start": 3, "doubted": True}, 0, id="has room, and is doubted"),
        pytest.param({"can_start": 3, "live": False}, 3, id="is silent"),
        pytest.param({"processors_awaited": 2}, 1, id="awaits room for two"),
    ],
)
def test_no_room_is_made_that_another_host_has_or_awaits(row, leave):
    host = full()
    host.hear("mail", **row)
    assert len(next_requests(host)) == leave


def rival(*, goes_first):
    own = priority("mail", OPEN, "here", TICKETS)
    names = (f"f{number}" for number in range(100))
    return next(name for name in names if (priority("mail", OPEN, name, TICKETS) < own) is goes_first)


@pytest.mark.parametrize(("goes_first", "leave"), [(True, 0), (False, 3)])
def test_of_two_hosts_that_announce_at_once_only_one_asks(goes_first, leave):
    host = full()
    until_announced(host)
    host.hear("mail", rival(goes_first=goes_first), processors_awaited=3)
    assert len(next_requests(host)) == leave


def test_a_host_that_announced_earlier_goes_first_whatever_its_priority():
    host = full()
    earlier = rival(goes_first=False)
    host.hear("mail", earlier, processors_awaited=1)
    until_announced(host)
    host.hear("mail", earlier, processors_awaited=2)
    assert len(next_requests(host)) == 1


@pytest.mark.parametrize(("version", "leave"), [(DEMAND_VERSION, 1), (WORKERS_VERSION, 3)])
def test_a_host_asks_for_no_more_than_it_has_announced(version, leave):
    host = full(version=version, waiting=1)
    until_announced(host)
    host.set_demand("mail")
    assert len(next_requests(host)) == leave


def test_for_a_taker_without_a_machine_a_second_host_asks_a_minute_after_its_own_would_have_left():
    host = full(pilots("video", yield_seconds=120), running=0, waiting=1)
    host.hear("mail", processors_awaited=1)
    assert next_requests(host, 3 * MINUTE) == []
    assert len(next_requests(host, 15)) == 1


# --- the requests ---------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("left", "seconds"),
    [
        pytest.param(HOUR, 600, id="its yield_seconds"),
        pytest.param(100, 100, id="not beyond its deadline"),
        pytest.param(-100, 0, id="not in the past"),
    ],
)
def test_how_long_a_pilot_gets_to_leave(left, seconds):
    host = full(pilots("video", yield_seconds=600), waiting=1)
    until_announced(host)
    asked_at = host.now + 1
    host.machine("video0").deadline_at = asked_at + left
    assert next_requests(host) == [AskToLeave("video0", asked_at + seconds, "mail")]
    assert host["mail"].awaited.until == asked_at + seconds + MINUTE


def test_spare_machines_are_stopped_and_get_their_grace():
    host = with_spares(batch("mail"))
    assert next_requests(host) == [StopMachine(uuid, SPARE_NOT_NEEDED) for uuid in ("ci2", "ci3")]
    assert host["mail"].awaited.until == host.now + host["ci"].definition.grace_seconds + MINUTE


def test_the_room_of_stopped_spare_machines_is_kept_whatever_the_shares():
    host = with_spares(batch("mail", 0.01))
    host.set_demand("ci", waiting=100, spare=2)
    next_requests(host)
    host.set_demand("ci", waiting=100)
    look(host)
    assert host["mail"].awaited.processors == 2


def test_idle_workers_are_asked_to_leave_at_once():
    host = with_idle_workers()
    assert [one.leave_by for one in next_requests(host)] == [host.now] * 2


def test_a_machine_is_asked_only_once():
    host = full()
    host.ask_to_leave("video0")
    assert [one.uuid for one in next_requests(host)] == ["video1", "video2"]


def test_two_takers_together_leave_the_giver_its_share():
    host = Host(9)
    host.add(workers("video"), 7)
    host.add(workers("audio"), 1)
    host.add(workers("mail"), 1)
    assert len(next_requests(host) + next_requests(host, 30)) == 4


def test_a_busy_worker_that_leaves_for_short_jobs_stays_back_for_15_minutes():
    host = full(taker=batch("mail"))
    next_requests(host)
    assert host["video"].gave_way == {"mail": GaveWay("mail", Resource.PROCESSORS, 4, host.now + 15 * MINUTE)}


@pytest.mark.parametrize(
    ("giver", "waiting", "taker"),
    [
        pytest.param(workers("video"), 100, workers("mail"), id="for other workers"),
        pytest.param(workers("video"), 0, batch("mail"), id="its own queue is empty"),
        pytest.param(batch("video", yield_seconds=60), 100, batch("mail"), id="no worker"),
    ],
)
def test_other_givers_do_not_stay_back(giver, waiting, taker):
    host = full(giver, taker)
    host.set_demand("video", waiting)
    assert next_requests(host)
    assert host["video"].gave_way == {}


def test_a_turn_gives_the_taker_its_slice():
    host = Host(8, gpus=1)
    host.add(workers("video", 3, gpus=1), 1)
    mail = host.add(workers("mail", 1, gpus=1))
    next_requests(host)
    assert mail.starvation.next_slice_seconds == pytest.approx(5 * MINUTE)


# --- while the room comes free --------------------------------------------------------------------------


def test_no_more_room_is_kept_than_the_taker_still_lacks():
    host = full()
    next_requests(host)
    host.hear("mail", machines_running=2, processors_running=2, jobs_unproven=2, workers=Workers(2, 2))
    look(host)
    assert host["mail"].awaited.processors == 1


def test_gpus_are_kept_although_the_share_falls_as_they_come_free():
    host = Host(16, gpus=8)
    host.add(workers("video", gpus=1), 6)
    host.add(workers("mail", gpus=2), 1)
    next_requests(host)
    host.end("video0")
    look(host)
    assert host.givers("mail").machines_due == 0
    assert host["mail"].awaited.processors == 1


def test_nobody_else_is_asked_while_workers_finish_their_jobs():
    host = full()
    next_requests(host)
    assert next_requests(host, MINUTE - 1) == []
    assert host["mail"].awaited.processors == 3


def test_room_that_has_not_come_in_time_is_given_up():
    host = full()
    next_requests(host)
    host.wait(MINUTE)
    look(host)
    assert host["mail"].awaited.processors == 0


def test_the_room_for_a_turn_is_kept_however_long_the_running_job_takes():
    host = Host(1)
    host.add(workers("video"), 1)
    mail = host.add(workers("mail"))
    next_requests(host)
    asked_at = host.now
    next_requests(host, 5 * MINUTE)
    assert mail.awaited.asked_at == asked_at


def test_for_an_urgent_taker_another_worker_is_asked_if_the_first_is_late():
    host = full(running=0, waiting=1)
    next_requests(host)
    host.wait(MINUTE + 1)
    host["video"].local.count_as_staying(host.now - MINUTE, host.now)
    assert [one.uuid for one in look(host)[0]] == ["video1"]


def test_another_worker_is_asked_five_seconds_after_one_that_only_seemed_idle():
    host = with_idle_workers(waiting=1)
    next_requests(host)
    asked_at = host.now
    assert [one.uuid for one in next_requests(host)] == ["video1"]
    assert host.now == asked_at + 5


def test_after_a_wrong_guess_a_busy_worker_is_asked_if_the_shares_allow_it():
    host = full(waiting=1)
    host.set_demand("video", waiting=0, idle=1, surely_idle=1)
    next_requests(host)
    host.set_demand("video")
    assert [one.uuid for one in next_requests(host, 5)] == ["video1"]


def test_a_worker_that_turns_idle_is_asked_while_a_busy_one_finishes_its_job():
    host = full(waiting=1)
    next_requests(host)
    host.wait(10)
    host.set_demand("video", waiting=0, idle=1, surely_idle=1)
    assert [one.uuid for one in look(host)[0]] == ["video1"]


def test_a_wrong_guess_does_not_put_off_the_end_of_the_wait():
    host = with_idle_workers(waiting=1, idle=1)
    next_requests(host)
    until = host["mail"].awaited.until
    host.set_demand("video", waiting=0)
    assert next_requests(host, 30) == []
    assert host["mail"].awaited.until == until


def test_a_look_in_between_does_not_put_off_the_second_guess():
    host = with_idle_workers(waiting=1)
    next_requests(host)
    asked_at = host.now
    host.wait(1)
    assert look(host)[1] == asked_at + 5


def test_nobody_else_is_asked_once_a_machine_fits():
    host = with_idle_workers(waiting=2, idle=3)
    next_requests(host)
    host.end("video0")
    assert next_requests(host, 30) == []


@pytest.mark.parametrize(
    ("running", "idle", "leave"),
    [
        pytest.param(1, 0, 0, id="not busy workers"),
        pytest.param(1, 1, 1, id="but idle ones"),
        pytest.param(0, 1, 4, id="and all for an urgent taker"),
    ],
)
def test_who_is_asked_while_a_target_rests_after_a_wait_in_vain(running, idle, leave):
    host = full(running=running)
    host["mail"].awaited.rest_until = NOW + 10 * MINUTE
    host.set_demand("video", idle=idle, surely_idle=idle)
    look(host)
    look(host)
    host.wait(1)
    assert len(next_requests(host, MINUTE)) == leave
