"""Workers that cannot work keep no queue from running. The faults and the checks are those of storms."""

import itertools

import pytest

from tests.simulation.site_storms.faults import Fault, Kind
from tests.simulation.site_storms.plan import Plan, PlannedTarget
from tests.simulation.site_storms.storm import Storm
from vacnet.agent import events
from vacnet.agent.long_running.leaving import NOT_NEEDED
from vacnet.simulate.site import Payload

pytestmark = pytest.mark.medium

PROGRAM = {"target_share": 1, "machine_model": "process", "command": "celery worker"}
CELERY = {**PROGRAM, "idle_seconds": 120, "queue": {"kind": "celery", "url": "redis://broker"}}
RQ = CELERY | {"command": "rq worker", "queue": {"kind": "rq", "url": "redis://broker"}}
SINGLETON = {**PROGRAM, "min_machines_running": 1, "max_machines_running": 1}
PAYLOAD = Payload(boot_seconds=(3, 3), work_seconds=5, counts_running=False)
AT, END = 200.0, 2000.0
"""When the faults begin and end."""
FIRST, BOTH = (0,), (0, 1)


class Site:
    """The workers start on the first of two hosts, because the second is drained until the faults begin."""

    def __init__(self, *faults, options=CELERY, jobs=((1, 5000),), processors=(2, 2), rival=False, **more):
        targets = {"app": PlannedTarget(options | more, PAYLOAD, jobs, BOTH)}
        if rival:
            targets["rival"] = PlannedTarget(CELERY, PAYLOAD, ((AT / 2, 9000),), BOTH)
        faults = (Fault(Kind.DRAIN, 0.0, AT - 50, (1,), "app"), *faults)
        hosts = tuple({"processors": count, "disk_free_bytes_min": 1000} for count in processors)
        plan = Plan(seed=1, seconds=END, hosts=hosts, targets=targets, faults=faults, has_datagrams=True)
        self.seen = []
        self.storm = Storm(plan, lambda _now, _host, what: self.seen.append(what))
        self.storm.begin()
        self.app = self.storm.workloads["app"]

    def until(self, seconds):
        self.storm.clock.run_until(seconds)
        return self

    def jobs_move(self, at):
        before = self.until(at - 10).app.moves
        return self.until(at).app.moves > before

    def workers(self, target="app"):
        return [len(node.running(target)) for node in self.storm.nodes.values()]

    def effects(self, kind):
        return [one for one in self.seen if isinstance(one, kind)]


def fault(kind, hosts=FIRST, detail=None, at=AT, until=END):
    return Fault(kind, at, until, hosts, "app", detail)


@pytest.mark.parametrize("cap", ["max_machines_running", "max_processors_running"])
@pytest.mark.parametrize("kind", [Kind.POWER_CUT, Kind.FROZEN, Kind.QUIET, Kind.CUT_OFF])
def test_a_capped_queue_runs_again_within_four_minutes(kind, cap):
    site = Site(fault(kind), **{cap: 2})
    assert site.until(AT - 1).workers() == [2, 0]
    assert not site.jobs_move(AT + 30)
    assert site.jobs_move(AT + 240)


@pytest.mark.parametrize("kind", [Kind.FROZEN, Kind.CUT_OFF])
def test_a_worker_that_fails_while_idle_and_is_sent_away_as_surplus_is_lost_once_jobs_wait(kind):
    site = Site(fault(kind), jobs=((1, 5), (150, 3), (1100, 500)), max_machines_running=1)
    assert [one.reason for one in site.until(1099).effects(events.AskToLeave)] == [NOT_NEEDED]
    assert site.jobs_move(1100 + 240)


def test_a_worker_of_rq_that_freezes_in_a_job_just_before_a_drain_is_lost():
    site = Site(fault(Kind.FROZEN), fault(Kind.DRAIN, at=AT + 20), options=RQ, max_machines_running=1)
    assert site.jobs_move(AT + 240)


@pytest.mark.parametrize("hosts", list(itertools.permutations(range(3), 2)))
def test_the_successor_of_a_worker_that_is_cut_off_avoids_another_host_that_is(hosts):
    others = tuple({0, 1, 2} - {hosts[0]})
    faults = (fault(Kind.DRAIN, others, at=0.0, until=AT - 50), fault(Kind.CUT_OFF, hosts))
    targets = {"app": PlannedTarget(CELERY | {"max_machines_running": 1}, PAYLOAD, ((1, 5000),), (0, 1, 2))}
    sizes = ({"processors": 2},) * 3
    storm = Storm(Plan(seed=1, seconds=END, hosts=sizes, targets=targets, faults=faults, has_datagrams=True))
    storm.begin()
    storm.clock.run_until(AT + 30)
    moves = storm.workloads["app"].moves
    storm.clock.run_until(AT + 240)
    assert storm.workloads["app"].moves > moves


def test_a_factory_that_restarts_within_a_minute_keeps_its_places_under_the_cap():
    site = Site(fault(Kind.KILL, until=AT + 55), max_machines_running=2).until(AT + 200)
    assert len(site.effects(events.StartMachine)) == 2


def test_frozen_workers_exceed_a_cap_by_only_one_and_are_not_killed():
    site = Site(fault(Kind.FROZEN), max_machines_running=2).until(END - 1)
    assert site.workers() == [2, 1]


def test_a_frozen_worker_exceeds_the_cap_of_its_host_by_one():
    site = Site(fault(Kind.FROZEN), fault(Kind.DRAIN, (1,), at=1.0), max_machines_per_factory=1)
    assert site.jobs_move(AT + 240)
    assert site.workers() == [2, 0]


def test_a_frozen_worker_stays_lost_after_a_restart_of_its_factory():
    restart = fault(Kind.KILL, at=AT + 110, until=AT + 115)
    site = Site(fault(Kind.FROZEN), restart, max_machines_running=1)
    assert site.until(AT + 110).effects(events.AskToLeave)
    assert site.jobs_move(AT + 240)


def test_a_queue_gets_its_share_of_the_hosts_that_are_left():
    site = Site(fault(Kind.POWER_CUT), rival=True, processors=(8, 8))
    assert site.until(AT - 1).workers()[0] > 2
    assert site.until(AT + 400).workers() == [0, 4]


def test_a_host_that_is_cut_off_gets_no_new_worker_until_it_reaches_the_queue_again():
    site = Site(
        fault(Kind.CUT_OFF, until=AT + 600),
        processors=(8, 1),
        jobs=((1, 5), (AT + 300, 5000)),
        min_machines_running=1,
    )
    assert site.until(AT + 590).workers() == [1, 1]
    assert site.until(AT + 700).workers() == [8, 1]


def test_no_worker_is_asked_to_leave_for_a_broker_that_nobody_reaches():
    site = Site(fault(Kind.CUT_OFF, BOTH, until=AT + 600)).until(AT + 900)
    assert not site.effects(events.AskToLeave)
    assert site.jobs_move(AT + 920)


def test_an_unhealthy_singleton_that_does_not_exit_is_killed_before_another_starts():
    site = Site(fault(Kind.FROZEN, detail=True), options=SINGLETON, jobs=()).until(AT + 100)
    kinds = [type(one) for one in site.effects(events.StartMachine | events.MachineEnded)]
    assert kinds == [events.StartMachine, events.MachineEnded, events.StartMachine]


def test_an_unhealthy_worker_that_may_hold_a_job_is_not_killed():
    site = Site(fault(Kind.FROZEN, detail=True), max_machines_running=1).until(END - 1)
    assert not site.effects(events.StopMachine)
    assert sum(site.workers()) == 2


def test_a_host_that_could_start_no_other_keeps_its_last_worker_and_only_that():
    no_other = fault(Kind.DRAIN, (1,), at=1.0)
    site = Site(fault(Kind.HOST_TROUBLE, detail="disk", at=30.0), no_other, jobs=((1, 30),))
    assert site.until(30).workers() == [2, 0]
    assert site.until(1000).workers() == [1, 0]


def test_a_target_with_a_lost_worker_does_not_take_the_room_of_another_minimum():
    options = CELERY | SINGLETON | {"grace_seconds": 1}
    targets = dict.fromkeys(("frozen", "quiet"), PlannedTarget(options, PAYLOAD, ((AT, 20),), FIRST))
    faults = (Fault(Kind.FROZEN, 100, END, FIRST, "frozen"), Fault(Kind.QUIET, 100, END, FIRST, "quiet"))
    hosts = ({"processors": 2},)
    storm = Storm(Plan(seed=0, seconds=END, hosts=hosts, targets=targets, faults=faults, has_datagrams=False))
    storm.begin()
    storm.clock.run_until(AT + 240)
    assert storm.workloads["quiet"].moves > 0
