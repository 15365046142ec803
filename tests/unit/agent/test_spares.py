"""How many spare machines a host starts, and which idle ones it stops."""

import math
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from tests.unit.agent.one_host import HOUR, NOW, PROBLEM, OneHost, make_target, set_demand, set_status
from vacnet.agent import spares
from vacnet.agent.members import RULE_VERSION
from vacnet.agent.spares import HANDOVER_SECONDS, LOOK_SECONDS, SURPLUS_SECONDS, Spares
from vacnet.api.rules import Rule
from vacnet.decide.backoff import WindowState
from vacnet.decide.demand import DemandKind
from vacnet.decide.rollout import Replacement
from vacnet.decide.rule_version import Rules
from vacnet.decide.target_status import QueueAnswer, TargetReport
from vacnet.gossip.rows import TargetRow
from vacnet.outcomes import FOUND_NO_WORK, SPARE_NOT_NEEDED

SPARE = make_target(spare_machines=2, min_wallclock_seconds=HOUR, fizzle_seconds=300, revision=b"old")


def look(host, now=NOW, free=8):
    """Return a look at the only host of a space."""
    return Spares(host.capacity, space_processors=8, space_free=free, space_capacity=8.0, now=now)


def add_idle(host, created_at=NOW, life=10 * HOUR, **fields):
    defaults = {"waits": True, "jobs": 1, "deadline_at": created_at + life}
    return host.run("t", created_at=created_at, **defaults | fields)


def stopped(host, now=NOW):
    return {stop.uuid: stop.reason for stop in look(host, now).review(host["t"])}


@pytest.fixture
def host():
    """A host whose target has no more spare machines than it should."""
    host = OneHost(SPARE, make_target("other"))
    set_demand(host["t"], spare=2)
    return host


@pytest.mark.parametrize(
    "fields",
    [{"proved_at": NOW}, {"started_at": None}, {"leave_by": NOW}, {"waits": False}],
    ids=["it has a job", "it is starting", "it was stopped", "it ends by itself"],
)
def test_idle_machines_are_those_that_wait_the_youngest_first(host, fields):
    old = add_idle(host, NOW - 10)
    add_idle(host, **fields)
    young = add_idle(host)
    assert spares.idle_machines(host["t"]) == [young, old]


# --- starting -----------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("options", "status", "machines"),
    [
        pytest.param({}, {}, 3, id="its jobs"),
        pytest.param({"max_machines_running": 2}, {}, 2, id="its cap"),
        pytest.param({}, {"state": WindowState.PROBING}, 1, id="its probe"),
        pytest.param({}, {"state": WindowState.BACK_OFF}, 0, id="a back-off"),
    ],
)
def test_a_target_would_start_what_its_tightest_limit_allows(options, status, machines):
    target = OneHost(make_target(**options))["t"]
    set_demand(target, waiting=3, unserved=3, wanted=3)
    set_status(target, **status)
    assert spares.startable(target, 8) == machines


def rivals(other=None, wanted=8, spare=0, **options):
    """Return a host on which the target wants spare machines, and another has an empty queue."""
    host = OneHost(replace(SPARE, **options), other or make_target("other"))
    set_demand(host["t"], spare=spare, spare_wanted=wanted)
    set_status(host["other"], state=WindowState.EMPTY)
    return host


@pytest.mark.parametrize(
    ("wanted", "spare", "free", "machines"),
    [
        pytest.param(0, 0, 8, 0, id="none is wanted"),
        pytest.param(2, 0, 8, 2, id="those that are wanted"),
        pytest.param(8, 0, 3, 3, id="those that there is room for"),
        pytest.param(8, 0, 8, 4, id="its share, although the other target is idle"),
        pytest.param(8, 3, 8, 1, id="the rest of its share"),
        pytest.param(8, 5, 8, 0, id="it is above its share"),
    ],
)
def test_spare_machines_need_room_and_share(wanted, spare, free, machines):
    host = rivals(wanted=wanted, spare=spare)
    assert look(host, free=free).allowed(host["t"]) == machines


@pytest.mark.parametrize(("spare", "is_at_share"), [(3, False), (4, True)])
def test_a_target_is_at_its_share_when_no_further_spare_machine_fits_into_it(spare, is_at_share):
    host = rivals(spare=spare)
    look(host).allowed(host["t"])
    assert host["t"].is_at_share is is_at_share


@pytest.mark.parametrize(("other_has_work", "machines"), [(False, 4), (True, 1)])
def test_busy_machines_count_against_the_share_only_beside_other_work(other_has_work, machines):
    host = rivals()
    set_status(host["t"], work=3.0)
    if other_has_work:
        set_demand(host["other"])
    assert look(host).allowed(host["t"]) == machines


@pytest.mark.parametrize(
    ("size", "candidates", "machines"),
    [(3, (), 2), (9, (), 4), (9, ("larger",), 0)],
    ids=["it fits here", "it fits nowhere", "it fits on another host"],
)
def test_room_is_left_for_the_jobs_of_another_target(size, candidates, machines):
    host = rivals(make_target("other", size))
    set_demand(host["other"], waiting=2, unserved=2, wanted=2)
    set_status(host["other"], candidates=candidates)
    assert look(host).allowed(host["t"]) == machines


@pytest.mark.parametrize(("holder", "machines"), [("t", 4), ("other", 0)])
def test_no_spare_machine_starts_while_room_is_kept_for_another_target(holder, machines):
    host = rivals()
    host.targets["third"] = OneHost(make_target("third", target_share=0.0))["third"]
    host[holder].reservation.processors = 1
    assert look(host).allowed(host["t"]) == machines


def test_no_spare_machine_starts_against_a_constraint():
    host = rivals()
    host.report(holds={"t": "held"})
    assert look(host).allowed(host["t"]) == 0


def test_a_host_keeps_looking_for_room_while_spare_machines_are_missing():
    host = rivals()
    one = look(host, free=0)
    one.allowed(host["t"])
    assert one.due == NOW + LOOK_SECONDS


@pytest.mark.parametrize(("outdated", "machines"), [(0, 3), (1, 1)], ids=["usually", "in a rollout"])
def test_outdated_spare_machines_count_with_their_own_size(outdated, machines):
    host = rivals(spare=1)
    set_status(host["t"], workers=1, worker_processors=3)
    host["t"].space.replacement = Replacement(outdated=outdated)
    assert look(host).allowed(host["t"]) == machines


# --- stopping -----------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("facts", "stops"),
    [
        pytest.param({}, False, id="all is well"),
        pytest.param({"draining": "new fans"}, True, id="a drain"),
        pytest.param({"holds": {"t": "held"}}, True, id="a hold"),
        pytest.param({"blocked": {Rule.HEALTH_NOT_HERE: {"t": PROBLEM}}}, True, id="its check declines"),
        pytest.param({"deadline_at": NOW + HOUR - 1}, True, id="a job would have too little time"),
        pytest.param({"load": 99.0}, False, id="a high load"),
        pytest.param({"blocked": {Rule.CREDENTIALS_AWAY: {"t": PROBLEM}}}, False, id="no new one can start"),
    ],
)
def test_an_idle_machine_is_stopped_where_no_job_should_begin(host, facts, stops):
    machine = add_idle(host)
    host.report(**facts)
    assert stopped(host) == ({machine.uuid: SPARE_NOT_NEEDED} if stops else {})


@pytest.mark.parametrize(
    ("holder", "spare", "stops"),
    [("other", 1, True), ("other", 0, False), ("t", 1, False)],
    ids=["it is spare", "a job waits for it", "the room is its own target's"],
)
def test_a_spare_machine_leaves_room_that_is_kept_for_a_larger_one(host, holder, spare, stops):
    host.targets["third"] = OneHost(make_target("third"))["third"]
    add_idle(host)
    set_demand(host["t"], spare=spare)
    host[holder].reservation.processors = 4
    assert bool(stopped(host)) is stops


@pytest.mark.parametrize(
    ("life", "replaced_after", "stopped_after"),
    [
        pytest.param(
            5 * HOUR, 4 * HOUR - HANDOVER_SECONDS, 4 * HOUR, id="until min_wallclock_seconds remain"
        ),
        pytest.param(HOUR, 270, 360, id="at least a tenth of its life"),
    ],
)
def test_a_machine_that_has_waited_too_long_stays_while_its_successor_boots(
    host, life, replaced_after, stopped_after
):
    machine = add_idle(host, life=life)
    stopped(host, NOW + replaced_after - 1)
    assert machine.jobs == 1
    assert stopped(host, NOW + replaced_after) == {}
    assert machine.jobs == 0
    assert stopped(host, NOW + stopped_after - 1) == {}
    assert stopped(host, NOW + stopped_after) == {machine.uuid: SPARE_NOT_NEEDED}


def test_an_old_machine_is_not_replaced_while_a_job_waits_for_it(host):
    machine = add_idle(host, life=HOUR)
    set_demand(host["t"], waiting=1)
    stopped(host, NOW + 600)
    assert machine.replaced_at == math.inf


def test_the_next_look_is_due_when_the_first_machine_gets_too_old(host):
    add_idle(host, life=HOUR)
    add_idle(host, life=10 * HOUR)
    one = look(host)
    list(one.review(host["t"]))
    assert one.due == NOW + 270


def jobs_wait(host, since, kind=DemandKind.COUNTED):
    """Let jobs wait beside the idle machines, none of which takes one."""
    set_demand(host["t"], kind, waiting=1)
    set_status(host["t"], answer=QueueAnswer(asked_at=NOW))
    host["t"].space.source = SimpleNamespace(stuck_since=since)


@pytest.mark.parametrize(
    ("options", "created_at", "jobs_since", "stops"),
    [
        pytest.param({}, NOW - 300, NOW - 300, True, id="for fizzle_seconds"),
        pytest.param({}, NOW - 299, NOW - 300, False, id="the machine is younger"),
        pytest.param({}, NOW - 300, NOW - 299, False, id="the jobs are younger"),
        pytest.param({"find_work_seconds": 60}, NOW - 60, NOW - 60, True, id="for find_work_seconds"),
    ],
)
def test_a_machine_that_takes_no_waiting_job_has_found_no_work(options, created_at, jobs_since, stops):
    host = OneHost(replace(SPARE, **options))
    machine = add_idle(host, created_at)
    jobs_wait(host, jobs_since)
    assert stopped(host) == ({machine.uuid: FOUND_NO_WORK} if stops else {})
    assert machine.jobs == 1  # so that the next count can judge it


@pytest.mark.parametrize(
    ("kind", "stops"), [(DemandKind.COUNTED, False), (DemandKind.UNKNOWN, True)], ids=["a count", "no count"]
)
def test_a_count_from_before_the_last_job_began_blames_no_machine(host, kind, stops):
    add_idle(host, NOW - 300)
    jobs_wait(host, NOW - 300, kind)
    set_status(host["t"], answer=QueueAnswer(asked_at=NOW - 20), proof_at=NOW - 10)
    assert bool(stopped(host)) is stops


def test_the_youngest_surplus_machines_are_stopped_after_a_minute(host):
    machines = [add_idle(host, NOW - age) for age in (30, 20, 10)]
    add_idle(host, jobs=0)  # it is being replaced, and no longer counts
    set_demand(host["t"], spare=3)
    assert stopped(host) == {}
    assert stopped(host, NOW + SURPLUS_SECONDS - 1) == {}
    assert stopped(host, NOW + SURPLUS_SECONDS) == {machines[-1].uuid: SPARE_NOT_NEEDED}
    assert machines[-1].jobs == 0


def test_the_minute_begins_again_when_a_job_comes(host):
    add_idle(host)
    for seconds, spare in ((0, 3), (30, 2), (40, 3)):
        set_demand(host["t"], spare=spare)
        stopped(host, NOW + seconds)
    assert stopped(host, NOW + SURPLUS_SECONDS) == {}


@pytest.mark.parametrize(("ahead", "stops"), [(1, 1), (2, 0), (3, 0)])
def test_a_host_stops_only_the_surplus_that_hosts_ahead_of_it_leave(host, ahead, stops):
    for _ in range(3):
        add_idle(host)
    set_demand(host["t"], spare=4)
    row = TargetRow(target="t", window=host["t"].status.window, jobs_unproven=ahead, doubted=True)
    host["t"].space.totals.put(TargetReport("doubted", live=True, keeps_tickets=True, row=row))
    stopped(host)
    assert len(stopped(host, NOW + SURPLUS_SECONDS)) == stops


@pytest.mark.parametrize(
    ("change", "is_replaced"),
    [
        pytest.param({}, False, id="nothing"),
        pytest.param({"fizzle_seconds": 60}, True, id="an option"),
        pytest.param({"fizzle_seconds": 60, "revision": b"new"}, False, id="what it runs, for a rollout"),
        pytest.param({"spare_machines": 0, "revision": b"new"}, True, id="no spare machines to roll out"),
    ],
)
def test_after_an_edit_idle_machines_are_replaced_unless_a_rollout_does_it(host, change, is_replaced):
    idle = add_idle(host)
    busy = add_idle(host, proved_at=NOW)
    spares.edit(host["t"], replace(SPARE, **change), NOW)
    assert idle.replaced_at == (NOW if is_replaced else math.inf)
    assert busy.replaced_at == math.inf


def test_in_a_rollout_an_outdated_machine_goes_as_soon_as_it_is_surplus():
    host = OneHost(replace(SPARE, work_command="/count"))
    target = host["t"]
    target.space.choose_source(Rules(RULE_VERSION), is_offered=True)
    outdated = [add_idle(host, NOW - 100), add_idle(host, NOW - 90)]
    spares.edit(target, replace(target.definition, revision=b"new"), NOW - 80)
    target.space.replacement = Replacement(outdated=2, outdated_serving=2, slots_outdated=2, at_start=2)
    target.rollout.follow_space(target.space.replacement, NOW - 80)
    set_demand(target, spare=3)
    set_status(target, jobs_unproven=3, workers=3, worker_processors=3)  # a successor runs on another host
    assert stopped(host) == {outdated[-1].uuid: SPARE_NOT_NEEDED}
