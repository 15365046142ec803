"""Jobs that do not start, and machines that keep failing, are noticed; ordinary waits are not."""

import pytest
from msgspec.structs import replace

from tests import wording
from tests.simulation.test_demand import ONLY_THE_COMMAND, SHARE
from tests.simulation.test_queues import jobs
from tests.simulation.workers import ASKS, QUICK, Run
from vacnet.agent.events import HostChanged
from vacnet.agent.turns import Turns
from vacnet.api.rules import Reason, Rule
from vacnet.gossip.rows import RowCondition
from vacnet.problems import Problem
from vacnet.view.space import view_of
from vacnet.view.waiting import WaitingJobs
from vacnet.view.work import failing_targets

pytestmark = pytest.mark.medium


def warnings_of(run, seconds, since=5):
    """Look at each host every five seconds; return when each code was first seen, and one of its problems."""
    watches, found = [WaitingJobs() for _ in run.nodes], {}
    for now in range(since, seconds, 5):
        run.until(now)
        for node, watch in zip(run.nodes, watches, strict=True):
            agent = node.agent
            for problem in (*watch.untaken(agent, now), *watch.beside_room(agent, now)) if agent else ():
                found.setdefault(problem.code, (now, problem))
    return found


def test_jobs_that_no_machine_takes_are_reported_within_two_minutes():
    run = Run(3, 4, {"t": (SHARE + ASKS, "jobs = [[0, 0]]\nstuck_jobs = 10")})
    ((code, (at, problem)),) = warnings_of(run, 700).items()
    assert (code, 60 <= at <= 120) == ("queue.untaken", True)
    wording.check(problem)
    (target,) = view_of(run.nodes[2].agent, run.clock.now).targets
    assert (target.waiting, target.set_aside, target.waiting_seconds > 660) == (10, 10, True)


def test_a_fault_in_the_rules_is_reported_with_the_rule_that_stands_in_the_way(monkeypatch):
    def never(_turns, target):
        target.reason = Reason(target.name, Rule.ORDER_OTHER_HOST)
        return False

    monkeypatch.setattr(Turns, "for_counted_jobs", never)
    at, problem = warnings_of(Run(2, 4, {"t": (SHARE + ASKS, jobs((30, 3)))}), 400)["queue.waiting"]
    assert (330 <= at <= 345, Rule.ORDER_OTHER_HOST in problem.text) == (True, True)
    wording.check(problem)


def test_machines_that_hang_are_reported_although_their_age_counts_as_proof():
    target = (ONLY_THE_COMMAND + "fizzle_seconds = 60", jobs((30, 3)) + "\nboot_seconds = 5000")
    assert list(warnings_of(Run(2, 64, {"t": target}, writes_job_started=False), 500)) == ["queue.waiting"]


@pytest.mark.parametrize(
    ("needs", "others"),
    [("min_processors = 8", ""), ("gpus = 1", ""), ("gpus = 1", "jobs = [[0, 0]]")],
    ids=["busy", "busy without a GPU", "empty"],
)
def test_jobs_that_are_too_large_for_every_host_are_reported(needs, others):
    targets = {"t": (SHARE + ASKS + needs, jobs((30, 1))), "small": (SHARE + ASKS * bool(others), others)}
    wording.check(warnings_of(Run(2, 4, targets), 400)["queue.waiting"][1])


@pytest.mark.parametrize(
    ("options", "payload"),
    [
        (SHARE + ASKS, jobs((10, 50), seconds=3000)),
        (SHARE + ASKS + "max_machines_running = 2", jobs((10, 50), seconds=3000)),
        (SHARE + ASKS + "max_machines_per_factory = 1", jobs((10, 50), seconds=3000)),
        (ONLY_THE_COMMAND, jobs((10, 2)) + "\nboot_seconds = 500"),
        (SHARE + ASKS, "jobs_per_hour = 3600\nwork_seconds = 3\nstays = true\ndrained_code = 290"),
        (SHARE + ASKS + "min_processors = 3", jobs((10, 50), seconds=3000)),
    ],
    ids=["full", "cap", "cap for each host", "slow boot", "races", "no whole machine fits"],
)
def test_ordinary_waits_are_no_warning(options, payload):
    run = Run(2, 4, {"t": (options, payload)}, writes_job_started="job_started" in options)
    assert warnings_of(run, 700) == {}


@pytest.mark.parametrize(("error_part", "is_failing"), [(1, True), (0.1, False)])
def test_a_target_is_failing_within_two_minutes_if_all_its_machines_fail(error_part, is_failing):
    run, seen = (
        Run(3, 4, {"t": (SHARE, f"work_seconds = 10\nerror_part = {error_part}\nerror_code = 600")}),
        [],
    )
    for now in range(20, 125, 5):
        seen += [found for node in run.until(now).nodes for found in failing_targets(node.agent, now)]
    assert set(seen) == ({("t", True)} if is_failing else set())


@pytest.mark.slow
def test_a_few_failures_beside_long_jobs_are_no_warning():
    run = Run(4, 64, {"t": (SHARE + QUICK, "work_seconds = 86400\nerror_part = 0.05\nerror_code = 600")})
    for now in range(20, 200, 10):
        assert [found for node in run.until(now).nodes for found in failing_targets(node.agent, now)] == []


def end_machines(run, messages):
    """End one machine of the first host with each message; yield whether its target is failing."""
    node = run.nodes[0]
    for message in messages:
        node.end_machine(next(iter(node.workers)), message, 60)
        yield bool(list(failing_targets(node.agent, run.until(run.clock.now + 30).clock.now)))


def test_failures_between_pilots_that_end_with_300_do_not_add_up():
    run = Run(1, 4, {"t": (SHARE + QUICK, "work_seconds = 50000")}).until(100)
    assert not any(end_machines(run, ["600 bad job", "300 done"] * 8))


def test_a_target_ceases_to_be_failing_when_no_machine_has_failed_for_a_while():
    run = Run(1, 8, {"t": (SHARE + QUICK, "work_seconds = 50000\njobs = [[0, 6]]")}).until(300)
    for uuid in [uuid for uuid, machine in run.nodes[0].machines.items() if machine.proved_at]:
        run.nodes[0].end_machine(uuid, "600 bad job", 60)
    failing = [bool(list(failing_targets(run.until(now).nodes[0].agent, now))) for now in (310, 1000)]
    assert failing == [True, False]


@pytest.mark.parametrize("has_engine", [True, False])
def test_jobs_that_fit_on_a_busy_host_or_one_without_its_engine_are_not_called_too_large(has_engine):
    gpu = (SHARE + ASKS + "gpus = 1", jobs((30, 2), seconds=3000))
    run = Run(1, 4, {"t": gpu, "small": (SHARE, "")}, more_hosts="processors = 4\ngpus = 1").until(20)
    host = run.nodes[1]
    if not has_engine:
        away = {
            "engines_away": {"process": Problem("test.broken", "x")},
            "conditions": (RowCondition("engine", "", 2, 20.0),),
        }
        host.tell(HostChanged(replace(host.agent.host.facts, **away)))
    assert warnings_of(run, 420, since=25) == {}
