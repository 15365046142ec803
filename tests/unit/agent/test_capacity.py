"""How much room machines, claims and kept room leave to a target."""

import math

import pytest
from msgspec.structs import replace

from tests.unit.agent.one_host import (
    HOUR,
    NOW,
    PROBLEM,
    OneHost,
    make_machine,
    make_target,
    set_demand,
    set_status,
)
from vacnet.agent.capacity import BUG_PAUSE_SECONDS, OTHERS_FIRST_SECONDS
from vacnet.agent.members import RULE_VERSION
from vacnet.api.rules import Rule
from vacnet.decide.backoff import WindowState
from vacnet.decide.demand import DemandKind
from vacnet.decide.host_order import Fitness
from vacnet.decide.rollout import Replacement
from vacnet.decide.rule_version import WORKERS_VERSION, Rules
from vacnet.decide.share_factors import BEHIND_FACTOR
from vacnet.decide.target_status import Reservation
from vacnet.gossip.membership import PeerContact
from vacnet.gossip.rows import Asking, Hold

RULES = Rules(RULE_VERSION)
HELD = Hold(number=1, held=True)


def claim(target, processors, machines=1):
    target.claim.claim(target.status, processors, machines, NOW, alone=False)


def keep(target, processors, at=NOW):
    target.reservation.processors = processors
    target.reservation.kept_at = at


def take_back(target, processors, at=NOW):
    target.awaited.processors = processors
    target.awaited.asked_at = at


def free_for(host, name="t"):
    return host.capacity.free(NOW, except_target=name).processors


# --- one target ---------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("unmet", "since"), [(None, NOW), (Rule.FIT_NONE, NOW), (Rule.CAP_SPACE, NOW), (Rule.HOLD_HERE, math.inf)]
)
def test_a_host_stays_able_while_only_room_or_a_cap_is_missing(unmet, since):
    target = OneHost()["t"]
    target.note_constraint(None, NOW)
    target.note_constraint(unmet, NOW + 10)
    assert target.able_since == since
    assert target.is_candidate is (unmet is None)


def test_a_target_with_a_bug_gives_up_its_room_until_it_resumes():
    target = OneHost()["t"]
    keep(target, 4)
    target.pause_after_bug(NOW)
    assert target.has_bug
    assert target.resume_at == NOW + BUG_PAUSE_SECONDS
    assert target.processors_kept == 0
    target.resume(target.resume_at)
    assert not target.has_bug


@pytest.mark.parametrize(
    "stop",
    [
        pytest.param(lambda target: setattr(target, "offered", False), id="removed"),
        pytest.param(lambda target: target.local.define(make_target(target_share=0.0)), id="no share"),
        pytest.param(lambda target: setattr(target.local, "hold", HELD), id="held"),
        pytest.param(lambda target: target.pause_after_bug(NOW), id="a bug"),
        pytest.param(lambda target: set_status(target, state=WindowState.BACK_OFF), id="back-off"),
        pytest.param(lambda target: set_demand(target, DemandKind.SPARE), id="wants only spare machines"),
    ],
)
def test_a_target_may_have_work_until_something_says_otherwise(stop):
    target = OneHost()["t"]
    assert target.may_have_work
    stop(target)
    assert not target.may_have_work


@pytest.mark.parametrize("kind", ["has_long_running", "has_spares"])
def test_only_machines_that_stay_are_rolled_out(kind):
    target = OneHost()["t"]
    assert not target.may_roll_out
    setattr(target, kind, True)
    assert target.may_roll_out


@pytest.mark.parametrize(("poll", "expiry", "expected"), [(5, 9, 5), (9, 5, 5)])
def test_a_queue_is_looked_at_when_its_poll_is_due_or_its_answer_expires(poll, expiry, expected):
    target = OneHost()["t"]
    target.local.queue.due = poll
    target.space.expires_at = expiry
    assert target.refresh_at == expected


def test_a_target_that_has_changed_needs_a_decision_at_once():
    target = OneHost()["t"]
    target.space.mark_changed()
    assert target.next_decision(NOW) == NOW


@pytest.mark.parametrize(("group", "expected"), [("", "t"), ("atlas", "atlas")])
def test_a_target_without_a_group_is_its_own(group, expected):
    assert OneHost(make_target(group=group))["t"].group == expected


@pytest.mark.parametrize(("kept", "awaited"), [(4, 2), (2, 4)])
def test_kept_and_awaited_room_are_for_the_same_machines(kept, awaited):
    target = OneHost()["t"]
    keep(target, kept)
    take_back(target, awaited)
    assert target.processors_kept == 4


def test_kept_room_is_not_counted_as_used():
    target = OneHost()["t"]
    set_status(target, work=10.0, reservations=(Reservation("other", 4, 2.0, NOW),))
    assert target.contender().running == 2.0


def counted_host(**options):
    return OneHost(make_target(work_command="/count", **options))


def test_a_queue_is_asked_once_its_target_is_offered():
    host = counted_host()
    assert host["t"].switch_queue(host.host, RULES, NOW)
    assert host["t"].local.queue.due == NOW
    assert not host["t"].switch_queue(host.host, RULES, NOW + 1)


@pytest.mark.parametrize(
    "change",
    [
        pytest.param(lambda host: setattr(host["t"], "offered", False), id="its target is removed"),
        pytest.param(lambda host: host["t"].local.define(make_target()), id="it is removed"),
        pytest.param(lambda host: host.host.update(PeerContact(1, None), NOW), id="the host settles"),
    ],
)
def test_a_queue_ceases_to_be_asked(change):
    host = counted_host()
    host["t"].switch_queue(host.host, RULES, NOW)
    change(host)
    assert host["t"].switch_queue(host.host, RULES, NOW)
    assert host["t"].local.queue.since is None


def test_no_queue_is_asked_beside_factories_that_know_none():
    host = counted_host()
    host["t"].switch_queue(host.host, Rules(WORKERS_VERSION - 1), NOW)
    assert host["t"].local.queue.since is None


@pytest.mark.parametrize(
    "hold",
    [
        pytest.param(lambda host: setattr(host["t"].local, "hold", HELD), id="everywhere"),
        pytest.param(lambda host: host.report(holds={"t": "held"}), id="here"),
    ],
)
def test_the_queue_of_a_held_target_is_left_to_others(hold):
    host = counted_host()
    hold(host)
    host["t"].switch_queue(host.host, RULES, NOW)
    assert host["t"].local.queue.asking is Asking.NO_COMMAND


def test_a_queue_knows_that_the_host_declines_its_target():
    host = counted_host()
    host.report(blocked={Rule.HEALTH_NOT_HERE: {"t": PROBLEM}})
    host["t"].switch_queue(host.host, RULES, NOW)
    assert host["t"].local.queue.is_declined


# --- what other targets hold --------------------------------------------------------------------------------


@pytest.fixture
def host():
    """Eight processors for two targets with small machines."""
    return OneHost(make_target("t"), make_target("other"))


HOLDS = {
    "a machine": (lambda host: host.run("other", processors=3), 5),
    "a claim": (lambda host: claim(host["other"], 3), 5),
    "a claim on two machines": (lambda host: claim(host["other"], 3, 2), 2),
    "kept room": (lambda host: keep(host["other"], 3), 5),
    "room that is taken back": (lambda host: take_back(host["other"], 3), 5),
    "its own claim": (lambda host: claim(host["t"], 3), 8),
    "its own kept room": (lambda host: keep(host["t"], 3), 8),
}


@pytest.mark.parametrize("case", HOLDS)
def test_a_target_gets_what_machines_and_other_targets_leave(host, case):
    hold, free = HOLDS[case]
    hold(host)
    assert free_for(host) == free


@pytest.mark.parametrize(("factor", "free"), [(1.0, 4), (BEHIND_FACTOR, 2)], ids=["usually", "it is behind"])
def test_a_claim_uses_the_kept_room_unless_its_target_is_behind(host, factor, free):
    host["other"].share_factor = factor
    keep(host["other"], 4)
    claim(host["other"], 2)
    assert free_for(host) == free


@pytest.mark.parametrize(
    ("own", "others"),
    [(take_back, keep), (take_back, take_back), (keep, take_back)],
    ids=lambda how: how.__name__,
)
@pytest.mark.parametrize(("own_at", "free"), [(NOW - 1, 8), (NOW + 1, 4)], ids=["earlier", "later"])
def test_whichever_room_was_wanted_first_goes_first(host, own, others, own_at, free):
    own(host["t"], 2, own_at)
    others(host["other"], 4)
    assert free_for(host) == free


def test_room_that_is_only_announced_goes_after_room_that_was_asked_for(host):
    take_back(host["t"], 2)
    take_back(host["other"], 4, at=None)
    assert free_for(host) == 8


def test_room_that_is_only_announced_is_respected_by_a_target_that_has_not_asked(host):
    keep(host["t"], 2)
    take_back(host["other"], 4, at=None)
    assert free_for(host) == 4


def test_a_target_keeps_the_room_of_its_slice_against_kept_room(host):
    keep(host["other"], 4)
    host["t"].starvation.since = NOW
    host["t"].starvation.slice_until = NOW + 60
    assert free_for(host) == 8


@pytest.mark.parametrize(("others_minimum", "free"), [(0, 6), (1, 4)], ids=["alone", "beside another"])
def test_a_missing_minimum_respects_claims_but_not_kept_room(host, others_minimum, free):
    set_demand(host["t"], for_minimum=1)
    set_demand(host["other"], for_minimum=others_minimum)
    keep(host["other"], 4)
    claim(host["other"], 2)
    assert free_for(host) == free


@pytest.mark.parametrize(
    ("life", "complete_in", "options", "free"),
    [
        pytest.param(100, 150, {}, 8, id="it ends well before"),
        pytest.param(100, 149, {}, 4, id="it might not"),
        pytest.param(0, 150, {}, 4, id="its life is unknown"),
        pytest.param(100, math.inf, {}, 4, id="the wait is unknown"),
        pytest.param(100, 150, {"yield_seconds": 60}, 4, id="it stays until it is asked"),
    ],
)
def test_kept_room_is_lent_to_machines_that_end_before_it_is_needed(life, complete_in, options, free):
    host = OneHost(make_target("t", **options), make_target("other", 4))
    host["t"].local.times.usual_life_seconds = life
    keep(host["other"], 4)
    host["other"].reservation.likely_at = NOW + complete_in
    assert free_for(host) == free


@pytest.mark.parametrize("hold", [claim, take_back])
def test_kept_room_is_not_lent_when_its_machine_is_about_to_start(host, hold):
    host["t"].local.times.usual_life_seconds = 1
    keep(host["other"], 4)
    host["other"].reservation.likely_at = NOW + HOUR
    hold(host["other"], 4)
    assert free_for(host) == 4


@pytest.mark.parametrize(
    ("gpus", "change", "free"),
    [
        pytest.param(1, lambda _: None, 7, id="the only GPU is in use"),
        pytest.param(2, lambda _: None, 3, id="a GPU is free"),
        pytest.param(1, set_demand, 3, id="its jobs are counted"),
        pytest.param(1, lambda target: take_back(target, 4), 3, id="machines were asked to leave"),
    ],
)
def test_no_processors_idle_for_a_target_that_may_wait_hours_for_a_gpu(gpus, change, free):
    host = OneHost(make_target("t", gpus=1), make_target("other", 4, gpus=1), gpus=gpus)
    host.run("t", gpus=(0,))
    keep(host["other"], 4)
    change(host["other"])
    assert free_for(host) == free


@pytest.mark.parametrize(("hold", "processors", "gpus_left"), [(keep, 2, 3), (take_back, 6, 1)])
def test_each_machine_for_which_room_is_held_takes_its_gpus(hold, processors, gpus_left):
    host = OneHost(make_target("t"), make_target("other", 2, gpus=1), gpus=4)
    hold(host["other"], processors)
    assert host.capacity.free(NOW, except_target="t").gpus == gpus_left


def test_a_machine_gets_a_gpu_that_is_free():
    host = OneHost(make_target(gpus=1), gpus=2)
    host.run("t", gpus=(0,))
    assert host.capacity.choose_gpus(host["t"].definition) == (1,)


def test_a_target_that_takes_room_during_a_loop_is_admitted_once(host):
    host.run("t")
    with host.capacity.same_occupants():
        claim(host["other"], 3)
        host.capacity.admit(host["other"])
        host.capacity.admit(host["other"])
        assert free_for(host) == 4
    host["other"].claim.withdraw()
    assert [one.name for one in host.capacity.occupants()] == ["t"]


# --- epilogs and limits -------------------------------------------------------------------------------------


def add_epilog(host, name):
    host.capacity.epilogs["ended"] = make_machine(host[name].definition).allocation


def test_an_ended_machine_has_its_room_until_its_epilog_has_run(host):
    add_epilog(host, "other")
    assert free_for(host) == 7
    assert len(host.capacity.machines()) == 1
    host.capacity.end_epilog("ended", NOW)
    assert free_for(host) == 8


def test_machines_can_be_left_out_by_their_uuid(host):
    add_epilog(host, "other")
    gone = host.run("t")
    staying = host.run("t", processors=2)
    assert host.capacity.machines(without={gone.uuid, "ended"}) == [staying.allocation]


@pytest.mark.parametrize(
    ("own", "others", "until"),
    [
        pytest.param(
            WindowState.BACK_OFF, WindowState.OPEN, NOW + OTHERS_FIRST_SECONDS, id="it found no work"
        ),
        pytest.param(WindowState.OPEN, WindowState.OPEN, -math.inf, id="it has work"),
        pytest.param(WindowState.BACK_OFF, WindowState.BACK_OFF, -math.inf, id="no other target has work"),
    ],
)
def test_after_an_epilog_targets_with_work_choose_before_a_probe(own, others, until):
    host = OneHost(make_target("t"), make_target("other"), make_target("without a share", target_share=0.0))
    set_status(host["t"], state=own)
    set_status(host["other"], state=others)
    add_epilog(host, "t")
    host.capacity.end_epilog("ended", NOW)
    assert host["t"].others_first_until == until


@pytest.mark.parametrize(
    ("options", "settings", "machines"),
    [
        pytest.param({}, {}, 6, id="room"),
        pytest.param({"max_machines_per_factory": 3}, {}, 1, id="its cap, which counts epilogs"),
        pytest.param({}, {"starting_max": 3}, 2, id="machines that are starting"),
    ],
)
def test_the_tightest_limit_says_how_many_machines_can_start(options, settings, machines):
    host = OneHost(make_target(**options), **settings)
    host.run("t", started_at=None)
    add_epilog(host, "t")
    assert host.capacity.can_start(host["t"], NOW) == machines


@pytest.mark.parametrize(
    ("used", "offered", "size"),
    [
        pytest.param(0, {}, 6, id="max_processors"),
        pytest.param(5, {}, 3, id="what is free"),
        pytest.param(7, {}, 0, id="too little is free"),
        pytest.param(0, {"t": 4}, 4, id="the largest flavor"),
        pytest.param(0, {"t": 1}, 2, id="never less than min_processors"),
    ],
)
def test_a_machine_is_as_large_as_it_can_be(used, offered, size):
    host = OneHost(make_target("t", 2, max_processors=6), make_target("other"))
    host.fill("other", used)
    host.report(processors_max=offered)
    assert host.capacity.machine_size(host["t"], NOW) == size


@pytest.mark.parametrize(("fitness", "processors"), [(Fitness.DOUBTED, 6), (Fitness.UNFIT, 0)])
def test_a_host_could_give_a_target_whole_machines_unless_it_is_unfit(fitness, processors):
    host = OneHost(make_target(size=3))
    host["t"].local.fitness = fitness
    assert host.capacity.processors_possible(host["t"]) == processors


# --- when there will be room --------------------------------------------------------------------------------


def test_room_comes_when_enough_machines_of_other_targets_have_ended():
    host = OneHost(make_target("t", 3, min_wallclock_seconds=60), make_target("other", 2), processors=9)
    host.run("t", deadline_at=NOW + 1)
    for seconds in (100, 200, 300):
        host.run("other", deadline_at=NOW + seconds)
    assert host.capacity.room_in(host["t"], NOW) == 200


@pytest.mark.parametrize(("usual_life", "seconds"), [(600, 600), (0, math.inf)], ids=["known", "unknown"])
def test_room_is_likely_after_the_usual_life_of_machines(usual_life, seconds):
    host = OneHost(make_target("t"), make_target("other", 8))
    host["other"].local.times.usual_life_seconds = usual_life
    host.run("other", deadline_at=NOW + HOUR)
    assert host.capacity.room_likely_in(host["t"], NOW) == seconds


# --- rollouts -----------------------------------------------------------------------------------------------


@pytest.fixture
def vacated(host):
    """A host on which a worker with two processors has left for its successor, and six are in use."""
    host.fill("other", 6)
    rollout = host["t"].rollout
    rollout.follow_space(Replacement(outdated=1), NOW)
    rollout.vacate([make_machine(host["t"].definition, processors=2, jobs=1, ended_at=NOW)])
    return host


def test_vacated_room_is_not_free_for_the_host_as_a_whole(vacated):
    assert vacated.capacity.free(NOW).processors == 0


def test_other_targets_leave_vacated_room_to_the_successor(vacated):
    assert free_for(vacated, "other") == 0


def test_a_successor_gets_the_vacated_room_although_others_are_due_more(vacated):
    keep(vacated["other"], 4)
    assert free_for(vacated) == 2


# --- superslots ---------------------------------------------------------------------------------------------

DAY = 24 * HOUR
SMALL = make_target("small", min_wallclock_seconds=HOUR, max_wallclock_seconds=DAY)
BRIEF = replace(SMALL, max_wallclock_seconds=HOUR)
LARGE = make_target("large", 2, min_wallclock_seconds=DAY, max_wallclock_seconds=DAY)
WORKER = make_target("worker", idle_seconds=60, min_wallclock_seconds=60, max_wallclock_seconds=7 * DAY)


def with_superslot(*definitions, size=4):
    """Return a host of twelve processors on which one small machine has begun a superslot of five hours."""
    host = OneHost(*definitions or (SMALL, LARGE, WORKER), processors=12, processors_per_superslot=size)
    host.run("small", deadline_at=NOW + 5 * HOUR)
    return host


@pytest.mark.parametrize(
    ("name", "processors", "seconds"),
    [
        pytest.param("small", 3, 5 * HOUR, id="it joins"),
        pytest.param("small", 4, DAY, id="it is too large"),
        pytest.param("large", 2, DAY, id="it needs more time"),
    ],
)
def test_a_machine_ends_with_the_superslot_that_it_can_join(name, processors, seconds):
    host = with_superslot()
    assert host.capacity.deadline_of(host[name], processors, NOW) == NOW + seconds


@pytest.mark.parametrize(
    ("host", "name", "free"),
    [
        pytest.param(with_superslot, "large", [3], id="pilots"),
        pytest.param(with_superslot, "worker", [], id="a long-running worker"),
        pytest.param(lambda: with_superslot(BRIEF, LARGE), "large", [3], id="a brief one could join"),
        pytest.param(lambda: with_superslot(size=1), "large", [], id="superslots are off"),
        pytest.param(
            lambda: with_superslot(replace(SMALL, min_wallclock_seconds=DAY), LARGE, WORKER),
            "large",
            [],
            id="no target could join",
        ),
    ],
)
def test_superslots_bind_only_machines_that_end_by_a_deadline(host, name, free):
    host = host()
    assert [slot.processors for slot in host.capacity.superslots(host[name].definition, NOW)] == free


@pytest.mark.parametrize(("leaves", "machines"), [(False, 4), (True, 6)])
def test_a_superslot_blocks_its_free_processors_until_its_machines_have_left(leaves, machines):
    host = with_superslot()
    gone = host["small"].local.unfinished() if leaves else []
    room = host.capacity.whole() if leaves else host.capacity.unclaimed(NOW)
    assert host.capacity.machines_that_fit(host["large"], room, gone, NOW) == machines


@pytest.mark.parametrize(
    ("name", "free"),
    [
        pytest.param("small", 4, id="pilots also leave the old superslot and a whole new one"),
        pytest.param("worker", 9, id="workers leave only the processors"),
    ],
)
def test_room_is_taken_back_in_a_new_superslot_if_the_taker_cannot_join(name, free):
    host = with_superslot()
    take_back(host["large"], 2)
    assert free_for(host, name) == free


@pytest.mark.parametrize(
    ("min_wallclock", "free"), [(HOUR, 10), (DAY, 8)], ids=["the taker could join", "it could not"]
)
def test_no_superslot_is_begun_that_would_shut_out_the_taker(min_wallclock, free):
    taker = replace(LARGE, min_wallclock_seconds=min_wallclock)
    host = OneHost(SMALL, taker, processors=12, processors_per_superslot=4)
    take_back(host["large"], 2)
    assert free_for(host, "small") == free


@pytest.mark.parametrize(("yield_seconds", "free"), [(0, 9), (60, 4)], ids=["never asked", "asked to leave"])
def test_a_target_that_gives_way_does_not_return_into_the_superslot_of_a_claim(yield_seconds, free):
    host = with_superslot(replace(SMALL, yield_seconds=yield_seconds), LARGE)
    claim(host["large"], 2)
    assert free_for(host, "small") == free
