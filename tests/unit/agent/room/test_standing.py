"""What each target has and is due."""

import pytest
from msgspec.structs import replace

from tests.unit.agent.room.full_host import BACK_OFF, GIB, OPEN, Host, batch, pilots, probing, workers
from vacnet.agent.room.standing import Standing, announce_possible, more_machines
from vacnet.decide.placement import Resources
from vacnet.decide.resources import Resource
from vacnet.decide.rule_version import RESOURCES_VERSION
from vacnet.decide.tickets import NO_CAP


def standing(has, fair, **fields):
    return Standing(has, fair, **{"own": fair, "plain": fair, "size": 1, **fields})


@pytest.mark.parametrize(
    ("one", "machines"),
    [
        pytest.param(standing(2, 5), 3, id="whole machines"),
        pytest.param(standing(2, 5, size=2), 1, id="a part of one does not count"),
        pytest.param(standing(0, 0.3, size=0.1), 3, id="despite rounding errors"),
        pytest.param(standing(2, 9, plain=5), 3, id="no repayment by force"),
        pytest.param(standing(2, 3, plain=5), 1, id="a target that is ahead"),
    ],
)
def test_how_many_machines_a_target_is_short(one, machines):
    assert one.machines_short == machines


def test_fullness_is_a_multiple_of_the_fair_share_also_where_that_is_nothing():
    assert standing(6, 4).fullness == 1.5
    assert standing(1, 0).fullness > 1000


@pytest.mark.parametrize(("work", "can"), [(1, True), (2, True), (2.1, False)])
def test_a_target_can_spare_what_it_has_beyond_its_fair_share(work, can):
    assert standing(6, 4).can_spare(work) is can


@pytest.mark.parametrize(
    ("has", "taker_has", "is_beyond"),
    [
        pytest.param(5, 3, True, id="both end at their own parts"),
        pytest.param(4, 3, False, id="the giver would fall below its part"),
        pytest.param(5, 4, False, id="the taker would exceed its part"),
    ],
)
def test_what_others_have_left_goes_to_a_target_below_its_own_part(has, taker_has, is_beyond):
    assert standing(has, 6, own=4).is_beyond_own(1, standing(taker_has, 6, own=4)) is is_beyond


@pytest.mark.parametrize(
    ("giver", "work", "taker", "gives"),
    [
        pytest.param(standing(8, 7), 2, standing(1, 4), True, id="the taker stays further below"),
        pytest.param(standing(8, 7), 2, standing(2, 4), True, id="both end equally far below"),
        pytest.param(standing(8, 7), 2, standing(3, 4), False, id="they would only swap roles"),
        pytest.param(standing(8, 7), 1, standing(1, 4, size=8), True, id="the giver keeps its share"),
        pytest.param(standing(7, 7), 1, standing(1, 9), False, id="the giver has no surplus"),
        pytest.param(standing(8, 7), 4, standing(0, 1), True, id="a first machine, and half the share stays"),
        pytest.param(standing(8, 7), 5, standing(0, 1), False, id="a first machine, but less would stay"),
        pytest.param(standing(2, 1), 2, standing(0, 9), False, id="the giver would have nothing"),
    ],
)
def test_when_a_target_falls_below_its_share_for_another(giver, work, taker, gives):
    assert giver.rounds_down(work, taker) is gives


# --- fair shares ----------------------------------------------------------------------------------------


def processors_of(host, name):
    return host.standings().of(Resource.PROCESSORS)[name]


@pytest.mark.parametrize(
    ("mail", "waiting", "fair"),
    [
        pytest.param(workers("mail", 3), 100, 6, id="by its share"),
        pytest.param(workers("mail", 3), 2, 3, id="no more than it has work for"),
        pytest.param(workers("mail", 3), 0, 1, id="what it has, if no job waits"),
        pytest.param(workers("mail", 3, max_machines_running=2), 100, 2, id="no more than its cap"),
        pytest.param(
            workers("mail", 3, max_machines_per_factory=2), 100, 2, id="no more than hosts can give"
        ),
        pytest.param(workers("mail", 0.01, min_machines_running=3), 100, 3, id="at least its minimum"),
        pytest.param(workers("mail", 0.01, min_machines_running=3), 1, 2, id="as far as that is wanted"),
    ],
)
def test_a_fair_share_and_the_rest_for_the_other_target(mail, waiting, fair):
    host = Host(8)
    host.add(workers("video"), 7)
    host.add(mail, 1, waiting=waiting)
    assert processors_of(host, "mail").fair == pytest.approx(fair)
    assert processors_of(host, "video").fair == pytest.approx(8 - fair)


def test_the_own_part_is_by_shares_alone_among_the_targets_with_work():
    host = Host(8)
    host.add(workers("video"), 7)
    host.add(workers("mail", 3), 1, waiting=0)
    host.add(workers("unused", 4), waiting=0)
    assert processors_of(host, "video").own == 2


def test_the_memory_of_shares_changes_the_fair_share_but_not_the_plain_one():
    host = Host(8)
    host.add(workers("video"), 8)
    host.add(workers("mail")).share_factor = 3.0
    assert processors_of(host, "mail").fair == 6
    assert processors_of(host, "mail").plain == 4


def test_processors_count_with_the_weight_of_their_host():
    host = Host(4, weight=2.0)
    host.add(workers("video", size=2), 1)
    assert processors_of(host, "video") == Standing(has=4, fair=8, own=8, plain=8, size=4)


def test_a_machine_that_was_asked_to_leave_no_longer_counts():
    host = Host(4)
    host.add(workers("video"), 4)
    host.ask_to_leave("video0")
    assert processors_of(host, "video").has == 3


def test_a_request_counts_at_once_in_every_resource():
    host = Host(4)
    video = host.add(workers("video", memory_bytes_per_processor=2 * GIB), 4)
    standings = host.standings()
    processors = standings.of(Resource.PROCESSORS)["video"]
    standings.note_asked(video, host.machine("video0"))
    assert processors.has == 3
    assert standings.of(Resource.MEMORY)["video"].has == 6


def test_the_space_has_as_many_gpus_as_machines_use():
    host = Host(64, gpus=4)
    host.add(workers("train", gpus=1), 4)
    host.add(workers("render", gpus=1))
    host.ask_to_leave("train0")
    assert host.standings().of(Resource.GPUS)["render"].fair == 2


def test_large_machines_with_one_gpu_count_as_one_gpu_each():
    host = Host(16, gpus=2)
    host.add(replace(workers("train", gpus=1), max_processors=8))
    for _ in range(2):
        host.start("train", processors=4)
    assert host.standings().of(Resource.GPUS)["train"].has == 2


# --- the resource that counts ---------------------------------------------------------------------------


def free(processors, gib, gpus=0):
    return Resources(processors, gib * GIB, 0, gpus)


@pytest.mark.parametrize(
    ("gib", "room", "resource"),
    [
        pytest.param(8, free(1, 8), Resource.PROCESSORS, id="nothing is lacking"),
        pytest.param(8, free(0, 8), Resource.PROCESSORS, id="processors"),
        pytest.param(8, free(1, 7), Resource.MEMORY, id="memory"),
        pytest.param(1, free(1, 0), Resource.MEMORY, id="memory, however little it needs"),
        pytest.param(8, free(0, 0), Resource.MEMORY, id="both, and it needs more memory than those that run"),
        pytest.param(2, free(0, 0), Resource.PROCESSORS, id="both, and it needs as much"),
    ],
)
def test_shares_are_of_the_resource_that_the_taker_lacks(gib, room, resource):
    host = Host(8)
    host.add(workers("video", memory_bytes_per_processor=2 * GIB), 8)
    mail = host.add(workers("mail", memory_bytes_per_processor=gib * GIB))
    assert host.standings().scarcest(mail, room) is resource


@pytest.mark.parametrize(
    ("giver", "running", "taker", "version", "resource"),
    [
        pytest.param(pilots, 1, batch, RESOURCES_VERSION, Resource.MEMORY, id="the taker counts jobs"),
        pytest.param(batch, 1, pilots, RESOURCES_VERSION, Resource.MEMORY, id="a target that runs does"),
        pytest.param(
            batch, 0, pilots, RESOURCES_VERSION, Resource.PROCESSORS, id="one without machines does"
        ),
        pytest.param(pilots, 1, pilots, RESOURCES_VERSION, Resource.PROCESSORS, id="only pilots"),
        pytest.param(batch, 1, batch, RESOURCES_VERSION - 1, Resource.PROCESSORS, id="older rules"),
    ],
)
def test_other_resources_are_shared_only_where_jobs_are_counted(giver, running, taker, version, resource):
    host = Host(8, version=version)
    host.add(giver("giver"), running)
    target = host.add(taker("taker"))
    assert host.standings().scarcest(target, free(7, 0)) is resource


# --- turns ----------------------------------------------------------------------------------------------


def two_targets_on_gpus(gpus):
    host = Host(64, gpus=gpus)
    host.add(workers("train", 3, gpus=1), gpus)
    host.add(workers("render", 1, gpus=1))
    host.add(workers("unused", 1, gpus=1), waiting=0)
    return host


@pytest.mark.parametrize(("name", "minutes"), [("train", 15), ("render", 5)])
def test_targets_on_one_gpu_get_slices_by_their_shares(name, minutes):
    host = two_targets_on_gpus(1)
    standings = host.standings()
    party = standings.party(host[name], Resource.GPUS)
    assert standings.round_of(Resource.GPUS).slice_of(party) == pytest.approx(60 * minutes)


def test_nobody_takes_turns_if_each_target_is_due_a_machine():
    assert two_targets_on_gpus(4).standings().round_of(Resource.GPUS).longest_wait == 0


def test_a_target_with_twice_its_share_is_due_its_machines_for_half_the_time():
    host = Host(4)
    video = host.add(workers("video"), 4)
    host.add(workers("mail"))
    assert host.standings().party(video, Resource.PROCESSORS).part == 0.5


# --- work that a target has shown -----------------------------------------------------------------------

WOKEN = replace(probing(1), length_seconds=0.0)


@pytest.mark.parametrize(
    ("definition", "window", "machines"),
    [
        pytest.param(batch("t"), OPEN, 5, id="counted jobs"),
        pytest.param(batch("t", max_machines_running=3), OPEN, 3, id="up to the cap"),
        pytest.param(pilots("t"), OPEN, NO_CAP, id="pilots that find work"),
        pytest.param(batch("t"), BACK_OFF, 0, id="in back-off"),
        pytest.param(batch("t"), probing(1), 1, id="a probe for counted jobs"),
        pytest.param(pilots("t"), WOKEN, 1, id="a probe after a wake"),
        pytest.param(pilots("t"), probing(1), 0, id="a probe without a sign of work"),
    ],
)
def test_how_many_more_machines_a_target_has_work_for(definition, window, machines):
    host = Host()
    target = host.add(definition, window=window, waiting=5)
    host.recount()
    assert more_machines(target) == machines


def test_a_target_whose_probe_is_under_way_needs_no_second():
    host = Host()
    target = host.add(batch("t"), window=probing(1))
    host.hear("t", tickets=1)
    host.recount()
    assert more_machines(target) == 0


def test_a_host_announces_what_it_could_give_in_whole_machines():
    host = Host(8)
    target = host.add(workers("t", size=3))
    announce_possible(target, host.capacity)
    assert target.local.row(host.now).processors_possible == 6
