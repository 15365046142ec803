"""Small storms with fixed plans. Each passes, and fails once the rule that it needs is broken."""

import math

import pytest
from msgspec.structs import replace

from tests.simulation.site_storms.faults import Fault, Flaw, Kind
from tests.simulation.site_storms.plan import HOUR, RABBITMQ, Plan, PlannedTarget
from tests.simulation.site_storms.run import COMMAND, failure_of, narrowed
from tests.simulation.site_storms.storm import Storm
from vacnet.agent.restore import restore
from vacnet.config.sections import GIB
from vacnet.decide.time_slices import Round
from vacnet.simulate.site import Payload

pytestmark = pytest.mark.medium

BOTH = (0, 1)
OPTIONS = {"target_share": 1, "proof": "job_started", "work_command": "/bin/count", "work_seconds": 60}


def plan(*faults, jobs=8, seconds=300, life=600, **options):
    target = PlannedTarget(
        OPTIONS | options, Payload(work_seconds=life, job_started_seconds=1), ((5, jobs),), BOTH
    )
    hosts = ({"processors": 4, "memory_bytes": 8 * GIB},) * 2
    return Plan(
        seed=2, seconds=seconds, hosts=hosts, targets={"a": target}, faults=faults, has_datagrams=False
    )


def with_shared_gpus(storm):
    """Let a target of two GPUs compete with one of a single GPU, on hosts that share theirs."""
    one = storm.targets["a"]
    targets = {
        name: replace(one, options=one.options | {"gpus": gpus}) for name, gpus in (("a", 1), ("b", 2))
    }
    hosts = ({"processors": 8, "memory_bytes": 16 * GIB, "gpus": 2, "machines_per_gpu": 3},) * 2
    return replace(storm, hosts=hosts, targets=targets)


def with_an_empty_rival(storm):
    """Add a target without work whose epilog outlasts its back-off, on one host."""
    options = {"target_share": 9, "max_processors": 2, "backoff_seconds": 10, "backoff_max_seconds": 10}
    rival = PlannedTarget(options | {"epilog_command": "/bin/sleep 600"}, Payload(), (), (0,))
    targets = {"a": replace(storm.targets["a"], hosts=(0,)), "b": rival}
    return replace(storm, hosts=storm.hosts[:1], targets=targets)


EDIT = Fault(Kind.EDIT, 1, 200, BOTH, "a", OPTIONS | {"memory_per_processor": "8 GiB"})
SIZED_BY_TODAY = (
    "vacnet.agent.own_machine.OwnMachine.guess_definition",
    lambda machine, target: setattr(machine, "definition", target),
)
CASES = {
    "an edit of memory": (plan(EDIT), SIZED_BY_TODAY, "overbooked"),
    "a cap": (
        plan(max_processors_running=3),
        ("vacnet.decide.tickets.processors_left", lambda *_: 100),
        "cap passed",
    ),
    "a machine that hung for four hours": (
        plan(Fault(Kind.HANGS_BEFORE_JOB, 1, 4 * HOUR, BOTH, "a", "300"), jobs=1, seconds=4 * HOUR),
        ("vacnet.agent.learned_times.MEMORY_SECONDS", math.inf),
        "no recovery",
    ),
    "a black hole that was mended": (
        plan(Fault(Kind.FAILS_BEFORE_JOB, 1, 900, (0,), "a", "500"), jobs=200, seconds=900, life=20),
        ("vacnet.decide.host_failures.PAUSE_SECONDS_MAX", 6 * HOUR),
        "no recovery",
    ),
    "one machine that fails": (
        plan(Fault(Kind.FAILS_BEFORE_JOB, 1, 200, BOTH, "a", "700"), jobs=1),
        ("vacnet.decide.host_failures.is_suspect", lambda *_: True),
        "suspect after one failure",
    ),
    "an epilog that outlasts a kill": (
        plan(Fault(Kind.KILL, 90, 92, BOTH, "a"), jobs=20, life=20, epilog_command="/bin/sleep 30"),
        (
            "vacnet.agent.agent.restore",
            lambda into, saved, *rest: restore(into, replace(saved, epilogs={}), *rest),
        ),
        "overbooked",
    ),
    "probes with a long epilog": (
        with_an_empty_rival(plan()),
        ("vacnet.agent.capacity.OTHERS_FIRST_SECONDS", 0),
        "jobs wait on a fresh site",
    ),
    "shared GPUs": (
        with_shared_gpus(plan(jobs=60, life=10)),
        (
            "vacnet.decide.placement.Resources.sharing_gpus",
            lambda host, each: replace(host, gpus=host.gpus * each),
        ),
        "wrong GPUs",
    ),
    "a restart": (plan(), ("vacnet.agent.restore._history", lambda *_: 1 / 0), "ZeroDivisionError"),
}


@pytest.mark.parametrize(("storm", "bug", "failure"), CASES.values(), ids=CASES)
def test_a_storm_passes_and_finds_a_bug_that_is_put_in(monkeypatch, storm, bug, failure):
    assert failure_of(storm) == ""
    monkeypatch.setattr(*bug)
    found = failure_of(storm)
    assert found.partition(":")[0] == failure
    assert found.endswith(f"{COMMAND} {storm.seed}")


WORKERS = OPTIONS | {"idle_seconds": 60, "work_seconds": 5}
BROKEN = Fault(Kind.BROKEN_VERSION, 100, 400, BOTH, "a", 1)


def deploy(**options):
    return plan(
        Fault(Kind.EDIT, 100, 400, BOTH, "a", WORKERS | options), jobs=999, life=10, seconds=400, **WORKERS
    )


WORKER_CASES = {
    "below the floor": (deploy(min_processors=2), "plan.floor", lambda *_: 0),
    "vacated in vain": (deploy(min_processors=5), "vacating._Room.holds_replacement", True),
    "cap not reached": (deploy(max_machines_running=2), "plan.over_cap", lambda *_: ()),
    "retired without a replacement": (
        plan(BROKEN, jobs=100, life=10, seconds=400, **WORKERS),
        "plan._irreplaceable",
        lambda *_: frozenset(),
    ),
}


@pytest.mark.parametrize("failure", WORKER_CASES)
def test_a_storm_passes_and_finds_a_bug_in_the_plan_for_workers(monkeypatch, failure):
    storm, rule, broken = WORKER_CASES[failure]
    Storm(storm).rage()
    monkeypatch.setattr(f"vacnet.agent.long_running.{rule}", broken)
    assert failure_of(storm).partition(":")[0] == failure


def test_a_storm_passes_and_finds_that_a_version_which_hangs_has_replaced_workers(monkeypatch):
    queue = {"kind": "rq", "url": "redis://broker"}
    storm = with_queue(queue, replace(BROKEN, detail=Flaw.HANGS), jobs=100, life=10, seconds=400)
    Storm(storm).rage()
    monkeypatch.setattr("vacnet.agent.long_running.concerns.explains_no_reports", lambda _: True)
    assert failure_of(storm).partition(":")[0] == "retired without a replacement"


def with_queue(queue, *faults, **more):
    storm = plan(*faults, **WORKERS | {"queue": queue} | more)
    del storm.targets["a"].options["work_command"]
    return storm


CELERY = {"kind": "celery", "url": "redis://broker"}
DEAD_QUEUE = [Fault(kind, 100, 700, BOTH, "a") for kind in (Kind.NOT_MADE, Kind.QUIET)]
HARM_CASES = {
    "a worker with a held job is taken for idle": (
        with_queue(RABBITMQ, jobs=8, life=100, seconds=400, machine_model="process", command="celery worker"),
        ("vacnet.agent.long_running.load.may_drop_held_jobs", lambda _: False),
    ),
    "health is OK during a standstill": (
        with_queue(CELERY, *DEAD_QUEUE, jobs=999, life=10, seconds=700),
        ("vacnet.view.standstill._may_be_busy", lambda *_: True),
    ),
    "health warns while jobs move": (
        with_queue(CELERY, Fault(Kind.QUIET, 690, 700, BOTH, "a"), jobs=999, life=10, seconds=700),
        ("vacnet.view.standstill._Course.is_overdue", lambda *_: True),
    ),
}


@pytest.mark.parametrize("failure", HARM_CASES)
def test_a_storm_passes_and_finds_a_repeated_job_or_wrong_health(monkeypatch, failure):
    storm, bug = HARM_CASES[failure]
    Storm(storm).rage()
    monkeypatch.setattr(*bug)
    assert failure_of(storm).partition(":")[0] == failure


def rivals(**options):
    """Return two targets of long-running workers on one host, whose only GPU both need."""
    one = plan(jobs=1, life=10, seconds=60, **WORKERS | {"work_seconds": 30, "gpus": 1})
    other = replace(one.targets["a"], hosts=(0,))
    targets = {"a": replace(other, options=other.options | options), "b": other}
    return replace(one, hosts=(one.hosts[0] | {"gpus": 1},), targets=targets, has_rivals=True)


RIVAL_CASES = {
    "starved": (rivals(), "room.givers._Choice.by_turns", lambda _: False),
    "flapping": (rivals(), "room.standing.round_of", lambda _: Round(120, 60, 60)),
    "below the minimum": (rivals(min_machines_running=1), "room.givers.own_minimum", lambda _: []),
}


@pytest.mark.slow
@pytest.mark.parametrize("failure", RIVAL_CASES)
def test_a_storm_passes_and_finds_a_bug_in_the_rules_for_competing_queues(monkeypatch, failure):
    storm, rule, broken = RIVAL_CASES[failure]
    assert failure_of(storm) == ""
    monkeypatch.setattr(f"vacnet.agent.{rule}", broken)
    assert failure_of(storm).partition(":")[0] == failure


def test_narrowing_keeps_only_the_faults_that_a_failure_needs(monkeypatch):
    monkeypatch.setattr(*SIZED_BY_TODAY)
    storm = plan(EDIT, Fault(Kind.WAKES, 2, 9, BOTH, "a"), Fault(Kind.KILL, 20, 30, (0,), "a"))
    assert narrowed(storm).faults == (EDIT,)
