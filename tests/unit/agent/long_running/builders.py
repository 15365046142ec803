"""Builders for tests of long-running workers: workers, their reports, and the evidence of a rollout."""

from msgspec.structs import replace

from tests.unit.agent.small_space import NOW, make_machine, make_queue
from vacnet.agent.long_running.concerns import Look
from vacnet.agent.long_running.evidence import HostEvidence, SpaceEvidence
from vacnet.agent.workers.activity import Activity
from vacnet.agent.workers.news import Results, WorkerReport
from vacnet.decide.job_results import ROUND_SECONDS, Comparison
from vacnet.gossip.evidence_rows import Attempts, OldWorkers

FIZZLE_SECONDS = 30
NEW = make_queue(idle_seconds=60, fizzle_seconds=FIZZLE_SECONDS, revision=b"new")
OLD = replace(NEW, revision=b"old")

SOUND = OldWorkers(count=4, reporting=4, did_report=True, did_succeed=True)
"""Old workers that report, and have no health check."""


def worker(target=NEW, *, age=100.0, **fields):
    """Return a worker with one slot. It has a proof if it has outlived `fizzle_seconds`."""
    proved_at = NOW - age + FIZZLE_SECONDS if age >= FIZZLE_SECONDS else None
    return make_machine(target, age=age, **{"jobs": 1, "proved_at": proved_at, **fields})


def reporting(running=0, succeeded=0, failed=0, *, report=(), **fields):
    """Return the activity of a worker that counts its jobs and their results."""
    counted = WorkerReport(
        uuid="", running=running, done=succeeded + failed, results=Results(succeeded, failed)
    )
    has_worked = running + succeeded + failed > 0
    return Activity(replace(counted, **dict(report)), has_worked=has_worked, has_reported=True, **fields)


def jobs(succeeded=0, failed=0):
    return Attempts(succeeded + failed, succeeded, failed)


def compared(*rounds, until=NOW):
    """Return the comparison after these rounds, each with the jobs of the new and of the old workers."""
    comparison = Comparison()
    now = until - len(rounds) * ROUND_SECONDS
    comparison.add(jobs(), jobs(), now)
    for new, old in rounds:
        comparison.add(new, old, now + 1)
        now += ROUND_SECONDS
        comparison.add(jobs(), jobs(), now)
    return comparison


def clearly_worse():
    return compared(*[(jobs(failed=50), jobs(50))] * 3)


def look(seconds=0.0, *, old=SOUND, space=(), **fields):
    """Return what is known so long after `NOW`, in a rollout whose queue is empty."""
    usual = Look(
        host=HostEvidence(),
        space=SpaceEvidence(old=old, **dict(space)),
        is_readable=True,
        jobs_wait=False,
        slots=5,
        has_outdated=True,
        is_accepted=False,
        may_pass_early=True,
        now=NOW + seconds,
    )
    return replace(usual, **fields)


def host_where_jobs_fail():
    """Return the evidence of a host on which an old worker has failed many jobs in a row."""
    evidence = HostEvidence()
    old = worker(OLD)
    for failed in (0, 10):
        old.activity = reporting(failed=failed)
        evidence.read_reports([old], successors=(), adopted_at=0.0, now=NOW)
    return evidence


def cases(**named):
    """Return the arguments of `parametrize` for cases by name."""
    return {"argvalues": list(named.values()), "ids": list(named)}
