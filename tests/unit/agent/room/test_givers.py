"""Which machines give their room to a waiting target."""

import pytest
from msgspec.structs import replace

from tests.unit.agent.room.full_host import (
    BACK_OFF,
    BACKLOG,
    GIB,
    HOUR,
    MINUTE,
    NOW,
    Host,
    batch,
    pilots,
    workers,
)
from vacnet.decide.placement import Allocation
from vacnet.decide.rule_version import DEMAND_VERSION, RESOURCES_VERSION, WORKERS_VERSION
from vacnet.gossip.worker_rows import Workers


def uuids(leavers):
    return sorted(machine.uuid for _, machine in leavers)


def asked(host, taker="mail", needed=BACKLOG, for_idle=0):
    return uuids(host.givers(taker).choose(needed, for_idle).to_ask)


# --- what the taker is due ------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("giver", "taker", "version", "takes_turns"),
    [
        pytest.param(workers, workers, RESOURCES_VERSION, True, id="workers"),
        pytest.param(pilots, batch, RESOURCES_VERSION, True, id="counted jobs beside pilots"),
        pytest.param(workers, pilots, RESOURCES_VERSION, True, id="pilots beside workers"),
        pytest.param(pilots, pilots, RESOURCES_VERSION, False, id="pilots beside pilots"),
        pytest.param(workers, workers, RESOURCES_VERSION - 1, False, id="older rules"),
    ],
)
def test_which_target_without_a_machine_gets_a_turn(giver, taker, version, takes_turns):
    host = Host(2, version=version)
    host.add(giver("video"), 1)
    host.add(pilots("grid"), 1)
    host.add(taker("mail"))
    assert host.givers("mail").takes_turns is takes_turns


def test_a_target_in_back_off_gets_no_turn():
    host = Host(1)
    host.add(workers("video"), 1)
    host.add(workers("mail"), window=BACK_OFF)
    assert not host.givers("mail").takes_turns


@pytest.mark.parametrize(
    ("running", "for_minimum", "is_urgent"),
    [
        pytest.param(0, 0, True, id="no machine"),
        pytest.param(1, 1, True, id="below its minimum"),
        pytest.param(1, 0, False, id="only below its share"),
    ],
)
def test_which_taker_is_urgent(running, for_minimum, is_urgent):
    host = Host(4)
    host.add(workers("video"), 4 - running)
    host.add(workers("mail"), running, for_minimum=for_minimum)
    assert host.givers("mail").is_urgent is is_urgent


@pytest.mark.parametrize(
    ("share", "running", "demand", "version", "due"),
    [
        pytest.param(1, 1, {}, RESOURCES_VERSION, 3, id="what it lacks of its share"),
        pytest.param(1, 4, {}, RESOURCES_VERSION, 0, id="it has its share"),
        pytest.param(0.01, 1, {"for_minimum": 2}, RESOURCES_VERSION, 2, id="what it lacks of its minimum"),
        pytest.param(0.01, 0, {}, DEMAND_VERSION, 1, id="a first machine, however small its share"),
        pytest.param(0.01, 1, {}, DEMAND_VERSION, 0, id="but no second"),
        pytest.param(0.01, 0, {}, WORKERS_VERSION, 0, id="nor a first under older rules"),
        pytest.param(1, 0, {"waiting": 0}, RESOURCES_VERSION, 0, id="no job"),
    ],
)
def test_how_many_machines_a_taker_is_due(share, running, demand, version, due):
    host = Host(8, version=version)
    host.add(workers("video"), 8 - running)
    host.add(workers("mail", share), running, **demand)
    assert host.givers("mail").machines_due == due


# --- shares ---------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("share", "running", "needed", "leave"),
    [
        pytest.param(1, 0, BACKLOG, 4, id="equal shares"),
        pytest.param(3, 0, BACKLOG, 6, id="three to one"),
        pytest.param(1, 3, BACKLOG, 1, id="one is lacking"),
        pytest.param(1, 4, BACKLOG, 0, id="both have their shares"),
        pytest.param(1, 0, 2, 2, id="other hosts make the rest of the room"),
        pytest.param(1, 0, 0, 0, id="other hosts make all of it"),
        pytest.param(0.01, 0, BACKLOG, 1, id="a first machine for a tiny share"),
    ],
)
def test_a_target_above_its_share_gives_to_one_below(share, running, needed, leave):
    host = Host(8)
    host.add(workers("video"), 8 - running)
    host.add(workers("mail", share), running)
    assert len(asked(host, needed=needed)) == leave


def test_room_is_made_only_up_to_the_takers_cap_on_this_host():
    host = Host(8, elsewhere=8)
    host.add(workers("video"), 7)
    host.add(workers("mail", max_machines_per_factory=3), 1)
    host.hear("video", machines_running=8, processors_running=8, processors_possible=8)
    host.hear("mail", processors_possible=3)
    assert len(asked(host)) == 2


@pytest.mark.parametrize(
    ("giver", "leave"),
    [
        pytest.param(workers("video"), 2, id="long-running workers"),
        pytest.param(pilots("video", yield_seconds=600), 2, id="pilots with yield_seconds"),
        pytest.param(pilots("video"), 0, id="other pilots"),
    ],
)
def test_only_machines_that_can_be_asked_leave(giver, leave):
    host = Host(4)
    host.add(giver, 4)
    host.add(workers("mail"))
    assert len(asked(host)) == leave


def test_a_machine_that_is_still_being_created_is_not_asked():
    host = Host(2)
    host.add(workers("video"))
    host.start("video", age=2 * HOUR, started_at=None)
    host.start("video")
    host.add(workers("mail"))
    assert asked(host) == ["video1"]


def test_the_machine_that_would_end_first_leaves():
    host = Host(3)
    host.add(workers("video", 2))
    for hours in (1, 3, 2):
        host.start("video", age=hours * HOUR)
    host.add(workers("mail"))
    assert asked(host) == ["video1"]


def test_a_worker_without_a_job_leaves_before_busy_ones():
    host = Host(2)
    host.add(workers("video"))
    host.start("video", age=2 * HOUR).activity.is_busy = True
    host.start("video")
    host.add(workers("mail"))
    assert asked(host) == ["video1"]


@pytest.mark.parametrize(
    ("size", "leaves"),
    [pytest.param(1, "video1", id="the smallest"), pytest.param(4, "video0", id="one large, not four small")],
)
def test_as_little_as_possible_is_disturbed(size, leaves):
    host = Host(12)
    host.add(replace(workers("video"), max_processors=4))
    host.start("video", processors=4)
    for _ in range(8):
        host.start("video")
    host.add(workers("mail", size=size), waiting=1)
    assert asked(host) == [leaves]


def test_machines_that_are_leaving_count_as_room():
    host = Host(4)
    host.add(workers("video"), 4)
    host.add(workers("mail"))
    host.ask_to_leave("video3")
    leavers = host.givers("mail").choose(2, 0)
    assert uuids(leavers.leaving) == ["video3"]
    assert uuids(leavers.to_ask) == ["video0"]
    assert leavers.room_for == 2


def test_room_is_awaited_although_nobody_else_has_to_be_asked():
    host = Host(2)
    host.add(workers("video"), 2)
    host.add(workers("mail"))
    host.ask_to_leave("video0")
    assert host.givers("mail").choose(1, 0).room_for == 1


def test_room_that_is_free_already_is_not_awaited():
    host = Host(2)
    host.add(workers("video"), 1)
    host.add(workers("mail"))
    assert host.givers("mail").choose(1, 0).room_for == 0


def test_the_room_of_an_epilog_counts_as_free():
    host = Host(4)
    video = host.add(workers("video"), 3)
    host.add(workers("mail", 3))
    host.capacity.epilogs["ended"] = Allocation(video.definition, 1)
    assert len(asked(host, needed=2)) == 1


@pytest.mark.parametrize(("taker", "is_coming"), [("mail", False), ("video", True)])
def test_room_that_is_vacated_for_a_successor_goes_to_no_other_target(taker, is_coming):
    host = Host(2)
    video = host.add(workers("video"), 2)
    host.add(workers("mail"))
    host.ask_to_leave("video0")
    video.rollout.vacate([host.machine("video0")])
    assert host.givers(taker).is_room_coming is is_coming


def test_a_target_whose_machine_has_not_left_in_time_is_asked_last():
    host = Host(9)
    slow = host.add(workers("slow"), 5, age=2 * HOUR)
    host.add(workers("video"), 4)
    host.add(workers("mail"), waiting=3)
    host.ask_to_leave("slow0", ago=2 * MINUTE)
    slow.local.count_as_staying(NOW - MINUTE, NOW)
    assert asked(host, needed=1) == ["video0"]


def test_machines_that_free_nothing_that_is_missing_stay():
    host = Host(8, gpus=2)
    host.add(workers("video", 0.1), 4, age=2 * HOUR)
    host.add(workers("train", gpus=1), 2)
    host.add(workers("mail", gpus=1))
    assert asked(host) == ["train0"]


def test_workers_that_take_all_the_memory_give_half_of_it():
    host = Host(64, memory_bytes=32 * GIB)
    host.add(workers("video", memory_bytes_per_processor=8 * GIB), 4)
    host.add(workers("mail", memory_bytes_per_processor=4 * GIB))
    leavers = host.givers("mail").choose(BACKLOG, 0)
    assert len(leavers.to_ask) == 2
    assert leavers.room_for == 4


def test_room_that_other_hosts_await_counts_as_the_takers():
    host = Host(8)
    host.add(workers("video", size=4), 2, age=0)
    host.add(workers("mail", 0.3))
    assert len(asked(host)) == 1
    host.hear("mail", processors_awaited=1)
    assert asked(host) == []


@pytest.mark.parametrize(("version", "leave"), [(DEMAND_VERSION, 1), (WORKERS_VERSION, 0)])
def test_a_giver_is_rounded_down_for_a_first_machine(version, leave):
    host = Host(8, version=version)
    host.add(workers("video", 5, size=4), 2)
    host.add(workers("mail", 3))
    assert len(asked(host)) == leave


def test_a_target_within_its_share_is_not_rounded_down():
    host = Host(8)
    host.add(workers("video", 2), 4, age=0)
    host.add(pilots("grid"), 4)
    host.add(workers("mail"))
    assert asked(host) == []


@pytest.mark.parametrize(
    ("taker_group", "leave"),
    [pytest.param("", 0, id="to another group"), pytest.param("media", 2, id="within the group")],
)
def test_a_group_that_is_below_its_share_gives_only_to_its_members(taker_group, leave):
    host = Host(16)
    host.add(workers("video", group="media"), 4)
    host.add(workers("audio", 3, group="media"), 1)
    host.add(pilots("grid", 2), 10)
    host.add(workers("mail", 2, group=taker_group), 1)
    assert len(asked(host)) == leave


@pytest.mark.parametrize(("version", "leave"), [(RESOURCES_VERSION, 3), (RESOURCES_VERSION - 1, 4)])
def test_the_last_worker_of_a_target_does_not_leave_by_shares(version, leave):
    host = Host(4, version=version)
    host.add(workers("video", 1e-9), 4)
    host.add(workers("mail"))
    assert len(asked(host)) == leave


def test_the_last_pilot_of_a_target_does():
    host = Host(4)
    host.add(pilots("video", 1e-9, yield_seconds=600), 4)
    host.add(workers("mail"))
    assert len(asked(host)) == 4


# --- the minimum ----------------------------------------------------------------------------------------


@pytest.mark.parametrize(("minimum", "leave"), [(0, 3), (2, 2), (3, 1), (4, 0)])
def test_any_worker_gives_way_to_a_missing_minimum_but_those_of_another_minimum(minimum, leave):
    host = Host(4)
    host.add(workers("video", 100, min_machines_running=minimum), 4)
    host.add(workers("mail", min_machines_running=3), waiting=0, for_minimum=3)
    assert len(asked(host)) == leave


@pytest.mark.parametrize(("minimum", "leave"), [(0, 1), (1, 0)])
def test_the_worker_of_a_minimum_does_not_even_leave_for_an_overdue_turn(minimum, leave):
    host = Host(1)
    host.add(workers("video", min_machines_running=minimum), 1)
    host.add(workers("mail"))
    host.wait(HOUR)
    assert len(asked(host)) == leave


def test_a_missing_minimum_takes_from_the_target_that_is_furthest_above_its_share():
    host = Host(4)
    host.add(workers("audio", 3), 1)
    host.add(workers("video", 1), 1)
    host.add(pilots("grid"), 2)
    host.add(workers("mail", 0.01, min_machines_running=1), waiting=0, for_minimum=1)
    assert asked(host) == ["video0"]


def test_a_host_goes_by_the_machines_that_can_leave_soonest():
    host = Host(3)
    host.add(pilots("slow", yield_seconds=900), 1)
    host.add(pilots("quick", yield_seconds=300), 1)
    host.add(pilots("mail", yield_seconds=10), 1)
    assert host.givers("mail").leave_seconds == 300


# --- spare machines and idle workers --------------------------------------------------------------------


def with_spares(taker, spare=2):
    host = Host(4)
    host.add(batch("ci", 100, spare_machines=2), 2, waiting=0, spare=spare)
    host.start_spare("ci", age=20)
    host.start_spare("ci", age=10)
    host.add(taker)
    return host


@pytest.mark.parametrize(
    ("spare", "needed", "leave"),
    [
        pytest.param(2, 4, ["ci2", "ci3"], id="all of them"),
        pytest.param(2, 1, ["ci3"], id="the youngest first"),
        pytest.param(1, 4, ["ci3"], id="not one that a job waits for"),
    ],
)
def test_spare_machines_give_way_whatever_the_shares(spare, needed, leave):
    assert asked(with_spares(batch("mail"), spare), needed=needed) == leave


def test_a_target_does_not_take_the_room_of_its_own_spare_machines():
    assert with_spares(batch("mail")).givers("ci").spare == []


def test_spare_machines_do_not_count_as_working():
    assert with_spares(batch("mail")).givers("mail").choose(2, 0).working == 0


@pytest.mark.parametrize(
    ("taker", "spare", "is_in_spare_room"),
    [
        pytest.param(pilots("mail", size=2), 2, True, id="a pilot that fits"),
        pytest.param(pilots("mail", size=3), 2, False, id="a pilot that needs more"),
        pytest.param(pilots("mail"), 0, False, id="no spare machine"),
        pytest.param(batch("mail"), 2, False, id="counted jobs"),
    ],
)
def test_whether_a_probe_needs_only_the_room_of_spare_machines(taker, spare, is_in_spare_room):
    assert with_spares(taker, spare).givers("mail").is_probe_in_spare_room is is_in_spare_room


def with_idle_workers(running=0, version=RESOURCES_VERSION, age=HOUR, **demand):
    """Return a host where three of four workers seem idle, and one surely is."""
    host = Host(4 + running, version=version)
    host.add(workers("video", 100), 4, age=age, waiting=0, idle=3, surely_idle=1)
    host.add(workers("mail", 0.01), running, **demand)
    return host


@pytest.mark.parametrize(
    ("scene", "idle"),
    [
        pytest.param({}, 3, id="all that seem idle, for a taker without a machine"),
        pytest.param({"running": 1}, 1, id="only the sure ones, for one that has a machine"),
        pytest.param({"waiting": 0, "for_minimum": 1}, 3, id="for a minimum without jobs"),
        pytest.param({"waiting": 0, "wanted": 1}, 0, id="not for a worker that no job needs"),
        pytest.param({"wanted": 0}, 0, id="not for jobs that have their machines"),
        pytest.param({"version": RESOURCES_VERSION - 1}, 0, id="older rules"),
    ],
)
def test_how_many_idle_workers_give_way(scene, idle):
    assert len(with_idle_workers(**scene).givers("mail").idle) == idle


def test_idle_workers_that_were_just_asked_are_not_offered_twice():
    host = with_idle_workers()
    givers = host.givers("mail")
    givers.standings.note_asked(host["video"], host.machine("video0"))
    assert givers.idle_in_space(host["video"]) == 2


def test_idle_workers_leave_although_other_hosts_await_the_room_of_busy_ones():
    leavers = with_idle_workers().givers("mail").choose(0, 2)
    assert uuids(leavers.idle) == ["video0", "video1"]
    assert leavers.working == 0


@pytest.mark.parametrize(
    ("fields", "leave"),
    [
        pytest.param({"age": 29, "proved_at": None}, 0, id="still starting up"),
        pytest.param({"age": 30, "proved_at": None}, 1, id="has had its time"),
        pytest.param({"age": 29}, 1, id="has run a job"),
        pytest.param({"proved_at": None, "started_at": None}, 0, id="still being created"),
    ],
)
def test_an_idle_worker_first_gets_its_start_up_time(fields, leave):
    host = Host(1)
    host.add(workers("video"), waiting=0, idle=1)
    host.start("video", **fields)
    host.add(workers("mail"))
    assert len(asked(host, needed=0, for_idle=1)) == leave


@pytest.mark.parametrize(("seconds", "leave"), [(4, 0), (5, 1)])
def test_another_idle_worker_is_asked_if_one_has_not_left_after_five_seconds(seconds, leave):
    host = with_idle_workers()
    host.ask_to_leave("video0", ago=seconds)
    assert len(asked(host, needed=1)) == leave


@pytest.mark.parametrize(("is_guess", "leave"), [(False, 0), (True, 1)])
def test_a_worker_that_finishes_its_job_is_waited_for_unless_it_seemed_idle(is_guess, leave):
    host = Host(4)
    host.add(workers("video"), 4)
    host.add(workers("mail")).awaited.is_guess = is_guess
    host.ask_to_leave("video0", ago=30)
    assert len(asked(host, needed=1)) == leave


# --- turns ----------------------------------------------------------------------------------------------


def one_gpu(age, giver=None, taker=None):
    """Return a host whose only GPU `train` has had for so long. The slices are 15 and 5 minutes."""
    host = Host(8, gpus=1)
    host.add(giver or workers("train", 3, gpus=1), 1, age=age)
    host.add(taker or workers("mail", 1, gpus=1))
    return host


@pytest.mark.parametrize(("age", "leave"), [(15 * MINUTE - 1, []), (15 * MINUTE, ["train0"])])
def test_a_worker_leaves_when_its_slice_is_over(age, leave):
    assert asked(one_gpu(age)) == leave


def test_the_taker_gets_a_slice_by_its_share():
    assert one_gpu(HOUR).givers("mail").choose(1, 0).slice_seconds == pytest.approx(5 * MINUTE)


@pytest.mark.parametrize(
    ("running", "seconds"), [pytest.param(0, 15 * MINUTE, id="first"), pytest.param(1, 0, id="second")]
)
def test_only_a_first_machine_that_gets_room_by_shares_begins_a_slice(running, seconds):
    host = Host(4)
    host.add(workers("video"), 4 - running)
    host.add(workers("mail"), running)
    assert host.givers("mail").choose(1, 0).slice_seconds == seconds


def test_the_room_of_an_idle_worker_begins_no_slice():
    assert with_idle_workers().givers("mail").choose(1, 0).slice_seconds == 0


def test_no_slice_is_ended_if_another_host_makes_the_room():
    assert asked(one_gpu(HOUR), needed=0, for_idle=1) == []


@pytest.mark.parametrize(("seconds", "leave"), [(15 * MINUTE - 1, 0), (15 * MINUTE, 1)])
def test_a_taker_that_has_had_its_turn_rests_first(seconds, leave):
    host = one_gpu(HOUR)
    host.hear("mail", machines_running=1, jobs_unproven=1, workers=Workers(1, 1))
    host.recount()
    host.hear("mail")
    host.givers("mail").set_times()
    host.wait(seconds)
    assert len(asked(host)) == leave


def test_a_wait_is_explained_by_the_turns_for_any_resource_that_is_lacking():
    host = Host(4, gpus=1)
    host.add(workers("train", gpus=1), 1)
    host.add(workers("video"), 3)
    mail = host.add(workers("mail", gpus=1))
    host.givers("mail").set_times()
    assert mail.starvation.explained_until == NOW + 15 * MINUTE


@pytest.mark.parametrize(("age", "leave"), [(MINUTE - 1, 0), (MINUTE, 1)])
def test_an_overdue_taker_ends_a_slice_early_but_not_before_the_shortest(age, leave):
    host = one_gpu(age - 15 * MINUTE)
    host.wait(15 * MINUTE)
    assert len(asked(host)) == leave


def test_of_workers_whose_slices_are_over_only_the_oldest_leaves():
    host = Host(2)
    host.add(workers("audio"), 1, age=HOUR)
    host.add(workers("video"), 1, age=2 * HOUR)
    host.add(workers("mail"))
    assert asked(host) == ["video0"]


@pytest.mark.parametrize(("seconds", "leave"), [(15 * MINUTE + 29, 0), (15 * MINUTE + 30, 2)])
def test_a_late_turn_also_gets_the_room_of_targets_within_their_shares(seconds, leave):
    host = Host(2, elsewhere=2)
    host.add(workers("video"), 2, waiting=0)
    host.add(workers("mail", size=2))
    host.wait(seconds)
    assert len(asked(host)) == leave


@pytest.mark.parametrize(("taker", "leave"), [(batch, 1), (pilots, 0)])
def test_a_pilot_leaves_by_turns_only_for_counted_jobs(taker, leave):
    host = one_gpu(HOUR, pilots("train", gpus=1, yield_seconds=60), taker("mail", gpus=1))
    host.add(workers("video"), 1)
    assert len(asked(host)) == leave


def test_a_worker_leaves_by_turns_for_pilots():
    assert asked(one_gpu(HOUR, taker=pilots("mail", gpus=1))) == ["train0"]


def test_a_taker_that_lacks_nothing_here_goes_by_the_turns_for_any_resource():
    host = one_gpu(HOUR)
    host.end("train0")
    host.hear("train", machines_running=1, processors_running=1)
    host.givers("mail").set_times()
    assert host["mail"].starvation.explained_until == NOW + 15 * MINUTE
