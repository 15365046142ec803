"""What the end of a machine means, and how the machines of a target are counted."""

import math

import pytest

from tests.unit.agent.small_space import (
    NEVER_TRIED,
    NO_TICKET,
    NOW,
    PROBING,
    TARGET,
    WORKERS,
    make_machine,
    make_outcome,
    make_target,
)
from vacnet.agent.own_machine import EndKind, count_machines, end_kind_of
from vacnet.agent.workers.news import WorkerReport
from vacnet.config.model import Proof
from vacnet.config.queue import Queue, QueueKind

PROVEN = {"proved_at": NOW}
PROVEN_BY_AGE = {"proved_at": NOW, "proved_by_age": True}
NOWORK = {"ended_at": NOW, "end_kind": EndKind.NOWORK}
BY_HEARTBEAT = make_target(proof=Proof.HEARTBEAT)


@pytest.mark.parametrize(
    ("code", "lived", "facts", "kind"),
    [
        pytest.param(200, 10, {}, EndKind.OK, id="work done"),
        pytest.param(290, 10, {}, EndKind.EMPTIED, id="work done, and the queue is empty"),
        pytest.param(300, 10, {}, EndKind.NOWORK, id="no work"),
        pytest.param(600, 10, {}, EndKind.NOWORK, id="the target's error before any work"),
        pytest.param(500, 10, {}, EndKind.LOCAL_ERROR, id="the host's error"),
        pytest.param(500, 10, PROVEN, EndKind.LOCAL_ERROR, id="the host's error after work"),
        pytest.param(100, 599, {}, EndKind.SILENT, id="neutral before fizzle_seconds"),
        pytest.param(100, 600, {}, EndKind.NEUTRAL, id="neutral at fizzle_seconds"),
        pytest.param(100, 10, PROVEN, EndKind.NEUTRAL, id="neutral after work"),
        pytest.param(300, 700, PROVEN, EndKind.NEUTRAL, id="no more work after a job"),
        pytest.param(300, 3599, PROVEN_BY_AGE, EndKind.NOWORK, id="it had only waited"),
        pytest.param(300, 3600, PROVEN_BY_AGE, EndKind.NEUTRAL, id="too old to have only waited"),
        pytest.param(600, 700, PROVEN_BY_AGE, EndKind.NEUTRAL, id="an error revokes no proof by age"),
    ],
)
def test_an_end_counts_by_its_message_and_by_the_proof_before_it(code, lived, facts, kind):
    assert end_kind_of(make_machine(**facts), make_outcome(code), lived, TARGET) is kind


@pytest.mark.parametrize(("lived", "kind"), [(3599, EndKind.NOWORK), (3600, EndKind.NEUTRAL)])
def test_a_proof_by_heartbeat_is_revoked_like_one_by_age(lived, kind):
    assert end_kind_of(make_machine(BY_HEARTBEAT, **PROVEN), make_outcome(300), lived, BY_HEARTBEAT) is kind


@pytest.mark.parametrize(
    ("code", "stopped", "facts", "kind"),
    [
        pytest.param(200, "", {}, EndKind.SILENT, id="exits at once"),
        pytest.param(200, "", PROVEN, EndKind.NEUTRAL, id="exits after work"),
        pytest.param(200, "", {"leave_by": NOW}, EndKind.NEUTRAL, id="was asked to leave"),
        pytest.param(200, "drain", {}, EndKind.NEUTRAL, id="was stopped"),
        pytest.param(500, "", {}, EndKind.LOCAL_ERROR, id="fails"),
    ],
)
def test_a_clean_exit_of_a_long_running_worker_proves_nothing(code, stopped, facts, kind):
    worker = make_machine(WORKERS, **facts)
    assert end_kind_of(worker, make_outcome(code, stopped=stopped), 10, WORKERS) is kind


@pytest.mark.parametrize(
    ("name", "facts", "holds"),
    [
        ("is_idle", {"waits": True}, True),
        ("is_idle", {}, False),
        ("is_idle", {"waits": True, "proved_at": NOW}, False),
        ("is_idle", {"waits": True, "ended_at": NOW}, False),
        ("is_serving", {"target": WORKERS}, True),
        ("is_serving", {}, False),
        ("is_serving", {"target": WORKERS, "leave_by": NOW}, False),
        ("is_serving", {"target": WORKERS, "ended_at": NOW}, False),
        ("running", {}, True),
        ("running", {"started_at": None}, False),
        ("running", {"ended_at": NOW}, False),
        ("has_work", PROVEN, True),
        ("has_work", {}, False),
        ("has_work", {**PROVEN, "ended_at": NOW}, False),
        ("has_work", {**PROVEN, "over": True}, False),
        ("ages", {}, True),
        ("ages", {"silent": True}, False),
        ("ages", {"over": True}, False),
    ],
    ids=lambda value: "+".join(value) or "new" if isinstance(value, dict) else None,
)
def test_the_state_of_a_machine_follows_from_what_has_happened_to_it(name, facts, holds):
    assert getattr(make_machine(**facts), name) is holds


@pytest.mark.parametrize(
    ("facts", "since"),
    [
        pytest.param(PROVEN, NOW - 100, id="started for a job"),
        pytest.param({"waits": True, **PROVEN}, NOW, id="a spare machine that took a job"),
        pytest.param({"waits": True}, NOW - 100, id="a spare machine that waits"),
    ],
)
def test_the_wait_of_a_spare_machine_is_no_part_of_its_job(facts, since):
    assert make_machine(age=100, **facts).busy_since == since


# --- counts -----------------------------------------------------------------------------------------------


def count(*machines, age_needed=math.inf, good_until=math.inf):
    """Count `NOW`. A machine may go without a verdict for 100 s."""
    return count_machines(
        machines, PROBING, proof_seconds=100, age_needed=age_needed, good_until=good_until, now=NOW
    )


@pytest.mark.parametrize(
    ("options", "silent", "age", "is_taken"),
    [
        pytest.param({}, True, 159, True, id="while it is being stopped"),
        pytest.param({}, True, 160, False, id="not if its stop hangs"),
        pytest.param({}, False, 100, False, id="not after a heartbeat"),
        pytest.param({"heartbeat_file": ""}, True, 100, False, id="not if it needs none"),
        pytest.param({"proof_seconds": 100}, True, 100, False, id="not if proof_seconds is set"),
    ],
)
def test_a_machine_without_its_heartbeat_keeps_its_ticket_until_it_is_stopped(options, silent, age, is_taken):
    target = make_target(**{"heartbeat_file": "heartbeat", "fizzle_seconds": 100, **options})
    assert count(make_machine(target, ticket=0, age=age, silent=silent)).row.tickets == is_taken


@pytest.mark.parametrize(
    ("facts", "is_taken"),
    [
        pytest.param({"age": 99}, True, id="looks for work"),
        pytest.param({"age": 100}, False, id="has no verdict in proof_seconds"),
        pytest.param({"age": 500, **PROVEN}, True, id="has work"),
        pytest.param({"ended_at": NOW, **PROVEN}, True, id="ended after work"),
        pytest.param(NOWORK, True, id="found no work"),
        pytest.param({"ended_at": NOW, "end_kind": EndKind.LOCAL_ERROR}, False, id="failed on this host"),
        pytest.param({"window": NEVER_TRIED, **PROVEN}, False, id="is of an earlier window"),
    ],
)
def test_a_ticket_is_taken_while_its_machine_looks_for_work_and_after_a_verdict(facts, is_taken):
    assert count(make_machine(ticket=2, **facts)).row.tickets == (0b100 if is_taken else 0)


@pytest.mark.parametrize(
    ("facts", "proofs", "noworks"),
    [
        pytest.param({}, 0, 0, id="no verdict"),
        pytest.param(PROVEN, 1, 0, id="proof"),
        pytest.param(NOWORK, 0, 1, id="nowork"),
        pytest.param({"ended_at": NOW, "end_kind": EndKind.EMPTIED, **PROVEN}, 1, 1, id="290 is both"),
        pytest.param({"ticket": NO_TICKET, **PROVEN}, 0, 0, id="proof without a ticket"),
        pytest.param({"window": NEVER_TRIED, **PROVEN}, 0, 0, id="proof in an earlier window"),
        pytest.param({"window": NEVER_TRIED, **NOWORK}, 0, 0, id="nowork in an earlier window"),
    ],
)
def test_only_verdicts_on_tickets_of_the_window_count(facts, proofs, noworks):
    row = count(make_machine(**{"ticket": 0, **facts})).row
    assert row.proofs == proofs
    assert row.noworks == noworks


@pytest.mark.parametrize(
    ("facts", "unproven"),
    [
        pytest.param({"started_at": None}, 1, id="starting"),
        pytest.param({"age": 99}, 1, id="running"),
        pytest.param({"age": 100}, 0, id="overdue"),
        pytest.param(PROVEN, 0, id="proven"),
        pytest.param(NOWORK, 0, id="ended"),
    ],
)
def test_a_machine_is_unproven_until_its_verdict_or_proof_seconds(facts, unproven):
    assert count(make_machine(**facts)).row.unproven == unproven


def test_starting_and_running_machines_are_counted_apart_and_take_room_together():
    counts = count(make_machine(started_at=None, processors=2), make_machine(processors=3))
    assert counts.row.processors_starting == 2
    assert counts.row.processors_running == 3
    assert sum(one.processors for one in counts.allocations) == 5


def test_a_machine_that_has_ended_takes_no_room():
    assert sum(one.processors for one in count(make_machine(ticket=0, **NOWORK)).allocations) == 0


@pytest.mark.parametrize(
    ("facts", "jobs"),
    [
        pytest.param({}, 3, id="on its way"),
        pytest.param(PROVEN, 0, id="has taken them"),
        pytest.param({"target": WORKERS, **PROVEN}, 3, id="the slots of a long-running worker"),
    ],
)
def test_jobs_are_expected_of_a_machine_until_its_proof(facts, jobs):
    assert count(make_machine(jobs=3, **facts)).row.jobs_unproven == jobs


@pytest.mark.parametrize(
    "facts",
    [
        pytest.param({"jobs": 1}, id="ends by itself"),
        pytest.param({"target": WORKERS, "jobs": 1, "leave_by": NOW}, id="was asked to leave"),
        pytest.param({"target": WORKERS}, id="has no slots"),
    ],
)
def test_a_machine_is_no_worker_if_it(facts):
    assert count(make_machine(**facts)).row.workers is None


def test_a_worker_that_has_not_reported_counts_but_not_as_reporting():
    workers = count(make_machine(WORKERS, jobs=2)).row.workers
    assert workers.count == 1
    assert workers.reporting == 0


@pytest.mark.parametrize(
    ("facts", "limits", "is_due"),
    [
        pytest.param({"age": 59}, {"age_needed": 60}, False, id="too young"),
        pytest.param({"age": 60}, {"age_needed": 60}, True, id="of age"),
        pytest.param({"age": 60, "silent": True}, {"age_needed": 60}, False, id="never booted"),
        pytest.param({"age": 60, **PROVEN}, {"age_needed": 60}, False, id="proven already"),
        pytest.param({"age": 30}, {"good_until": NOW - 1}, True, id="shows that the host is sound"),
        pytest.param({"age": 30}, {"good_until": NOW}, False, id="that is known already"),
        pytest.param({"age": 20}, {"age_needed": 20, "good_until": 0}, True, id="of age before that"),
    ],
)
def test_a_machine_is_due_when_its_age_says_something_new(facts, limits, is_due):
    assert count(make_machine(**facts), **limits).is_due is is_due


@pytest.mark.parametrize(
    ("limits", "seconds"),
    [
        pytest.param({}, 90, id="its ticket is freed"),
        pytest.param({"age_needed": 60}, 50, id="it comes of age"),
        pytest.param({"age_needed": 60, "good_until": 0}, 20, id="it shows that the host is sound"),
    ],
)
def test_the_counts_last_until_the_oldest_machine_reaches_a_limit(limits, seconds):
    assert count(make_machine(age=10), make_machine(age=5), **limits).changes_at == NOW + seconds


@pytest.mark.parametrize(
    ("kind", "leave_by", "is_watched"),
    [(QueueKind.RQ, NOW, True), (QueueKind.RQ, None, False), (QueueKind.CELERY, NOW, False)],
    ids=["asked to leave", "not asked", "its library misses no signal"],
)
def test_only_a_worker_that_may_have_missed_its_signal_is_watched_for_that(kind, leave_by, is_watched):
    target = make_target(idle_seconds=60, queue=Queue(kind=kind, url="redis://broker"))
    worker = make_machine(target, leave_by=leave_by)
    worker.activity.report = WorkerReport(uuid=worker.uuid, running=1, done=0)
    worker.follow_leaving(NOW)
    assert (worker.signal_watch != make_machine().signal_watch) is is_watched
