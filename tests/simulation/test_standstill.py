"""Health warns on every host of a queue that stands still, whatever the cause, and of no ordinary wait."""

import pytest
from msgspec.structs import replace

from tests import wording
from tests.simulation.site_storms.faults import Fault, Flaw, Kind
from tests.simulation.site_storms.plan import Plan, PlannedTarget
from tests.simulation.site_storms.storm import Storm
from vacnet.agent.events import HostChanged
from vacnet.api.conditions import TargetProblem, Topic
from vacnet.gossip.rows import Asking, RowCondition
from vacnet.simulate.site import Payload
from vacnet.view.shortage import Shortages
from vacnet.view.standstill import Standstills
from vacnet.view.troubles import reported_in_rows, troubles_of

pytestmark = pytest.mark.medium

PROGRAM = {"target_share": 1, "machine_model": "process", "command": "worker"}
CELERY = PROGRAM | {
    "command": "celery worker",
    "idle_seconds": 120,
    "queue": {"kind": "celery", "url": "redis://broker"},
}
RQ = CELERY | {"command": "rq worker", "queue": {"kind": "rq", "url": "redis://broker"}}
BULLMQ = CELERY | {
    "command": "node worker",
    "queue": {"kind": "bullmq", "url": "redis://broker", "name": "a"},
}
UNSEEN = PROGRAM | {"idle_seconds": 120, "work_command": "/bin/count"}
PILOTS = {"target_share": 1, "proof": "job_started", "fizzle_seconds": 60}
ONE_JOB_EACH = PILOTS | {"work_command": "/bin/count"}
CAP = {"max_machines_running": 1}
AT, END = 100.0, 3000.0
"""When the faults begin and end."""
FIRST, SECOND, BOTH = (0,), (1,), (0, 1)
LONG = 4000


def target(options, at=1, seconds=5, boot=3, jobs=100_000, hosts=(0, 1, 2), **payload):
    payload = Payload(boot_seconds=(boot, boot), work_seconds=seconds, **payload)
    return PlannedTarget(options, payload, ((at, jobs),), hosts)


def fault(kind, hosts=BOTH, detail=None, at=AT, until=END):
    return Fault(kind, at, until, hosts, "app", detail)


class Site:
    """Each host checks its health every five seconds, and tells the others. No other condition is checked."""

    def __init__(self, *faults, hosts=({"processors": 1},) * 2, told=(), **targets):
        hosts = tuple({"disk_free_bytes_min": 1000, **one} for one in hosts)
        plan = Plan(seed=1, seconds=END, hosts=hosts, targets=targets, faults=faults, has_datagrams=True)
        self.storm, self.told = Storm(plan), told
        self.storm.begin()
        self.watches, self.problems = {}, {}
        self.warned_at, self.moved_at = [], 0.0
        self.app = self.storm.workloads["app"]

    def until(self, seconds):
        for now in range(int(self.storm.clock.now) + 5, int(seconds) + 1, 5):
            moves = self.app.moves
            self.storm.clock.run_until(now)
            self.moved_at = now if self.app.moves > moves else self.moved_at
            self.problems = {node.name: self._check(node) for node in self.storm.up()}
            self.warned_at += [now] * any(self.problems.values())
        return self

    def _check(self, node):
        problems = self.watches.setdefault(node.agent, Standstills()).find(node.agent, self.told, node.now)
        conditions = tuple(RowCondition(Topic.STANDSTILL.value, one.target, 1, node.base) for one in problems)
        if conditions != node.facts.conditions:
            node.facts = replace(node.facts, conditions=conditions)
            node.tell(HostChanged(node.facts))
        return problems

    def warns_everywhere(self):
        """Return whether each host warns, of itself and of all in the space."""
        nodes = self.storm.up()
        seen = [troubles_of(reported_in_rows(one.agent.gossip.table, one.now), one.now) for one in nodes]
        names = tuple(sorted(self.problems))
        is_told = all(
            [(one.target, one.factories) for one in troubles] == [("app", names)] for troubles in seen
        )
        return is_told and all(self.problems.values())

    def expect_warning(self, since=AT, last=AT + 60):
        """Expect it between five and six minutes after jobs last moved, which they do by `last` at most."""
        began = max(since, self.until(last).moved_at)
        self.until(began + 355)
        assert self.moved_at <= began
        assert self.warns_everywhere()
        assert self.warned_at[0] >= began + 285
        return self


# --- causes -------------------------------------------------------------------------------------------------

DISK_FULL = fault(Kind.HOST_TROUBLE, SECOND, "disk", at=0)
ONLY_FIRST = fault(Kind.HOLD_HERE, SECOND, at=0, until=AT - 20)
NO_NEW_WORKERS = fault(Kind.NOT_MADE, at=AT - 10)
CAUSES = {
    "frozen workers": (CELERY, fault(Kind.FROZEN)),
    "frozen workers whose jobs are still counted": (RQ, fault(Kind.FROZEN)),
    "quiet workers": (RQ, fault(Kind.QUIET), NO_NEW_WORKERS),
    "a dead host, and a full disk": (CELERY, fault(Kind.POWER_CUT, FIRST), DISK_FULL),
    "a dead host, and no new worker": (
        BULLMQ | CAP,
        ONLY_FIRST,
        fault(Kind.POWER_CUT, FIRST),
        NO_NEW_WORKERS,
    ),
    "a host that is cut off": (CELERY, fault(Kind.CUT_OFF, FIRST), DISK_FULL),
    "workers that hang, and count no job": (BULLMQ, fault(Kind.CUT_OFF, FIRST), DISK_FULL),
    "pilots that cannot be created": (ONE_JOB_EACH, fault(Kind.NOT_MADE)),
    "pilots that hang": (ONE_JOB_EACH | CAP, fault(Kind.HANGS_BEFORE_JOB, detail="700 hung")),
    "pilots that fail": (ONE_JOB_EACH, fault(Kind.FAILS_BEFORE_JOB, detail="600 failed")),
    "hosts that decline the target": (ONE_JOB_EACH, fault(Kind.HOST_TROUBLE, detail="not-now")),
    "a drain of only one host": (ONE_JOB_EACH, fault(Kind.DRAIN, FIRST), DISK_FULL),
}


@pytest.mark.parametrize("cause", CAUSES)
def test_every_host_warns_within_six_minutes(cause):
    options, *faults = CAUSES[cause]
    site = Site(*faults, app=target(options))
    assert site.until(AT).moved_at > AT - 30
    site.expect_warning()


@pytest.mark.parametrize("options", [CELERY, RQ, BULLMQ], ids=["celery", "rq", "bullmq"])
@pytest.mark.parametrize("flaw", [Flaw.DEAF, Flaw.HANGS])
def test_new_workers_that_take_no_job_do_not_put_the_warning_off(options, flaw):
    site = Site(fault(Kind.BROKEN_VERSION, detail=flaw, at=0), app=target(options, at=AT))
    assert site.expect_warning().until(1000).warned_at[-100:] == list(range(505, 1001, 5))


def test_a_target_that_fits_on_no_host_is_no_excuse():
    site = Site(app=target(RQ | {"min_processors": 8}, at=AT)).expect_warning()
    wording.check(next(iter(site.problems.values())))


@pytest.mark.parametrize("kind", [Kind.CUT_OFF, Kind.POWER_CUT, Kind.SILENT_QUEUE])
def test_every_host_warns_if_the_one_that_polls_is_broken(kind):
    nodes = Site(app=target(CELERY)).until(AT).storm.up()
    polled_at = [node.agent.scheduler.targets["app"].row.waiting_at for node in nodes]
    poller = max(BOTH, key=lambda number: (polled_at[number] or 0) - nodes[number].base)
    assert nodes[poller].agent.scheduler.targets["app"].row.asking is Asking.ABLE
    Site(fault(kind, (poller,)), fault(Kind.FROZEN), app=target(CELERY)).expect_warning()


def test_neither_an_outage_of_the_broker_nor_a_restart_of_another_factory_puts_the_warning_off():
    outage = fault(Kind.FAILING_QUEUE, at=AT + 100, until=AT + 200)
    restart = fault(Kind.KILL, SECOND, at=AT + 280, until=AT + 285)
    site = Site(fault(Kind.FROZEN), outage, restart, app=target(CELERY)).until(AT + 355)
    assert next(iter(site.problems.values()))


def test_idle_workers_that_do_not_leave_two_hosts_do_not_excuse_each_other():
    faults = fault(Kind.FROZEN, at=60), fault(Kind.HOST_TROUBLE, detail="health", at=70)
    site = Site(*faults, app=target(CELERY | {"min_machines_running": 2}, at=AT)).expect_warning()
    assert [[one.is_leaving for one in node.running()] for node in site.storm.up()] == [[True]] * 2


def test_the_warning_ends_within_a_minute_of_the_first_job():
    site = Site(fault(Kind.FROZEN, until=AT + 400), app=target(CELERY, seconds=5)).expect_warning()
    assert site.until(AT + 460).warned_at[-1] < AT + 440


def test_a_cause_that_another_warning_names_is_not_reported_again():
    told = [TargetProblem("workers.starved", "no worker", target="app")]
    assert Site(app=target(RQ | {"min_processors": 8}), told=told).until(400).warned_at == []


# --- excuses ------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    "faults",
    [
        [fault(Kind.HOLD)],
        [fault(Kind.HOLD_HERE)],
        [fault(Kind.DRAIN)],
        [fault(Kind.DRAIN, FIRST), fault(Kind.HOLD_HERE, SECOND)],
    ],
    ids=["hold", "hold on each host", "drain", "one of each"],
)
def test_a_hold_or_a_drain_of_the_hosts_that_can_run_the_target_is_an_excuse(faults):
    hosts = ({"processors": 2}, {"processors": 2}, {"processors": 1})
    site = Site(*faults, hosts=hosts, app=target(RQ | {"min_processors": 2})).until(AT + 500)
    assert (site.moved_at < AT + 100, site.warned_at) == (True, [])


def test_the_five_minutes_begin_when_a_hold_ends():
    Site(fault(Kind.HOLD, at=10, until=AT), app=target(RQ | {"min_processors": 8})).expect_warning()


GPU = RQ | {"gpus": 1}
WITH_GPU, WITHOUT = {"processors": 1, "gpus": 1}, {"processors": 1}


@pytest.mark.slow
def test_a_turn_is_an_excuse_also_on_hosts_that_cannot_announce_it():
    site = Site(hosts=(WITH_GPU, WITHOUT), app=target(GPU, at=AT), other=target(GPU)).until(AT + 400)
    agent, now = site.storm.up()[0].agent, site.storm.up()[0].now
    assert Shortages(agent.scheduler, now).of(agent.scheduler.targets["app"]).turn
    assert (site.moved_at, site.until(1200).warned_at) == (0, [])


@pytest.mark.slow
def test_a_job_that_outlasts_a_turn_is_no_excuse():
    site = Site(hosts=(WITH_GPU, WITHOUT), app=target(GPU, at=AT), other=target(GPU, seconds=LONG))
    assert site.until(AT + 900).warned_at == []
    assert site.until(AT + 1260).warns_everywhere()


def test_machines_that_cannot_be_asked_to_leave_promise_no_turn():
    Site(app=target(RQ, at=AT), other=target(PILOTS, seconds=LONG, job_started_seconds=1)).expect_warning()


# --- ordinary waits -----------------------------------------------------------------------------------------

KINDS = {"celery": CELERY, "rq": RQ, "bullmq": BULLMQ, "unseen": UNSEEN, "one job each": ONE_JOB_EACH}
KINDS["proved by age"] = {"target_share": 1, "work_command": "/bin/count"}


@pytest.mark.parametrize("kind", KINDS)
def test_long_jobs_under_a_cap_are_no_warning(kind):
    app = target(KINDS[kind] | CAP, seconds=800, counts_running=kind in {"rq", "bullmq"})
    restart = fault(Kind.KILL, at=380, until=390)
    assert Site(restart, app=app).until(900).warned_at == []


@pytest.mark.parametrize("kind", KINDS)
def test_starts_of_over_four_minutes_are_no_warning(kind):
    app = target(KINDS[kind] | CAP | {"fizzle_seconds": 600}, seconds=400, boot=270)
    site = Site(app=app).until(900)
    assert (site.moved_at > 0, site.warned_at) == (True, [])


@pytest.mark.parametrize("kind", ["celery", "rq", "bullmq", "unseen"])
def test_a_worker_that_finishes_a_long_job_before_it_leaves_is_no_warning(kind, monkeypatch):
    app = target(KINDS[kind] | CAP, seconds=LONG, counts_running=kind in {"rq", "bullmq"})
    site = Site(ONLY_FIRST, fault(Kind.DRAIN, FIRST), app=app).until(AT + 10)
    if kind == "celery":  # it sends no heartbeats after its signal
        node = type(site.storm.up()[0])
        report_of = node.report_of
        monkeypatch.setattr(node, "report_of", lambda *args: replace(report_of(*args), is_silent=True))
    assert (site.until(800).moved_at < AT, site.warned_at) == (True, [])


@pytest.mark.parametrize("command", ["celery worker --without-heartbeat", "/srv/start.sh"])
def test_a_long_job_of_a_worker_whose_reports_are_turned_off_is_no_warning(command, monkeypatch):
    site = Site(app=target(CELERY | CAP | {"command": command}, at=AT, seconds=LONG))
    monkeypatch.setattr(type(site.storm.up()[0]), "report_of", lambda *_: None)
    assert site.until(800).warned_at == []


def test_a_queue_that_nobody_can_poll_is_left_to_another_warning():
    assert Site(fault(Kind.FAILING_QUEUE), app=target(CELERY)).until(600).warned_at == []


@pytest.mark.slow
def test_unlike_targets_on_full_hosts_are_no_warning():
    site = Site(
        hosts=({"processors": 2, "gpus": 1}, {"processors": 1}, {"processors": 1}),
        app=target(RQ, at=AT, seconds=1),
        video=target(CELERY, seconds=150, boot=60),
        train=target(GPU, at=50, seconds=100),
        render=target(GPU | {"target_share": 3}, at=200, seconds=30),
        mail=target(BULLMQ, at=300),
        reports=target(UNSEEN | {"min_processors": 2}, at=400, seconds=60),
        builds=target(ONE_JOB_EACH, at=500, seconds=100, job_started_seconds=1),
    )
    assert site.until(1500).warned_at == []
    assert all(workload.moves for workload in site.storm.workloads.values())
